#!/usr/bin/env bash
# Tests the tunnel backend `kernel` on Debian's kernel, in a QEMU guest without a network device. A node serves a page of a
# site, also through the VPN. Then the firewall is reloaded, the node is killed, and nft is removed (kernel-test/guest.sh).
#
#     kernel-test.sh [DIR]     DIR contains the programs (default: target/debug)
#
# It needs Debian on x86-64, and downloads the kernel into a cache without installing it. The last line is one JSON object.
set -euo pipefail
cd "$(dirname "$0")/../.."

programs="${1:-${CARGO_TARGET_DIR:-target}/debug}"
cache="${PANGOLIN_CI_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/pangolin-ci}"
# Time limit of the guest. Without hardware virtualisation, it needs a few minutes.
GUEST_SECONDS=1200

skip() {
    echo "skipped: $1"
    exit 0
}
export PATH="$PATH:/usr/sbin:/sbin"
[[ $(uname -m) == x86_64 ]] || skip "the kernel test needs x86-64"
package="$(apt-cache depends linux-image-amd64 2> /dev/null | grep -om 1 'linux-image-[0-9].*')" || skip "the kernel test needs Debian"
tools=(qemu-system-x86_64 busybox depmod xz nft curl wg-quick)
./scripts/ci/install-tools.sh "${tools[@]}"
for tool in "${tools[@]}"; do
    command -v "$tool" > /dev/null || skip "$tool is not installed"
done

work="$(mktemp -d)"
trap 'rm -rf "$work"' EXIT
version="${package#linux-image-}" kernel="$cache/$package" root="$work/root"
if [[ ! -d $kernel ]]; then
    (cd "$work" && apt-get download -qq "$package" && dpkg-deb --extract ./*.deb kernel)
    [[ -e $work/kernel/lib ]] || ln -s usr/lib "$work/kernel/lib"
    depmod --basedir "$work/kernel" "$version"
    mkdir -p "$cache"
    mv -T "$work/kernel" "$kernel"
fi

# The guest runs in its initial file system, which contains only these programs, their libraries, and the modules.
mkdir -p "$root"/{bin,sbin,dev,proc,sys,run,tmp,modules}
for program in "$programs"/{pangolind,pangolinctl,pangolin-connector} "$(command -v curl)" "$(command -v nft)" "$(command -v busybox)" "$(command -v wg)" /bin/bash "$(command -v ip)"; do
    strip -o "$root/bin/${program##*/}" "$program"
    { ldd "$program" 2> /dev/null || true; } | awk '{ for (i = 1; i <= NF; i++) if ($i ~ /^\//) print $i }' |
        xargs -r cp --parents --dereference -t "$root"
done
mv "$root/bin/nft" "$root/sbin/"
# Only the device of the VPN can find these.
mkdir "$root/device"
mv "$root/bin/ip" "$root/bin/wg" "$root/device/"
cp "$(command -v wg-quick)" "$root/device/"
number=100
while read -r module; do
    xz --decompress --stdout --force "$module" > "$root/modules/$number.ko"
    number=$((number + 1))
done < <(modprobe --dirname "$kernel" --set-version "$version" --show-depends --all wireguard tun nft_ct | awk '$1 == "insmod" { print $2 }')
cp scripts/ci/kernel-test/guest.sh "$root/init"
(cd "$root" && find . | busybox cpio -o -H newc 2> /dev/null) > "$work/initrd"

./scripts/ci/isolated.sh timeout --foreground "$GUEST_SECONDS" qemu-system-x86_64 -accel tcg -cpu max -m 1536 -nodefaults -display none \
    -no-reboot -serial stdio -kernel "$kernel/boot/vmlinuz-$version" -initrd "$work/initrd" \
    -append 'console=ttyS0 loglevel=1 panic=-1 mitigations=off' < /dev/null | tee "$work/console" || true
ok=false
grep -q '^all steps passed' "$work/console" && ok=true
echo "{\"kernel\":\"$version\",\"ok\":$ok}"
[[ $ok == true ]]
