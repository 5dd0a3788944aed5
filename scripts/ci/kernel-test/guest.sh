#!/bin/busybox sh
# shellcheck shell=dash
# The first process of the guest of ../kernel-test.sh: runs a node with the backend `kernel`, a connector and an application.
set -eu
/bin/busybox --install -s /bin
export PATH=/bin:/sbin NO_COLOR=1
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs dev /dev
# Some modules are for other processors, and some are in the list twice.
for module in /modules/*; do insmod "$module" 2> /dev/null || true; done
ip link set lo up
cd /tmp

CONFIG=/etc/pangolin/pangolin.toml
# On an error, this prints the logs and ends the guest.
trap 'echo FAILED; tail -n 30 ./*.log; sleep 1; reboot -f' EXIT

# eventually COMMAND...: repeats it until it succeeds, for at most two minutes.
eventually() {
    local end=$(($(date +%s) + 120))
    until "$@" > last.log 2>&1; do
        [ "$(date +%s)" -lt "$end" ] || { echo "this does not succeed: $*"; exit 1; }
        sleep 1
    done
}

page() { curl --silent --show-error --insecure --max-time 10 --resolve app.lab.test:443:127.0.0.1 https://app.lab.test/ | grep 'the page'; }
has_filter() { nft list table inet pangolin-pangolin0; }
has_interface() { grep -q pangolin0 /proc/net/dev; }
is_clean() { ! has_interface && ! has_filter > /dev/null 2>&1; }

# start BACKEND: starts the node, which can't find `ip`, and waits until it uses this backend.
start() {
    : > node.log
    PATH=/sbin /bin/pangolind run >> node.log 2>&1 &
    node=$!
    eventually grep "selected a tunnel backend.*backend=$1" node.log
}

# stop SIGNAL
stop() {
    kill "-$1" "$node"
    wait "$node" 2> /dev/null || true
}

# configure LINE...: replaces [tunnel], the last section.
configure() {
    sed -i '/^\[tunnel\]/,$d' "$CONFIG"
    printf '%s\n' '[tunnel]' "$@" >> "$CONFIG"
}

step() { echo "at $(cut -d . -f 1 /proc/uptime) s: $1"; }

step "init selects the backend, and the node serves a page behind a firewall that drops new flows"
pangolinctl init --zone lab.test --name n1 --address 127.0.0.1 --internal-certificates --tunnel-backend kernel > init.log 2>&1
echo 'flush ruleset
table inet host {
    chain input { type filter hook input priority 0; policy drop; iifname lo accept; ct state established,related accept; }
}' > firewall.nft
nft -f firewall.nft
start kernel
echo 'the page' > index.html
httpd -p 127.0.0.1:8080
eventually pangolinctl status
pangolinctl publish app.lab.test --site home --to http://127.0.0.1:8080 --public > publish.log 2>&1 &
eventually grep -o 'pangolin-connector install [^ ]*' publish.log
invitation="$(awk '{ print $3; exit }' last.log)"
PANGOLIN_BACKEND=in-process pangolin-connector run "$invitation" > connector.log 2>&1 &
eventually page
has_filter > /dev/null

step "the kernel's WireGuard reaches a private port by name, until its profile is removed"
{
    pangolinctl vpn enable
    pangolinctl publish nas.lab.test --to tcp://127.0.0.1:8080 --private
    pangolinctl user invite ada@example.com
    pangolinctl vpn add ada@example.com --name laptop --out lab.conf
} > vpn.log 2>&1
ln -s /proc/self/fd /dev/fd
printf '#!/bin/sh\ncat > /etc/resolv.conf\n' > /device/resolvconf
chmod +x /device/resolvconf
/device/wg-quick up ./lab.conf >> vpn.log 2>&1
grep -q DEVTYPE=wireguard /sys/class/net/lab/uevent
private_page() { curl --silent --show-error --max-time 10 http://nas.lab.test:8080/ | grep 'the page'; }
eventually private_page
pangolinctl user suspend ada@example.com >> vpn.log 2>&1
if private_page 2>> vpn.log; then exit 1; fi
/device/wg-quick down ./lab.conf < /dev/null >> vpn.log 2>&1

step "the filter returns after a reload of the firewall"
nft -f firewall.nft
eventually grep 'restored it' node.log
has_filter > /dev/null
eventually page

step "a killed node starts again"
stop KILL
has_interface
start kernel
eventually page
has_filter > /dev/null

step "a killed node starts with another backend"
stop KILL
configure 'backend = "tun"'
start tun
eventually page
stop TERM
is_clean

step "an interface that is down is brought up, and removed at the end"
ip link add pangolin0 type wireguard
configure 'listen = "0.0.0.0:51820"'
start kernel
eventually page
stop TERM
is_clean

step "without nft, a node removes its interface after a reload, and then uses tun"
start kernel
mv /sbin/nft /tmp/nft
./nft -f firewall.nft
eventually grep 'cannot restore the filter' node.log
wait "$node" || true
if has_interface; then exit 1; fi
start tun
eventually page
stop TERM

step "without nft, the backend kernel does not start"
configure 'backend = "kernel"'
timeout 120 pangolind run > node.log 2>&1 || true
grep -q 'cannot filter packets from sites' node.log
if has_interface; then exit 1; fi

echo "all steps passed"
sleep 1
reboot -f
