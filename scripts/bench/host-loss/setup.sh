#!/usr/bin/env bash
# Starts DNS, three nodes and a site, and runs clients.py. host-loss.sh calls it in new namespaces.
#
#     setup.sh SETUP DIRECTORY
set -Eeuo pipefail
[[ $PPID -eq 1 ]] || { echo "error: this script needs its own namespaces: run host-loss.sh" >&2; exit 2; }
here="$(cd "$(dirname "$0")" && pwd)"
# shellcheck source=scripts/ci/install-test/network.sh
source "$here/../../ci/install-test/network.sh"

SETUP="$1" WORK="$2" ZONE=lab.example.com PARENT_SERVER=203.0.113.53 WAIT_SECONDS=120
HOST="app.$ZONE"
declare -A ADDRESSES=([n1]=192.0.2.10 [n2]=198.51.100.10 [n3]=203.0.113.10)
# The address that moves, in the set-ups with a shared network.
MOVING=''
[[ $SETUP != link && $SETUP != keepalived ]] || MOVING=192.0.2.100
export PANGOLIN_SOCKET="$WORK/n1/run/pangolin.sock"
trap 'echo "error: $SETUP: failed to run $BASH_COMMAND" >&2' ERR

# start MACHINE PROGRAM ARGUMENT...: runs a program in the background.
start() { ip netns exec "$@" > "$1-$2.log" 2>&1 & }

# retry COMMAND...: repeats a command until it succeeds.
retry() {
    local end=$((SECONDS + WAIT_SECONDS))
    until "$@" 2>&1; do
        ((SECONDS < end)) || { echo "error: $SETUP: no success after $WAIT_SECONDS s: $*" >&2; exit 1; }
        sleep 1
    done
}

resolves_to_all_nodes() { [[ $(ip netns exec visitor dig +short "$HOST" | grep -c '^[0-9]') -eq 3 || -n $MOVING ]]; }
tolerates_failure() { [[ $(pangolinctl status || true) == *"tolerates 1 node failure"* ]]; }

print_parent_zone() {
    printf '%s\n' '@ 3600 SOA ns hostmaster 1 3600 600 86400 5' '@ 3600 NS ns' "ns 3600 A $PARENT_SERVER"
    [[ -z $MOVING ]] || printf '%s\n' {lab,'*.lab'}" 300 A $MOVING"
    for node in n1 n2 n3; do
        case "$SETUP" in
            delegation) printf '%s\n' "lab 3600 NS $node.lab" "$node.lab 3600 A ${ADDRESSES[$node]}" ;;
            fixed) printf '%s\n' {lab,'*.lab'}" 300 A ${ADDRESSES[$node]}" ;;
        esac
    done
}

start_dns() {
    local secret
    secret="$(openssl rand -base64 32)"
    (umask 077 && echo "hmac-sha256:cluster:$secret" > token)
    print_parent_zone > example.com.zone
    cat > knot.conf << END
server:
    listen: $PARENT_SERVER
    rundir: $WORK
database:
    storage: $WORK
key:
  - id: cluster
    algorithm: hmac-sha256
    secret: $secret
acl:
  - id: cluster
    key: cluster
    action: [update, transfer]
zone:
  - domain: example.com
    storage: $WORK
    acl: cluster
END
    cat > unbound.conf << END
server:
    interface: $RESOLVER
    access-control: 0.0.0.0/0 allow
    username: ""
    chroot: ""
    pidfile: ""
    use-syslog: no
    module-config: iterator
    local-zone: . static
    local-zone: example.com transparent
stub-zone:
    name: example.com
    stub-addr: $PARENT_SERVER
END
    start services knotd -c "$WORK/knot.conf"
    start services unbound -d -c "$WORK/unbound.conf"
}

# start_node NAME COMMAND...: creates a node with `init` or `join`, and runs it.
start_node() {
    cat > "$1.toml" << END
version = 1
edge.http3 = true
node = { name = "$1", public_addresses = ["${ADDRESSES[$1]}"], state_dir = "$WORK/$1/state", runtime_dir = "$WORK/$1/run" }
END
    ip netns exec "$1" pangolind "${@:2}" --config "$1.toml" --no-start 2>&1
    start "$1" pangolind run --config "$1.toml"
    retry pangolinctl --socket "$1/run/pangolin.sock" node list
}

start_cluster() {
    start_node n1 init --zone "$ZONE" --internal-certificates
    for node in n2 n3; do start_node "$node" join "$(pangolinctl token create -o json | jq -r .token)"; done
    pangolinctl ca > ca.pem
    [[ $SETUP != provider ]] || pangolinctl dns provider connect "$ZONE" rfc2136 --server "$PARENT_SERVER" --token-file token --yes
}

publish_application() {
    mkdir pages
    echo '<link rel="icon" href="data:,">Hello' > pages/index.html
    start application python3 -m http.server --directory pages 8080
    pangolinctl publish "$HOST" --site home --to http://10.0.0.5:8080 --public --no-wait 2>&1
    start site pangolin-connector run "$(pangolinctl site invite home -o json | jq -r .invitation)"
    for address in "${ADDRESSES[@]}"; do
        retry ip netns exec visitor curl -fsS --max-time 5 --cacert ca.pem --resolve "$HOST:443:$address" "https://$HOST"
    done
    retry resolves_to_all_nodes
}

# shellcheck source=scripts/bench/host-loss/shared-network.sh
source "$here/shared-network.sh"

cd "$WORK"
{
    create_network
    [[ -z $MOVING ]] || share_network
    start_dns
    if [[ $SETUP == keepalived ]]; then
        start_keepalived
    else
        start_cluster
        publish_application
        retry tolerates_failure
    fi
    [[ $SETUP != link ]] || pangolinctl floating add "$MOVING" --driver link 2>&1
} > setup.log
key_hash="$(ip netns exec visitor openssl s_client -connect "$HOST:443" < /dev/null 2> /dev/null |
    openssl x509 -pubkey -noout | openssl pkey -pubin -outform der | openssl dgst -sha256 -binary | base64)"
if [[ -n $MOVING ]]; then
    cut_holders "$key_hash"
    exit
fi
leader="$(pangolinctl status -o json | jq -r .leader.name || true)"
ip netns exec visitor python3 "$here/clients.py" "$SETUP" "$HOST" "${ADDRESSES[$leader]}" "$key_hash"
