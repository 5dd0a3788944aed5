#!/usr/bin/env bash
# The runner for test programs in scripts/test.sh. Several `cargo test` go through the same list of programs, and the first one
# that reaches a program runs it. The output is printed in one piece, and remains in the folder of logs.
#
#     run-once.sh LOGS PROGRAM [ARGUMENT...]
set -uo pipefail

log="$1/$(basename "$2")"
shift
mkdir "$log.started" 2> /dev/null || exit 0
TIMEFORMAT="--- $CARGO_PKG_NAME, $(basename "${1%-*}"): %0R s, with %0U + %0S s of CPU time"
{ time "$@"; } > "$log.running" 2>&1
status=$?
# After Ctrl-C, scripts/test.sh prints it.
[[ $status -ne 130 ]] || exit "$status"
mv "$log.running" "$log.log"
flock "$log.started/.." cat "$log.log"
exit "$status"
