#!/usr/bin/env bash
# Tests docs/kubernetes.md and its example. A real kube-apiserver validates the objects, and admits their pods. No kubelet runs them:
# instead, connectors run as processes with the settings of these pods, against a real node. Needs root and micromamba.
#
#     kubernetes-test.sh [PROGRAMS]     the directory with the programs of the cluster (default: target/debug)
#
# After the downloads, everything runs in a network namespace that has only a loopback interface.
set -euo pipefail

PACKAGES=(kubernetes-server=1.34 kubernetes-client=1.34 etcd=3.4)
ZONE=lab.example.com
root="$(cd "$(dirname "$0")/../.." && pwd)"
programs="$(realpath "${1:-${CARGO_TARGET_DIR:-$root/target}/debug}")"
example="$root/scripts/packaging/container/pangolin-connector"
tools="${PANGOLIN_CI_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/pangolin-ci}/kubernetes-$(cksum <<< "${PACKAGES[*]}" | cut -d' ' -f1)"
PATH="$programs:$tools/bin:$PATH:/usr/sbin:/sbin"

skip() {
    echo "skipped: $1"
    exit 0
}

# The script starts itself again as the first process in new namespaces. All other processes there end with it.
if [[ $$ -ne 1 || ${2:-} != --isolated ]]; then
    isolate=(unshare --net --mount --pid --fork --kill-child --mount-proc)
    if [[ $EUID -ne 0 ]] || ! "${isolate[@]}" true 2> /dev/null; then skip "the test of Kubernetes needs root and namespaces"; fi
    if [[ ! -e $tools/installed ]]; then
        command -v micromamba > /dev/null || skip "kube-apiserver and etcd need micromamba"
        rm -rf "$tools"
        micromamba create -q -y -p "$tools" -c conda-forge "${PACKAGES[@]}"
        touch "$tools/installed"
    fi
    "$root/scripts/ci/install-tools.sh" curl ip jq openssl python3 unbound
    work="$(mktemp -d)"
    trap 'rm -rf "$work"' EXIT
    setpriv --pdeathsig KILL "${isolate[@]}" "$0" "$programs" --isolated "$work"
    exit
fi

cd "$3"
ip link set lo up
unset http_proxy HTTP_PROXY https_proxy HTTPS_PROXY all_proxy ALL_PROXY
# shellcheck source=scripts/ci/kubernetes-test/servers.sh
source "$root/scripts/ci/kubernetes-test/servers.sh"
# shellcheck source=scripts/ci/kubernetes-test/pods.sh
source "$root/scripts/ci/kubernetes-test/pods.sh"

