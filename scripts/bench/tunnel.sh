#!/usr/bin/env bash
# Measures throughput and CPU time of a tunnel between two hosts in network namespaces (root), compared with Debian's wireguard-go at
# both ends and with no tunnel. Also measures new connections per second, and 5,000 sites on one node. Arguments are passed to
# `pangolin-bench tunnel` (`--help` lists them; `--quick` is a short run). The last line is JSON, with "ok" at the end.
set -euo pipefail
cd "$(dirname "$0")/../.."

PROFILE="${PANGOLIN_PROFILE:-release}"
cargo build --locked --profile "$PROFILE" --workspace --bins >&2
exec "${CARGO_TARGET_DIR:-target}/$PROFILE/pangolin-bench" tunnel "$@"
