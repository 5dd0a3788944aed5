#!/usr/bin/env bash
# Converts the connector's Debian package into the file that nodes offer. installer.sh can use it in three ways: it has the parts of
# a Debian package, the script of the archive, and all files of an image.
#
#     offered-connector.sh PACKAGE CC OUT      CC is the C compiler that has linked the program
set -euo pipefail
umask 022

here="$(dirname "$0")" root="$(mktemp -d)"
trap 'rm -rf "$root"' EXIT

dpkg-deb --raw-extract "$1" "$root"
install -m 755 "$here/archive/install.sh" "$root"
"$here/image-files.sh" "$root" "$2"
# All of usr is installed on hosts, where other packages own these licences.
mv "$root/image/usr/share/doc" "$root/licences"
rm -r "${root:?}/image/usr"
mv "$root"/image/* "$root"
mkdir -p "$root/var/lib" "$root/image/var/lib/pangolin-connector" "$3"

file="$3/$(basename "$1" .deb).tar"
tar --create --sort=name --owner=0 --group=0 --numeric-owner --exclude ./image --file "$file" --directory "$root" .
# A new volume gets the owner of this directory.
tar --append --owner=65532 --group=65532 --numeric-owner --file "$file" --directory "$root/image" ./var/lib/pangolin-connector
gzip -n "$file"
