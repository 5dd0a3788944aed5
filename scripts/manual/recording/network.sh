#!/usr/bin/env bash
# Creates the hosts of the manual's example, and an internet for them: the parent zone, a resolver and a certificate authority.
# record.py runs it in new network, mount and PID namespaces, and everything ends with them.
#
#     network.sh PROGRAMS PYTHON
set -euo pipefail
cd "$(dirname "$0")/../../.."

WORK=/run/example RESOLVER=203.0.113.54
# Each host has its own copy of these. The rest of the root file system is read-only there.
PRIVATE_FOLDERS=(/etc /var/lib /run/pangolin /run/pangolin-connector /root /tmp /srv /mnt)
programs="$1" python="$2"
# shellcheck source=/dev/null
source scripts/ci/install-test/services.sh

# host NAME ADDRESS...: a host on the common bridge. A sleeping process keeps its namespaces.
host() {
    local name="$1" disk="$WORK/disks/$1" address folder entry
    ip netns add "$name"
    ip link add "$name" master internet up type veth peer name eth0 netns "$name"
    ip -n "$name" link set lo up
    ip -n "$name" link set eth0 addrgenmode none up
    for address in "${@:2}"; do ip -n "$name" address add "$address" dev eth0; done
    ip -n "$name" route add default via 203.0.113.1 dev eth0 onlink
    [[ $name != services ]] || return 0

    for folder in "${PRIVATE_FOLDERS[@]}"; do mkdir -p "$disk$folder"; done
    find /etc -mindepth 1 -maxdepth 1 -type l -exec cp -P -t "$disk/etc" {} +
    find "$WORK/etc" -mindepth 1 -maxdepth 1 ! -type l ! -name 'pangolin*' -exec ln -s -t "$disk/etc" {} +
    for entry in "resolv.conf:nameserver $RESOLVER" "hosts:127.0.0.1 localhost" "hostname:$name" "nsswitch.conf:hosts: files dns" \
        "passwd:root:x:0:0::/root:/bin/sh" "group:root:x:0:"; do
        rm -f "$disk/etc/${entry%%:*}"
        echo "${entry#*:}" > "$disk/etc/${entry%%:*}"
    done
    # shellcheck disable=SC2016 # The inner shell expands these.
    nsenter --net="/run/netns/$name" unshare --mount --uts sh -ec '
        name=$1 disk=$2; shift 2
        hostname "$name"
        for folder; do mount --bind "$disk$folder" "$folder"; done
        mount -o remount,bind,ro /
        sleep infinity &
        echo $! > "$disk.pid"' host "$name" "$disk" "${PRIVATE_FOLDERS[@]}"
}

mount -t tmpfs tmpfs /run
mkdir -p /run/systemd/system /run/pangolin /run/pangolin-connector "$WORK"/{etc,programs,bin,units,lib/pangolin/packages}
mount --bind "$programs" "$WORK/programs"
mount --bind scripts/manual/recording/bin "$WORK/bin"
mount --bind scripts/packaging/systemd "$WORK/units"

# An installed node offers packages, and its invitations then contain a line that downloads them. No page runs that line.
version="$("$programs/pangolind" --version)"
for package in cluster connector; do
    echo "$package" | gzip -n > "$WORK/lib/pangolin/packages/pangolin-${package}_${version##* }_amd64.tar.gz"
done
mount -t overlay overlay -o "lowerdir=$WORK/lib:/usr/lib" /usr/lib

ip link set lo up
# Without its own address, a bridge uses that of a port, and changes it when that host is unplugged.
ip link add internet address 02:00:00:00:00:01 up type bridge forward_delay 0
ip address add 203.0.113.1/24 dev internet
ip address add 198.51.100.1/24 dev internet
echo 1 > /proc/sys/net/ipv4/ip_forward

host services 203.0.113.53/24 "$RESOLVER/24" 203.0.113.55/24
for number in 1 2 3; do
    echo "lab.example.com. 3600 NS n$number.lab.example.com."
    echo "n$number.lab.example.com. 3600 A 203.0.113.$((6 + number))"
done | enter_records
start_parent_zone
start_resolver
PEBBLE_WFE_NONCEREJECT=0 CERTIFICATE_SECONDS=$((90 * 86400)) BASE="" start_certificate_authority
mount --bind "$WORK/authorities.pem" /etc/ssl/certs/ca-certificates.crt
mount --rbind /etc "$WORK/etc"

for number in 1 2 3 4; do host "n$number" "203.0.113.$((6 + number))/24"; done
host visitor 198.51.100.23/24
host home 198.51.100.20/24 10.0.0.5/24 10.0.0.6/24
host office 198.51.100.30/24 10.0.0.5/24 10.0.0.6/24
for name in home office; do
    nsenter --net="/run/netns/$name" "$python" scripts/manual/recording/application.py > "$WORK/$name.log" 2>&1 &
done
