# shellcheck shell=bash disable=SC2016,SC2034  # The hosts expand the commands, and ../story.sh uses the variables.
# The commands of docs/database-failover.md on three hosts with Debian's Postgres and Redis: adoption, switchover, loss of the
# primary, restarts, upgrade and removal. Then those of docs/backups.md after the loss of all nodes. Sourced by ../story.sh.

FAILOVER_SECONDS=20
PSQL='PGPASSWORD=secret PGCONNECT_TIMEOUT=25 timeout 30 psql -qAt -h 127.0.0.1 -U app app'
ADMIN='cd /; sudo -u postgres psql -qAt -v ON_ERROR_STOP=1'
ROWS=0

# state KIND HOST EXPRESSION: prints the value of a Python expression, in which `s` is the status and `m` its members by name.
state() {
    on "$2" "pangolinctl $1 status -o json" |
        python3 -c 'import json, sys; s = json.load(sys.stdin); m = {it["node"]: it for it in s["members"]}; print(eval(sys.argv[1]))' "$3"
}

# wait_for_standbys KIND: waits until there is a primary, and both other hosts can replace it.
wait_for_standbys() {
    local end=$((SECONDS + 120))
    until [[ $(state "$1" n3 's["phase"], sum(it["role"] == "standby" and it["streaming"] and it["canBePromoted"] for it in m.values())' \
        2> /dev/null) == "('serving', 2)" ]]; do
        ((SECONDS < end)) || fail "$1 has no two standbys: $(on n3 "pangolinctl $1 status" 2>&1)"
        sleep 0.5
    done
}

# write HOST: inserts the next row through the port of this host, and checks that all earlier ones exist.
write() {
    ROWS=$((ROWS + 1))
    wait_on "$1" "$PSQL -p 7432 -c 'INSERT INTO numbers VALUES ($ROWS) ON CONFLICT DO NOTHING'"
    run "$1" "$PSQL -p 7432 -c 'SELECT count(*) FROM numbers' | grep -x $ROWS"
}

# refused HOST COMMAND TEXT: the command must fail with this text.
refused() {
    run "$1" "! $2 > refusal 2>&1 && grep '$3' refusal || { cat refusal; false; }"
}

# server_pids HOST: those of Postgres and Redis.
server_pids() {
    on "$1" 'systemctl show --value --property MainPID "postgresql@*" redis-server'
}

start_internet < <(address_records "${ADDRESSES[n1]}")
BASE_WITH_UFW="$BASE_WITH_DATABASES" boot_with_ufw n1 "a host with ufw"
for host in n2 n3; do boot "$host" "$BASE_WITH_DATABASES"; done
# The Postgres of n3 remains a clone of that of n1, as with hosts from one image.
run n2 'v=$(ls /etc/postgresql) && pg_dropcluster --stop $v main && pg_createcluster --start $v main'
run n1 "$ADMIN -c \"CREATE ROLE app LOGIN PASSWORD 'secret'\" -c 'CREATE DATABASE app OWNER app'"
wait_on n1 "$PSQL -c 'CREATE TABLE numbers (n int PRIMARY KEY); INSERT INTO numbers VALUES ($((++ROWS)))'"
run n1 "echo 'max_slot_wal_keep_size = 800MB' | tee --append /etc/postgresql/*/main/postgresql.conf"
run n1 "$ADMIN -c \"SELECT pg_create_physical_replication_slot('backup')\""
run n1 "$ADMIN -c 'ALTER SYSTEM SET max_connections = 110' && systemctl restart postgresql"
run n1 "redis-cli set before adoption | grep OK"
pids="$(server_pids n1)"

run n1 "apt-get install --yes ./pangolin-agent_0.deb"
refused n1 "pangolin-agent enable postgres" "this host has no node"
run_all "first host" n1
mapfile -t tokens < <(printed "pangolinctl join")
paste_on n2 "${tokens[0]}"
paste_on n3 "${tokens[1]}"
wait_on n2 "pangolinctl status --details | grep -q '3 of 3 voters up'"

MANUAL=docs/database-failover.md
for host in n1 n2 n3; do
    run_all "each database host" "$host"
    run_all "each host with Valkey" "$host"
