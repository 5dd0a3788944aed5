#!/usr/bin/env bash
# Installs the Debian packages that building, the demo and the tests use, if they are missing. Without root it only names
# them: everything except the compiler and make is optional.
#
#     install-tools.sh [COMMAND...]   only the packages of these commands
#     install-tools.sh --usual        only those for test.sh without --all
set -euo pipefail

# command:package
NEEDED=(cc:gcc make:make curl:curl dig:dnsutils ip:iproute2 nft:nftables ps:procps openssl:openssl xz:xz-utils nsd:nsd knotd:knot
    knsupdate:knot-dnsutils pdns_server:pdns-backend-sqlite3 sqlite3:sqlite3 unbound:unbound dnsviz:dnsviz pebble:pebble nginx:nginx caddy:caddy)
is_usual=false
if [[ ${1:-} == --usual ]]; then
    is_usual=true
    shift
fi
$is_usual || NEEDED+=(jq:jq prometheus:prometheus wireguard-go:wireguard-go wg-quick:wireguard-tools ethtool:ethtool file:file
    patch:patch systemd-analyze:systemd mmdebstrap:mmdebstrap python3:python3 pgrep:procps initdb:postgresql pgbouncer:pgbouncer
    redis-cli:redis-server chromium:chromium chromium-headless-shell:chromium-headless-shell gtlsclient:ngtcp2-client node:nodejs npm:npm)
# These are installed only if their command is named.
[[ $# -eq 0 ]] || NEEDED+=(qemu-system-x86_64:qemu-system-x86 busybox:busybox-static depmod:kmod tinyproxy:tinyproxy-bin mosquitto:mosquitto pip3:python3-pip sshd:openssh-server smbd:samba smbclient:smbclient nmap:nmap gpg:gpg gpg-agent:gpg-agent gpgv:gpgv keepalived:keepalived)

# CrowdSec is only unpacked, because its installation registers with a central service. tests/bans/crowdsec/server.rs looks here.
unpack_crowdsec() {
    local folder="${PANGOLIN_CI_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/pangolin-ci}/crowdsec"
    [[ ! -d $folder ]] || return 0
    rm -rf "$folder.new"
    mkdir -p "$folder.new" &&
        (cd "$folder.new" && apt-get download crowdsec && dpkg -x crowdsec_*.deb . && rm crowdsec_*.deb) > /dev/null 2>&1 &&
        mv "$folder.new" "$folder"
}
if [[ $# -eq 0 ]] && ! $is_usual; then
    unpack_crowdsec || echo "note: can't download Debian's crowdsec (try apt-get update); its tests are skipped"
fi

# Debian keeps the programs of Postgres out of the search path.
SEARCH="$PATH:/usr/sbin:/sbin$(printf ':%s' /usr/lib/postgresql/*/bin)"
missing=()
for pair in "${NEEDED[@]}"; do
    [[ $# -eq 0 || " $* " == *" ${pair%%:*} "* ]] || continue
    PATH="$SEARCH" command -v "${pair%%:*}" > /dev/null || missing+=("${pair##*:}")
done
if [[ ${#missing[@]} -eq 0 ]]; then
    exit 0
fi
if [[ $EUID -eq 0 ]] && command -v apt-get > /dev/null; then
    echo "installing ${missing[*]}"
    export DEBIAN_FRONTEND=noninteractive
    if { apt-get install -y -qq --no-install-recommends "${missing[@]}" ||
        { apt-get update -qq && apt-get install -y -qq --no-install-recommends "${missing[@]}"; }; } > /tmp/pangolin-packages.log 2>&1; then
        # The tests start their own servers, so the services are not needed.
        for server in nsd knot pdns unbound prometheus postgresql pgbouncer redis-server nginx caddy mosquitto keepalived; do
            [[ " ${missing[*]} " != *" $server "* ]] || systemctl disable --now "$server" > /dev/null 2>&1 || true
        done
        [[ " ${missing[*]} " != *" openssh-server "* ]] || systemctl disable --now ssh > /dev/null 2>&1 || true
        [[ " ${missing[*]} " != *" samba "* ]] || systemctl disable --now smbd nmbd > /dev/null 2>&1 || true
        exit 0
    fi
    echo "note: apt-get did not install them (see /tmp/pangolin-packages.log); continuing without: ${missing[*]}"
else
    echo "note: not installed here: ${missing[*]} (as root: apt-get install ${missing[*]})"
fi
if ! command -v cc > /dev/null || ! command -v make > /dev/null; then
    echo "error: a C compiler and make are needed to build (Debian: apt-get install gcc libc6-dev make)" >&2
    exit 1
fi
