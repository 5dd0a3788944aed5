#!/usr/bin/env bash
# Measures the CPU time that a list of 100,000 banned networks adds to a request. Needs root and two processors.
# Arguments are passed to `pangolin-bench bans` (`--help` lists them). The last line is JSON, with "ok" at the end.
# With `--programs DIR`, it uses the programs in DIR instead of building them.
set -euo pipefail
# shellcheck source=scripts/bench/programs.sh
source "$(dirname "$0")/programs.sh"

if ! dpkg -s nginx wrk curl > /dev/null 2>&1; then
    # The package starts this service, which would disturb the measurement.
    systemctl mask nginx > /dev/null 2>&1 || true
    apt-get install -y --no-install-recommends nginx wrk curl
fi

exec "$isolated" "$programs/pangolin-bench" bans "$@"
