# shellcheck shell=bash
# The packaged connector publishes from the labels of a real Docker, after the step in docs/blueprints.md. Sourced by ../story.sh.

start_internet < <(address_records "${ADDRESSES[n1]}")
mkdir -p "$WORK/site/upper/etc/docker"
echo 'tmpfs /var/lib/docker tmpfs mode=710' > "$WORK/site/upper/etc/fstab"
echo '{"debug": true, "iptables": false, "ip6tables": false, "bridge": "none"}' > "$WORK/site/upper/etc/docker/daemon.json"
boot n1
boot site "$BASE_WITH_CONTAINERS"
run_all "first host" n1
publish_through_site
run n1 "pangolinctl site blueprints home --allow lab.example.com --without-login --grace 1s"
run site "echo 'docker_socket = \"/run/docker.sock\"' >> /etc/pangolin-connector/connector.toml; systemctl restart pangolin-connector"
expect site "pangolin-connector doctor" "can't read /run/docker.sock.*SupplementaryGroups"
expect n1 "pangolinctl site show home" "can't read /run/docker.sock"

MANUAL=docs/blueprints.md run_all "a connector with Docker" site
expect site "pangolin-connector doctor" "reads /run/docker.sock"
expect n1 "pangolinctl status" "^All is well"
run site "tar -ch /usr/bin/sleep \$(ldd /usr/bin/sleep | grep -o '/[^ ]*') | docker import - sleep"
labels="$(printf -- '--label pangolin.public-resources.app.%s ' full-domain=app.lab.example.com 'targets[0].'{hostname=10.0.0.5,port=8080})"
run site "docker run --detach --name app --network none $labels sleep /usr/bin/sleep 600"
NAME=app.lab.example.com pages_within 15 "${ADDRESSES[n1]}"
sleep 22
lists="$(on site "journalctl --unit docker --since -20s" | grep -c containers/json || true)"
[[ $lists -le 1 ]] || fail "an idle connector has listed the containers $lists times in 20 s"
expect site "journalctl --unit docker | grep containers/json" "GET /v1"

run site "chmod 600 /run/docker.sock; docker rename app other"
expect n1 "pangolinctl site show home" "can't read /run/docker.sock"
sleep 3
NAME=app.lab.example.com pages_within 1 "${ADDRESSES[n1]}"
run site "chmod 660 /run/docker.sock; docker kill other"
expect n1 "pangolinctl why app.lab.example.com --verbose" "disabled"
echo '{"ok":true}'
