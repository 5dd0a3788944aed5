#!/usr/bin/env bash
# Writes one Debian package, and prints its path.
#
#     deb.sh NAME VERSION ARCHITECTURE BUILT OUT [OPTIONS OF dpkg-deb]
#
# debian/NAME has its description (`control`), its maintainer scripts, and the source and destination of each file (`files`). There,
# `built/` is the directory BUILT. A package with a service also gets the scripts in debian/service.
set -euo pipefail
umask 022

name="pangolin-$1" version="$2" architecture="$3" built="$4" out="$5"
repository="$(dirname "$0")/../.." debian="$(dirname "$0")/debian"
own="$debian/$1"
root="$(mktemp -d "$built/root.XXXXXX")"
trap 'rm -rf "$root"' EXIT
install -d "$root" "$root/DEBIAN"

while read -r pattern destination; do
    directory="$repository" mode=644
    [[ $pattern != built/* ]] || directory="$built"
    [[ $destination != usr/bin/ ]] || mode=755
    mkdir -p "$root/${destination%/*}"
    # shellcheck disable=SC2086 # The pattern can have wildcards.
    install -m "$mode" "$directory"/${pattern#built/} "$root/$destination"
done < "$own/files"
install -D -m 644 -t "$root/usr/share/doc/$name" "$debian/copyright" "$built/third-party-licences.gz"
gzip -9n < "$repository/CHANGELOG.md" > "$root/usr/share/doc/$name/changelog.gz"

unit="$(sed -nE 's|.*/([a-z-]+\.service) .*|\1|p' "$own/files")"
for script in postinst prerm postrm; do
    [[ -e $own/$script || -n $unit ]] || continue
    {
        if [[ -e $own/$script ]]; then cat "$own/$script"; else printf '#!/bin/sh\nset -e\n'; fi
        [[ -z $unit ]] || sed "s/UNIT/$unit/" "$debian/service/$script"
    } | install -m 755 /dev/stdin "$root/DEBIAN/$script"
done

# The programs need no other library than glibc, whose package depends on libgcc. A static program needs none.
glibc="$(LC_ALL=C readelf --version-info "$root"/usr/bin/* | sed -nE 's/.*Name: GLIBC_([0-9.]+) .*/\1/p' | sort -V | tail -n 1)"
cat > "$root/DEBIAN/control" <<END
$(sed "/^#/d; /^Depends:/s/\$/${glibc:+, libc6 (>= $glibc)}/" "$own/control")
Version: $version
Architecture: $architecture
Priority: optional
Maintainer: Pangolin Cluster contributors
Installed-Size: $(du --summarize --apparent-size -k "$root/usr" | cut -f 1)
END

# With these, offer.sh packs the installed files for further nodes.
if [[ $name == pangolin-cluster ]]; then
    cp -R "$root/DEBIAN" "$root/usr/lib/pangolin"
    touch "$root/usr/lib/pangolin/files"
    (cd "$root" && find usr -type f | LC_ALL=C sort > usr/lib/pangolin/files)
fi

package="$out/${name}_${version}_$architecture.deb"
chmod -R g-s "$root"
dpkg-deb --root-owner-group "${@:6}" --build "$root" "$package" > /dev/null
echo "$package"
