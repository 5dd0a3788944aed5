# shellcheck shell=bash disable=SC2016,SC2154  # The hosts expand the commands, and ../story.sh sets the variables.
# Only the first host gets a file. Nodes and sites take one paste each, before DNS exists: with apt, without it, with Podman and with
# Compose. Also wrong hosts and files, another processor, a spare connector, and the list of containers. Sourced by ../story.sh.

export WITH_PACKAGES=n1
PACKAGE_DIR=/usr/lib/pangolin/packages

# invite NODE ARGUMENTS: sets $invitation and $line.
invite() {
    invitation="$(on "$1" "pangolinctl site invite $2 --yes" 2> "$(mktemp "$WORK/output.XXXXXX")")"
    line="$(printed_line "$invitation")"
}

# refused LINE PATTERN: the line fails at the site with this text, and leaves nothing there.
refused() {
    if on site "$1" > "$WORK/refused" 2>&1 || ! grep -Ezq "$2" "$WORK/refused"; then fail "expected the error: $2" "$WORK/refused"; fi
    on site '! compgen -G "/var/tmp/pangolin*" && ! command -v pangolin-connector' || fail "files remain after the error: $2"
    echo "refused: $2"
}

# pretending PROGRAM SCRIPT: the start of a command that replaces this program.
pretending() {
    echo "PATH=\$(mktemp -d):\$PATH; echo '$2' | sed '1i#!/bin/sh' | install /dev/stdin \${PATH%%:*}/$1;"
}

start_internet < /dev/null
machine box spare
link box 10.0.0.3 site-router
link spare 10.0.0.4 site-router
mkdir -p "$WORK/box/upper/etc/containers"
printf 'tmpfs /var/lib/%s tmpfs mode=710\n' docker containers > "$WORK/box/upper/etc/fstab"
printf '[containers]\npids_limit = 0\n' > "$WORK/box/upper/etc/containers/containers.conf"
for host in n1 n2 n3 site spare; do boot "$host"; done
boot box "$BASE_WITH_CONTAINERS"
for host in n3 spare; do on "$host" 'rm /usr/bin/apt-get'; done

run_all "first host" n1
paste_on n2 "$(printed "pangolinctl join" | sed -n 1p)"
paste_on n3 "$(on n2 "pangolinctl token create" 2> "$WORK/output.token")"
run n2 "dpkg --status pangolin-cluster"
run n1 'pangolinctl org create lab; for site in home garage stack; do pangolinctl site create $site; done'

invite n1 home
as_other="$(pretending uname '[ $1 = -m ] && echo riscv64 || echo Linux')"
refused "$as_other $line" "no package for the processor riscv64.*site secret [0-9]+.*newt --endpoint https://control.lab.example.com:443 .*Nothing was changed"
refused "$(pretending uname 'echo FreeBSD') $line" "needs Linux"
with_old_systemd="$(pretending systemctl 'echo systemd 219')"
refused "$with_old_systemd $line" "systemd 219.*--container.*Nothing was changed"
refused "$line --container" "neither Docker nor Podman"
refused "$(pretending curl 'echo touch /var/tmp/pangolin-unverified') $line" "wrong checksum.*Nothing was installed"
refused "$(pretending curl '/usr/bin/curl "$@"; find /var/tmp -name package.tar.gz -exec truncate -s +1 {} +') $line" \
    "wrong checksum.*Nothing was changed"
refused "$(sed -E 's|(/install/s[0-9]+-)|\10|' <<< "$line")" "error: 403"

