#!/usr/bin/env bash
# Measures linearizable writes and reads, and memory, of three nodes on this host, compared with three nodes of Debian's etcd-server
# in the same run. Rounds alternate, values have 256 bytes, and every write is durable.
# Arguments are passed to `pangolin-bench raft` (`--help` lists them). The last line is JSON, with "ok" at the end.
# With `--programs DIR`, it uses the programs in DIR instead of building them.
set -euo pipefail
# shellcheck source=scripts/bench/programs.sh
source "$(dirname "$0")/programs.sh"

wanted=true
[[ " $* " == *" --etcd"* ]] && wanted=false
[[ " $* " == *" --systems"* && " $* " != *etcd* ]] && wanted=false
if [[ $wanted == true ]] && ! command -v etcd > /dev/null; then
    if [[ $(id -u) != 0 ]]; then
        echo "error: etcd is not installed: run apt-get install etcd-server, or set --etcd PATH" >&2
        exit 1
    fi
    # The package starts another etcd, which would disturb the measurement.
    systemctl mask etcd.service > /dev/null 2>&1 || true
    apt-get install -y --no-install-recommends etcd-server
fi

exec "$isolated" "$(dirname "$0")/journaled.sh" "$programs/pangolin-bench" raft "$@"
