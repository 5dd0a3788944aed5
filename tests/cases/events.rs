//! The list of events: decisions of the cluster, and observations of single nodes.

use serde_json::{Value, json};

use crate::hosts::{pangolinctl, shared, wait_for};

#[tokio::test]
async fn a_change_and_its_request_are_in_one_list() {
    let cluster = &shared("listed").await;
    let second = cluster.nodes[1].client();
    let _: Value = second.post("/org/listed", &json!({ "name": "Listed" })).await.expect("renamed");
    let events = |words: &[&str]| {
        let output = pangolinctl(cluster, 0, &[&["events", "--limit", "1000"], words].concat());
        output.ok("events").expect("a list").stdout
    };
    let decided = "  org listed: name listed -> Listed (operator: ";
    let observed = "  n2  POST /api/v1/org/listed was answered 200 (";
    for node in ["all", "n2"] {
        // The second node writes its journal after it has responded.
        wait_for("the request follows the change", async || {
            let events = events(&["--node", node]);
            let change = events.find(decided).expect("the change");
            events[change..].contains(observed).then_some(())
        })
        .await;
    }
    for words in [&[][..], &["--node", "n1"]] {
        let events = events(words);
        assert!(events.contains(decided) && !events.contains(observed), "{events}");
    }
}
