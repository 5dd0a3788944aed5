#!/usr/bin/env bash
# Measures each interface through a node and a tunnel to an application, with pangolin-connector and with Newt. Compares them with
# proxies in front of wireguard-go, rathole and `ssh -R`, with nginx and oauth2-proxy, and with nginx alone. Needs root.
# It uses the Newt in $NEWT_BIN, or the one that .ci/run has built. Without $RATHOLE_BIN, it builds rathole once with Cargo. Without
# $OAUTH2_PROXY_BIN, it installs oauth2-proxy from conda-forge with micromamba. It skips the peers that the run does not use.
# With `--goals`, it is a quick run against the peers with ssh, and needs only Debian's packages.
# Arguments are passed to `pangolin-bench visitor` (`--help` lists them). The last line is JSON, with "ok" at the end.
# With `line` as the first argument, it runs `pangolin-bench line`: the same path with a limited rate, delay and loss.
# With `vpn`, it measures a device in the VPN on such a line.
# With `--programs DIR`, it uses the programs in DIR instead of building them.
set -euo pipefail
# shellcheck source=scripts/bench/programs.sh
source "$(dirname "$0")/programs.sh"

arguments=" $* "
# uses PATTERN: succeeds if the run includes a system whose name matches.
uses() {
    if [[ $arguments =~ --systems[\ =]([^\ ]+) ]]; then
        [[ ${BASH_REMATCH[1]} =~ $1 ]]
    else
        [[ $arguments != *" --goals "* ]]
    fi
}

if uses 'wireguard-go|vpn'; then
    # shellcheck source=scripts/bench/wireguard-go.sh
    source "$(dirname "$0")/wireguard-go.sh"
fi

# The lock file of rathole 0.5.0 does not build with Rust 1.80 or later. Both versions have the same code for TCP and Noise.
RATHOLE_VERSION=0.4.8
OAUTH2_PROXY_VERSION=7.15.1
cache="${PANGOLIN_CI_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/pangolin-ci}"
rathole="$cache/rathole-$RATHOLE_VERSION-tls"
oauth2_proxy="$cache/oauth2-proxy-$OAUTH2_PROXY_VERSION"

install_peers() {
    "$(dirname "$0")/../ci/install-tools.sh" sshd
    if uses rathole && [[ -z ${RATHOLE_BIN:-} && ! -x $rathole/bin/rathole ]]; then
        cargo install --locked --version "$RATHOLE_VERSION" --no-default-features --features server,client,noise,tls --root "$rathole" rathole ||
            echo "note: can't build rathole; continuing without it"
    fi
    if uses oauth2 && [[ -z ${OAUTH2_PROXY_BIN:-} && ! -x $oauth2_proxy/bin/oauth2-proxy ]]; then
        # An interrupted installation leaves a folder that micromamba refuses.
        rm -rf "$oauth2_proxy"
        micromamba create -q -y -p "$oauth2_proxy" -c conda-forge "oauth2-proxy=$OAUTH2_PROXY_VERSION" ||
            echo "note: can't install oauth2-proxy with micromamba; continuing without it"
    fi
}

missing=()
for package in nginx haproxy caddy wireguard-go wireguard-tools wrk nghttp2-client nghttp2-server libjs-jquery-ui openssl libssl-dev pkg-config \
    curl ethtool; do
    dpkg -s "$package" > /dev/null 2>&1 || missing+=("$package")
done
if [[ ${#missing[@]} -gt 0 ]]; then
    # The packages start these services, which would disturb the measurement.
    systemctl mask nginx haproxy caddy > /dev/null 2>&1 || true
    apt-get install -y --no-install-recommends "${missing[@]}"
fi

if [[ -z ${NEWT_BIN:-} ]]; then
    newt="$(printf '%s\n' "$cache"/newt-*/newt | sort --version-sort | tail -n 1)"
    if [[ -x $newt ]]; then export NEWT_BIN="$newt"; else unset NEWT_BIN; fi
fi
[[ -z ${NEWT_BIN:-} ]] || echo "Newt: $NEWT_BIN"
if [[ ${1:-} != line && ${1:-} != vpn ]]; then
    [[ " $* " == *" --help "* ]] || install_peers
    set -- visitor "$@"
fi
[[ ! -x $rathole/bin/rathole ]] || export RATHOLE_BIN="${RATHOLE_BIN:-$rathole/bin/rathole}"
[[ ! -x $oauth2_proxy/bin/oauth2-proxy ]] || export OAUTH2_PROXY_BIN="${OAUTH2_PROXY_BIN:-$oauth2_proxy/bin/oauth2-proxy}"
exec "$isolated" "$programs/pangolin-bench" "$@"
