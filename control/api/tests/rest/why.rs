//! Decisions and their reasons.

use std::time::Duration;

use http::{Method, StatusCode};
use pangolin_core::{
    Actor, Body, Cause, NodeId,
    model::{
        decision::Subject,
        problems::{ClusterProblem, ProblemKind, ProblemsChange},
        record::AdminState,
    },
};
use pangolin_wire::*;
use serde_json::{Value, json};

use crate::{Server, callers::TestCaller, catalog::create_objects, one_node::commit, server::proposal};

#[tokio::test]
async fn hosts_sites_certificates_and_nodes_can_be_explained() {
    let server = Server::start().await;
    let objects = create_objects(&server, "lab").await;
    let client = server.operator();
    let _: Node = client.post("/node/1", &UpdateNode { admin: AdminState::Drained }).await.expect("the node");
    for (query, parts) in [
        (
            "name=app.lab.example.org",
            &[
                "resource app-lab-example-org",
                "requests go to target http://10.0.0.5:80",
                "none is in service",
            ][..],
        ),
        ("name=nobody.lab.example.org", &["nothing is published"]),
        ("name=example.net", &["not in a zone of this cluster"]),
        ("name=lab%2Fhome", &["site lab/home", "no connector has registered yet", "operator: tester"]),
        ("name=home&kind=site", &["site lab/home"]),
        (
            "name=n1",
            &["node n1 (id 1)", "taken out of service with", "operator: tester: POST /api/v1/node/1"],
        ),
        ("name=app.lab.example.org&kind=certificate", &["no certificate yet", "*.lab.example.org"]),
    ] {
        let explanation: Explanation = client.get(&format!("/why?{query}")).await.expect(query);
        for part in parts {
            assert!(
                explanation.text.contains(part),
                "{part:?} is missing for {query}:\n{}",
                explanation.text
            );
        }
        assert!(explanation.text.starts_with(&explanation.about) && !explanation.facts.is_empty());
    }
    // Deleted objects can still be explained.
    client.delete(&format!("/target/{}", objects.target.target_id)).await.expect("deleted");
    client.delete(&format!("/site/{}", objects.site.site.site_id)).await.expect("deleted");
    let gone: Explanation = client.get("/why?name=lab/home").await.expect("an explanation");
    assert!(gone.text.contains("the site was deleted"), "{}", gone.text);
    for (query, code, text) in [
        ("", Code::Invalid, "missing query parameter name"),
        ("name=99", Code::NotFound, "there is no node, site or application"),
        ("name=n7", Code::NotFound, "there is no node, site or application"),
        ("name=n1&kind=org", Code::Invalid, "invalid kind"),
        ("name=a_b..c", Code::Invalid, "host name"),
        ("names=n1", Code::Invalid, "unknown query parameter"),
    ] {
        server.send(Method::GET, &format!("/why?{query}"), "").await.assert_error(code, text);
    }
}

#[tokio::test]
async fn ambiguous_names_are_rejected() {
    let server = Server::start().await;
    let client = server.operator();
    let _: Org = client.put("/org", &json!({"orgId": "lab"})).await.expect("an org");
    let _: CreatedSite = client.put("/org/lab/site", &json!({"name": "n1"})).await.expect("a site");
    server
        .send(Method::GET, "/why?name=n1", "")
        .await
        .assert_error(Code::Invalid, "ambiguous: use node 1 or site lab/n1");
    let site: Explanation = client.get("/why?name=n1&kind=site").await.expect("the site");
    assert_eq!(site.about, "site lab/n1 (id 2)");
}

