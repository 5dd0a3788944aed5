//! The request log and usage: every node shows the traffic of all nodes.

use std::{
    io::{BufRead as _, BufReader},
    process::Stdio,
    time::Duration,
};

use pangolin_chaos::cluster::Cluster;
use pangolin_wire::{
    Client, ClientError, CreatedAccessKey, CreatedApiKey, Explanation, NodeLoadList, RequestPage, Resource,
    ResourceList, SitePathList, Usage, VisitorRequest,
};
use serde_json::{Value, json};

use super::{
    access::{ask, status},
    accounts::Lab,
};
use crate::hosts::{TIMEOUT, create_org, pangolinctl, shared, wait_for};

/// Runs `pangolinctl` on the third node, and returns its standard output.
#[track_caller]
fn ctl(cluster: &Cluster, line: &str) -> String {
    let output = pangolinctl(cluster, 2, &line.split(' ').collect::<Vec<_>>());
    assert!(output.success, "{line}: {output:?}");
    output.stdout
}

fn request_id(response: &str) -> &str {
    response.lines().find_map(|line| line.strip_prefix("x-request-id: ")).expect("an ID")
}

fn ids(page: &RequestPage) -> Vec<&String> {
    page.requests.iter().map(|request| &request.id).collect()
}

/// Waits for the entry of a response.
async fn entry(client: &Client, response: &str) -> VisitorRequest {
    let path = format!("/requests?id={}", request_id(response));
    wait_for("the request is logged", || async {
        client.get::<RequestPage>(&path).await.expect("requests").requests.pop()
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_at_all_nodes_are_listed_counted_and_followed() {
    let cluster = &shared("counted").await;
    let mut site = cluster.publish_site("counted", Some(1)).await;
    let https = cluster.https_client().await.expect("the authority");
    let host = site.host.clone();
    let client = cluster.nodes[2].client().with_deadline(TIMEOUT);
    let resources: ResourceList = client.get("/org/counted/resources?limit=1000").await.expect("resources");
    let is_own = |resource: &&Resource| resource.full_domain.as_str() == host;
    let id = resources.resources.iter().find(is_own).expect("the resource").resource_id;
    let send = async |node: usize, request: &str, body: &str| {
        ask(&https, cluster.nodes[node].https(), (&host, request), "", body).await
    };
    for node in 0..3 {
        let ready = send(node, "GET /ready", "").await;
        assert_eq!(status(&ready), "200", "{ready}");
        entry(&client, &ready).await;
    }
    let list = async |query: &str| -> RequestPage {
        client.get(&format!("/requests?resourceId={id}&{query}")).await.expect("requests")
    };
    let usage = async |query: &str| -> Usage {
        client.get(&format!("/usage?resourceId={id}&{query}")).await.expect("usage")
    };
    let before = usage("").await.total;
    let start = list("").await.after;

    let first = entry(&client, &send(0, "GET /first?token=swordfish", "").await).await;
    let second = entry(&client, &send(1, "POST /second", "12345").await).await;
    assert_eq!(
        (&*first.node, &*first.method, &*first.path, first.status),
        ("n1", "GET", "/first", Some(200))
    );
    assert_eq!((&*second.node, &*second.outcome, second.bytes_in), ("n2", "answered", 5));
    assert_eq!((&first.reason, &second.reason), (&None, &None));
    assert!(first.bytes_out > 0 && first.site.as_deref() == Some("counted"), "{first:?}");
    assert!(first.target.as_ref().is_some_and(|target| target.contains(&site.backend_at.to_string())));
    assert!(first.relay.is_some() || second.relay.is_some(), "the site has only one tunnel");

    // Pages lead to older requests, and a follower gets each new one once.
    let page = list("limit=1").await;
    assert!(page.requests == [second.clone()] && page.unavailable.is_empty(), "{page:?}");
    assert_eq!(list(&format!("limit=1&before={}", page.before.expect("more"))).await.requests[0], first);
    let followed = list(&format!("after={start}")).await;
    assert_eq!(ids(&followed), [&second.id, &first.id]);
    let position = followed.requests[1].position.as_ref().expect("a position");
    assert_eq!(ids(&list(&format!("after={position}")).await), [&second.id]);
    // A follower that has not reached the nodes yet continues at the time of its start.
    let (start_time, _) = start.split_once(',').expect("several parts");
    assert_eq!(ids(&list(&format!("after={start_time}")).await), [&second.id, &first.id]);
    let query = format!("after={}&wait=5", followed.after);
    let (waited, third) = tokio::join!(list(&query), send(2, "GET /third", ""));
    assert!(waited.requests.len() == 1 && waited.requests[0].id == request_id(&third), "{waited:?}");

    let shown = ctl(cluster, &format!("requests --resource {host} --since 1h --status 2xx"));
    assert!(shown.contains(&format!("GET {host}/first -> ")) && !shown.contains("swordfish"), "{shown}");
    let line = ctl(cluster, &format!("requests --resource {host} -n 1 -o json"));
    assert_eq!(serde_json::from_str::<Value>(&line).expect("one object")["path"], "/third");
    let counted = usage("by=node").await;
    assert_eq!((counted.total.requests, counted.total.bytes_in), (before.requests + 3, 5));
    assert!(counted.groups.len() == 3 && counted.total.median_us <= counted.total.p95_us, "{counted:?}");
    assert_eq!(usage("since=86400").await.total, counted.total);
    assert!(ctl(cluster, "usage --by site").contains("counted/counted"));
    assert!(ctl(cluster, "usage --by target").contains(&format!("{host} -> ")));
    let shown = ctl(cluster, &format!("resource show {host}"));
    assert!(shown.contains(&format!("{} requests", counted.total.requests)), "{shown}");

    let paths: SitePathList = client.get(&format!("/site/{}/paths", site.id)).await.expect("paths");
    let mut kinds: Vec<&str> = paths.paths.iter().map(|path| path.path.as_str()).collect();
    kinds.sort_unstable();
    assert_eq!(kinds, ["relayed", "relayed", "udp"]);
    let loads: NodeLoadList = client.get("/usage/nodes").await.expect("loads");
    assert_eq!(loads.nodes.len(), 3, "{loads:?}");
    for load in &loads.nodes {
        assert!(load.memory_bytes > Some(1 << 20) && load.memory_bytes < load.memory_total_bytes, "{load:?}");
        assert!(
            load.disk_total_bytes.is_some() && load.clock_offset_ms.is_some_and(|offset| offset.abs() < 1000)
        );
    }

    // Another organisation sees nothing of this.
    create_org(&client, "onlooker").await;
    let key = json!({ "name": "onlooker", "scope": { "org": "onlooker" } });
    let key: CreatedApiKey = client.put("/api-key", &key).await.expect("a key");
    let authority = cluster.authority().await.expect("the authority");
    let endpoint = format!("https://control.demo.test:{}", cluster.nodes[2].ports.https);
    let other = Client::https(&endpoint, &key.key.expect("its secret"), Some(authority.as_bytes()));
    let other = other.expect("a client").at(cluster.nodes[2].https()).with_deadline(TIMEOUT);
    assert!(other.get::<RequestPage>("/requests").await.expect("requests").requests.is_empty());
    assert_eq!(other.get::<Usage>("/usage?by=node").await.expect("usage").total.requests, 0);
    for path in [
        format!("/why?name={}", first.id),
        format!("/requests?resourceId={id}"),
        "/usage?orgId=counted".to_owned(),
    ] {
        let refused = other.get::<Value>(&path).await;
        assert!(
            matches!(&refused, Err(ClientError::Refused(failure)) if failure.status == 404),
            "{refused:?}"
        );
    }
    let all: RequestPage = client.get("/requests?limit=1000").await.expect("requests");
    assert!(all.requests.iter().all(|request| request.host != "control.demo.test"));

    site.backend().kill();
    let failed = entry(&client, &send(0, "GET /failed", "").await).await;
    assert!(failed.outcome == "failed" && failed.reason.is_some(), "{failed:?}");
    assert_eq!(list("status=5xx&limit=1").await.requests, [failed]);
    assert_eq!(usage("").await.total.errors, before.errors + 1);

    // Without the log, requests are only counted.
    ctl(cluster, &format!("resource update {host} --request-log false"));
    assert!(ctl(cluster, "export --org counted").contains("request_log: false"));
    let before = usage("").await.total.requests;
    let response = send(2, "GET /private", "").await;
    wait_for("it is counted", || async { (usage("").await.total.requests > before).then_some(()) }).await;
    assert_eq!(list(&format!("id={}", request_id(&response))).await.requests, []);
    let _: Value =
        client.post(&format!("/resource/{id}"), &json!({ "enabled": false })).await.expect("disabled");
    let unpublished = send(2, "GET /private", "").await;
    assert_eq!(status(&unpublished), "404", "{unpublished}");
    let path = format!("/requests?id={}", request_id(&unpublished));
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert!(client.get::<RequestPage>(&path).await.expect("requests").requests.is_empty());

    // A follower ends when its resource is deleted.
    let mut command = cluster.pangolinctl(2);
    command.args(["requests", "-f", "--resource", &host]);
    let mut follower = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("it runs");
    let mut lines = BufReader::new(follower.stdout.take().expect("its output")).lines();
    assert!(lines.next().is_some_and(|line| line.is_ok_and(|line| line.starts_with("TIME"))));
    client.delete(&format!("/resource/{id}")).await.expect("deleted");
    let ended = tokio::task::spawn_blocking(move || lines.count());
    if tokio::time::timeout(TIMEOUT, ended).await.is_err() {
        follower.kill().expect("killed");
    }
    assert_eq!(follower.wait().expect("it ends").code(), Some(1));

    // Its requests and its usage can still be selected, but not by an organisation.
    for name in [host.clone(), id.to_string()] {
        let shown = ctl(cluster, &format!("requests --resource {name} --since 2020-01-01"));
        assert!(shown.contains(&first.id), "{shown}");
    }
    assert!(ctl(cluster, &format!("usage --resource {id}")).contains(&format!("(deleted, id {id})")));
    assert!(other.get::<Value>(&format!("/requests?resourceId={id}")).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_names_users_and_rules_but_no_keys() {
    let cluster = &shared("logged").await;
    let mut lab = Lab::shared(cluster).await;
    lab.set_password("correct-horse").await;
    let id = lab.resource.resource_id;
    let host = lab.resource.full_domain.to_string();
    assert_eq!(lab.browser.open(&format!("{}/notes", lab.service)).await.status, 200);
    let rules = json!({ "access": { "rules": ["10 deny path /admin/*"] } });
    let _: Value = lab.client.post(&format!("/resource/{id}/settings"), &rules).await.expect("a rule");
    lab.browser.expect_at_each_node(&format!("{}/admin/x", lab.service), |page| page.status == 403).await;

    let query = format!("/requests?resourceId={id}&user=LOGGED@example.com&outcome=refused");
    let refused = wait_for("the refusal is logged", || async {
        lab.client.get::<RequestPage>(&query).await.expect("requests").requests.pop()
    })
    .await;
    assert_eq!((refused.status, refused.rule, refused.target_id), (Some(403), Some(10), None));
    let why: Explanation = lab.client.get(&format!("/why?name={}", refused.id)).await.expect("explained");
    assert_eq!(why.verdict.as_deref(), Some("refused with status 403: rule 10"));
    let why = ctl(cluster, &format!("why {}", refused.id));
    assert!(why.contains("10 deny path /admin/*") && why.contains("by logged@example.com"), "{why}");
    let shown = ctl(cluster, "requests --user logged@example.com --status 200");
    assert!(shown.contains("/notes") && !shown.contains(&refused.id), "{shown}");

    let https = cluster.https_client().await.expect("the authority");
    for (kind, prefix, suffix) in [("link", "/.pangolin/link/", ""), ("token", "/.pangolin/t/", "/feed.xml")]
    {
        let path = format!("/resource/{id}/access-key");
        let key: CreatedAccessKey = lab.client.put(&path, &json!({ "kind": kind })).await.expect("a key");
        let request = format!("GET {prefix}{}{suffix}", key.key.expect("its secret"));
        let response = ask(&https, cluster.nodes[0].https(), (&host, &request), "", "").await;
        assert_eq!(entry(&lab.client, &response).await.path, format!("{prefix}…{suffix}"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_name_their_credentials_even_if_they_are_refused() {
    let cluster = &shared("named").await;
    let lab = Lab::shared(cluster).await;
    let id = lab.resource.resource_id;
    let host = lab.resource.full_domain.to_string();
    let rules = json!({ "access": { "rules": ["10 deny path /admin/*"] } });
    let _: Value = lab.client.post(&format!("/resource/{id}/settings"), &rules).await.expect("a rule");
    let https = cluster.https_client().await.expect("the authority");
    let send = async |path: &str, fields: &str| {
        let response =
            ask(&https, cluster.nodes[1].https(), (&host, &format!("GET {path}")), fields, "").await;
        entry(&lab.client, &response).await
    };
    let shown =
        |request: &VisitorRequest| request.credentials.iter().map(ToString::to_string).collect::<Vec<_>>();
    let create = async |path: &str, body: Value, field: &str| {
        let created: Value = lab.client.put(path, &body).await.expect("created");
        created[field].as_str().expect("its text").to_owned()
    };
    let keys = format!("/resource/{id}/access-key");
    let token = create(&keys, json!({ "kind": "token", "name": "ci" }), "key").await;
    let personal =
        create(&format!("/user/{}/token", lab.user.user_id), json!({ "name": "git" }), "token").await;
    for (text, name) in [(&token, "access token ci"), (&personal, "personal token git")] {
        let (public, secret) = text.split_once('.').expect("two parts");
        let field = format!("authorization: Bearer {text}\r\n");
        let answered = send("/salaries", &field).await;
        let refused = send("/admin/x", &field).await;
        let forged = send("/salaries", &format!("authorization: Bearer {text}x\r\n")).await;
        assert_eq!((answered.status, refused.status), (Some(200), Some(403)));
        assert_eq!(shown(&answered), [format!("{name} ({public})")]);
        assert_eq!(refused.credentials, answered.credentials);
        assert!(forged.credentials.is_empty(), "{forged:?}");
        let found: RequestPage =
            lab.client.get(&format!("/requests?credential={public}")).await.expect("requests");
        assert_eq!(ids(&found), [&refused.id, &answered.id]);
        let table = ctl(cluster, &format!("requests --credential {text}"));
        assert!(table.contains(&format!("{name} ({public})")) && !table.contains(secret), "{table}");
    }

    let link = create(&keys, json!({ "kind": "link", "name": "auditor" }), "key").await;
    let (public, _) = link.split_once('.').expect("two parts");
    let opened = send(&format!("/.pangolin/link/{link}"), "").await;
    assert_eq!(shown(&opened), [format!("share link auditor ({public})")]);
    lab.client.delete(&format!("/access-key/{public}")).await.expect("deleted");
    let why = ctl(cluster, &format!("why {}", opened.id));
    assert!(why.contains("share link auditor"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_at_the_sign_in_is_logged_for_its_application() {
    let cluster = &shared("unwelcome").await;
    let mut lab = Lab::shared(cluster).await;
    lab.set_password("correct-horse").await;
    let id = lab.resource.resource_id;
    let role: Value = lab.client.put("/org/unwelcome/role", &json!({ "name": "hr" })).await.expect("a role");
    let access = json!({ "signIn": { "roleIds": [role["roleId"]] } });
    let _: Value = lab.client.post(&format!("/resource/{id}/access"), &access).await.expect("access for hr");
    let address = format!("{}/chosen-by-anyone", lab.service);
    let client = lab.client.clone();
    let refusals = async |count: usize| {
        let query = format!("/requests?orgId=unwelcome&resourceId={id}&status=403");
        wait_for("the refusal is logged", || async {
            Some(client.get::<RequestPage>(&query).await.expect("requests").requests)
                .filter(|all| all.len() == count)
        })
        .await
    };

    assert_eq!(lab.browser.open(&address).await.status, 403);
    let refused = refusals(1).await.remove(0);
    assert_eq!((refused.user.as_deref(), &*refused.outcome), (Some("unwelcome@example.com"), "refused"));
    assert!(refused.path.is_empty() && !refused.can_cause_ban, "{refused:?}");
    let shown = ctl(cluster, "requests --user unwelcome@example.com");
    assert!(shown.contains(&refused.id) && shown.contains("has no access"), "{shown}");

    // The organisation does not learn the addresses of other people.
    client.delete(&format!("/org/unwelcome/user/{}", lab.user.user_id)).await.expect("no member");
    assert_eq!(lab.browser.open(&address).await.status, 403);
    assert_eq!(refusals(2).await[0].user, None);
}