done
mapfile -t rules < <(grep -hoE 'sudo ufw allow 742./tcp' "$WORK"/output.*)
[[ ${#rules[@]} -eq 2 ]] || fail "enable printed ${#rules[@]} rules for ufw"
for rule in "${rules[@]}"; do run n1 "$rule"; done
for kind in postgres valkey; do wait_on n2 "pangolinctl $kind check > check 2>&1"; done
run n2 "pangolinctl postgres check | grep 'the slot backup'"
# The extension is installed only on n1.
extension='$(echo /usr/share/postgresql/*/extension)/own'
run n1 "echo \"default_version = '1'\" > $extension.control && touch $extension--1.sql && $ADMIN -c 'CREATE EXTENSION own' app"
wait_on n2 "pangolinctl postgres check 2>&1 | grep -q 'n2 lacks the extension own'"
run n1 "$ADMIN -c 'DROP EXTENSION own' app"
wait_on n2 "pangolinctl postgres check > check 2>&1"
# Nobody can answer a question here.
while read -r command; do run n2 "${command/adopt/adopt --yes}"; done < <(
    commands "one database host" "$MANUAL"
    commands "one host with Valkey" "$MANUAL"
)
for kind in postgres valkey; do wait_for_standbys "$kind"; done
write n3
wait_on n2 "$PSQL -p 7433 -c 'SELECT pg_is_in_recovery(), count(*) FROM numbers' | grep -qx 't|$ROWS'"
run n3 "redis-cli -p 7479 get before | grep -x adoption"
run n1 "$PSQL -c 'SHOW max_slot_wal_keep_size' | grep -x 800MB"
wait_on n2 "$PSQL -c 'SHOW max_slot_wal_keep_size' | grep -q B"

epoch="$(state postgres n1 's["epoch"]')"
run n1 "echo '# an edit' >> /etc/pangolin-agent/postgres.toml && pangolin-agent enable postgres && grep 'an edit' /etc/pangolin-agent/*"
run n1 'pid() { systemctl show --property MainPID pangolin-agent@postgres; }; old=$(pid); dpkg -i pangolin-agent_0.deb && test $(pid) != $old'
write n2
[[ $(server_pids n1) == "$pids" && $(state postgres n1 's["epoch"]') == "$epoch" ]] || fail "a server on n1 was restarted"
echo "Adoption and an upgrade of the agent restart no server."

# The standbys have copied the lower value.
run n1 "$ADMIN -c 'ALTER SYSTEM SET max_connections = 120'"
run n1 "pangolinctl postgres pause && systemctl restart postgresql && pangolinctl postgres resume"
for host in n2 n3; do
    wait_on "$host" "$ADMIN -c 'SELECT pg_is_wal_replay_paused()' | grep -qx t"
    run "$host" "systemctl restart postgresql && $PSQL -c 'SHOW max_connections' | grep -x 120"
done
[[ $(state postgres n1 's["epoch"]') == "$epoch" ]] || fail "a restart during a pause has changed the primary"

for kind in postgres valkey; do
    wait_for_standbys "$kind"
    run n1 "pangolinctl $kind switchover --to n2"
    wait_for_standbys "$kind"
    [[ $(state "$kind" n1 's["primary"]') == n2 ]] || fail "n2 is not the primary of $kind"
done
write n1
run n1 "printf 'set after switchover\nwait 2 5000\n' | redis-cli -p 7479 | grep -x 2"

began="$EPOCHREALTIME"
power_off n2 "${ADDRESSES[n2]}"
# A connection that was forwarded before the loss was detected can hang until the next primary is chosen.
write n3
postgres_seconds="$(seconds_since "$began")"
wait_on n3 "timeout 25 redis-cli -p 7479 set after failover | grep -qx OK"
[[ $(tenths_since "$began") -le $((10 * FAILOVER_SECONDS)) ]] ||
    fail "writes work again after $postgres_seconds s (Postgres) and $(seconds_since "$began") s (both)"
echo "The primary is powered off: Postgres accepts writes $postgres_seconds s later."
power_on n2 "${ADDRESSES[n2]}" "$BASE_WITH_DATABASES"
for kind in postgres valkey; do wait_for_standbys "$kind"; done
wait_on n2 "$PSQL -c 'SELECT pg_is_in_recovery(), count(*) FROM numbers' | grep -qx 't|$ROWS'"
wait_on n2 "redis-cli get after | grep -qx failover && redis-cli role | grep -qx slave"
echo "It returns as a standby."

for pair in postgres:postgresql valkey:redis-server; do
    run "$(state "${pair%:*}" n1 's["primary"]')" "systemctl restart ${pair#*:}"
    write n2
    wait_on n2 "redis-cli -p 7479 set ${pair%:*} restarted | grep -qx OK"
    wait_for_standbys "${pair%:*}"
done
run n2 "redis-cli -p 7479 get before | grep -x adoption"
refused n2 "apt-get remove --yes pangolin-agent" "the cluster supervises"
refused n2 "pangolin-agent disable valkey" "the cluster supervises"
run n2 "systemctl is-active pangolin-agent{,-guard}@{postgres,valkey} | grep -cx active | grep -x 4"

# A primary whose agent is removed by force must not accept writes.
forced="$(state postgres n1 's["primary"]')"
[[ $forced == n1 ]] && other=n2 || other=n1
run "$forced" "pangolin-agent disable postgres --force && systemctl restart postgresql"
wait_on "$forced" "$PSQL -c 'SELECT pg_is_in_recovery()' | grep -qx t"
write "$other"

# The agent of a node that has left closes its ports, and can be removed.
run "$forced" "pangolinctl leave --yes"
wait_on "$forced" "pangolin-agent disable valkey --dry-run 2> refusal"
run "$forced" "! redis-cli -p 7480 get before | grep adoption"
wait_on "$other" "pangolinctl valkey status -o json | grep -q '\"phase\": *\"serving\"'"

primary="$(state postgres "$other" 's["primary"]')" valkey_primary="$(state valkey "$other" 's["primary"]')"
for kind in postgres valkey; do run "$other" "pangolinctl $kind release --yes"; done
for host in n1 n2 n3; do
    for kind in postgres valkey; do wait_on "$host" "pangolin-agent disable $kind --dry-run 2> refusal"; done
    run "$host" "pangolin-agent disable postgres && apt-get remove --yes pangolin-agent"
    run "$host" '! find /etc/systemd /etc/pangolin* /run/pangolin* /var/lib/pangolin*/record.json 2> /dev/null | grep pangolin-agent'
    [[ $host == "$valkey_primary" ]] || run "$host" "systemctl restart redis-server && redis-cli set after removal | grep READONLY"
done
run "$valkey_primary" '! grep -r pangolin /etc/redis'
run "$primary" "systemctl restart postgresql"
wait_on "$primary" "$PSQL -c 'INSERT INTO numbers VALUES (0) ON CONFLICT DO NOTHING' -c 'SELECT count(*) FROM numbers' | grep -qx $((ROWS + 1))"
run "$valkey_primary" "systemctl restart redis-server && redis-cli set after removal | grep OK"
echo "After release and removal, the last primaries accept writes."
ROWS=$((ROWS + 1))

# The two remaining nodes supervise Postgres again. Then both are lost, and only the server of the standby is left.
for host in n1 n2 n3; do
    [[ $host == "$forced" ]] || run_all "each database host" "$host"
    [[ $host == "$forced" || $host == "$primary" ]] || standby="$host"
done
wait_on "$primary" "pangolinctl postgres check --primary $primary > check 2>&1"
run "$primary" "pangolinctl postgres adopt --primary $primary --yes"
run "$primary" "pangolinctl postgres connect 'postgres://pangolin_cluster@127.0.0.1:7432/pangolin_cluster?sslmode=disable' --synchronous"
run "$primary" "pangolinctl org create last"
power_off "$primary" "${ADDRESSES[$primary]}"
run "$standby" "systemctl stop pangolin && find /var/lib/pangolin -mindepth 1 -delete"
grep -ohE -m 1 "pgr1[^ ]+" "$WORK"/output.* > "/proc/${SYSTEMD[$standby]}/root/root/recovery.key"
MANUAL=docs/backups.md
run_all "the remaining database host" "$standby"
wait_on "$standby" "pangolinctl postgres status | grep -q '$standby.*not streaming'"
command="$(commands "the rebuilt node" "$MANUAL")"
run "$standby" "${command/NODE/$standby} --yes"
wait_on "$standby" "$PSQL -p 7432 -c 'INSERT INTO numbers VALUES (-1) ON CONFLICT DO NOTHING' -c 'SELECT count(*) FROM numbers' | grep -qx $((ROWS + 1))"
# This change is synchronous, so the stored connection works again.
wait_on "$standby" "pangolinctl postgres status | grep -q 'up at 1 of 1'"
run "$standby" "pangolinctl org create rebuilt && pangolinctl org list | grep last"
echo "After the loss of all nodes, the cluster is rebuilt from a standby."
echo "{\"failover_seconds\":$postgres_seconds,\"seconds\":$SECONDS,\"ok\":true}"
