//! API keys, and the lists of links and tokens.

use crate::{fails, ok, server::Server};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn id_of(key: &str) -> &str {
    key.split_once('.').expect("a key").0
}

#[tokio::test]
async fn keys_are_listed_with_their_expiry_and_deleted_by_a_unique_name() {
    let server = Server::start().await;
    ok(&server, &words("org create lab")).await;
    let first = ok(&server, &words("key create ci --org lab --expires 90d")).await;
    let list = ok(&server, &words("key list")).await;
    assert!(list.contains("EXPIRES") && !list.contains("never"), "{list}");
    let second = ok(&server, &words("key create ci --cluster --expires unlimited")).await;
    assert!(ok(&server, &words("key list")).await.contains("never"));

    let error = fails(&server, 2, &words("key delete ci")).await;
    assert!(error.contains(id_of(&first)) && error.contains(id_of(&second)), "{error}");
    assert!(fails(&server, 1, &words("key delete a/b")).await.contains("there is no API key"));
    ok(&server, &words("key delete ci --org lab")).await;
    assert!(ok(&server, &words("key show ci")).await.contains(id_of(&second)));
    ok(&server, &["key", "delete", id_of(&second)]).await;
    assert!(server.cluster.state().api_keys().is_empty());
}

#[tokio::test]
async fn links_and_tokens_are_shown_with_their_application_and_listed_for_the_organisation() {
    let server = Server::start().await;
    for line in [
        "org create lab",
        "domain create lab.example.com",
        "resource create wiki.lab.example.com --public",
        "resource create crm.lab.example.com --public",
        "access set wiki --pin",
        "access set crm --pin",
        "access link create wiki --name grandma",
    ] {
        ok(&server, &words(line)).await;
    }
    let own = ok(&server, &words("access token create wiki --name backup")).await;
    let other = ok(&server, &words("access token create crm --name export")).await;
    let shown = ok(&server, &words("access show wiki")).await;
    for part in
        ["also the links and tokens below", "grandma (", &format!("backup ({}), no expiry", id_of(&own))]
    {
        assert!(shown.contains(part), "{part}: {shown}");
    }
    assert!(!shown.contains(id_of(&other)), "{shown}");
    let list = ok(&server, &words("access key list")).await;
    for part in ["grandma", id_of(&own), id_of(&other), "crm.lab.example.com"] {
        assert!(list.contains(part), "{part}: {list}");
    }
}

#[tokio::test]
async fn all_commands_are_listed_after_global_options() {
    let server = Server::start().await;
    let socket = server.socket.to_str().expect("text");
    let page = ok(&server, &["--socket", socket, "help", "all"]).await;
    assert!(page.contains("\nPeople and access:\n"), "{page}");
}
