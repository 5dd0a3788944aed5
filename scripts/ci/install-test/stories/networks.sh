# shellcheck shell=bash
# Three sites use the same nodes, and lose one: with only IPv4, with only IPv6 and no DNS, and behind Tinyproxy. Sourced by ../story.sh.

# connect HOST [ENVIRONMENT]: publishes an application on this host, as HOST.lab.example.com.
connect() {
    ip netns exec "$1" python3 -m http.server --directory "$WORK/pages" 8080 > "$WORK/$1.log" 2>&1 &
    run n1 "pangolinctl site create $1"
    run "$1" "sudo apt install ./pangolin-connector_VERSION.deb"
    run "$1" "${2:-} sudo --preserve-env=HTTPS_PROXY,NO_PROXY pangolin-connector install INVITATION" \
        "$(on n1 "pangolinctl site invite $1 --yes -o json" | jq -r .invitation)"
    run n1 "pangolinctl publish $1.lab.example.com --site $1 --to http://127.0.0.1:8080 --public --yes"
}

all_pages() {
    for name in "${names[@]}"; do NAME="$name.lab.example.com" pages_within "$@"; done
}

start_internet < <(address_records "${ADDRESSES[n1]}")
unset "ADDRESSES[n3]"
ADDRESSES["n4"]=192.0.2.20
machine n4 ipv6 proxy office
link n4 192.0.2.20 internet
link ipv6 203.0.113.40 internet
link proxy 203.0.113.41 internet
link office 10.1.0.2 proxy
ip netns exec proxy sysctl -qw net.ipv4.ip_forward=0
for number in 1 2 4; do link_ipv6 "n$number" "2001:db8::$number"; done
link_ipv6 ipv6 2001:db8:1::1
ip -n ipv6 -4 address flush dev eth0
printf '%s\n' "Port 3128" "ConnectPort 443" "BasicAuth ada s3cret" "LogLevel Connect" > "$WORK/tinyproxy.conf"
ip netns exec proxy tinyproxy -d -c "$WORK/tinyproxy.conf" > "$WORK/tinyproxy.log" 2>&1 &
for host in n1 n2 n4 site ipv6 office; do boot "$host"; done

for host in n1 n2 n4; do run "$host" "$(commands "first host" | head -n 1)"; done
run n1 "$(commands "first host" | tail -n 1) --address 192.0.2.10 --address 2001:db8::1"
mapfile -t tokens < <(printed "pangolinctl join")
run n2 "sudo pangolinctl join TOKEN --address 198.51.100.10 --address 2001:db8::2" "${tokens[0]}"
run n4 "sudo pangolinctl join TOKEN --address 2001:db8::4 --address 192.0.2.20" "${tokens[1]}"
enter_records < <(address_records "${ADDRESSES[@]}")
publish_through_site
connect ipv6
connect office HTTPS_PROXY=http://ada:s3cret@10.1.0.1:3128
names=(wiki ipv6 office)
expect site "pangolin-connector status" "(over UDP: alive.*){3}"
expect ipv6 "pangolin-connector status" "(at \[2001:db8::.\]:51820 over UDP: alive.*){3}"
expect office "pangolin-connector status" "through the proxy 10.1.0.1:3128.*(over TLS: alive.*with streams.*){3}"
expect n2 "pangolinctl why office.lab.example.com --verbose" "reaches n., n. and n. over TLS"
for host in site ipv6 office; do run "$host" "pangolin-connector doctor"; done
run office "! journalctl --unit pangolin-connector | grep -E 's3cret|previous run'"
all_pages 30 "${ADDRESSES[@]}"
! grep -q 8080 "$WORK/tinyproxy.log" || fail "a target was reached through the proxy" "$WORK/tinyproxy.log"

# A Newt needs the name.
printf '2001:db8::%s control.lab.example.com\n' 2 4 > "$WORK/hosts"
mount --bind "$WORK/hosts" /etc/hosts
if start_newt n2 ipv6 http://127.0.0.1:8080; then NAME=newt.lab.example.com pages_within 30 "${ADDRESSES[@]}"; fi

# A site that reaches the nodes directly does not use its proxy.
run site "echo 'https_proxy = \"http://ada:s3cret@203.0.113.41:3128\"' >> /etc/pangolin-connector/connector.toml"
run site "systemctl restart pangolin-connector"
nft 'add table inet blocked; add chain inet blocked through { type filter hook forward priority filter; }
    add rule inet blocked through udp dport { 443, 51820 } drop'
for host in site ipv6; do expect "$host" "pangolin-connector status" "(over TLS: alive.*){3}"; done
! grep -q 203.0.113.20 "$WORK/tinyproxy.log" || fail "a site has used a proxy that it does not need" "$WORK/tinyproxy.log"
expect n2 "pangolinctl status" "port 443/udp .HTTP/3. of n1 is blocked"
nft delete table inet blocked
opened="$EPOCHREALTIME"
until on site "pangolin-connector status | grep -Ezq '(over UDP: alive.*){3}'"; do
    page "${ADDRESSES[n2]}" || fail "the return to UDP has interrupted the site"
    [[ $(tenths_since "$opened") -lt 300 ]] || fail "the tunnels don't return to UDP"
done
echo "UDP works again: the tunnels return to it within $(seconds_since "$opened") s."
expect ipv6 "pangolin-connector status" "(over UDP: alive.*){3}"
all_pages 60 "${ADDRESSES[n2]}"
wait_on n2 "! pangolinctl status | grep HTTP/3"

power_off n1 "${ADDRESSES[n1]}"
ip route replace blackhole 2001:db8::1
all_pages 10 "${ADDRESSES[n2]}" "${ADDRESSES[n4]}"
for host in site ipv6 office; do run "$host" "systemctl restart pangolin-connector"; done
all_pages 60 "${ADDRESSES[n2]}" "${ADDRESSES[n4]}"
echo "n1 is lost: all sites work, also after a restart of their connectors."
echo '{"ok":true}'
