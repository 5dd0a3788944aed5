#!/usr/bin/env bash
# Tests the API against its OpenAPI document: Schemathesis sends generated requests to a cluster with one node. The test fails
# on a status 5xx, and on a status, content type or body that contradicts the document.
#
#     api-test.sh [PROGRAMS]     the directory with the programs of the cluster (default: target/debug)
#
# Requests contain random addresses that the node would contact. So the node and Schemathesis run in a network namespace
# that has only a loopback interface. SEED and EXAMPLES (for each operation) select other requests.
set -euo pipefail

SCHEMATHESIS_VERSION=4.32.5
CHECKS=not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance
# These operations end the cluster. All others are tested.
EXCLUDED=(--exclude-operation-id PostLeave --exclude-operation-id PostDisband)
ZONE=lab.test
API=https://control.$ZONE/api/v1
venv="${PANGOLIN_CI_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/pangolin-ci}/schemathesis-$SCHEMATHESIS_VERSION"
programs="$(cd "${1:-${CARGO_TARGET_DIR:-$(dirname "$0")/../../target}/debug}" && pwd)"

# The script starts itself again as the first process in new namespaces. All other processes there end with it.
if [[ $$ -ne 1 || ${2:-} != --isolated ]]; then
    isolate=(unshare --map-root-user --net --mount --pid --fork --kill-child)
    if ! "${isolate[@]}" ip link set lo up 2> /dev/null; then
        echo "skipped: can't create a network namespace with unshare and ip"
        exit 0
    fi
    if [[ ! -x $venv/bin/schemathesis ]]; then
        if ! python3 -m venv "$venv" > /dev/null 2>&1; then
            echo "skipped: python3-venv is not installed"
            exit 0
        fi
        "$venv/bin/pip" install --quiet --disable-pip-version-check "schemathesis==$SCHEMATHESIS_VERSION"
    fi
    work="$(mktemp -d)"
    trap 'rm -rf "$work"' EXIT
    "${isolate[@]}" "$0" "$programs" --isolated "$work"
    exit
fi

cd "$3"
ip link set lo up
# The resolver service of the host has a network, so names are looked up only in a file.
echo "127.0.0.1 localhost control.$ZONE" > hosts
echo "hosts: files" > nsswitch.conf
mount --bind hosts /etc/hosts
mount --bind nsswitch.conf /etc/nsswitch.conf
unset https_proxy HTTPS_PROXY all_proxy ALL_PROXY

echo "--- starting a node"
cat > pangolin.toml << END
version = 1
[node]
name = "n1"
public_addresses = ["127.0.0.1"]
state_dir = "$PWD/state"
runtime_dir = "$PWD/run"
[tunnel]
backend = "in-process"
END
"$programs/pangolind" init --config pangolin.toml --zone "$ZONE" --internal-certificates --no-start > /dev/null
"$programs/pangolind" run --config pangolin.toml > node.log 2>&1 &
trap '[[ $? -eq 0 ]] || tail -n 20 node.log' EXIT

ctl() { "$programs/pangolinctl" --socket run/pangolin.sock --timeout 60s --output json "$@"; }
for _ in $(seq 300); do
    [[ ! -S run/pangolin.sock ]] || break
    sleep 0.2
done
ctl org create lab > /dev/null
key="$(ctl key create test --cluster | jq -r .key)"
# Curl reads the header from a file, so that the key is not among its arguments.
echo "Authorization: Bearer $key" > header
curl -sSf --unix-socket run/pangolin.sock http://localhost/api/v1/cluster/issuer | jq -r .data.pem > ca.pem
api() { curl -sSf --cacert ca.pem --header @header --retry 30 --retry-delay 1 --retry-all-errors "$API$1"; }
api /openapi.json > generated.json
# Invalid values of the common headers would keep many requests from reaching the objects.
jq 'del(.paths[][].parameters[]? | select(has("$ref")))' generated.json > existing.json

echo "--- creating objects"
cat > common.toml << END
base-url = "$API"
tls-verify = "$PWD/ca.pem"
headers = { Authorization = "Bearer $key" }
[parameters]
# The correct response to a revision in the future is 503.
"header.Pangolin-Min-Revision" = "1.1"
END
cat common.toml - > existing.toml << END
"path.orgId" = "lab"
"path.niceId" = "home"
"path.nodeId" = 1
"path.zone" = "example.test"
"path.domainId" = $(ctl domain create example.test | jq .domainId)
"path.siteId" = $(ctl site create home | jq .siteId)
"path.resourceId" = $(ctl resource create wiki.example.test | jq .resourceId)
"path.targetId" = $(ctl target create --resource wiki --site home --ip 127.0.0.1 --port 8080 | jq .targetId)
"path.roleId" = $(ctl role create editors | jq .roleId)
"path.userId" = $(ctl user create ada@example.test | jq .userId)
"path.apiKeyId" = $(ctl key create other --org lab | jq .apiKeyId)
"body.network" = "192.0.2.0/24"
"body.baseDomain" = "other.test"
"body.fullDomain" = "app.example.test"
"body.email" = "bob@example.test"
"body.ip" = "127.0.0.1"
END
# Schemathesis reuses IDs from responses, and would delete its own key.
cat common.toml - > generated.toml << END
"path.apiKeyId" = "unknown"
END

failed=0
# check NAME OPTION...: runs Schemathesis with the document and the configuration of this name.
check() {
    echo "--- requests for $*"
    "$venv/bin/schemathesis" --no-color --config-file "$1.toml" run "$1.json" --checks "$CHECKS" --phases fuzzing \
        --seed "${SEED:-1}" --max-examples "${EXAMPLES:-10}" --generation-database none --no-shrink --warnings off \
        --suppress-health-check all --request-timeout 120 "${EXCLUDED[@]}" "${@:2}" || failed=1
}
check existing --mode positive --exclude-method DELETE
check existing --mode positive --include-method DELETE
check generated --mode all

# With an invalid key, each response would be a 401 that matches the document.
api /cluster/status > /dev/null
[[ $failed -eq 0 ]]
echo "api: passed"
