#!/usr/bin/env bash
# The first process of a host: mounts the directories that systemd expects in a container, and starts systemd.
#
#     boot.sh BASE DIR     DIR contains the host's own files in `upper`. Its root directory is mounted there
set -euo pipefail

base="$1" dir="$2"
mkdir -p "$dir/work" "$dir/root"
mount -t overlay -o "redirect_dir=on,lowerdir=$base,upperdir=$dir/upper,workdir=$dir/work" overlay "$dir/root"
cd "$dir/root"

mount -t proc -o nosuid,nodev,noexec proc proc
# A host can only change kernel settings of its own network.
mount --bind proc/sys proc/sys
mount --bind proc/sys/net proc/sys/net
mount -o remount,bind,ro proc/sys
mount -t sysfs -o ro,nosuid,nodev,noexec sysfs sys
mount -t cgroup2 -o nosuid,nodev,noexec cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755,nosuid,nodev tmpfs run

mount -t tmpfs -o mode=755,nosuid tmpfs dev
mkdir dev/pts dev/shm dev/net
mount -t devpts -o newinstance,ptmxmode=666,mode=620,gid=5 devpts dev/pts
mount -t tmpfs -o mode=1777,nosuid,nodev tmpfs dev/shm
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
for pair in 0:stdin 1:stdout 2:stderr; do ln -s "/proc/self/fd/${pair%:*}" "dev/${pair#*:}"; done
for device in null:1:3 zero:1:5 full:1:7 random:1:8 urandom:1:9 tty:5:0 net/tun:10:200; do
    IFS=: read -r name major minor <<< "$device"
    mknod -m 666 "dev/$name" c "$major" "$minor"
done

pivot_root . .
umount --lazy .
# systemd passes credentials to services with mounts in a separate namespace.
mount --make-rshared /
exec /usr/bin/env -i container=test PATH=/usr/sbin:/usr/bin /sbin/init
