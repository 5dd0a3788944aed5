#!/usr/bin/env bash
# Runs the benchmarks for the figures in docs/development/benchmarks.md, and continues after a failure.
# Needs root and a machine without other load. This takes about 80 minutes on two cores. The runs are shorter than the defaults
# of each script.
#
#     all.sh [--programs DIR] [--only PART,PART...] [--out DIR]
#
#     --programs DIR   the directory with the programs of a release build (default: build them)
#     --only LIST      only these parts: edge, bans, uploads, downloads, visitor, line, vpn, hardware, raft, apply, served, access, dns, tunnel, failover, traffic,
#                      reconnect, storm, witness, dashboard, watching, idle, host-loss
#     --out DIR        directory for the log of each run, and for result.json (default: target/bench)
#
# The last line is one JSON object with the result of each run. Its verdict is "ok", "missed" (a target) or "failed".
# The exit status is 0 only if none failed.
set -euo pipefail
bench="$(cd "$(dirname "$0")" && pwd)"

if [[ " $* " == *" -h "* || " $* " == *" --help "* ]]; then
    sed -n '2,14s/^# \{0,1\}//p' "$0"
    exit 0
fi
if [[ $EUID -ne 0 ]]; then
    echo "skipped: the benchmarks need root"
    exit 0
fi
# shellcheck source=scripts/bench/programs.sh
source "$bench/programs.sh"

PARTS=(edge bans uploads downloads visitor line vpn hardware raft apply served access dns tunnel failover traffic reconnect storm witness dashboard watching idle host-loss)
parts=("${PARTS[@]}") out="$bench/../../target/bench"
while [[ $# -gt 0 ]]; do
    case "$1" in
        --only) IFS=, read -ra parts <<< "${2:?needs a list}"; shift 2 ;;
        --out) out="${2:?needs a directory}"; shift 2 ;;
        *) echo "error: unknown option $1; see --help" >&2; exit 2 ;;
    esac
done
for part in "${parts[@]}"; do
    [[ " ${PARTS[*]} " == *" $part "* ]] || { echo "error: unknown part $part; see --help" >&2; exit 2; }
done
mkdir -p "$out"
"$bench/../ci/install-tools.sh" jq curl ip nft ethtool unbound wireguard-go node

names=() pids=() results=()
trap '[[ ${#pids[@]} -eq 0 ]] || kill "${pids[@]}" 2> /dev/null || true' EXIT

# start NAME SECONDS COMMAND...: starts a script of this directory or a command of pangolin-bench in the background. It is stopped
# after three times its usual duration.
start() {
    local name="$1" seconds="$2" command=("$isolated" "$programs/pangolin-bench" "${@:3}")
    [[ $3 != *.sh ]] || command=("$bench/$3" "${@:4}" --programs "$programs")
    echo "--- $name, about $seconds s: ${*:3}"
    [[ ${#pids[@]} -gt 0 ]] || began=$SECONDS
    timeout --verbose --kill-after 10 "$((3 * seconds))" "${command[@]}" > "$out/$name.log" 2>&1 &
    names+=("$name") pids+=("$!")
}

# finish: waits for the started runs, and records their results.
finish() {
    local n log status result verdict
    for n in "${!pids[@]}"; do
        log="$out/${names[n]}.log" status=0 verdict=failed
        wait "${pids[n]}" || status=$?
        result="$(jq -Rn -c '[inputs | fromjson? | objects] | last' "$log")"
        if [[ $(jq .ok <<< "$result") == false ]]; then
            verdict=missed
        elif [[ $status -eq 0 && $result != null ]]; then
            verdict=ok
        fi
        echo "${names[n]}: $verdict after $((SECONDS - began)) s"
        if [[ $verdict == failed ]]; then tail -n 5 "$log"; else grep '^FAIL' "$log" || true; fi
        results+=("{\"name\":\"${names[n]}\",\"verdict\":\"$verdict\",\"seconds\":$((SECONDS - began)),\"result\":$result}")
    done
    names=() pids=()
}

# Only the part "visitor" uses Newt. In the others, a single tunnel is that of `pangolin-connector --plain` on every machine.
newt="${NEWT_BIN:-}"
unset NEWT_BIN

# Runs that mostly wait, or measure only memory, share the machine. Each has its own cluster.
for part in "${parts[@]}"; do
    case "$part" in
        edge) start edge 490 edge.sh --rounds 5 --seconds 2 ;;
        bans) start bans 170 bans.sh ;;
        uploads) start uploads 400 uploads ;;
        downloads) start downloads 400 downloads ;;
        visitor) NEWT_BIN="$newt" start visitor 1500 visitor.sh --rounds 3 --seconds 2 ;;
        vpn) start vpn 240 visitor.sh vpn ;;
        line) NEWT_BIN="$newt" start line 300 visitor.sh line --seconds 2 --delays 20,80 --losses 0,0.01 \
            --systems container,wireguard,in-process,newt,wireguard-go ;;
        hardware) start hardware 180 hardware.sh --seconds 10 ;;
        raft) start raft 120 raft.sh --rounds 5 --seconds 1 ;;
        apply) start apply 15 apply ;;
        served)
            start served 40 served
            finish
            start served-20000 70 served --resources 20000
            ;;
        access) start access 15 access ;;
        dns) start dns 90 dns.sh --rounds 9 --seconds 1 ;;
        tunnel)
            start tunnel 70 tunnel.sh --clean --rounds 3 --seconds 1
            finish
            start tunnel-mtu 25 tunnel.sh --clean --mtu 1420 --systems pangolin --rounds 3 --seconds 1 --requests 0
            finish
            start tunnel-loss 110 tunnel.sh --losses 0.001,0.01 --systems pangolin,in-process,wireguard-go --rounds 1 --seconds 2 --requests 0
            ;;
        failover) start failover 55 failover.sh --kills 11 --transfers 15 --count 0 ;;
        traffic)
            for shape in own relay resolver single single-leader tunnel; do
                start "traffic-$shape" 120 failover.sh --kills 0 --transfers 0 --count 5 --shapes "$shape"
            done
            start failover-wan 120 failover.sh --timing wan --distance-ms 100 --kills 5 --transfers 3 --count 0
            ;;
        reconnect)
            start reconnect 85 reconnect.sh --cycles 60 --labs 3
            start reconnect-plain 85 reconnect.sh --stock --cycles 40 --labs 2
            ;;
        storm)
            start storm 420 reconnect.sh storm --sites 1000
            start storm-one-tunnel 420 reconnect.sh storm --tunnels 1 --start-rate 50
            start storm-single 420 reconnect.sh storm --nodes 1 --sites 3000 --start-rate 50
            ;;
        witness) for count in 0 1000 10000; do start "witness-$count" 40 witness --seconds 15 --resources "$count"; done ;;
        dashboard) start dashboard 150 dashboard.sh --seconds 10 --kills 2 ;;
        watching) start watching 240 watching.sh ;;
        idle) start idle 150 idle.sh ;;
        host-loss) start host-loss 400 host-loss.sh ;;
    esac
    finish
done

commit="$(git -C "$bench" rev-parse --short HEAD 2> /dev/null || true)"
printf '%s\n' "${results[@]}" | jq -s -c --arg commit "$commit" --arg at "$(date -u +%F)" --argjson seconds "$SECONDS" \
    '{$commit, $at, $seconds, runs: ., ok: all(.verdict == "ok")}' | tee "$out/result.json"
jq -e 'all(.runs[]; .verdict != "failed")' "$out/result.json" > /dev/null
