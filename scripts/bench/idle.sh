#!/usr/bin/env bash
# Measures memory, CPU time and traffic of three idle nodes with one site, and the memory of a witness while two other nodes receive writes.
#
#     idle.sh [--programs DIR] [SECONDS]
#
# The last line is JSON: {"rss_mb_max":…,"cpu_percent_max":…,"witness_rss_mb":…,"witness_rss_mb_max":…,
# "connector_gb_per_month":…,"node_gb_per_month":…,"seconds":…,"ok":…}.
# Memory is VmRSS of /proc/PID/status at the end. CPU time is user + system time of /proc/PID/stat.
# Traffic is the length of IP packets in both directions, for 30 days. That of a node is the average of the three, without Postgres
# and Valkey. It needs root and nft, and is null otherwise. Use 300 SECONDS to include the rarest periodic packets.
set -euo pipefail
# shellcheck source=scripts/bench/programs.sh
source "$(dirname "$0")/programs.sh"

SECONDS_IDLE="${1:-60}"
RSS_MB_MAX=64
CPU_PERCENT_MAX=1
CONNECTOR_GB_MAX=2
# The default ports, which are free in the network namespace of the demo.
TUNNEL_PORT=51820
PEER_PORT=7420

log="$(mktemp)"
fifo="$(mktemp -u)"
mkfifo "$fifo"
demo=
cleanup() {
    [[ -n $demo ]] && kill -TERM "$demo" 2> /dev/null && wait "$demo" 2> /dev/null
    rm -f "$log" "$fifo"
}
trap cleanup EXIT

"$isolated" "$programs/pangolin-chaos" demo --no-dashboard --all-tunnels --log warn < "$fifo" > "$log" 2>&1 &
demo=$!
# Keeps the standard input of the demo open.
exec 9> "$fifo"
for ((i = 0; i < 300; i++)); do
    grep -q 'Press Ctrl-C to end the demo' "$log" && break
    if ! kill -0 "$demo" 2> /dev/null; then
        cat "$log" >&2
        exit 1
    fi
    sleep 1
done

mapfile -t nodes < <(pgrep -P "$demo" -x pangolind)
if [[ ${#nodes[@]} -eq 0 ]]; then
    echo "error: no node is running" >&2
    cat "$log" >&2
    exit 1
fi

ticks() { awk '{ sub(/^.*\) /, ""); print $12 + $13 }' "/proc/$1/stat"; }
hertz="$(getconf CLK_TCK)"
# After the start, the nodes are still busy: they join, and issue the first certificates. The tunnels become idle after 15 s.
sleep 20

in_demo() { PATH="$PATH:/usr/sbin:/sbin" "$isolated" --join "$demo" "$@"; }
# Adds counters for packets. Never does so in the network of this host.
start_counters() {
    [[ $EUID -eq 0 && $(readlink "/proc/$demo/ns/net") != "$(readlink /proc/self/ns/net)" ]] || return 1
    # The connector's end of the control socket. Its other connections lead to the backend.
    local control
    control="$(in_demo ss -Htnp state established 'dport = :8443' | awk '/pangolin-connec/ { sub(/.*:/, "", $3); print $3; exit }')"
    [[ -n $control ]] || return 1
    in_demo nft -f - << RULES
table inet idle {
    counter connector {
    }
    counter peers {
    }
    chain input {
        type filter hook input priority 0
        udp sport $TUNNEL_PORT counter name connector accept
        udp dport $TUNNEL_PORT counter name connector accept
        tcp sport $control counter name connector accept
        tcp dport $control counter name connector accept
        tcp sport $PEER_PORT counter name peers accept
        tcp dport $PEER_PORT counter name peers accept
    }
}
RULES
}
counted() { in_demo nft list counter inet idle "$1" | sed -n 's/.*bytes \([0-9]*\).*/\1/p'; }
per_month() { awk -v b="$1" -v s="$SECONDS_IDLE" 'BEGIN { printf "%.2f", b / s * 30 * 86400 / 1e9 }'; }

has_counters=true
start_counters || has_counters=false
declare -A before
for pid in "${nodes[@]}"; do before[$pid]="$(ticks "$pid")"; done
sleep "$SECONDS_IDLE"

connector_gb=null
node_gb=null
if [[ $has_counters == true ]]; then
    connector_bytes="$(counted connector)"
    peer_bytes="$(counted peers)"
    connector_gb="$(per_month "$connector_bytes")"
    # A packet between nodes counts for both of them.
    node_gb="$(per_month "$(((2 * peer_bytes + connector_bytes) / ${#nodes[@]}))")"
    echo "traffic: connector $connector_gb GB a month, node $node_gb GB a month"
else
    echo "note: traffic is not measured, because that needs root, ss, nft and a network namespace" >&2
fi

rss_max=0
cpu_max=0
for pid in "${nodes[@]}"; do
    rss="$(awk '/^VmRSS/ { printf "%.1f", $2 / 1024 }' "/proc/$pid/status")"
    cpu="$(awk -v d="$(($(ticks "$pid") - before[$pid]))" -v h="$hertz" -v s="$SECONDS_IDLE" \
        'BEGIN { printf "%.2f", 100 * d / h / s }')"
    threads="$(awk '/^Threads/ { print $2 }' "/proc/$pid/status")"
    echo "pid $pid: rss $rss MB, cpu $cpu % of a core, $threads threads"
    rss_max="$(awk -v a="$rss_max" -v b="$rss" 'BEGIN { print (a > b ? a : b) }')"
    cpu_max="$(awk -v a="$cpu_max" -v b="$cpu" 'BEGIN { print (a > b ? a : b) }')"
done
# The demo must not use CPU time while the witness is measured.
kill -TERM "$demo"
wait "$demo" 2> /dev/null || true
demo=
# The exit status also shows whether a witness needs too much, but this is checked below.
witness="$("$isolated" "$programs/pangolin-bench" witness --seconds "$SECONDS_IDLE" | tail -n 1)" || true
witness_rss="$(sed -n 's/.*"rss_mb":\([0-9.]*\).*/\1/p' <<< "$witness")"
witness_max="$(sed -n 's/.*"rss_mb_max":\([0-9.]*\).*/\1/p' <<< "$witness")"
if [[ -z $witness_rss || -z $witness_max ]]; then
    echo "error: the witness was not measured: $witness" >&2
    exit 1
fi
echo "witness: rss $witness_rss MB, at most $witness_max MB"

ok="$(awk -v r="$rss_max" -v c="$cpu_max" -v rm="$RSS_MB_MAX" -v cm="$CPU_PERCENT_MAX" -v w="$witness_rss" -v wm="$witness_max" \
    -v t="$connector_gb" -v tm="$CONNECTOR_GB_MAX" \
    'BEGIN { print (r < rm && c < cm && w <= wm && (t == "null" || t <= tm) ? "true" : "false") }')"
echo "{\"rss_mb_max\":$rss_max,\"cpu_percent_max\":$cpu_max,\"witness_rss_mb\":$witness_rss,\"witness_rss_mb_max\":$witness_max,\"connector_gb_per_month\":$connector_gb,\"node_gb_per_month\":$node_gb,\"seconds\":$SECONDS_IDLE,\"ok\":$ok}"
[[ $ok == true ]]