# The same programs under the name of another processor.
run n1 'set -e; dpkg-deb --extract pangolin-cluster_*.deb other; own=$(dpkg --print-architecture); cd other/usr/lib/pangolin
    sed -i "s/$own/riscv64/" DEBIAN/control files; file=$(ls packages/*_$own.*); gzip < /dev/null >> $file; mv $file ${file/$own/riscv64}
    cd; truncate -s 0 other/usr/bin/*; tar -czf other.tar.gz other'
expect n1 "sudo -u pangolin pangolinctl package add other.tar.gz" "needs root"
expect n1 "pangolinctl package add pangolin-connector_*.deb" "is not pangolin-cluster"
run n1 "pangolinctl package add other.tar.gz"
for host in n2 n3; do expect "$host" "pangolinctl package list" "pangolin-connector +riscv64 +another node"; done
paste_on site "$invitation"
expect spare "$line" "error: 403"
on site '! journalctl | grep "migrating to"' || fail "systemd has moved the state directory of the new connector"

invite n1 "home --spare"
expect site "$with_old_systemd pangolin-connector install $invitation" "systemd 219.*the invitation was not used"
run n1 "systemctl stop pangolin"
expect spare "$as_other $line" "Connected as a spare"
echo "Without the node that has printed the line and added the package, another one sends its copy."
run n1 "systemctl start pangolin; pangolinctl package remove riscv64"
# The unit of the connector hides most of /proc. In this list, the host follows the state, and an address follows the host.
for host in site spare; do expect n1 "pangolinctl site connector list home" "[a-z] +$host +[0-9]+[.]"; done

invite n3 garage
on box 'mv /usr/bin/docker /root'
paste_on box "$invitation" --container
invite n3 garage
paste_on box "$invitation" "--container --upgrade"
expect box "$line --container" "already has a working connector"
paste_on box "$invitation" "--container --replace"
run box 'podman exec pangolin-connector pangolin-connector status && mv docker /usr/bin'

invite n2 stack
paste_on box "$invitation" "--compose > compose.yaml"
run box "tar -ch /usr/bin/sleep \$(ldd /usr/bin/sleep | grep -o '/[^ ]*') | docker import - sleep"
{
    commands "a connector that lists containers" docs/publishing.md | sed "s/GROUP/$(on box 'stat -c %g /run/docker.sock')/"
    echo '  notes: {image: sleep, container_name: notes, command: [/usr/bin/sleep, "600"], expose: [3000]}'
} > "/proc/${SYSTEMD[box]}/root/root/compose.override.yaml"
run box "docker compose up --detach && docker run --detach --name photos --publish 8081:80 --expose 81 sleep /usr/bin/sleep 600"
expect n1 "pangolinctl site containers stack" "notes +3000 +notes:3000.*photos +80 +172[0-9.]+:8081.*photos +81 +none"
expect n2 "pangolinctl site test stack notes:3000" "Connection refused"
expect n3 "pangolinctl site test stack 10.0.0.5:8080" "the connector reaches"
expect n1 "pangolinctl site containers home" "its owner can allow"
invite n2 stack
paste_on box "$invitation" "--compose --upgrade"
run box "docker compose up --detach connector"
expect box "docker compose exec -T connector pangolin-connector status" "alive for"

enter_records < <(for address in "${ADDRESSES[@]}"; do address_records "$address"; done)
forget_answers
for site in garage home; do
    NAME="$site.lab.example.com"
    run n1 "pangolinctl publish $NAME --site $site --to http://10.0.0.5:8080 --public --yes"
    pages_within 90 "${ADDRESSES[@]}"
done
invite n1 home
expect site "$line" "already has a working connector"
run site "useradd ada && echo 'ada ALL=NOPASSWD: ALL' >> /etc/sudoers"
run site "cd /; runuser -u ada -- env NO_PROXY='*' HTTPS_PROXY=http://ada:s3cret@127.0.0.1:9 $line --upgrade" > /dev/null
on site '! journalctl | grep s3cret' || fail "the password of the proxy is in the journal"
# The restart has made the spare the active connector.
run spare "systemctl stop pangolin-connector"
expect site "pangolin-connector status" "alive for"
run spare "systemctl start pangolin-connector"
expect spare "pangolin-connector status" "waiting: another connector"
power_off site 10.0.0.2
pages_within 30 "${ADDRESSES[@]}"
echo "The spare serves the page $(seconds_since "$BEGAN") s after the loss of the first connector."
# Its control socket ends after about a minute.
sleep 30
expect n1 "pangolinctl status" "lab/home has lost its spare connector"
invite n1 home
paste_on spare "$invitation" --replace
pages_within 30 "${ADDRESSES[@]}"
on n1 '! pangolinctl status | grep "lost its spare"' || fail "the remedy has not ended the warning"

# The cluster now has a certificate from the authority of this test, which only the hosts trust.
invite n1 garage
paste_on box "$invitation" --container

wait_on n2 '! pangolinctl package list | grep -q riscv64'
expect n2 "apt-get purge --yes pangolin-cluster" "pangolinctl node remove n2"
run n2 "test ! -e $PACKAGE_DIR"
echo '{"ok":true}'