#[tokio::test]
async fn events_contain_the_actor_and_can_be_read_in_pages() {
    let server = Server::start().await;
    let client = server.operator();
    create_objects(&server, "lab").await;
    let all: EventPage = client.get("/events?since=0").await.expect("events");
    assert_eq!((all.more, all.missing_up_to), (false, None));
    let texts: Vec<&str> = all.events.iter().map(|event| event.what.as_str()).collect();
    assert!(texts[0].starts_with("the cluster is created"), "{texts:?}");
    let org = all.events.iter().find(|event| event.what.starts_with("org lab is created")).expect("the org");
    assert_eq!((org.automatic, org.actor.as_str()), (false, "tester"));
    assert_eq!(org.reason, "PUT /api/v1/org");
    assert_eq!((org.subjects[0].kind.as_str(), org.subjects[0].id.as_deref()), ("org", Some("lab")));

    // Reading page by page returns the same events, without duplicates or gaps.
    let mut read = Vec::new();
    let mut since = "0".to_owned();
    loop {
        let page: EventPage = client.get(&format!("/events?since={since}&limit=2")).await.expect("a page");
        assert!(page.events.len() <= 2);
        read.extend(page.events);
        since = page.next.to_string();
        if !page.more {
            break;
        }
    }
    assert_eq!(read, all.events);
    let newest: EventPage = client.get("/events?limit=3").await.expect("events");
    assert_eq!(newest.events, all.events[all.events.len() - 3..]);
    let first = newest.events[0].revision.expect("a revision");
    let older: EventPage = client.get(&format!("/events?limit=2&before={first}")).await.expect("events");
    assert_eq!(older.events, all.events[all.events.len() - 5..][..2]);

    // A waiting request gets a response as soon as there is a decision.
    let path = format!("/events?since={since}&wait=8");
    let waiting = client.get::<EventPage>(&path);
    let writing = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let writer = server.operator();
        writer.post::<_, Org>("/org/lab", &json!({"name": "Lab 2"})).await.expect("renamed");
    };
    let (next, ()) = tokio::join!(waiting, writing);
    let next = next.expect("an event").events;
    assert_eq!(next.len(), 1);
    assert_eq!(next[0].what, "org lab: name lab -> Lab 2");
    for query in ["since=yesterday", "limit=0", "limit=1001", "wait=60", "until=1"] {
        server.send(Method::GET, &format!("/events?{query}"), "").await.assert_error(Code::Invalid, "");
    }
}

#[tokio::test]
async fn decisions_and_observations_of_nodes_are_one_list() {
    let server = Server::start().await;
    let client = server.operator();
    create_objects(&server, "lab").await;
    let page: EventPage = client.get("/events?node=all&limit=1000").await.expect("events");
    assert!(page.events.is_sorted_by_key(|event| event.at) && page.unavailable.is_empty());
    let (observed, decided): (Vec<&Event>, Vec<&Event>) =
        page.events.iter().partition(|event| event.node.is_some());
    let alone: EventPage = client.get("/events?limit=1000").await.expect("events");
    assert!(decided.into_iter().eq(&alone.events), "the decisions are the same");
    assert_eq!(observed[0].what, "PUT /api/v1/org was answered 201");
    assert_eq!((observed[0].node.as_deref(), observed[0].revision), (Some("n1"), None));
    let newest: EventPage = client.get("/events?node=1&limit=3").await.expect("events");
    assert_eq!(newest.events, page.events[page.events.len() - 3..]);

    // A client continues in the state and in the journals.
    let _: Org = client.post("/org/lab", &json!({"name": "Lab 2"})).await.expect("renamed");
    let after = page.after.expect("a position");
    let path = format!("/events?since={}&node=all&after={after}", page.next);
    let next: EventPage = client.get(&path).await.expect("events");
    let texts: Vec<&str> = next.events.iter().map(|event| event.what.as_str()).collect();
    assert_eq!(texts, ["org lab: name lab -> Lab 2", "POST /api/v1/org/lab was answered 200"]);

    // Without `node`, the fields are those of version 0.1.0, and those that were added since.
    let plain = server.send(Method::GET, "/events?limit=1", "").await.body["data"].clone();
    let fields = |value: &serde_json::Value| {
        value.as_object().expect("an object").keys().cloned().collect::<Vec<_>>().join(" ")
    };
    assert_eq!(fields(&plain), "events history missingUpTo more next");
    assert_eq!(
        fields(&plain["events"][0]),
        "actor at automatic because changes reason revision subjects term undoable what"
    );

    for (query, code, text) in [
        ("node=n1", Code::Invalid, "use the ID of a node, or all"),
        ("node=9", Code::NotFound, "there is no node 9"),
        ("node=1&after=7", Code::Invalid, "invalid after"),
    ] {
        server.send(Method::GET, &format!("/events?{query}"), "").await.assert_error(code, text);
    }
}

