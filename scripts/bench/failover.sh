#!/usr/bin/env bash
# Measures how long three nodes on this host accept no writes after `kill -9` of the leader, and during a leadership transfer. Then
# measures how long visitors get no response after a failure of the node that serves them: killed or isolated, in network namespaces
# (root; `--count 0` skips this, `--count 10` is a short run). Arguments are passed to `pangolin-bench failover` (`--help` lists
# them). The last line is JSON, with "ok" at the end.
set -euo pipefail
cd "$(dirname "$0")/../.."

PROFILE="${PANGOLIN_PROFILE:-release}"
cargo build --locked --profile "$PROFILE" --workspace --bins >&2
exec "${CARGO_TARGET_DIR:-target}/$PROFILE/pangolin-bench" failover "$@"
