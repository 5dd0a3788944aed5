# shellcheck shell=bash
# Three nodes on one network with a floating address: the rights of the service, a certificate, restarts and a power cut.
# Sourced by ../story.sh.

FLOATING=192.0.2.100
# Time from the power cut until a new connection works.
CUT_SECONDS=10

holder() { for host in "${!SYSTEMD[@]}"; do [[ -z $(ip -n "$host" -o address show to "$FLOATING") ]] || echo "$host"; done; }

restart() {
    run "$1" "systemctl daemon-reload && systemctl restart pangolin"
    expect "$1" "pangolinctl status" "^All is well.*3 of 3 nodes up"
}

start_internet < <(address_records 192.0.2.{10,11,12})
share_network
for host in n1 n2 n3 site; do boot "$host"; done
run_all "first host" n1
mapfile -t tokens < <(printed "pangolinctl join")
paste_on n2 "${tokens[0]}"
paste_on n3 "${tokens[1]}"
publish_through_site
expect n1 "pangolinctl status" "failover needs a person"
expect n1 "pangolinctl floating add $FLOATING --driver link" "n3: .*CAP_NET_RAW.*was not added"

for host in n1 n2 n3; do
    directory="/proc/${SYSTEMD[$host]}/root/etc/systemd/system/pangolin.service.d"
    mkdir -p "$directory"
    commands override.conf docs/floating-addresses.md > "$directory/override.conf"
    restart "$host"
done
run n1 "pangolinctl floating add $FLOATING --driver link"
expect n1 "pangolinctl dns check lab.example.com" "needs these records.*IN A $FLOATING"
enter_records < <(address_records "$FLOATING")
forget_answers
expect n1 "pangolinctl dns check lab.example.com" "points to the floating addresses.*The records are correct"

NAME=notes.lab.example.com
run n2 "pangolinctl publish $NAME --to http://10.0.0.5:8080 --public"
pages_within 60 "$FLOATING"

# Exit status 7 of curl means that the connection was refused.
while [[ ! -e $WORK/restarted ]]; do
    ip netns exec visitor curl --silent --output /dev/null --max-time 10 --cacert "$WORK/authorities.pem" "https://$NAME/" && echo 0 || echo $?
done > "$WORK/visits.log" &
visits=$!
for _ in 1 2 3; do restart "$(holder)"; done
touch "$WORK/restarted"
wait "$visits"
echo "requests during the restarts, by exit status of curl: $(sort -n "$WORK/visits.log" | uniq -c | xargs)"
! grep -qx '7\|28' "$WORK/visits.log" || fail "a connection was refused, or has timed out"
wait_on n1 "! pangolinctl status | grep -q 'failover needs a person'"

lost="$(holder)" began="$EPOCHREALTIME"
ip link set "$lost" nomaster
power_off "$lost" "${ADDRESSES[$lost]}"
pages_within "$CUT_SECONDS" "$FLOATING"
echo "{\"powerCutSeconds\":$(seconds_since "$began"),\"ok\":true}"
