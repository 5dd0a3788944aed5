//! The typed tables in Postgres: their content, who can read it, and what happens if the database changes.

use std::time::Instant;

use http::Method;
use pangolin_chaos::cluster::Cluster;
use pangolin_wire::{Client, ClientResponse, Health};
use serde_json::{Value, json};
use uuid::Uuid;

use super::{Postgres, wait_for};
use crate::{
    hosts::{self, TIMEOUT, create_org, pangolinctl, start_first_node},
    rollback::{roll_back, take_snapshot},
};

const MANUAL: &str = include_str!("../../docs/services.md");

pub(super) fn start_postgres() -> Option<Postgres> {
    let postgres = Postgres::start();
    if postgres.is_none() {
        println!("skipped: Postgres is not installed (Debian package postgresql)");
    }
    postgres
}

/// Runs `pangolinctl` on the first node, and returns all of its output.
#[track_caller]
pub(super) fn ctl(cluster: &Cluster, arguments: &str) -> String {
    let output = pangolinctl(cluster, 0, &arguments.split_whitespace().collect::<Vec<_>>());
    assert!(output.success, "{arguments}: {output:?}");
    output.stdout + &output.stderr
}

/// Returns the options for the password and the certificate of the server.
pub(super) fn credentials(postgres: &Postgres) -> String {
    format!(
        "--password-file {} --roots {}",
        postgres.file("password").display(),
        postgres.file("ca.pem").display()
    )
}

pub(super) fn connect(cluster: &Cluster, postgres: &Postgres, options: &str) {
    ctl(cluster, &format!("postgres connect {} {} {options}", postgres.url(), credentials(postgres)));
}

/// Waits until the tables contain everything that a node has applied.
pub(super) async fn wait_for_tables(client: &Client, postgres: &Postgres) {
    let revision = client.get::<Health>("/health").await.expect("health").revision;
    let query = format!(
        "SELECT (lineage, log_index) >= ({}, {}) FROM pangolin.revision",
        revision.lineage, revision.index
    );
    wait_for("the tables are current", || postgres.query(&query) == ["t"]).await;
}

/// Applies a manifest with a domain, the site `home`, and these resources.
pub(super) async fn apply(client: &Client, org: &str, resources: Value) -> ClientResponse {
    let manifest = json!({
        "version": 1, "manifest": "all", "org": org, "domains": { format!("{org}.example.com"): {} },
        "sites": { "home": {} }, "resources": resources,
    });
    let path = format!("/org/{org}/manifest/all");
    client
        .send_within(Method::PUT, &path, Some(manifest), Uuid::new_v4(), 5 * TIMEOUT)
        .await
        .expect("applied")
}

/// Returns resources for [`apply`], each with a target.
pub(super) fn resources(org: &str, count: usize) -> Value {
    let targets = json!([{ "site": "home", "url": "http://10.0.0.5" }]);
    let resource =
        |n| (format!("r{n}"), json!({ "host": format!("r{n}.{org}.example.com"), "targets": targets }));
    (0..count).map(resource).collect()
}

#[tokio::test]
async fn the_tables_follow_the_cluster() {
    let Some(postgres) = start_postgres() else { return };
    let (cluster, _) = start_first_node(1).await;
    connect(&cluster, &postgres, "--synchronous");
    the_role_and_the_queries_of_the_manual_show_objects_but_no_secrets(&cluster, &postgres).await;
    a_restored_database_is_corrected_and_other_data_is_not_replaced(&cluster, &postgres).await;
}

