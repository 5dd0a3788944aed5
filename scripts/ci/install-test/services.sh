# shellcheck shell=bash
# The servers of the installation test: the parent zone, a resolver, a public certificate authority, and the application at
# the site. Sourced by story.sh.

PAGE="The application at the site"
SERIAL=0

# printed_records: the records that the commands have printed so far.
printed_records() {
    find "$WORK" -maxdepth 1 -name 'output.*' -exec sed -nE 's/^    (\S+ [0-9]+ IN (NS|A|AAAA) \S+)$/\1/p' {} + | sort -u
}

# address_records ADDRESS...: the records of README.md, for its zone or for $ZONE.
address_records() {
    local address zone="${ZONE:-lab.example.com}"
    for address in "$@"; do printf '%s 300 IN A %s\n' "$zone." "$address" "*.$zone." "$address"; done
}

# enter_records: replaces the records in example.com by those in the standard input.
enter_records() {
    {
        echo "example.com. 60 SOA ns.example.com. ns.example.com. $((++SERIAL)) 60 60 60 60"
        echo "example.com. 60 NS ns.example.com."
        echo "ns.example.com. 60 A 203.0.113.53"
        cat
    } > "$WORK/example.zone"
    [[ -z ${NSD:-} ]] || kill -HUP "$NSD"
}

# forget_answers: empties the cache of the resolver, as the passing of an hour would.
forget_answers() {
    kill -HUP "$(< "$WORK/unbound.pid")"
}

# One server is responsible for the root and for example.com.
start_parent_zone() {
    cat > "$WORK/root.zone" << END
. 60 SOA ns.example.com. ns.example.com. 1 60 60 60 60
. 60 NS ns.example.com.
ns.example.com. 60 A 203.0.113.53
acme-v02.api.letsencrypt.org. 60 A 203.0.113.55
END
    cat > "$WORK/nsd.conf" << END
server:
    ip-address: 203.0.113.53
    server-count: 1
    username: ""
    chroot: ""
    database: ""
    pidfile: "$WORK/nsd.pid"
    xfrdfile: "$WORK/nsd.xfrd"
    zonelistfile: "$WORK/nsd.zones"
    xfrdir: "$WORK"
remote-control:
    control-enable: no
zone:
    name: "."
    zonefile: "$WORK/root.zone"
zone:
    name: "example.com"
    zonefile: "$WORK/example.zone"
END
    ip netns exec services nsd -d -c "$WORK/nsd.conf" > "$WORK/nsd.log" 2>&1 &
    NSD=$!
}

start_resolver() {
    echo '. 60 NS ns.example.com.
ns.example.com. 60 A 203.0.113.53' > "$WORK/hints"
    cat > "$WORK/unbound.conf" << END
server:
    interface: $RESOLVER
    access-control: 0.0.0.0/0 allow
    username: ""
    chroot: ""
    directory: "$WORK"
    pidfile: "$WORK/unbound.pid"
    root-hints: "$WORK/hints"
    module-config: "iterator"
    use-syslog: no
    do-ip6: no
remote-control:
    control-enable: no
END
    ip netns exec services unbound -d -c "$WORK/unbound.conf" > "$WORK/unbound.log" 2>&1 &
}

# Pebble replaces Let's Encrypt and uses its host name. authorities.pem contains the authorities that browsers and hosts trust.
start_certificate_authority() {
    local name=acme-v02.api.letsencrypt.org
    printf '[req]\ndistinguished_name=name\n[name]\n' > "$WORK/openssl.conf"
    openssl req -x509 -config "$WORK/openssl.conf" -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj "/CN=$name" \
        -addext "subjectAltName=DNS:$name" -keyout "$WORK/acme.key" -out "$WORK/acme.pem" 2> "$WORK/openssl.log"
    cat > "$WORK/pebble.json" << END
{"pebble": {"listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000", "httpPort": 80, "tlsPort": 443,
    "certificate": "$WORK/acme.pem", "privateKey": "$WORK/acme.key", "certificateValidityPeriod": ${CERTIFICATE_SECONDS:-0}}}
END
    PEBBLE_VA_NOSLEEP=1 ip netns exec services pebble -config "$WORK/pebble.json" -strict -dnsserver "$RESOLVER:53" \
        > "$WORK/pebble.log" 2>&1 &
    ip netns exec services ./scripts/ci/install-test/letsencrypt.py 203.0.113.55 "$WORK/acme.pem" "$WORK/acme.key" "$WORK/hold" \
        > "$WORK/letsencrypt.log" 2>&1 &
    ip netns exec services curl --silent --insecure --retry 60 --retry-delay 1 --retry-connrefused \
        https://127.0.0.1:15000/roots/0 > "$WORK/root.pem"
    cat "$BASE/etc/ssl/certs/ca-certificates.crt" "$WORK/acme.pem" "$WORK/root.pem" > "$WORK/authorities.pem"
}

start_application() {
    mkdir "$WORK/pages"
    echo "$PAGE" > "$WORK/pages/index.html"
    ip netns exec application python3 -m http.server --directory "$WORK/pages" 8080 > "$WORK/application.log" 2>&1 &
}
