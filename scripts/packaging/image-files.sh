#!/usr/bin/env bash
# Writes ROOT/image with the files that the programs in ROOT/usr/bin need in a container.
#
#     image-files.sh ROOT CC      CC is the C compiler that has linked the programs. It knows their libraries
set -euo pipefail

root="$1" cc="$2"
# The image has no base, so it needs the public authorities and the libraries. /etc/ssl can also contain private authorities.
cat /usr/share/ca-certificates/mozilla/*.crt | install -D -m 644 /dev/stdin "$root/image/etc/ssl/certs/ca-certificates.crt"
licences=(ca-certificates)
# The loader has a path, and the other libraries have only a name.
libraries="$(LC_ALL=C readelf --program-headers --dynamic "$root"/usr/bin/* |
    sed -nE 's/.*program interpreter: (.*)\]/\1/p; s|.*Shared library: \[(lib.*)\]|/lib/\1|p' | sort -u)"
for library in $libraries; do
    install -D -m 755 "$("$cc" -print-file-name="${library##*/}")" "$root/image$library"
done
[[ -z $libraries ]] || licences+=(libc6 libgcc-s1)
for licence in "${licences[@]}"; do
    install -D -m 644 "/usr/share/doc/$licence/copyright" "$root/image/usr/share/doc/$licence/copyright"
done