#[tokio::test]
async fn org_keys_only_see_events_of_their_org() {
    let server = Server::start().await;
    create_objects(&server, "lab").await;
    create_objects(&server, "other").await;
    let request = json!({"name": "lab", "scope": {"org": "lab"}});
    let key: CreatedApiKey = server.operator().put("/api-key", &request).await.expect("a key");
    let key = key.key.expect("the key");
    let key_client = server.client_with_key(&key);
    let page: EventPage = key_client.get("/events?since=0").await.expect("events");
    assert!(page.events.len() >= 5);
    let orgs = page.events.iter().flat_map(|event| &event.subjects);
    assert!(orgs.clone().all(|subject| subject.org_id.as_ref().is_some_and(|org| org.as_str() == "lab")));
    key_client.get::<EventPage>("/events?node=all").await.expect_err("journals contain the writes of others");
    let site: Explanation =
        key_client.get("/why?name=home").await.expect("the only site of that name to see");
    assert!(site.about.starts_with("site lab/home"));
    let _: Explanation = key_client.get("/why?name=app.lab.example.org").await.expect("its host");
    for query in [
        "name=n1",
        "name=1&kind=node",
        "name=other/home",
        "name=app.other.example.org",
        "name=app.other.example.org&kind=certificate",
        "name=example.net",
    ] {
        let bearer = format!("Bearer {key}");
        let headers = [("authorization", bearer.as_str())];
        let response = server.send_as_client(&headers, Method::GET, &format!("/why?{query}"), "").await;
        assert_eq!(response.status, StatusCode::NOT_FOUND, "{query}: {}", response.body);
    }
}

#[tokio::test]
async fn events_can_be_filtered_by_object_author_and_time() {
    let server = Server::start().await;
    let client = server.operator();
    let objects = create_objects(&server, "lab").await;
    let events = async |query: &str| client.get::<EventPage>(&format!("/events?{query}")).await.expect(query);
    let site = events("object=lab/home").await;
    let [created] = &site.events[..] else { panic!("{site:?}") };
    assert_eq!(site.history, Some(HistoryRange::default()));
    assert_eq!(events(&format!("kind=site&object={}", objects.site.site.site_id)).await.events, site.events);
    assert_eq!(events(&format!("kind=site&author=tester&from={}", created.at)).await.events, site.events);
    for other in
        ["kind=site&author=nobody", "kind=user&object=lab/home", &format!("kind=site&until={}", created.at)]
    {
        assert_eq!(events(other).await.events, [], "{other}");
    }
    for (query, text) in [
        ("kind=sites", "use cluster, node"),
        ("object=", "1 to 1024 bytes"),
        ("author=a%00", "control characters"),
        ("from=yesterday", "is not a time"),
        ("from=2026-01-02T00:00:00Z&until=2026-01-01T00:00:00Z", "invalid until"),
        ("node=all&kind=site", "remove node"),
    ] {
        server.send(Method::GET, &format!("/events?{query}"), "").await.assert_error(Code::Invalid, text);
    }
}

