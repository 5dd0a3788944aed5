# shellcheck shell=bash disable=SC2154  # ../kubernetes-test.sh sets the variables.
# The servers of the test: the control plane of Kubernetes, a node, and a Service with its DNS. Sourced by ../kubernetes-test.sh.

NODE=127.0.0.1 SERVICE=127.0.0.10 RESOLVER=127.0.0.11

# start_kubernetes: also sets KUBECONFIG. The controller manager creates the pods of a Deployment, which stay pending.
start_kubernetes() {
    local token
    token="$(openssl rand -hex 16)"
    echo "$token,admin,admin,system:masters" > tokens.csv
    openssl ecparam -name prime256v1 -genkey -noout -out accounts.key
    etcd --data-dir etcd --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 > etcd.out 2>&1 &
    kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certificates --token-auth-file tokens.csv \
        --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --endpoint-reconciler-type none --service-cluster-ip-range 10.96.0.0/24 \
        --service-account-issuer https://127.0.0.1 --service-account-key-file accounts.key --service-account-signing-key-file accounts.key \
        > apiserver.log 2>&1 &
    export KUBECONFIG="$PWD/kubeconfig" KUBECACHEDIR="$PWD/kubecache"
    cat > "$KUBECONFIG" << END
apiVersion: v1
kind: Config
clusters: [{name: test, cluster: {server: "https://127.0.0.1:6443", certificate-authority: certificates/apiserver.crt}}]
users: [{name: test, user: {token: "$token"}}]
contexts: [{name: test, context: {cluster: test, user: test}}]
current-context: test
END
    wait_for kubectl get --request-timeout 10s --raw /readyz
    kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \
        --controllers deployment,replicaset,serviceaccount > controllers.log 2>&1 &
}

start_node() {
    cat > pangolin.toml << END
version = 1
[node]
name = "n1"
public_addresses = ["$NODE"]
state_dir = "$PWD/state"
runtime_dir = "$PWD/run"
[tunnel]
backend = "in-process"
END
    pangolind init --config pangolin.toml --zone "$ZONE" --internal-certificates --no-start > last.log 2>&1 || fail "init"
    pangolind run --config pangolin.toml > node.log 2>&1 &
    export PANGOLIN_SOCKET="$PWD/run/pangolin.sock"
    wait_for pangolinctl org create lab
}

# start_service: the web server of the Service `wiki`, and a resolver that knows its name and the wildcard record of the zone.
start_service() {
    mkdir wiki
    echo "the wiki" > wiki/index.html
    python3 -m http.server --bind "$SERVICE" --directory wiki 8080 > wiki.log 2>&1 &
    cat > unbound.conf << END
server:
    interface: $RESOLVER
    username: ""
    chroot: ""
    pidfile: ""
    use-syslog: no
    local-zone: "." static
    local-data: "wiki.apps.svc.cluster.local. A $SERVICE"
    local-zone: "$ZONE." redirect
    local-data: "$ZONE. A $NODE"
END
    unbound -d -c unbound.conf > unbound.log 2>&1 &
}
