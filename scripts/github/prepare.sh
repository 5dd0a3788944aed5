#!/usr/bin/env bash
# Installs what a job of the workflows needs. Needs root, and for `tests` and `packages` Debian 12 with rustup.
#
#     prepare.sh tests        for .ci/run, which installs the rest itself
#     prepare.sh packages     for package.sh and assets.sh, for both processors
#     prepare.sh images       for push-images.sh
set -euo pipefail
cd "$(dirname "$0")/../.."

install_packages() {
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@" > /dev/null
}

case "$*" in
    tests)
        # ci.yml mounts tools of the runner there that no job uses. Only GitHub's own runners are discarded after the job.
        if [[ ${RUNNER_ENVIRONMENT:-} == github-hosted && -d /unused ]]; then find /unused -mindepth 2 -delete; fi
        df --human-readable .
        install_packages iproute2 python3-pip shellcheck
        # Otherwise, most tests would skip themselves, and the job would pass.
        if ! ./scripts/ci/isolated.sh --possible; then
            echo "error: can't create a network namespace: run the container with --privileged" >&2
            exit 1
        fi
        # Without a name, this installs the toolchain of rust-toolchain.toml.
        rustup toolchain install
        ;;
    packages)
        install_packages ca-certificates file gcc gcc-aarch64-linux-gnu gpg gpg-agent gpgv libc6-dev libc6-dev-arm64-cross make python3 qemu-user
        rustup toolchain install
        rustup target add aarch64-unknown-linux-gnu
        cargo fetch --locked
        ;;
    images) command -v buildah > /dev/null || install_packages buildah ;;
    -h | --help) sed -n '2,6s/^# \{0,1\}//p' scripts/github/prepare.sh ;;
    *) echo "error: unknown job \"$*\": use tests, packages or images" >&2; exit 2 ;;
esac
