//! `events` and `why` with decisions that only Postgres still stores.

use futures_util::{StreamExt as _, stream};
use pangolin_core::{
    model::decision::WHOLE_CHANGES_MAX,
    state::{PER_TOPIC_MAX, RECENT_MAX},
};
use pangolin_wire::{Client, CreatedApiKey, EventPage, Explanation};
use serde_json::{Value, json};

use super::durable::{apply, connect, ctl, resources, start_postgres, wait_for_tables};
use crate::hosts::{self, TIMEOUT, create_org, start_first_node};

/// Enough changes of one object that the state drops its earlier ones.
const MANY: usize = RECENT_MAX + 2 * PER_TOPIC_MAX;

async fn events(client: &Client, query: &str) -> EventPage {
    client.get(&format!("/events?{query}")).await.expect(query)
}

#[tokio::test]
async fn postgres_has_the_message_and_all_changes_of_a_large_command() {
    let Some(postgres) = start_postgres() else { return };
    let (cluster, _) = start_first_node(1).await;
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    connect(&cluster, &postgres, "");
    wait_for_tables(&client, &postgres).await;
    let with_message = client.clone().with_message("it's a1b2c3".parse().expect("a message"));
    apply(&with_message, "acme", resources("acme", WHOLE_CHANGES_MAX / 2 + 1)).await;
    wait_for_tables(&client, &postgres).await;
    let rows = postgres.query("SELECT count(*) FROM pangolin.event WHERE message = 'it''s a1b2c3'");
    let page = events(&client, "limit=50").await;
    let event = page.events.iter().find(|event| event.message.is_some()).expect("the event");
    assert!(event.changes.len() > WHOLE_CHANGES_MAX && event.more_changes.is_none(), "{}", event.what);
    assert_eq!(rows, [event.changes.len().to_string()]);

    let key: CreatedApiKey =
        client.put("/api-key", &json!({ "name": "audit", "scope": { "org": "acme" } })).await.expect("a key");
    let authority = cluster.authority().await.expect("the authority");
    let endpoint = format!("https://control.demo.test:{}", cluster.nodes[0].ports.https);
    let acme = Client::https(&endpoint, &key.key.expect("its secret"), Some(authority.as_bytes()))
        .expect("a client");
    let acme = acme.at(cluster.nodes[0].https()).with_deadline(TIMEOUT);
    hosts::wait_for("the control host", || async { acme.get::<Value>("/org/acme").await.ok() }).await;
    let page = events(&acme, "limit=50").await;
    let event = page.events.iter().find(|event| event.message.is_some()).expect("the event");
    assert!(event.changes.len() > WHOLE_CHANGES_MAX, "an organisation gets all its changes: {}", event.what);

    ctl(&cluster, "org update acme --name Other --message d4e5f6");
    let lines = ctl(&cluster, "events --since 1h --object acme");
    assert!(lines.contains("; message \"d4e5f6\")"), "{lines}");
    assert!(ctl(&cluster, "events --object r9").contains("r9.acme.example.com"));
}