fail() {
    tail -n 15 ./*.log >&2
    echo "FAILED: $1" >&2
    exit 1
}

passed() {
    printf '%4d s  %s\n' "$SECONDS" "$1"
}

# wait_for COMMAND...: repeats it until it succeeds. Its output is then in last.log.
wait_for() {
    local end=$((SECONDS + 120))
    until "$@" > last.log 2>&1; do
        [[ $SECONDS -lt $end ]] || fail "no success within 120 s: $*"
        sleep 0.2
    done
}

# prints PATTERN COMMAND...: whether its output contains the pattern.
prints() {
    local output
    output="$("${@:2}" 2>&1)" || true
    echo "$output" > output.log
    grep -Eq -- "$1" output.log
}

# refuses PATTERN COMMAND...: it must fail with this message.
refuses() {
    ! "${@:2}" > last.log 2>&1 || fail "no error: ${*:2}"
    grep -Eq -- "$1" last.log || fail "the error does not contain $1: ${*:2}"
}

# block PLACE: the code block of the page that is marked with this place.
block() {
    awk -v marker="^<!-- (run on|file): $1 -->$" '
        $0 ~ marker { wanted = 1; next }
        /^```/ { inside = wanted && !inside; wanted = inside; next }
        inside' "$root/docs/kubernetes.md" | grep . || echo "echo 'no commands for $1'; false"
}

# step PLACE: runs this block. Its output is then in last.log.
step() {
    timeout 120 bash -e -o pipefail -c "$(block "$1")" > last.log 2>&1 || fail "the commands for $1"
}

# write_settings: writes connector.env with the values that the last command has printed.
write_settings() {
    local id secret
    id="$(awk '$1 == "id" { print $2 }' last.log)"
    secret="$(awk '$1 == "secret" { print $2 }' last.log)"
    block "the settings" | sed "s/=ID$/=$id/; s/=SECRET$/=$secret/" > connector.env
    step "a host with ca.pem, before"
}

# apply_changed SCRIPT: validates the example after this script of sed has changed it.
apply_changed() {
    sed "$1" kubernetes.yaml | kubectl --namespace pangolin apply --dry-run=server --validate=strict --warnings-as-errors --filename -
}

has_pods() {
    [[ $(kubectl --namespace pangolin get pods --output name | wc -l) -eq $1 ]]
}

# serves HOST: whether a visitor gets the page of the Service.
serves() {
    curl -fsS --max-time 5 --cacert ca.pem --resolve "$1.$ZONE:443:$NODE" "https://$1.$ZONE/" | grep -q "the wiki"
}

start_kubernetes
start_node
start_service
build_image

cp "$example/kubernetes.yaml" .
grep -q "image: .*:$(pangolin-connector --version | cut -d' ' -f2)$" kubernetes.yaml || fail "the example names another version"
pangolinctl ca > ca.pem
step "a node, for the site"
write_settings
step "a host with kubectl"
step "a host with ca.pem, after"
kubectl label namespace pangolin pod-security.kubernetes.io/warn=restricted > last.log
apply_changed '' > last.log 2>&1 || fail "the example is invalid"
refuses 'unknown field' apply_changed s/readOnlyRootFilesystem/readOnlyRoot/
refuses 'violate PodSecurity "restricted' apply_changed 's/allowPrivilegeEscalation: false/allowPrivilegeEscalation: true/'
wait_for has_pods 2
passed "The API server accepts the example, and admits two pods. It refuses an unknown field, and more privileges."

start_pod first
wait_for probe first readiness
wait_for prints ': alive for ' probe first liveness
start_pod second
wait_for probe second readiness
prints '^waiting: ' probe second liveness || fail "the second connector is not a spare"
wait_for prints 'has several connectors' pangolinctl status
[[ $(pangolinctl site connector list kubernetes | grep -c kubernetes) -eq 1 ]] || fail "the pods are not one entry"
passed "The active connector and the spare pass both probes."

step "a node, for the Service"
pangolinctl publish "full.$ZONE" --site kubernetes --to http://wiki.apps.svc.cluster.local:8080 --public > last.log 2>&1 || fail publish
pangolinctl publish "short.$ZONE" --site kubernetes --to http://wiki.apps:8080 --public > last.log 2>&1 || fail publish
for host in full short; do wait_for serves "$host"; done
passed "The full and the short name of a Service work, although a search domain has a wildcard record."

start_pod wrong NEWT_SECRET=this-is-not-the-secret-of-the-site
wait_for prints '^control: none' probe wrong liveness
probe wrong liveness > last.log || fail "a connector with a wrong secret would be restarted"
refuses 'not ready' probe wrong readiness
refuses FAIL in_pod wrong NEWT_SECRET=this-is-not-the-secret-of-the-site pangolin-connector doctor
stop_pod wrong
passed "A connector with a wrong secret is alive, but not ready."

# The order of a rolling update.
for pair in third:first fourth:second; do
    start_pod "${pair%:*}"
    wait_for probe "${pair%:*}" readiness
    stop_pod "${pair#*:}"
    refuses 'not running' probe "${pair#*:}" liveness
    wait_for serves full
done
for pod in third fourth; do wait_for probe "$pod" readiness; done
passed "New connectors become ready next to the old ones, and take over after SIGTERM."

pangolinctl site secret kubernetes --yes > last.log
write_settings
for pod in third fourth; do wait_for prints 'not ready' probe "$pod" readiness; done
step "a host with a new secret"
wait_for has_pods 3
start_pod fifth
wait_for probe fifth readiness
wait_for serves full
passed "After a new secret, the old connectors are not ready, and a new one serves the page."
echo "{\"seconds\":$SECONDS,\"ok\":true}"
