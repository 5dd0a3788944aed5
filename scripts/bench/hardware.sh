#!/usr/bin/env bash
# Measures what a node needs: resident memory (idle, its heap alone, and at its peak), the size of its state directory with backups,
# processor time (idle, for changing a weight, and for disabling or enabling a resource), the time until an edit is in effect at a
# follower, and the time from its start until it serves a resource. Except for these two times, each figure is the highest of all
# nodes. There is one site for 10 resources, and five sites have a connector. There is no traffic, and neither Postgres nor Valkey.
# The last line is JSON, with "ok" at the end. It needs Node.js 26 or newer.
#
#     hardware.sh [--programs DIR] [--resources 10,1000,20000] [--nodes 3] [--seconds 15]
#
#     --programs DIR   the directory with the programs of the cluster (default: build them in target/release)
#     --seconds N      how long the idle nodes are measured
set -euo pipefail
root="$(cd "$(dirname "$0")/../.." && pwd)"

if [[ ${1:-} == -h || ${1:-} == --help ]]; then
    sed -n '2,11s/^# \{0,1\}//p' "$0"
    exit 0
fi
# shellcheck source=scripts/bench/programs.sh
source "$root/scripts/bench/programs.sh"
exec "$isolated" node "$root/tests/dashboard/support/hardware.js" --programs "$programs" "$@"
