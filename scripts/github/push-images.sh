#!/usr/bin/env bash
# Pushes the images of assets.sh to IMAGE_PREFIX/pangolin-cluster:VERSION and IMAGE_PREFIX/pangolin-connector:VERSION, each for both processors.
#
#     push-images.sh TAG ASSETS     needs buildah, IMAGE_PREFIX (HOST/PATH), REGISTRY_USER and REGISTRY_PASSWORD
#
# There is no tag `latest`, because nodes must be upgraded one at a time.
set -euo pipefail

[[ $# -eq 2 ]] || { echo "usage: push-images.sh TAG ASSETS" >&2; exit 2; }
version="${1#v}"
: "${IMAGE_PREFIX:?set this variable of the repository}" "${REGISTRY_USER:?set this variable of the repository}"
: "${REGISTRY_PASSWORD:?set this secret of the repository}"
# Without a dot or a port, the first part would be an account at a default registry, which would receive the password.
if [[ ! $IMAGE_PREFIX =~ ^[a-z0-9-]+(\.[a-z0-9.-]+(:[0-9]+)?|:[0-9]+)(/[a-z0-9._-]+)*$ ]]; then
    echo "error: invalid IMAGE_PREFIX ${IMAGE_PREFIX@Q}: use HOST/PATH in lower case" >&2
    exit 1
fi
cd "$2"
sha256sum --check --quiet SHA256SUMS

work="$(mktemp -d)"
trap 'rm -rf "$work"' EXIT
export REGISTRY_AUTH_FILE="$work/auth.json"
buildah=(buildah --root "$work/storage" --runroot "$work/run" --storage-driver vfs)
"${buildah[@]}" login --username "$REGISTRY_USER" --password-stdin "${IMAGE_PREFIX%%/*}" <<< "$REGISTRY_PASSWORD"
for name in pangolin-cluster pangolin-connector; do
    "${buildah[@]}" manifest create "$name" > /dev/null
    for architecture in amd64 arm64; do
        # buildah can't add a compressed archive to a list.
        gunzip < "$name-$version-linux-$architecture.image.tar.gz" > "$work/$name-$architecture.tar"
        "${buildah[@]}" manifest add "$name" "docker-archive:$work/$name-$architecture.tar" > /dev/null
    done
    # The OCI format has no field for the health check.
    "${buildah[@]}" manifest push --quiet --all --format v2s2 "$name" "docker://$IMAGE_PREFIX/$name:$version"
    echo "pushed $IMAGE_PREFIX/$name:$version"
done
