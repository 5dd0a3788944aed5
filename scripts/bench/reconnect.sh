#!/usr/bin/env bash
# Tests that sites reconnect, on clusters in network namespaces (root). The last line is JSON, with "ok" at the end.
#   scripts/bench/reconnect.sh [--cycles N] [--labs N] [--tunnels N | --stock]
#                                                        restarts a node, interrupts the network of a site, or changes its
#                                                        address, in turn: 1,000 times on 4 clusters take half an hour
#   scripts/bench/reconnect.sh storm [--nodes N] [--sites N] [--tunnels N] [--start-rate N]
#                                                        2,000 sites lose their node and their connections together, and
#                                                        each must then serve a request
# With `--programs DIR`, it uses the programs in DIR instead of building them.
set -euo pipefail
# shellcheck source=scripts/bench/programs.sh
source "$(dirname "$0")/programs.sh"

VERB=reconnect
if [[ "${1:-}" == storm ]]; then
    VERB=storm
    shift
fi
exec "$isolated" "$programs/pangolin-bench" "$VERB" "$@"
