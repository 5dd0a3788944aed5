#!/usr/bin/env bash
# Measures the CPU time of idle nodes in percent of a core, with and without watching targets. The last line is JSON.
#
#     watching.sh [--programs DIR] [--nodes 3] [--sites 20] [--resources 20000]
set -euo pipefail
root="$(cd "$(dirname "$0")/../.." && pwd)"
# shellcheck source=scripts/ci/browser-tools.sh
source "$root/scripts/ci/browser-tools.sh"
# shellcheck source=scripts/bench/programs.sh
source "$root/scripts/bench/programs.sh"
exec "$isolated" node "$root/tests/dashboard/support/watching.js" --programs "$programs" "$@"
