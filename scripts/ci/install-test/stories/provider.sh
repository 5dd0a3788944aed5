# shellcheck shell=bash
# The zone is at a Knot whose own name is inside it: A records, then dynamic updates, and an upgrade. Sourced by ../story.sh.

start_internet <<< $'lab.example.com. 60 NS ns.lab.example.com.\nns.lab.example.com. 60 A 203.0.113.55'
secret="$(openssl rand -base64 32)"
{
    printf '%s\n' '@ 60 SOA ns hostmaster 1 60 60 60 5' '@ 60 NS ns' 'ns 60 A 203.0.113.55' 'old 60 A 203.0.113.30'
    printf '%s 10 A 192.0.2.10\n' @ '*'
} > "$WORK/lab.example.com.zone"
cat > "$WORK/knot.conf" << END
server:
  listen: 203.0.113.55@53
  rundir: $WORK
database:
  storage: $WORK
key:
  - id: edge
    algorithm: hmac-sha256
    secret: $secret
acl:
  - id: edge
    key: edge
    action: update
zone:
  - domain: lab.example.com
    storage: $WORK
    acl: edge
END
ip netns exec services knotd -c "$WORK/knot.conf" > "$WORK/knot.log" 2>&1 &
for host in n1 n2 n3 site; do boot "$host"; done
run_all "first host" n1
publish_through_site
expect n1 "pangolinctl status" "^All is well"
mapfile -t tokens < <(printed "pangolinctl join")
paste_on n2 "${tokens[0]}"
paste_on n3 "${tokens[1]}"
expect n2 "pangolinctl status --details" "3 of 3 voters up"
expect n2 "pangolinctl status" "failover needs a person"

echo "edge:$secret" > "/proc/${SYSTEMD[n2]}/root/root/key"
run n2 "pangolinctl dns provider connect lab.example.com rfc2136 --server 203.0.113.55 --token-file key --yes"
expect n2 "pangolinctl status" "^All is well.*3 of 3 nodes up"
run n2 "pangolinctl dns check lab.example.com"
expect n2 "pangolinctl publish old.lab.example.com --to http://10.0.0.5:8080 --public" "at your DNS provider"
run n2 "pangolinctl unpublish old.lab.example.com"

# The first command of the upgrade runs when no resolver has the address of the node.
hook="getent ahostsv4 $NAME > found; grep -q \"^\$PANGOLIN_NODE_ADDRESS \" found || echo left: \$(grep -c STREAM found); false"
on n2 "getent ahostsv4 $NAME; pangolinctl upgrade run --replace '$hook'" > "$WORK/upgrade.log" 2>&1 || true
grep -q "^left: 2" "$WORK/upgrade.log" || fail "the upgrade has not waited for DNS" "$WORK/upgrade.log"
grep waiting "$WORK/upgrade.log"
echo '{"ok":true}'
