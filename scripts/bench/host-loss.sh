#!/usr/bin/env bash
# Cuts off one of three hosts, and measures how long Chromium, curl and Python wait. Needs root, and takes about 7 minutes.
#
#     host-loss.sh [--programs DIR] [SETUP...]
#
#     --programs DIR   the directory with the programs of the cluster (default: build them in target/release)
#     SETUP            delegation, provider (RFC 2136), fixed (A records), link (a floating address), or keepalived with nginx.
#                      Default: all, at the same time
#
# The last line is one JSON object, with "ok" at the end. After a failure or a missed target, the logs are kept.
set -euo pipefail
bench="$(cd "$(dirname "$0")" && pwd)"

SETUPS=(delegation provider fixed link keepalived)
SECONDS_MAX=900

if [[ " $* " == *" -h "* || " $* " == *" --help "* ]]; then
    sed -n '2,10s/^# \{0,1\}//p' "$0"
    exit 0
fi
if [[ $EUID -ne 0 ]]; then
    echo "skipped: this benchmark needs root"
    exit 0
fi
# shellcheck source=scripts/bench/programs.sh
source "$bench/programs.sh"
[[ $# -gt 0 ]] || set -- "${SETUPS[@]}"
for setup in "$@"; do
    [[ " ${SETUPS[*]} " == *" $setup "* ]] || { echo "error: unknown set-up $setup; see --help" >&2; exit 2; }
done
"$bench/../ci/install-tools.sh" jq curl dig ip nft openssl python3 knotd unbound chromium nginx keepalived

work="$(mktemp -d)" pids=()
trap 'kill -KILL "${pids[@]}" 2> /dev/null || true; [[ ! -d $work ]] || echo "logs: $work" >&2' EXIT
for setup in "$@"; do
    mkdir "$work/$setup"
    # All processes and networks of a set-up end with its first process. The empty environment excludes proxy settings.
    env -i PATH="$programs:$PATH:/usr/sbin:/sbin" HOME="$work/$setup" TMPDIR="$work/$setup" \
        setpriv --pdeathsig KILL unshare --mount --net --pid --fork --kill-child --mount-proc \
        timeout --verbose "$SECONDS_MAX" "$bench/host-loss/setup.sh" "$setup" "$work/$setup" &
    pids+=("$!")
done
failed=false
for pid in "${pids[@]}"; do wait "$pid" || failed=true; done
pids=()
[[ $failed == false ]]

result="$(jq -s -c '{setups: ., ok: all(.ok)}' "$work"/*/result.json)"
if [[ $(jq .ok <<< "$result") == true ]]; then rm -r "$work"; else echo "logs: $work"; fi
trap - EXIT
echo "$result"
jq -e .ok <<< "$result" > /dev/null
