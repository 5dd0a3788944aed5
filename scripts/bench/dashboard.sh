#!/usr/bin/env bash
# Measures the dashboard on three nodes on this host: the size of the first page, how soon the overview shows a killed node, the
# render time of every kind of page, and the processor time for open pages. The last line is one JSON object.
#
#     dashboard.sh [--programs DIR] [--resources 20000] [--sites 2000] [--pages 100] [--users 10] [--seconds 60] [--kills 3]
#
#     --programs DIR   the directory with the programs of the cluster (default: build them in target/release)
#     --pages N        open pages, whose processor time is measured for --seconds
#     --users N        the users to whom they belong; a node renders equal pages of one session once
#     --kills N        how often a follower and the leader are killed
set -euo pipefail
root="$(cd "$(dirname "$0")/../.." && pwd)"

if [[ ${1:-} == -h || ${1:-} == --help ]]; then
    sed -n '2,10s/^# \{0,1\}//p' "$0"
    exit 0
fi
# shellcheck source=scripts/ci/browser-tools.sh
source "$root/scripts/ci/browser-tools.sh"
# shellcheck source=scripts/bench/programs.sh
source "$root/scripts/bench/programs.sh"
exec "$isolated" node "$root/tests/dashboard/support/bench.js" --programs "$programs" "$@"
