#!/usr/bin/env bash
# Creates the release of a tag in the repository that runs the workflow, with the files of assets.sh. It never replaces a release.
#
#     publish.sh TAG ASSETS     needs gh, GH_TOKEN and GITHUB_REPOSITORY
set -euo pipefail

[[ $# -eq 2 ]] || { echo "usage: publish.sh TAG ASSETS" >&2; exit 2; }
tag="$1"
notes="$("$(dirname "$0")/notes.sh" "$tag")"
cd "$2"
sha256sum --check --quiet SHA256SUMS
for architecture in amd64 arm64; do
    if ! grep -qF "  pangolin-cluster_${tag#v}_$architecture.deb" SHA256SUMS; then
        echo "error: $2 has no package of $tag for $architecture: pass the output of both builds to assets.sh" >&2
        exit 1
    fi
done
# gh keeps the release as a draft until all files are uploaded.
gh release create "$tag" --repo "${GITHUB_REPOSITORY:?}" --verify-tag --title "Pangolin Cluster ${tag#v}" --notes-file - ./* <<< "$notes"