#[tokio::test]
#[ignore = "takes about a minute: scripts/night.sh runs it"]
async fn old_events_are_read_from_postgres_and_missing_ones_are_marked() {
    let Some(mut postgres) = start_postgres() else { return };
    let (mut cluster, _) = start_first_node(1).await;
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    connect(&cluster, &postgres, "");
    wait_for_tables(&client, &postgres).await;
    // An earlier organisation has the same name.
    create_org(&client, "acme").await;
    let site: Value = client.put("/org/acme/site", &json!({ "name": "former" })).await.expect("a site");
    client.delete(&format!("/site/{}", site["siteId"])).await.expect("deleted");
    client.delete("/org/acme").await.expect("deleted");
    apply(&client, "other", resources("other", 1)).await;
    apply(&client, "acme", resources("acme", 30)).await;
    let key: CreatedApiKey = client
        .put("/api-key", &json!({ "name": "deploy", "scope": { "org": "acme" } }))
        .await
        .expect("a key");
    let authority = cluster.authority().await.expect("the authority");
    let endpoint = format!("https://control.demo.test:{}", cluster.nodes[0].ports.https);
    let acme = Client::https(&endpoint, &key.key.expect("its secret"), Some(authority.as_bytes()))
        .expect("a client");
    let acme = acme.at(cluster.nodes[0].https()).with_deadline(TIMEOUT);
    wait_for_tables(&client, &postgres).await;
    let id = postgres
        .query("SELECT id FROM pangolin.resource WHERE full_domain = 'r9.acme.example.com'")
        .remove(0);
    let path = format!("/resource/{id}");
    hosts::wait_for("the control host", || async { acme.get::<Value>(&path).await.ok() }).await;

    // The leader restarts during an outage, and its state has dropped decisions that the database lacks.
    postgres.kill();
    let _: Value = acme.post(&path, &json!({ "enabled": false })).await.expect("disabled");
    let rename = async |n: usize| {
        let _: Value = client.post(&path, &json!({ "name": format!("name {n}") })).await.expect("renamed");
    };
    stream::iter(0..MANY).for_each_concurrent(8, rename).await;
    let without = events(&client, "author=deploy&since=0").await;
    assert!(without.events.is_empty() && without.missing_up_to.is_some(), "{without:?}");
    let text = ctl(&cluster, "why r9.acme.example.com --history");
    assert!(text.contains("can't be read from Postgres") && text.contains("is complete since"), "{text}");
    assert!(!text.contains("enabled true -> false"), "{text}");
    cluster.nodes[0].kill();
    cluster.nodes[0].start_ready().await.expect("the node starts");
    postgres.run();
    wait_for_tables(&client, &postgres).await;

    let text = ctl(&cluster, "why r9.acme.example.com --history");
    assert!(text.contains("enabled true -> false") && text.contains("API key deploy"), "{text}");
    let found = events(&acme, "author=deploy&since=0").await;
    let [disabled] = &found.events[..] else { panic!("{found:?}") };
    assert!(found.missing_up_to.is_none() && found.history.as_ref().is_some_and(|range| range.uses_postgres));
    let lines = ctl(&cluster, "events --object r9.acme.example.com --kind resource --since 0");
    assert_eq!(lines.lines().count(), MANY + 2);
    assert!(lines.lines().next().is_some_and(|first| first.contains("is created")), "{lines}");
    let before = events(&client, &format!("object={id}&kind=resource&until={}", disabled.at)).await;
    assert!(before.events.len() == 1 && before.events[0].subjects.len() == 1, "{before:?}");
    let after = events(&client, &format!("object={id}&from={}&limit=3", disabled.at)).await;
    assert!(after.more && after.events.len() == 3 && after.events[0] == *disabled, "{after:?}");
    assert!(ctl(&cluster, "events --object acme/former").contains("is deleted"));

    let own = events(&acme, "since=0&limit=1000").await;
    let mut subjects = own.events.iter().flat_map(|event| &event.subjects);
    assert!(
        own.more && subjects.all(|subject| subject.org_id.as_ref().is_some_and(|org| org.as_str() == "acme"))
    );
    assert!(events(&acme, "object=r0.other.example.com").await.events.is_empty());
    let explanation: Explanation = acme.get("/why?name=r9.acme.example.com").await.expect("explained");
    assert!(explanation.text.contains("enabled true -> false"), "{}", explanation.text);

    // A new database gets only what the nodes still store.
    assert!(
        !postgres.query("LOCK pangolin.revision; DROP SCHEMA pangolin, pangolin_private CASCADE").is_empty()
    );
    wait_for_tables(&client, &postgres).await;
    let gaps = postgres.query("SELECT lineage || '.' || log_index FROM pangolin.event WHERE action = 'gap'");
    let missing = events(&client, "since=0").await.missing_up_to.expect("a gap");
    assert_eq!(gaps, [missing.to_string()]);
}
