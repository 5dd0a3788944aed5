#!/usr/bin/env bash
# Signs in to Gitea, oauth2-proxy and Apache with mod_auth_openidc in Chromium, with the settings of docs/oidc.md. Installs
# missing programs: Apache from Debian, without its service, and the others from conda-forge with micromamba.
#
#     oidc-applications-test.sh [DIR [OPTION...]]     the directory with the programs of the cluster (default: target/debug), and
#                                                     options of `node --test`
set -euo pipefail
root="$(cd "$(dirname "$0")/../.." && pwd)"

CONDA_PACKAGES=(gitea=1.25.5 oauth2-proxy=7.15.1)
export APACHE_MODULES=/usr/lib/apache2/modules
# Gitea does not run as root, so another user must be able to read this.
prefix="/var/tmp/pangolin-oidc-applications-$EUID"

# shellcheck source=scripts/ci/browser-tools.sh
source "$root/scripts/ci/browser-tools.sh"
if [[ ! -e $APACHE_MODULES/mod_auth_openidc.so ]]; then
    if [[ $EUID -ne 0 ]]; then
        echo "skipped: libapache2-mod-auth-openidc is not installed"
        exit 0
    fi
    apt-get update -qq
    # This needs only apache2-bin, which has no service.
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends libapache2-mod-auth-openidc > /dev/null
fi
if [[ ! -O $prefix || $(cat "$prefix/installed" 2> /dev/null) != "${CONDA_PACKAGES[*]}" ]]; then
    if ! command -v micromamba > /dev/null; then
        echo "skipped: Gitea and oauth2-proxy need micromamba"
        exit 0
    fi
    rm -rf "$prefix"
    micromamba create -q -y -p "$prefix" -c conda-forge "${CONDA_PACKAGES[@]}"
    echo "${CONDA_PACKAGES[*]}" > "$prefix/installed"
fi
PATH="$PATH:$prefix/bin:/usr/sbin" PROGRAMS="$(realpath "${1:-${CARGO_TARGET_DIR:-$root/target}/debug}")" \
    exec "$root/scripts/ci/isolated.sh" node --test --test-reporter spec "${@:2}" "$root/tests/programs/oidc-applications/sign-in.test.js"
