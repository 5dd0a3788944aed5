#!/usr/bin/env bash
# Measures how long three nodes on this host accept no writes after `kill -9` of the leader, and during a leadership transfer. Then
# measures how long visitors get no response after a failure of the node that serves them: killed or isolated, in network namespaces
# (root; `--count 0` skips this, `--count 10` is a short run). Arguments are passed to `pangolin-bench failover` (`--help` lists
# them). The last line is JSON, with "ok" at the end.
# With `--programs DIR`, it uses the programs in DIR instead of building them.
set -euo pipefail
# shellcheck source=scripts/bench/programs.sh
source "$(dirname "$0")/programs.sh"

exec "$isolated" "$programs/pangolin-bench" failover "$@"
