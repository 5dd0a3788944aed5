#!/usr/bin/env bash
# Measures requests through a node and a tunnel to an application, with pangolin-connector and with Newt. Compares them with nginx in
# front of wireguard-go, and with nginx alone. Needs root. It uses the Newt in $NEWT_BIN, or the one that .ci/run has built.
# Arguments are passed to `pangolin-bench visitor` (`--help` lists them). The last line is JSON, with "ok" at the end.
# With `line` as the first argument, it runs `pangolin-bench line`: the same path with a limited rate, delay and loss.
# With `vpn`, it measures a device in the VPN on such a line.
# With `--programs DIR`, it uses the programs in DIR instead of building them.
set -euo pipefail
# shellcheck source=scripts/bench/programs.sh
source "$(dirname "$0")/programs.sh"

missing=()
for package in nginx wireguard-go wireguard-tools wrk nghttp2-client openssl curl ethtool; do
    dpkg -s "$package" > /dev/null 2>&1 || missing+=("$package")
done
if [[ ${#missing[@]} -gt 0 ]]; then
    # The package starts this service, which would disturb the measurement.
    systemctl mask nginx > /dev/null 2>&1 || true
    apt-get install -y --no-install-recommends "${missing[@]}"
fi

if [[ -z ${NEWT_BIN:-} ]]; then
    cache="${PANGOLIN_CI_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/pangolin-ci}"
    newt="$(printf '%s\n' "$cache"/newt-*/newt | sort --version-sort | tail -n 1)"
    if [[ -x $newt ]]; then export NEWT_BIN="$newt"; else unset NEWT_BIN; fi
fi
[[ -z ${NEWT_BIN:-} ]] || echo "Newt: $NEWT_BIN"
[[ ${1:-} == line || ${1:-} == vpn ]] || set -- visitor "$@"
exec "$isolated" "$programs/pangolin-bench" "$@"
