#!/usr/bin/env bash
# Builds the programs of an earlier release, to test upgrades from it, and prints the folder that they are in.
#
#     build-old-version.sh [COMMIT]     the commit of the release (default: that of version 0.7.0)
#
# The first call takes as long as a development build. Later calls use its result.
set -euo pipefail
cd "$(dirname "$0")/../.."

# night.sh sets this for the current version. Releases have their own settings.
unset CARGO_PROFILE_DEV_OPT_LEVEL
commit="$(git rev-parse --short=7 "${1:-722c4cac}")"
folder="$(mkdir -p "${CARGO_TARGET_DIR:-target}" && cd "${CARGO_TARGET_DIR:-target}" && pwd)/release-$commit"
if [[ ! -e $folder/done ]]; then
    rm -rf "$folder/source"
    mkdir -p "$folder/source"
    git archive "$commit" | tar -x -C "$folder/source"
    (cd "$folder/source" && CARGO_TARGET_DIR="$folder/build" cargo build --locked --workspace \
        --config 'profile.dev.package.pangolin-core.codegen-units=16' \
        --bin pangolind --bin pangolinctl --bin pangolin-connector --bin pangolin-agent) >&2
    touch "$folder/done"
fi
echo "$folder/build/debug"
