#!/usr/bin/env bash
# Measures the CPU time of the edge per request, compared with nginx, HAProxy and Caddy of Debian in the same run. Needs root and
# two processors. Arguments are passed to `pangolin-bench edge` (`--help` lists them). The last line is JSON, with "ok" at the end.
# The visitor has signed in with an account. It also measures a PIN, a public resource and a node without the request log, and checks
# the memory of a node while Postgres is away.
# With `--programs DIR`, it uses the programs in DIR instead of building them.
set -euo pipefail
# shellcheck source=scripts/bench/programs.sh
source "$(dirname "$0")/programs.sh"

missing=()
for package in nginx haproxy caddy wrk nghttp2-client openssl curl postgresql; do
    dpkg -s "$package" > /dev/null 2>&1 || missing+=("$package")
done
if [[ ${#missing[@]} -gt 0 ]]; then
    # The packages start these services, which would disturb the measurement.
    systemctl mask nginx haproxy caddy > /dev/null 2>&1 || true
    apt-get install -y --no-install-recommends "${missing[@]}"
fi

exec "$isolated" "$programs/pangolin-bench" edge "$@"
