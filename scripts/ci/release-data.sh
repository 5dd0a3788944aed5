#!/usr/bin/env bash
# Writes the data of a release for tests/releases.rs: the state directory, backups and Postgres tables of a small cluster, and
# its objects as that release shows them. Run it once for each release.
#
#     release-data.sh VERSION [COMMIT]     for example: release-data.sh 0.2.0 ddec4e3
#
# If PANGOLIN_RELEASE names a folder with the programs of the release, they are not built. Before you run it for a new release, add
# the objects and settings that are new. Needs Postgres and Pebble.
#
# All keys and secrets in these files belong to a cluster that no longer exists.
set -euo pipefail
cd "$(dirname "$0")/../.."

version="$1"
programs="$(realpath "${PANGOLIN_RELEASE:-$(./scripts/ci/build-old-version.sh "${2:-}")}")"
people="$PWD/scripts/ci/release-data/people.py"
out="$PWD/tests/releases/$version"
work="$(mktemp -d)"
pids=()
trap '[[ $? -eq 0 ]] || tail -n 20 "$work/node.log" >&2 || true; kill "${pids[@]}" 2> /dev/null || true; wait; rm -rf "$work"' EXIT
cd "$work"
chmod 755 .

free_port() { python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])'; }

# Postgres refuses to run as root.
postgres="$(printf '%s\n' /usr/lib/postgresql/*/bin | tail -n 1)"
as_postgres=()
if [[ $EUID -eq 0 ]]; then as_postgres=(setpriv --reuid postgres --regid postgres --clear-groups); fi
mkdir data && { [[ $EUID -ne 0 ]] || chown postgres data; }
database=$(free_port)
"${as_postgres[@]}" "$postgres/initdb" -U pangolin -E UTF8 --locale=C.UTF-8 -A trust --no-sync -D data > /dev/null
"${as_postgres[@]}" "$postgres/postgres" -D data -p "$database" -c listen_addresses=127.0.0.1 -c unix_socket_directories= > postgres.log 2>&1 &
pids+=($!)
url="postgres://pangolin@127.0.0.1:$database/postgres?sslmode=disable"

https=$(free_port)
dns=$(free_port)
cat > pangolin.toml << END
version = 1

[node]
name = "n1"
state_dir = "$work/state"
runtime_dir = "$work/run"
public_addresses = ["127.0.0.1"]
region = "eu"

[peer]
listen = "127.0.0.1:$(free_port)"

[edge]
https = ["127.0.0.1:$https"]
http = ["127.0.0.1:$(free_port)"]

[dns]
listen = ["127.0.0.1:$dns"]

[tunnel]
listen = "127.0.0.1:$(free_port)"
backend = "in-process"

[local_targets]
allow = ["10.0.0.0/8"]

[backup]
archive_seconds = 1

[postgres]
url = "$url"
END
"$programs/pangolind" init --config pangolin.toml --cluster demo --zone demo.test > init.txt
"$programs/pangolind" run --config pangolin.toml > node.log 2>&1 &
node=$!
pids+=("$node")
ctl() { "$programs/pangolinctl" --socket run/pangolin.sock "$@"; }
demo() { ctl --org demo "$@"; }
get() { curl -sSf --unix-socket run/pangolin.sock "http://localhost/api/v1$1" | jq -S '.data | del(.zones[]?.names)'; }
# has PATH FILTER: whether the response of the API meets a condition.
has() { get "$1" | jq -e "$2"; }
wait_until() {
    for _ in $(seq 300); do "$@" > waited.txt 2>&1 && return; sleep 0.2; done
    echo "timed out: $*" >&2
    tail -n 20 waited.txt >&2
    return 1
}
wait_until ctl status

# certificate NAME HOSTS: writes NAME.pem and NAME.key, signed by ca.pem.
new_certificate=(openssl req -x509 -newkey rsa:2048 -nodes -days 36500)
"${new_certificate[@]}" -subj "/CN=Test authority" -keyout ca.key -out ca.pem 2> /dev/null
certificate() {
    "${new_certificate[@]}" -subj "/CN=$1" -addext "subjectAltName=$2" -addext basicConstraints=CA:FALSE \
        -CA ca.pem -CAkey ca.key -keyout "$1.key" -out "$1.pem" 2> /dev/null
}
certificate local IP:127.0.0.1
certificate own DNS:own.demo.test

