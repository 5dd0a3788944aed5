#!/usr/bin/env bash
# Creates the root directory of an empty Debian host, if it is missing, and prints its path. All hosts of the installation
# test share it. It has no more packages than the commands of README.md need, so that a missing dependency is found.
#
#     base-root.sh [PACKAGE,... [SUITE]]     a root directory that also has these packages, and is of this Debian release
set -euo pipefail

PACKAGES=systemd-sysv,dbus,ca-certificates,curl,sudo${1:+,$1}

# The programs that the test installs are built on this host, and need its C library or a newer one.
suite="$(. /etc/os-release && [[ $ID == debian ]] && echo "${VERSION_CODENAME:-}")" || true
suite="${2:-${suite:-stable}}"
cache="${PANGOLIN_CI_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/pangolin-ci}"
root="$cache/root-$suite-$(md5sum <<< "$PACKAGES" | head -c 8)"
if [[ ! -d $root ]]; then
    began=$SECONDS
    mkdir -p "$cache"
    new="$(mktemp -d "$cache/new-root.XXXXXX")"
    trap 'rm -rf "$new"' EXIT
    mmdebstrap --quiet --variant=minbase --include="$PACKAGES" --dpkgopt=force-unsafe-io "$suite" "$new/root" >&2
    mv -T "$new/root" "$root"
    echo "created $root in $((SECONDS - began)) s" >&2
fi
echo "$root"
