#!/usr/bin/env bash
# Runs a command with its temporary files on a file system with a journal, like that of most hosts.
#
# Some images of virtual machines have an ext4 without a journal. Writes that allocate blocks need less time there, so measurements
# can't be compared with other hosts. In this case, root gets a new ext4 with Debian's defaults, in a temporary file of 2 GB on the
# same disk. On other hosts, this only runs the command.
set -euo pipefail

dir="${TMPDIR:-/tmp}"
[[ -d $dir ]] || { echo "error: TMPDIR: $dir is not a directory" >&2; exit 1; }
read -r type device < <(findmnt --noheadings --output FSTYPE,MAJ:MIN --target "$dir")
# The kernel names the journal of each ext4 after its device.
if [[ $type != ext4 ]] || compgen -G "/proc/fs/jbd2/$(basename "$(readlink "/sys/dev/block/$device")")-*" > /dev/null; then
    exec "$@"
fi
if [[ $(id -u) != 0 ]]; then
    echo "note: $dir is on an ext4 without a journal, and only root can create another file system" >&2
    exec "$@"
fi

work="$(mktemp -d "$dir/pangolin-journaled-XXXXXX")"
loop=""
clean_up() {
    # A stopped process might still have files open.
    if mountpoint --quiet "$work/files"; then umount "$work/files" || umount --lazy "$work/files"; fi
    if [[ -n $loop ]]; then losetup --detach "$loop"; fi
    rm -rf "$work"
}
trap clean_up EXIT

echo "note: $dir is on an ext4 without a journal; using a temporary one with a journal, on the same disk" >&2
mkdir "$work/files"
# Writes real zeros, so that the disk does not allocate space during the measurement.
dd if=/dev/zero of="$work/disk" bs=1M count=2048 oflag=direct status=none
loop="$(losetup --find --show --direct-io=on "$work/disk")"
mkfs.ext4 -q -E nodiscard "$loop"
mount -o nodiscard "$loop" "$work/files"
TMPDIR="$work/files" "$@"