/// Deletes its organisation again, because the next step compares all of them.
async fn the_role_and_the_queries_of_the_manual_show_objects_but_no_secrets(
    cluster: &Cluster,
    postgres: &Postgres,
) {
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    let targets = json!([{ "site": "home", "url": "http://10.0.0.5:80" }]);
    let shop = json!({ "host": "shop.acme.example.com", "access": "public", "targets": targets, "rules": ["deny path /a"] });
    let git = json!({
        "host": "git.acme.example.com", "name": "O'Neil's \"git\" \\ ü", "request_headers": [{ "name": "x-key", "value": "swordfish" }],
        "access": { "pin": { "value": "012345" }, "isolated_grace_seconds": u64::MAX },
    });
    apply(&client, "acme", json!({ "shop": shop, "git": git })).await;
    let user: Value =
        client.put("/user", &json!({ "email": "ann@example.com", "name": "Ann" })).await.expect("a user");
    let role: Value = client.put("/org/acme/role", &json!({ "name": "staff" })).await.expect("a role");
    let membership = format!("/org/acme/user/{}", user["userId"]);
    let _: Value = client.post(&membership, &json!({ "roleIds": [role["roleId"]] })).await.expect("a member");
    ctl(cluster, "key create deploy --org acme");
    ctl(cluster, "dns record add acme.example.com TXT hello");
    wait_for("a certificate", || !postgres.query("SELECT id FROM pangolin.certificate").is_empty()).await;

    let mut examples = MANUAL.split("```sql\n").skip(1).filter_map(|rest| rest.split("```").next());
    assert!(!postgres.query(examples.next().expect("the role")).is_empty());
    let report =
        |sql: &str| postgres.run_client("psql", &["-AtXq", "-c", &format!("SET ROLE reporting; {sql}")]);
    let expected = [
        "acme|shop.acme.example.com|home|10.0.0.5|80",
        "ann@example.com|acme|{staff}",
        "|internal|",
        "shop.acme.example.com|access.public||true",
        "n1|up|",
    ];
    let results: Vec<String> = examples.map(|query| report(query).expect(query)).collect();
    assert_eq!(results.len(), expected.len());
    assert!(results.iter().zip(expected).all(|(result, part)| result.contains(part)), "{results:#?}");
    for (query, result) in [
        (
            "SELECT name, has_access_pin FROM pangolin.resource WHERE nice_id = 'git'",
            "O'Neil's \"git\" \\ ü|t",
        ),
        ("SELECT number, rule FROM pangolin.access_rule", "10|deny path /a"),
        ("SELECT type, values FROM pangolin.dns_record", r#"TXT|{"\"hello\""}"#),
        ("SELECT bool_and(chain LIKE '-----BEGIN CERTIFICATE-----%') FROM pangolin.certificate", "t"),
    ] {
        assert_eq!(report(query).expect(query).trim(), result);
    }
    for forbidden in [
        "TABLE pangolin_private.certificate_key",
        "TABLE pangolin_private.backup",
        "DELETE FROM pangolin.event",
    ] {
        assert_eq!(report(forbidden), None, "{forbidden}");
    }
    assert!(!postgres.query("SELECT kek FROM pangolin_private.certificate_key").is_empty());
    let dump = postgres.run_client("pg_dump", &["--schema=pangolin", "--data-only"]).expect("a dump");
    for secret in ["swordfish", "$argon2", "wrapped_key"] {
        assert!(!dump.contains(secret) && !dump.contains(&hex::encode(secret)), "{secret}");
    }
    for table in postgres
        .query("SELECT tablename FROM pg_tables WHERE schemaname ~ '^pangolin' AND tablename !~ '^pangolin_'")
    {
        assert!(MANUAL.contains(&format!("`{table}`")), "{table} is not in the manual");
    }

    // Rows that refer to a deleted object are deleted in the same transaction.
    client.delete(&format!("/role/{}", role["roleId"])).await.expect("deleted");
    assert_eq!(postgres.query("SELECT count(*) FROM pangolin.account_role"), ["0"]);
    ctl(cluster, "manifest delete all --org acme --yes");
    client.delete("/org/acme").await.expect("deleted");
    assert_eq!(postgres.query("SELECT count(*) FROM pangolin.membership"), ["0"]);
}

async fn a_restored_database_is_corrected_and_other_data_is_not_replaced(
    cluster: &Cluster,
    postgres: &Postgres,
) {
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    create_org(&client, "kept").await;
    create_org(&client, "deleted").await;
    let dump = cluster.dir().join("dump.sql").display().to_string();
    postgres.run_client("pg_dump", &["--schema=pangolin*", "--file", &dump]).expect("a dump");
    client.delete("/org/deleted").await.expect("deleted");
    create_org(&client, "later").await;
    let events = "SELECT log_index, summary FROM pangolin.event WHERE NOT automatic ORDER BY 1, number";
    let all_events = postgres.query(events);
    let orgs = "SELECT id, name FROM pangolin.organization ORDER BY 1";
    let is_correct =
        || postgres.query(orgs) == ["kept|kept", "later|later"] && postgres.query(events) == all_events;
    assert!(is_correct());

    // The dump is from a version with fewer columns, and somebody has edited it.
    let drop = "LOCK pangolin.revision; DROP SCHEMA pangolin, pangolin_private CASCADE";
    let edit = "ALTER TABLE pangolin.organization DROP limits_ports; UPDATE pangolin.organization SET name = 'edited'";
    postgres
        .run_client("psql", &["-X1", "-v", "ON_ERROR_STOP=1", "-c", drop, "-f", &dump, "-c", edit])
        .expect("restored");
    wait_for("the restored tables are correct", is_correct).await;
    assert_eq!(postgres.query("SELECT DISTINCT limits_ports FROM pangolin.organization"), ["64"]);
    assert!(!postgres.query(drop).is_empty());
    wait_for("the dropped tables are correct", is_correct).await;
    postgres.query("TRUNCATE pangolin_private.backup");
    let states = "SELECT count(*) FROM pangolin_private.backup WHERE is_state";
    wait_for("a new copy of the state", || postgres.query(states) == ["1"]).await;
    postgres.query("DROP TABLE pangolin.event, pangolin_journal");
    create_org(&client, "next").await;
    assert!(postgres.query(events).starts_with(&all_events), "the history is complete again");
    let journals = "SELECT schemaname FROM pg_tables WHERE tablename = 'pangolin_journal'";
    wait_for("a journal that reports can't read", || postgres.query(journals) == ["public"]).await;

    for (change, undo, problem) in [
        ("log_index = log_index + 1000", "log_index = log_index - 1000", "but this node has only"),
        (
            "cluster_id = cluster_id || 'x'",
            "cluster_id = rtrim(cluster_id, 'x')",
            "the data of another cluster",
        ),
    ] {
        let head = postgres.query(&format!("UPDATE pangolin.revision SET {change} RETURNING *"));
        wait_for(problem, || ctl(cluster, "postgres status").contains(problem)).await;
        assert_eq!(postgres.query("TABLE pangolin.revision"), head[..1]);
        postgres.query(&format!("UPDATE pangolin.revision SET {undo}"));
        create_org(&client, &format!("after-{}", problem.len())).await;
    }

    let (other, _) = start_first_node(1).await;
    let command = format!("postgres connect {} {}", postgres.url(), credentials(postgres));
    let refused = pangolinctl(&other, 0, &command.split(' ').collect::<Vec<_>>());
    assert!(!refused.success && refused.stderr.contains("the data of another cluster"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolled_back_node_does_not_replace_the_changes_that_it_has_lost() {
    let Some(postgres) = start_postgres() else { return };
    let (mut cluster, _) = start_first_node(1).await;
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    connect(&cluster, &postgres, "");
    let snapshot = take_snapshot(&mut cluster, 0).await;
    create_org(&client, "lost").await;
    wait_for_tables(&client, &postgres).await;
    roll_back(&mut cluster, 0, &snapshot);

    // The node passes the revision in the database, and does not remember that it was behind.
    cluster.nodes[0].start_ready().await.expect("started");
    for number in 0..5 {
        create_org(&client, &format!("new-{number}")).await;
    }
    cluster.nodes[0].kill();
    cluster.nodes[0].start_ready().await.expect("started");
    wait_for("the reason", || ctl(&cluster, "postgres status").contains("contains other changes")).await;
    let orgs = "SELECT id FROM pangolin.organization";
    assert_eq!(postgres.query(orgs), ["lost"]);

    postgres.query("DROP SCHEMA pangolin, pangolin_private CASCADE");
    wait_for_tables(&client, &postgres).await;
    assert_eq!(postgres.query(orgs).len(), 5);
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn many_resources_reach_an_empty_database() {
    const ORGS: usize = 4;
    const RESOURCES: usize = 5000;
    const CHANGES: usize = 300;
    let Some(postgres) = start_postgres() else { return };
    let (cluster, _) = start_first_node(1).await;
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    for org in (0..ORGS).map(|n| format!("org{n}")) {
        apply(&client, &org, resources(&org, RESOURCES)).await;
    }
    hosts::wait_for_leader(&cluster, 0).await;
    let start = Instant::now();
    connect(&cluster, &postgres, "--synchronous");
    wait_for_tables(&client, &postgres).await;
    println!("{} resources and their targets: {:?}", ORGS * RESOURCES, start.elapsed());
    for table in ["resource", "target"] {
        assert_eq!(
            postgres.query(&format!("SELECT count(*) FROM pangolin.{table}")),
            [(ORGS * RESOURCES).to_string()]
        );
    }
    let path = format!("/resource/{}/settings", postgres.query("SELECT min(id) FROM pangolin.resource")[0]);
    let mut times = Vec::new();
    for n in 0..CHANGES {
        let start = Instant::now();
        let _: Value = client.post(&path, &json!({ "name": format!("name {n}") })).await.expect("changed");
        times.push(start.elapsed());
    }
    times.sort();
    println!("synchronous change: median {:?}, p99 {:?}", times[CHANGES / 2], times[CHANGES * 99 / 100]);
}
