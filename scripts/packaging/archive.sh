#!/usr/bin/env bash
# Converts a Debian package into an archive for other systems, in the same directory, and prints its path. The archive contains
# the files of the package, a script that installs them, and for a node or a connector all that a container image needs.
#
#     archive.sh PACKAGE CC      CC is the C compiler that has linked the programs. It knows their libraries
set -euo pipefail
umask 022

package="$1" cc="$2" here="$(dirname "$0")"
name="$(dpkg-deb --field "$package" Package)"
base="$name-$(dpkg-deb --field "$package" Version)-linux-$(dpkg-deb --field "$package" Architecture)"
stage="$(mktemp -d)"
trap 'rm -rf "$stage"' EXIT
root="$stage/$base"

dpkg-deb --extract "$package" "$root"
install -m 755 "$here/archive/install.sh" "$root"
install -m 644 "$here/../../LICENSE" "$root"

# pack: writes the archive, and prints its path.
pack() {
    local archive
    archive="$(dirname "$package")/$base.tar.gz"
    tar --create --gzip --sort=name --owner=0 --group=0 --numeric-owner --file "$archive" --directory "$stage" "$base"
    echo "$archive"
}

# The agent must see the processes of the database, so it has no image.
if [[ $name == pangolin-agent ]]; then
    pack
    exit
fi
install -m 644 "$here/container/$name"/* "$root"
if [[ $name == pangolin-cluster ]]; then
    # With these two names, the links of the README work.
    install -m 644 "$here/../../README.md" "$root"
    ln -s "usr/share/doc/$name" "$root/docs"
else
    mkdir "$root/empty"
fi

"$here/image-files.sh" "$root" "$cc"
pack
