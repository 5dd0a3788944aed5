#!/usr/bin/env bash
# Measures throughput and CPU time of a tunnel between two hosts in network namespaces (root), compared with wireguard-go at
# both ends and with no tunnel. Also measures new connections per second, and 5,000 sites on one node. Arguments are passed to
# `pangolin-bench tunnel` (`--help` lists them; `--quick` is a short run). The last line is JSON, with "ok" at the end.
# With `--programs DIR`, it uses the programs in DIR instead of building them.
set -euo pipefail
# shellcheck source=scripts/bench/programs.sh
source "$(dirname "$0")/programs.sh"
# shellcheck source=scripts/bench/wireguard-go.sh
source "$(dirname "$0")/wireguard-go.sh"

exec "$isolated" "$programs/pangolin-bench" tunnel "$@"