#[tokio::test]
async fn org_keys_see_no_nodes_in_explanations() {
    let server = Server::start().await;
    let objects = create_objects(&server, "lab").await;
    let local = server.ok("PUT /org/lab/site", json!({"name": "Here"})).await;
    server.ok(&format!("POST /site/{}", local["siteId"]), json!({"local": [1]})).await;
    let target = json!({"siteId": local["siteId"], "ip": "10.0.0.6", "port": 80});
    server.ok(&format!("PUT /resource/{}/target", objects.resource.resource_id), target).await;
    let issued = pangolin_core::model::CertificateIssued {
        names: vec!["app.lab.example.org".parse().expect("a name")],
        chain: vec![vec![1]],
        key: pangolin_core::samples::sealed(),
        not_before: pangolin_core::Timestamp(0),
        not_after: server.cluster.state().time() + Duration::from_secs(86_400),
    };
    let placed = Body::SitePlaced { site: objects.site.site.site_id, home: NodeId(1), standbys: Vec::new() };
    let up = Body::NodeVerdict { node: NodeId(1), verdict: pangolin_core::model::record::NodeHealth::Up };
    let site = Subject {
        object: pangolin_core::Object::Site(objects.site.site.site_id),
        name: "lab/home".to_owned(),
        org: Some("lab".parse().expect("a name")),
    };
    let texts = ("n1 has lost it".to_owned(), "192.0.2.1 is refused".to_owned(), "Start n1.".to_owned());
    let started = vec![ClusterProblem::warning(ProblemKind::Site, "any", site, texts)];
    let problem = Body::AdvisedProblems(Box::new(ProblemsChange { started, ended: Vec::new() }.into()));
    for body in [up, placed, problem, Body::CertificateIssued(Box::new(issued))] {
        let cause = Cause::new(Actor::Leader(NodeId(1)), "n1 at 192.0.2.1 has reported it");
        let committed = commit(&server.cluster, pangolin_raft::Proposal { cause, ..proposal(body) }).await;
        committed.outcome.into_result().expect("accepted");
    }
    server.ok("POST /node/1", json!({"admin": "drained"})).await;
    let key = server.ok("PUT /api-key", json!({"name": "lab", "scope": {"org": "lab"}})).await;
    let of_org = TestCaller::with_key(&key);
    for (query, own) in [
        ("app.lab.example.org", "requests go to target http://10.0.0.5:80"),
        ("app.lab.example.org&kind=certificate", "automatic: the cluster"),
        ("lab/home", "problem: site lab/home (details omitted)"),
        ("lab/here", "local: the cluster reaches its targets"),
    ] {
        let line = format!("GET /why?name={query}");
        let complete = server.ok(&line, Value::Null).await.to_string();
        assert!(complete.contains("n1"), "{complete}");
        let seen = of_org.ok(&server, &line, Value::Null).await;
        assert!(seen["text"].to_string().contains(own), "{query} lacks {own:?}: {seen}");
        let seen = seen.to_string().replace("DNS answers 192.0.2.1 (TTL", "");
        for secret in ["n1", "192.0.2.1", "nodeId", "drained", "is in service", "is up", "is placed"] {
            assert!(!seen.contains(secret), "{query} has {secret:?}: {seen}");
        }
    }
}

async fn last_event(server: &Server) -> Event {
    let mut page: EventPage = server.operator().get("/events?limit=1").await.expect("events");
    page.events.remove(0)
}

#[tokio::test]
async fn a_change_has_the_message_of_its_request() {
    let server = Server::start().await;
    let text = "a1b2c3 Größe: 100%25\n<b>東京</b>";
    let client = server.operator().with_message(text.parse().expect("a message"));
    let _: Org = client.put("/org", &json!({ "orgId": "lab" })).await.expect("an org");
    let event = last_event(&server).await;
    assert_eq!((event.message.as_deref(), event.reason.as_str()), (Some(text), "PUT /api/v1/org"));

    let rename = r#"{"name":"Other"}"#;
    for (value, error) in [("x".repeat(1025), "at most 1024"), ("%FF".to_owned(), "not UTF-8")] {
        let refused = server.send_with(&[(MESSAGE_HEADER, &value)], Method::POST, "/org/lab", rename).await;
        refused.assert_error(Code::Invalid, error);
    }
    assert_eq!(last_event(&server).await, event);
    server.ok("POST /org/lab", json!({ "name": "Other" })).await;
    assert_eq!(last_event(&server).await.message, None);
}