# These functions create one of each kind of object, with settings that are not the defaults. Nodes of the tests must not reach
# other hosts, so all servers have loopback addresses.
create_tenants() {
    ctl backup create
    # Early, because it revokes all join tokens.
    ctl keyring replace-authority --yes
    ctl org create demo --name "Grüße & Co"
    # A restore stores the credentials of the objects that it removes.
    local revision
    revision=$(ctl -o json backup create | jq -r .revision)
    demo key create removed
    demo site create Removed
    ctl user create removed@demo.test
    ctl backup restore --at "$revision" --yes

    ctl org limits demo --objects 500 --ports 7 --provisioning-keys 3 --certificates 40 --port-range 20000-30000
    ctl org create other
    ctl org sign-in other --second-factor true --session-limit 12h
    demo role create editors
    ctl user create ann@demo.test --name Ann
    demo user assign ann@demo.test --role editors
    ctl user create admin@demo.test --administrator
    demo user invite invited@demo.test --role editors
    demo key create ci
    ctl key create all --cluster
    demo provisioning-key create devices --uses 5
}

create_traffic() {
    demo domain create demo.test
    demo domain create shop.test
    demo site create Home
    demo site region home eu
    demo site create Shed --enabled false
    demo site create Invited
    demo site invite invited
    demo site create Rack
    demo site local rack --node n1
    demo resource create wiki.demo.test --name Wiki
    demo resource create '*.apps.shop.test' --nice-id apps --enabled false
    demo resource balance wiki cookie
    demo resource headers wiki --request 'X-Env: prod' --response 'X-Frame-Options: DENY' --response 'Server:'
    demo resource redirect wiki https://www.example.com/ --path /old --status 308 --keep-path
    demo resource redirect wiki /start --path /home --path-match exact
    target() { demo target create --resource wiki --site "$1" --ip "$2" --port "$3" "${@:4}"; }
    target home 10.0.0.5 8080 --weight 3 --health-path /health --health-interval 7 --health-timeout 2 --health-threshold 4
    target home 10.0.0.6 8081 --priority 1 --method h2c
    target home api.home.arpa 8443 --method https --path /api --rewrite-path / --host-header api --tls-server-name api.test
    target home 10.0.0.7 25565 --method tcp --health-tcp
    target home 10.0.0.7 27015 --method udp
    target rack 10.0.1.1 80 --enabled false
    demo port open 25565/tcp --resource wiki --proxy-protocol v2 --allow 192.0.2.0/24 --deny 192.0.2.8/32 \
        --connections 50 --per-source 5 --idle 90
    demo port open 27015/udp --resource wiki
    demo resource create tls.demo.test
    demo port open tls --resource tls --proxy-protocol v1
    ctl proxy trust 203.0.113.0/25 --source x-forwarded-for
    ctl proxy trust 203.0.113.128/25 --source proxy-protocol
}

# The site has no targets, so that the connector sends no health checks.
connect_site() {
    demo -o json site create Office > site.json
    ctl ca > internal.pem
    NEWT_ID=$(jq -r .newtId site.json) NEWT_SECRET=$(jq -r .secret site.json) "$programs/pangolin-connector" \
        --endpoint "https://127.0.0.1:$https" --server-name control.demo.test --ca-file internal.pem \
        --key-file connector.key --status-file connector.status > connector.log 2>&1 &
    pids+=($!)
    wait_until has /cluster/status 'any(.sites[]; .tunnels != [])'
    kill $!
    wait_until has /cluster/status 'all(.sites[]; .tunnels == [])'
}

create_dns() {
    ctl dns record import demo.test - << 'END'
@ MX 10 mail
@ TXT "v=spf1 mx -all"
mail 60 A 192.0.2.25
mail AAAA 2001:db8::25
mail MX 0 .
mail CAA 0 issue "ca.test"
www CNAME mail
sub NS ns.example.com.
_imap._tcp SRV 0 0 0 .
Laser\0321._ipp._tcp SRV 1 2 631 mail
Laser\0321._ipp._tcp TXT "a=1" "b=2"
_25._tcp.mail TLSA 3 1 0 aabb
END
    demo dns answers wiki nearest
    ctl dns region set 198.51.100.0/24 eu
    ctl dns dnssec enable shop.test
    ctl dns dnssec rollover start shop.test
    ctl dns key create transfer.demo.test
    ctl dns secondary add demo.test "127.0.0.1:$(free_port)" --key transfer.demo.test
}

