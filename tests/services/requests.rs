//! Requests and usage in Postgres, also during an outage and after a restart.

use std::{fs, process::Stdio};

use pangolin_wire::{CreatedAccessKey, RequestPage, ResourceList, Usage};
use serde_json::{Value, json};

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

#[tokio::test(flavor = "multi_thread")]
async fn a_table_of_0_7_gains_the_credentials() {
    let Some(postgres) = start_postgres() else { return };
    let (mut cluster, _) = start_first_node(1).await;
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    let at = cluster.nodes[0].https();
    let resource =
        json!({ "host": HOST, "access": "public", "redirects": [{ "to": "https://example.org/" }] });
    apply(&client, "acme", json!({ "old": resource })).await;
    let resources: ResourceList = client.get("/org/acme/resources").await.expect("resources");
    let path = format!("/resource/{}", resources.resources[0].resource_id);
    let _: Value = client.post(&format!("{path}/access"), &json!({ "pin": "483920" })).await.expect("a PIN");
    let token = json!({ "kind": "token", "name": "ci" });
    let token: CreatedAccessKey = client.put(&format!("{path}/access-key"), &token).await.expect("a token");
    let id = token.access_key.access_key_id;
    connect(&cluster, &postgres, "");
    wait_for_tables(&client, &postgres).await;
    let list =
        async |query: &str| -> RequestPage { client.get(&format!("/requests?{query}")).await.expect(query) };
    // This is the statement of 0.7, whose rows lack the new columns.
    let add_as_0_7 = |digit: char| {
        let row = json!({ "id": digit.to_string().repeat(32), "node_id": 999 });
        postgres.query(&format!(
            "INSERT INTO pangolin.request SELECT * FROM jsonb_populate_record(NULL::pangolin.request, \
             '{row}'::jsonb || jsonb_build_object('at', now() - interval '1 hour'))"
        ));
    };

    for kind in ["share_link", "access_token", "personal_token", "certificate", "vpn_profile"] {
        postgres.query(&format!("ALTER TABLE pangolin.request DROP {kind}_id, DROP {kind}_name"));
    }
    add_as_0_7('a');
    let page = list("").await;
    assert!(page.history.postgres_error.is_none() && page.requests.len() == 1, "{page:?}");

    assert!(cluster.nodes[0].terminate(TIMEOUT).expect("it stops").success());
    cluster.nodes[0].start_ready().await.expect("the node starts");
    let column = "SELECT 1 FROM information_schema.columns WHERE table_name = 'request' AND column_name = 'access_token_id'";
    wait_for("the table is migrated", || postgres.query(column) == ["1"]).await;
    add_as_0_7('b');
    let https = cluster.https_client().await.expect("the authority");
    hosts::wait_for("a certificate", || async { https.connect(at, HOST).await.ok() }).await;
    let field = format!("authorization: Bearer {}\r\n", token.key.expect("its secret"));
    ask(&https, at, (HOST, "GET /salaries"), &field, "").await;
    let stored =
        "SELECT access_token_id || ' ' || access_token_name FROM pangolin.request WHERE path = '/salaries'";
    wait_for("the token is stored", || postgres.query(stored) == [format!("{id} ci")]).await;

    // Only Postgres has the requests of a removed node.
    postgres
        .query("UPDATE pangolin.request SET id = repeat('c', 32), node_id = 999 WHERE path = '/salaries'");
    let found = list(&format!("credential={id}")).await.requests;
    assert!(found.len() == 2 && found[0].credentials == found[1].credentials, "{found:?}");
    assert_eq!(list("").await.requests.len(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_gets_each_request_once_across_restarts() {
    let (mut cluster, _) = start_first_node(1).await;
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    let at = cluster.nodes[0].https();
    let resource =
        json!({ "host": HOST, "access": "public", "redirects": [{ "to": "https://example.org/" }] });
    apply(&client, "acme", json!({ "old": resource })).await;
    let https = cluster.https_client().await.expect("the authority");
    let send = async |path: &str| {
        hosts::wait_for("a certificate", || async { https.connect(at, HOST).await.ok() }).await;
        assert_eq!(status(&ask(&https, at, (HOST, &format!("GET {path}")), "", "").await), "302");
    };
    let parse = |text: &str| -> Vec<Value> {
        text.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
    };
    let paths =
        |lines: &[Value]| lines.iter().map(|line| line["path"].as_str().expect("a path")).collect::<String>();
    let file = cluster.dir().join("position");
    let resume = format!("requests -o json --position-file {}", file.display());
    assert_eq!(ctl(&cluster, &resume), "");

    // Nothing follows during these runs, so only the disk has their requests.
    for run in [["/1", "/2"], ["/3", "/4"]] {
        for path in run {
            send(path).await;
        }
        assert!(cluster.nodes[0].terminate(TIMEOUT).expect("it stops").success());
        cluster.nodes[0].start_ready().await.expect("the node starts");
    }
    let lines = parse(&ctl(&cluster, &resume));
    assert_eq!(paths(&lines), "/1/2/3/4");
    assert_eq!(ctl(&cluster, &resume), "");
    let after_first =
        format!("requests -o json --after {}", lines[0]["position"].as_str().expect("a position"));
    assert_eq!(paths(&parse(&ctl(&cluster, &after_first))), "/2/3/4");

    // A running follower also gets the last request before a restart.
    let output = cluster.dir().join("followed");
    let mut command = tokio::process::Command::from(cluster.pangolinctl(0));
    command.args(resume.split(' ')).arg("--follow").kill_on_drop(true).stderr(Stdio::null());
    let follower = command.stdout(fs::File::create(&output).expect("a file")).spawn().expect("it runs");
    let read = || fs::read_to_string(&output).expect("its output");
    let ends_with = |text: String, path: &str| text.contains(path) && text.ends_with('\n');
    send("/5").await;
    wait_for("it follows", || ends_with(read(), "/5")).await;
    send("/6").await;
    assert!(cluster.nodes[0].terminate(TIMEOUT).expect("it stops").success());
    cluster.nodes[0].start_ready().await.expect("the node starts");
    send("/7").await;
    wait_for("it has reconnected", || ends_with(read(), "/7")).await;
    assert_eq!(paths(&parse(&read())), "/5/6/7");
    drop(follower);

    ctl(&cluster, "settings cluster --requests-on-disk false");
    let stored = cluster.nodes[0].state_dir().join("history/requests");
    wait_for("the files are deleted", || stored.read_dir().expect("a directory").next().is_none()).await;
    let shown = ctl(&cluster, &after_first);
    assert!(shown.contains("About 5 requests") && shown.contains("/7"), "{shown}");
}
