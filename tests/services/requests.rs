//! Requests and usage in Postgres, also during an outage and after a restart.

use pangolin_wire::{RequestPage, Usage};
use serde_json::json;

use super::{
    durable::{apply, connect, ctl, start_postgres, wait_for_tables},
    wait_for,
};
use crate::{
    cases::access::{ask, status},
    hosts::{self, TIMEOUT, start_first_node},
};

const HOST: &str = "old.acme.example.com";
const MANUAL: &str = include_str!("../../docs/requests.md");

#[tokio::test(flavor = "multi_thread")]
async fn requests_reach_postgres_once_and_outlast_a_restart() {
    let Some(mut postgres) = start_postgres() else { return };
    let (mut cluster, _) = start_first_node(1).await;
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    let at = cluster.nodes[0].https();
    let resource =
        json!({ "host": HOST, "access": "public", "redirects": [{ "to": "https://example.org/" }] });
    apply(&client, "acme", json!({ "old": resource })).await;
    let https = cluster.https_client().await.expect("the authority");
    hosts::wait_for("a certificate", || async { https.connect(at, HOST).await.ok() }).await;
    let send = async |path: &str| {
        assert_eq!(status(&ask(&https, at, (HOST, &format!("GET {path}")), "", "").await), "302");
    };
    let list =
        async |query: &str| -> RequestPage { client.get(&format!("/requests?{query}")).await.expect(query) };
    let usage = async |query: &str| -> Usage { client.get(&format!("/usage?{query}")).await.expect(query) };
    let stored = "SELECT path FROM pangolin.request ORDER BY at";

    send("/before?token=swordfish").await;
    connect(&cluster, &postgres, "");
    wait_for("earlier requests are stored", || postgres.query(stored) == ["/before"]).await;

    postgres.kill();
    send("/o'during").await;
    hosts::wait_for("the outage is reported", || async {
        let page = list("").await;
        assert!(page.history.postgres_error.is_some(), "{page:?}");
        (page.requests.len() == 2 && page.nodes[0].postgres_error.is_some()).then_some(())
    })
    .await;
    postgres.run();
    wait_for("the buffer is stored", || postgres.query(stored) == ["/before", "/o'during"]).await;

    // A new connection sends all entries again.
    ctl(&cluster, "postgres disconnect --yes");
    connect(&cluster, &postgres, "");
    send("/last").await;
    let in_memory = hosts::wait_for("three requests", || async {
        Some(list("").await.requests).filter(|requests| requests.len() == 3)
    })
    .await;
    wait_for("each is stored once", || postgres.query(stored) == ["/before", "/o'during", "/last"]).await;
    assert_eq!(usage("since=86400").await.total.requests, 3, "what the node and Postgres have counts once");

    assert!(cluster.nodes[0].terminate(TIMEOUT).expect("it stops").success());
    let metrics = pangolin_chaos::ports::free_address(at.ip()).expect("a free port");
    let config = std::fs::read_to_string(cluster.nodes[0].config()).expect("read");
    let config = format!("{config}\n[metrics]\nlisten = [\"{metrics}\"]\nper_resource = true\n");
    std::fs::write(cluster.nodes[0].config(), config).expect("written");
    cluster.nodes[0].start_ready().await.expect("the node starts");
    wait_for_tables(&client, &postgres).await;
    let page = list("").await;
    assert!(page.history.uses_postgres && page.requests == in_memory, "{page:?}\n{in_memory:?}");
    let first =
        list(&format!("orgId=acme&status=3xx&outcome=answered&client={}&limit=2", in_memory[0].client)).await;
    assert_eq!(first.requests, in_memory[..2]);
    assert_eq!(list(&format!("before={}", first.before.expect("more"))).await.requests, in_memory[2..]);
    for query in ["status=404", "user=ada@example.com", "slowerThanMs=60000", "since=2999-01-01T00:00:00Z"] {
        let page = list(query).await;
        assert!(page.requests.is_empty() && page.history.postgres_error.is_none(), "{query}: {page:?}");
    }
    assert!(ctl(&cluster, &format!("why {}", in_memory[2].id)).contains("/before"));
    send("/restarted").await;
    hosts::wait_for("both runs are counted", || async {
        let month = usage("since=2592000&orgId=acme").await;
        assert!(month.history.uses_postgres && month.step_seconds == 86_400, "{month:?}");
        (month.total.requests == 4 && month.groups[0].name.as_deref() == Some(HOST)).then_some(())
    })
    .await;
    assert_eq!(usage("").await.total.requests, 4, "the node keeps the minutes on its disk");
    let (_, text) = crate::metrics::get(metrics, "/metrics", None);
    assert!(text.contains(&format!("pangolin_resource_requests_total{{resource=\"{HOST}\"}} 1\n")), "{text}");
    for query in MANUAL.split("```sql\n").skip(1).filter_map(|rest| rest.split("```").next()) {
        assert!(postgres.query(query).concat().contains(HOST), "{query}");
    }

    // Old rows are deleted.
    wait_for("all are stored", || postgres.query(stored).len() == 4).await;
    postgres.query("UPDATE pangolin.request SET at = at - interval '3 days' WHERE path = '/before'");
    postgres.query(
        "INSERT INTO pangolin.usage VALUES (now() - interval '800 days', 1, 1, 1, 0, 0, 800), \
         (now() - interval '700 days', 1, 1, 1, 0, 0, 700)",
    );
    ctl(&cluster, "requests retention --days 2");
    let old_usage = "SELECT requests FROM pangolin.usage WHERE node_started_ms = 1";
    wait_for("old rows are deleted", || {
        postgres.query(stored).len() == 3 && postgres.query(old_usage) == ["700"]
    })
    .await;
    assert!(ctl(&cluster, "requests retention --rows 1").contains("2 days, and at most 1"));
    wait_for("surplus rows are deleted", || postgres.query(stored) == ["/restarted"]).await;

    // The disk of the node covers this time, but only Postgres has the request of a removed node.
    ctl(&cluster, "requests retention --rows 1000");
    postgres.query(
        "INSERT INTO pangolin.request (at, id, node_id, path) \
         SELECT at + interval '1 ms', repeat('a', 32), 999, '/removed' FROM pangolin.request",
    );
    let page = list(&format!("since={}", list("").await.nodes[0].complete_since)).await;
    let paths: Vec<&str> = page.requests.iter().map(|request| &*request.path).collect();
    assert_eq!(paths, ["/removed", "/restarted", "/last", "/o'during", "/before"], "{page:?}");
}