create_access() {
    local provider link
    provider=$(free_port)
    "$people" provider "$provider" 2> provider.log &
    pids+=($!)
    wait_until curl -sf --noproxy '*' --cacert ca.pem "https://127.0.0.1:$provider/"
    ctl provider set company --display-name Company --issuer "https://127.0.0.1:$provider" --client-id pangolin \
        --client-secret-file - --roots ca.pem --domain example.com --create-accounts demo --emails-verified true \
        --second-factor true --role groups=writers:editors <<< client-secret
    link=$(demo -o json user invite ann@demo.test | jq -r .url)
    "$people" account "$link" correct-horse > totp.txt
    rm cookies
    "$people" sign-in "https://control.demo.test:$https/sign-in"
    ctl mail set "127.0.0.1:$(free_port)" --from "Demo <mail@demo.test>" --user demo --password-file - \
        --encryption starttls --roots ca.pem <<< mail-secret

    demo resource create shared.demo.test
    demo access set shared --pin-file - --origin https://app.example.com --grace 10m --rate 600 <<< 483920
    demo access set shared --password-file - --guest joe@example.org --guest '*@partner.example' <<< shared-secret
    demo access set shared --basic robot --basic-file - <<< robot-secret
    demo access link create shared --name once --uses 1
    demo -o json access token create shared --name script > token.json
    demo access token create shared --name player --in-address
    demo access set wiki --user ann@demo.test --role editors --second-factor --grace unlimited \
        --rule '10 deny country not DE,AT' --rule '20 allow net 10.0.0.0/8,2001:db8::/32 and method GET,HEAD' \
        --rule '30 pass asn 64496' --rule '40 deny path /admin/* and time mon-fri 08:00-18:00 Europe/Berlin' \
        --rule '50 off method POST'
    demo access set apps --sign-in
    # Only 0.2.0 accepts these rules, but later versions must load and restore them.
    if [[ $version == 0.2.0 ]]; then
        demo resource create loose.demo.test
        demo access set loose --public --rule '10 deny net not 192.0.2.0/24' --rule '20 deny path /a/*,/b/*' \
            --rule '30 deny country UK' --rule '40 deny net ,' --rule '50 deny time sat-sun 00:00-00:00 UTC'
    fi
}

create_certificates() {
    local acme
    acme=$(free_port)
    openssl rand -hex 32 > external.key
    jq -n --arg acme "127.0.0.1:$acme" --arg key "$(< external.key)" '{pebble: {listenAddress: $acme, certificate: "local.pem",
        privateKey: "local.key", certificateValidityPeriod: 3153600000, externalAccountBindingRequired: true,
        externalAccountMACKeys: {demo: $key}}}' > pebble.json
    PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config pebble.json -dnsserver "127.0.0.1:$dns" > pebble.log 2>&1 &
    pids+=($!)
    wait_until curl -sf --noproxy '*' --cacert ca.pem "https://127.0.0.1:$acme/dir"
    cat ca.pem >> own.pem
    ctl cert import --chain own.pem --key own.key
    ctl cert issuer set pebble --directory "https://127.0.0.1:$acme/dir" --roots ca.pem --contact ops@demo.test \
        --external-account demo --external-key-file external.key --caa ca.test --rates letsencrypt-staging
    wait_until has /certificates 'all(.certificates[]; .state == "valid" and .issuer != "internal")'
}

change_cluster() {
    ctl token create
    ctl token create --role witness --ttl 1d
    ctl autopilot set --stable 5s --exchange-after 2m --remove-after 1d
    ctl node capacity n1 --weight 3 --sites 200
    ctl keyring rotate
}

for step in create_tenants create_traffic connect_site create_dns create_access create_certificates change_cluster; do
    "$step" >> created.txt
done

mkdir -p "$out"
jq -n --arg token "$(jq -r .key token.json)" --arg totp "$(< totp.txt)" '{pin: "483920", sharedPassword: "shared-secret",
    basic: "robot:robot-secret", token: $token, email: "ann@demo.test", password: "correct-horse", totp: $totp}' \
    > "$out/credentials.json"
# Join tokens, provisioning keys, sessions and links are left out, because they expire.
of_resources() { get /org/demo/resources | jq -r '.resources[] | "/resource/\(.resourceId)/\("targets", "access")"'; }
for path in /orgs /users /api-keys /cluster/{settings,autopilot,proxies} /org/other/sign-in $(of_resources) \
    /org/demo/{domains,sites,resources,roles,users,ports,limits} /identity-providers /mail-server \
    /dns/{zones,regions,transfer-keys} /dns/zone/{demo,shop}.test/records /certificates /certificate-issuers; do
    data=$(get "$path")
    jq -n --arg path "$path" --argjson data "$data" '{($path): $data}'
done | jq -S -s add > "$out/objects.json"
ctl backup create > /dev/null
sleep 3
"$postgres/pg_dump" --no-owner --inserts -d "$url" | gzip -9n > "$out/postgres.sql.gz"
grep -o 'pgr1\.[^ ]*' init.txt | head -n 1 > "$out/recovery.key"
kill "$node"
wait "$node" || true
tar --sort=name --owner=0 --group=0 --numeric-owner -C state -c . | xz -9e > "$out/state.tar.xz"
du -sh "$out" && ls -l "$out"
