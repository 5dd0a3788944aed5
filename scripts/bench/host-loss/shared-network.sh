# shellcheck shell=bash disable=SC2154
# The set-ups in which an address moves between three hosts on one bridge. Sourced by setup.sh.

ROUNDS=6
# Seconds from the cut until a client continues, for the median and the worst round.
MEDIAN_MAX=5 LONGEST_MAX=10

start_keepalived() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out ca.pem -subj "/CN=$HOST" \
        -addext "subjectAltName=DNS:$HOST" 2>&1
    printf '%s\n' 'vrrp_instance visitors {' 'interface eth0' 'virtual_router_id 1' 'virtual_ipaddress {' "$MOVING" '}' '}' > keepalived.conf
    for node in n1 n2 n3; do
        cat > "$node-nginx.conf" << END
daemon off;
pid $WORK/$node-nginx.pid;
events {}
http {
    access_log off;
    server {
        listen 443 ssl http2;
        ssl_certificate $WORK/ca.pem;
        ssl_certificate_key $WORK/key.pem;
        default_type text/html;
        return 200 '<link rel="icon" href="data:,">Hello';
    }
}
END
        start "$node" nginx -e stderr -c "$WORK/$node-nginx.conf"
        start "$node" keepalived --dont-fork --log-console --vrrp -f "$WORK/keepalived.conf" -p "$WORK/$node.pid" -r "$WORK/$node-vrrp.pid"
    done
    retry is_served_by_one
}

holders() { for node in n1 n2 n3; do [[ -z $(ip -n "$node" -o address show to "$MOVING") ]] || echo "$node"; done; }
is_served_by_one() { [[ $(holders | wc -l) -eq 1 ]] && ip netns exec visitor curl -fsS --max-time 5 --cacert ca.pem "https://$HOST"; }

# choose_holder ROUND: in every second round, the leader holds the address.
choose_holder() {
    retry tolerates_failure
    local wanted
    wanted="$(pangolinctl status -o json | jq -r --argjson leads "$(($1 % 2))" \
        '.leader.name as $leader | first(.nodes[].name | select((. == $leader) == ($leads == 1)))')"
    retry pangolinctl floating move "$MOVING" "$wanted"
}

# cut_holders KEY_HASH: takes the holder off the bridge in each round, and writes result.json.
cut_holders() {
    local holder
    for round in $(seq "$ROUNDS"); do
        {
            [[ $SETUP != link ]] || choose_holder "$round"
            # A host that returns can take the address back, and announces it again for some seconds.
            sleep 8
            retry is_served_by_one
        } >> setup.log
        holder="$(holders)"
        ip netns exec visitor python3 "$here/clients.py" "$SETUP" "$HOST" "$MOVING" "$1" "$holder"
        mv result.json "round-$round.json"
        ip link set "$holder" master shared
    done
    jq -s --argjson median "$MEDIAN_MAX" --argjson longest "$LONGEST_MAX" '
        def figures: (map(.continued_s) | sort) as $times | {
            median_s: (($times[(length - 1) / 2 | floor] + $times[length / 2 | floor]) * 5 | round / 10), worst_s: $times[-1],
            longest_request_s: (map(.longest_s) | max), failed: (map(.failed) | add)
        };
        {setup: .[0].setup, clients: (map(.clients) as $all | $all[0] | with_entries(.key as $name | .value = ($all | map(.[$name]) | figures)))}
        | .ok = (.setup != "link" or all(.clients[]; .median_s <= $median and .worst_s <= $longest))' round-*.json > result.json
}
