# shellcheck shell=bash
# The network of the installation test: hosts, routers, and the links between them. Sourced by story.sh.

# The ports of a node, as in docs/installation.md.
NODE_TCP=53,80,443,7420,7421,7422 NODE_UDP=53,443,51820
RESOLVER=203.0.113.54

# machine NAME...: a network namespace for each.
machine() {
    for name in "$@"; do
        ip netns add "$name"
        ip -n "$name" link set lo up
    done
}

# link NAME ADDRESS ROUTER: the only interface of a host, as clouds configure it: everything goes through the gateway.
link() {
    local name="$1" address="$2" router="$3" gateway="${2%.*}.1"
    ip -n "$router" link add "$name" type veth peer name eth0 netns "$name"
    ip -n "$router" address add "$gateway/32" dev "$name"
    ip -n "$router" link set "$name" up
    ip -n "$router" route add "$address" dev "$name"
    ip -n "$name" address add "$address/32" dev eth0
    ip -n "$name" link set eth0 up
    ip -n "$name" route add default via "$gateway" dev eth0 onlink
}

# link_ipv6 NAME ADDRESS: gives a host that is linked to the internet an IPv6 address, too.
link_ipv6() {
    sysctl -qw net.ipv6.conf.all.forwarding=1
    ip address add fe80::1/64 dev "$1" nodad
    ip route add "$2" dev "$1"
    ip -n "$1" address add "$2/128" dev eth0 nodad
    ip -n "$1" route add default via fe80::1 dev eth0
}

# change_address NAME OLD NEW: another IPv4 address for such a host or router. Packets to the old one are lost.
change_address() {
    ip -n "$1" address add "$3/32" dev eth0
    ip -n "$1" address del "$2/32" dev eth0
    ip route replace blackhole "$2"
    ip route replace "$3" dev "$1"
}

# router NAME [HOST]: hides the network behind it. Only the ports of a node are forwarded to HOST, if there is one.
router() {
    local name="$1" host="${2:-}"
    ip netns exec "$name" sysctl -qw net.ipv4.ip_forward=1
    ip netns exec "$name" nft -f - << END
table ip nat {
    chain incoming {
        type nat hook prerouting priority dstnat
        ${host:+iifname eth0 tcp dport { $NODE_TCP \} dnat to $host}
        ${host:+iifname eth0 udp dport { $NODE_UDP \} dnat to $host}
    }
    chain outgoing {
        type nat hook postrouting priority srcnat
        oifname eth0 masquerade
    }
    chain through {
        type filter hook forward priority filter; policy drop
        ct state established,related accept
        ct status dnat accept
        iifname != eth0 accept
    }
}
END
}

create_network() {
    # `ip` keeps the names of namespaces there. This mount hides those of the machine, for this test only.
    mkdir -p /run/netns
    mount -t tmpfs tmpfs /run/netns
    ip netns attach internet $$
    ip link set lo up
    sysctl -qw net.ipv4.ip_forward=1

    machine n1 n2 n3 n3-router site site-router application visitor services
    link n1 192.0.2.10 internet
    link n2 198.51.100.10 internet
    link n3-router 203.0.113.10 internet
    link n3 172.31.5.10 n3-router
    router n3-router 172.31.5.10
    link site-router 203.0.113.20 internet
    link site 10.0.0.2 site-router
    link application 10.0.0.5 site-router
    router site-router
    link visitor 203.0.113.30 internet
    link services 203.0.113.53 internet
    for address in "$RESOLVER" 203.0.113.55; do
        ip -n services address add "$address/32" dev eth0
        ip route add "$address" dev services
    done

    echo "nameserver $RESOLVER" > "$WORK/resolv.conf"
    mount --bind "$WORK/resolv.conf" /etc/resolv.conf
}

# share_network: moves the nodes to one bridge behind the router of the internet. Their ADDRESSES become 192.0.2.10 to 192.0.2.12.
share_network() {
    ADDRESSES["n2"]=192.0.2.11 ADDRESSES["n3"]=192.0.2.12
    ip link delete n3-router
    ip link add shared type bridge forward_delay 0
    for node in n1 n2 n3; do
        ip -n "$node" link delete eth0
        ip link add "$node" master shared up type veth peer name eth0 netns "$node"
        ip -n "$node" address add "${ADDRESSES[$node]}/24" dev eth0
        ip -n "$node" link set eth0 up
        ip -n "$node" route add default via 192.0.2.1
    done
    ip address add 192.0.2.1/24 dev shared
    ip link set shared up
}
