# shellcheck shell=bash
# 5,000 WebSockets to five targets stay open through one connector, with the limits of the packaged units. Another application of
# the site still answers. Prints the memory for docs/requirements.md. Sourced by ../story.sh.

TARGETS=5
# Below the limits for one target and for one client address.
SOCKETS_PER_TARGET=1000
export WITH_PACKAGES=n1

# memory HOST UNIT: the resident memory of its processes, in MiB.
memory() {
    local processes
    processes="$(on "$1" "cat /sys/fs/cgroup/system.slice/$2.service/cgroup.procs")"
    for process in $processes; do on "$1" "cat /proc/$process/status"; done | awk '$1 == "VmRSS:" { sum += $2 } END { print int(sum / 1024) }'
}

start_internet < <(address_records "${ADDRESSES[n1]}")
for host in n1 site; do boot "$host"; done
run_all "first host" n1
publish_through_site
pages_within 60 "${ADDRESSES[n1]}"

names=()
mapfile -t ports < <(seq 9001 $((9000 + TARGETS)))
ip netns exec application ./scripts/ci/install-test/websockets.py serve "${ports[@]}" > "$WORK/sockets.log" 2>&1 &
for ((i = 0; i < TARGETS; i++)); do
    source="203.0.113.$((31 + i))"
    ip -n visitor address add "$source/32" dev eth0
    ip route add "$source" dev visitor
    run n1 "pangolinctl publish chat$i.lab.example.com --to http://10.0.0.5:${ports[i]} --public"
    names+=("chat$i.lab.example.com=$source")
done
idle_node="$(memory n1 pangolin)" idle_connector="$(memory site pangolin-connector)"

coproc VISITORS {
    ip netns exec visitor ./scripts/ci/install-test/websockets.py hold "${ADDRESSES[n1]}" "$WORK/authorities.pem" \
        "$SOCKETS_PER_TARGET" "${names[@]}" 2> "$WORK/visitors.log"
}
exec {from_visitors}<&"${VISITORS[0]}"
read -r -t 600 <&"$from_visitors" || fail "the WebSockets do not open" "$WORK/visitors.log"
# Longer than the keepalives of the tunnel need to end a connection.
for ((i = 0; i < 14; i++)); do
    page || fail "another application of the site does not answer" "$WORK/visitor.log"
    sleep 5
done
expect n1 "pangolinctl status" "^All is well"
node="$(memory n1 pangolin)" connector="$(memory site pangolin-connector)"
echo >&"${VISITORS[1]}"
read -r -t 600 count <&"$from_visitors" || fail "not all WebSockets still work" "$WORK/visitors.log"
[[ $count -eq $((TARGETS * SOCKETS_PER_TARGET)) ]] || fail "only $count WebSockets work"
echo "$count WebSockets work. The node has grown from $idle_node to $node MiB, and the connector from $idle_connector to $connector MiB."
echo "{\"websockets\":$count,\"node_mib\":$((node - idle_node)),\"connector_mib\":$((connector - idle_connector)),\"ok\":true}"
