# shellcheck shell=bash disable=SC2154  # ../kubernetes-test.sh sets the variables.
# Runs connectors as processes, with the settings of the pods that the API server has stored. Sourced by ../kubernetes-test.sh.

declare -A PROCESSES

# build_image: writes the files of the connector's image to the directory `image`.
build_image() {
    install -D "$programs/pangolin-connector" archive/usr/bin/pangolin-connector
    "$root/scripts/packaging/image-files.sh" archive cc
    mv archive/image image
    mv archive/usr/bin image/usr
}

# object_data KIND NAME: prints the data of a Secret or ConfigMap as JSON.
object_data() {
    kubectl --namespace pangolin get "$1" "$2" --output json | jq .data
}

# mount_volumes POD: creates the volumes, and makes everything else read-only.
mount_volumes() {
    local path map key
    mkdir "$1/root/proc" "$1/root/dev"
    touch "$1/root/dev/null"
    while read -r path _; do mkdir -p "$1/root$path"; done < "$1/mounts"
    mount --bind -o ro "$1/root" "$1/root"
    mount -t proc proc "$1/root/proc"
    mount --bind /dev/null "$1/root/dev/null"
    while read -r path map; do
        mount -t tmpfs -o mode=777 tmpfs "$1/root$path"
        [[ -n $map ]] || continue
        object_data configmap "$map" > "$1/map.json"
        for key in $(jq -r 'keys[]' "$1/map.json"); do
            jq -j --arg key "$key" '.[$key]' "$1/map.json" | install -m 644 /dev/stdin "$1/root$path/$key"
        done
        mount -o remount,ro "$1/root$path"
    done < "$1/mounts"
}

# create_pod POD: writes the root directory and the variables of the newest pod to this directory.
create_pod() {
    mkdir "$1"
    cp -al image "$1/root"
    kubectl --namespace pangolin get pods --output json | jq '.items | max_by(.metadata.creationTimestamp).spec' > "$1/spec.json"
    {
        sed -n '/^ENV /,/[^\\]$/p' "$example/Dockerfile" | grep -oE '[A-Z_]+=[^ ]+'
        object_data secret "$(jq -r '.containers[0].envFrom[0].secretRef.name' "$1/spec.json")" |
            jq -r 'to_entries[] | "\(.key)=\(.value | @base64d)"'
    } > "$1/variables"
    # A kubelet appends the search domains of its host to those of Kubernetes.
    install -m 644 /dev/stdin "$1/root/etc/resolv.conf" << END
search pangolin.svc.cluster.local svc.cluster.local cluster.local $ZONE
nameserver $RESOLVER
options ndots:$(jq -r '(.dnsConfig.options[]? | select(.name == "ndots").value) // 5' "$1/spec.json")
END
    jq -r '.volumes as $volumes | .containers[0].volumeMounts[] | .name as $name
        | "\(.mountPath) \($volumes[] | select(.name == $name).configMap.name // "")"' "$1/spec.json" > "$1/mounts"
    mount_volumes "$1"
}

# enter_pod POD [VARIABLE=VALUE] COMMAND...: replaces this shell with the command, which has no privileges.
enter_pod() {
    local pod="$1" variables user
    shift
    mapfile -t variables < "$pod/variables"
    if [[ $1 == *=* ]]; then variables+=("$1") && shift; fi
    user="$(jq -r '.securityContext | "\(.runAsUser):\(.runAsGroup)"' "$pod/spec.json")"
    exec setpriv --no-new-privs env --ignore-environment "${variables[@]}" "$(command -v chroot)" --userspec "$user" --groups '' "$pod/root" "$@"
}

# in_pod POD [VARIABLE=VALUE] COMMAND...: like `kubectl exec`.
in_pod() {
    (enter_pod "$@")
}

# start_pod POD [VARIABLE=VALUE]: starts the entry point of the image.
start_pod() {
    local command
    create_pod "$1"
    mapfile -t command < <(sed -n 's/^ENTRYPOINT //p' "$example/Dockerfile" | jq -r '.[]'; jq -r '.containers[0].args[]?' "$1/spec.json")
    enter_pod "$@" "${command[@]}" > "$1.log" 2>&1 &
    PROCESSES[$1]=$!
}

has_ended() {
    ! kill -0 "${PROCESSES[$1]}"
}

# stop_pod POD: the connector must exit successfully within the grace period.
stop_pod() {
    local began=$SECONDS
    kill -TERM "${PROCESSES[$1]}"
    wait_for has_ended "$1"
    wait "${PROCESSES[$1]}" || fail "the connector $1 exited with status $?"
    [[ $((SECONDS - began)) -lt $(jq .terminationGracePeriodSeconds "$1/spec.json") ]] || fail "the connector $1 stopped too late"
}

# probe POD KIND: runs the command of the probe `readiness` or `liveness`.
probe() {
    local command
    mapfile -t command < <(jq -r ".containers[0].$2Probe.exec.command[]" "$1/spec.json")
    in_pod "$1" "${command[@]}"
}
