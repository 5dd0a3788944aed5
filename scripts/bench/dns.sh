#!/usr/bin/env bash
# Measures CPU time, rate and latency of the DNS server, compared with NSD, Knot and gdnsd of Debian in the same run. Each server has
# one thread on core 0, queries come from core 1, rounds alternate, and all serve the same zone with 10,000 names. Arguments are passed
# to `pangolin-bench dns` (`--help` lists them). The last line is JSON, with "ok" at the end.
# With `--programs DIR`, it uses the programs in DIR instead of building them.
set -euo pipefail
# shellcheck source=scripts/bench/programs.sh
source "$(dirname "$0")/programs.sh"

# command:package
SERVERS=(nsd:nsd knotd:knot gdnsd:gdnsd)
if [[ " $* " != *" --systems"* ]]; then
    missing=()
    for pair in "${SERVERS[@]}"; do
        PATH="$PATH:/usr/sbin:/sbin" command -v "${pair%%:*}" > /dev/null || missing+=("${pair##*:}")
    done
    if [[ ${#missing[@]} -gt 0 ]]; then
        if [[ $(id -u) != 0 ]]; then
            echo "error: not installed: ${missing[*]}; install them with apt-get, or select servers with --systems" >&2
            exit 1
        fi
        # The packages start these services, which would disturb the measurement.
        systemctl mask nsd.service knot.service gdnsd.service > /dev/null 2>&1 || true
        apt-get install -y --no-install-recommends "${missing[@]}"
    fi
fi

exec "$isolated" taskset -c 1 "$programs/pangolin-bench" dns "$@"