#[tokio::test]
async fn during_an_upgrade_a_change_is_made_without_its_message() {
    let server = Server::at_level(pangolin_core::values::feature::SEVENTH).await;
    let created =
        server.send_with(&[(MESSAGE_HEADER, "a1b2c3")], Method::PUT, "/org", r#"{"orgId":"lab"}"#).await;
    assert!(created.body["warnings"].to_string().contains("the message is not stored"), "{}", created.body);
    let event = last_event(&server).await;
    assert_eq!((event.message, event.reason.as_str()), (None, "PUT /api/v1/org"));
}

#[tokio::test]
async fn the_events_of_an_application_include_its_people() {
    let server = Server::start().await;
    let id = create_objects(&server, "lab").await.resource.resource_id;
    let role = server.ok("PUT /org/lab/role", json!({ "name": "hr" })).await["roleId"].take();
    let state = server.cluster.state();
    let key = pangolin_core::model::Key::Resource(id);
    let access = json!({ "access": { "public": false, "signIn": { "members": false, "roles": [role] } } });
    let mut batch = pangolin_core::model::Batch::default();
    batch.put(&state, key.clone(), &state.spec(&key).expect("settings").merged(&access).expect("valid"));
    server.commit(Body::Batch(Box::new(batch))).await;
    server.user("sam", json!({ "memberships": { "lab": [role] } })).await;
    server.user("root", json!({ "administrator": true })).await;

    let people = |page: Value| -> Vec<String> {
        let page: EventPage = serde_json::from_value(page).expect("events");
        let changes = page.events.into_iter().flat_map(|event| event.changes);
        changes.filter(|change| change.kind == "access").map(|change| change.text).collect()
    };
    let sam = "resource app.lab.example.org: sam@example.com gets access by the role hr";
    let root =
        "resource app.lab.example.org: root@example.com gets access as an administrator of the cluster";
    let line = "GET /events?object=app.lab.example.org";
    assert_eq!(people(server.ok(line, Value::Null).await), [sam, root]);
    assert!(people(server.ok("GET /events", Value::Null).await).is_empty());
    let of_org = server.key(json!({ "scope": { "org": "lab" } })).await;
    assert_eq!(people(of_org.ok(&server, line, Value::Null).await), [sam]);
    for object in ["sam@example.com", "lab/hr", "hr"] {
        let line = format!("GET /events?object={object}");
        assert_eq!(people(of_org.ok(&server, &line, Value::Null).await), [sam], "{object}");
    }
    for object in ["root@example.com", "other/hr"] {
        let line = format!("GET /events?object={object}");
        assert!(people(of_org.ok(&server, &line, Value::Null).await).is_empty(), "{object}");
    }
}

#[tokio::test]
async fn a_history_that_might_lack_changes_says_so_only_to_those_affected() {
    use pangolin_core::model::{Batch, Key, decision::WHOLE_CHANGES_MAX};

    let server = Server::start().await;
    let id = create_objects(&server, "lab").await.resource.resource_id;
    server.ok("PUT /org", json!({ "orgId": "other" })).await;
    let of_lab = server.key(json!({ "scope": { "org": "lab" } })).await;
    let of_other = server.key(json!({ "scope": { "org": "other" } })).await;
    server.user("sam", json!({ "memberships": { "lab": [] } })).await;
    let state = server.cluster.state();
    let key = Key::Resource(id);
    let access = json!({ "access": { "public": false, "signIn": { "members": true } } });
    let mut batch = Batch::default();
    batch.put(&state, key.clone(), &state.spec(&key).expect("settings").merged(&access).expect("valid"));
    server.commit(Body::Batch(Box::new(batch))).await;
    let line = "GET /events?object=app.lab.example.org";
    let is_warned = |page: Value| page["mightLackChanges"] == true;
    assert!(!is_warned(server.ok(line, Value::Null).await));

    // The changes of the people fill the decision before those of the application.
    let state = server.cluster.state();
    let sam = state.users().values().find(|user| user.email == "sam@example.com").expect("sam").id;
    let sam = state.spec(&Key::User(sam)).expect("settings");
    let mut batch = Batch::default();
    for number in 1000..1010 + WHOLE_CHANGES_MAX as u64 {
        let person = sam.merged(&json!({ "email": format!("p{number}@example.com") })).expect("valid");
        batch.put(&state, Key::User(pangolin_core::UserId(number)), &person);
    }
    server.commit(Body::Batch(Box::new(batch))).await;
    assert!(is_warned(server.ok(line, Value::Null).await));
    assert!(!is_warned(server.ok("GET /events", Value::Null).await), "the event has the number");
    for line in [line, "GET /events"] {
        assert!(is_warned(of_lab.ok(&server, line, Value::Null).await), "{line}");
        assert!(!is_warned(of_other.ok(&server, line, Value::Null).await), "{line}");
    }
    let later = format!("{line}&since={}", server.cluster.state().revision());
    assert!(!is_warned(server.ok(&later, Value::Null).await));
    create_objects(&server, "late").await;
    assert!(!is_warned(server.ok("GET /events?object=app.late.example.org", Value::Null).await));
}
