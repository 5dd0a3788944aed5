//! `what-if`, and the forecasts of other commands.

use pangolin_wire::WhatIf;

use crate::{Server, fails, ok, run, text};

#[tokio::test]
async fn what_if_explains_a_loss_and_never_hides_what_it_has_not_checked() {
    let server = Server::start().await;
    ok(
        &server,
        &[
            "publish",
            "wiki.lab.example.com",
            "--site",
            "home",
            "--to",
            "10.0.0.5:80",
            "--public",
            "--no-wait",
        ],
    )
    .await;
    let all = ok(&server, &["what-if"]).await;
    for part in [
        "The failure tolerance is 0: there is only one node. Use at least three nodes.",
        "Without node n1: 1 name goes down, and changes are not possible.",
        "Without the connector of site lab/home: ",
        "Fails already: wiki.lab.example.com",
        "Not checked: the delegation of lab.example.com: ",
    ] {
        assert!(all.contains(part), "{part}\n{all}");
    }
    for (words, kind) in [
        (&["n1"][..], "node"),
        (&["node", "1"], "node"),
        (&["home"], "site"),
        (&["connector", "home"], "connector"),
    ] {
        let found: WhatIf =
            serde_json::from_str(&ok(&server, &[&["-o", "json", "what-if"], words].concat()).await)
                .expect("JSON");
        assert_eq!(found.losses.iter().map(|loss| loss.kind.as_str()).collect::<Vec<_>>(), [kind]);
    }
    assert!(fails(&server, 1, &["what-if", "n9"]).await.contains("there is no node or site \"n9\""));
    assert!(fails(&server, 1, &["what-if", "region", "eu"]).await.contains("no node has the region \"eu\""));
    assert!(
        fails(&server, 2, &["what-if", "org", "lab"]).await.contains("use node, region, site or connector")
    );

    let drained = run(&server, &["node", "drain", "n1"]).await;
    assert!(
        drained.status.success() && text(&drained.stderr).contains("if you stop it:\nWithout node n1: "),
        "{drained:?}"
    );
    assert_eq!(text(&run(&server, &["-o", "json", "node", "drain", "n1"]).await.stderr), "");
    assert!(
        text(&run(&server, &["node", "remove", "n1", "--yes"]).await.stderr).starts_with("Without node n1: ")
    );
}

#[tokio::test]
async fn lists_name_nodes_and_sites() {
    let server = Server::start().await;
    ok(
        &server,
        &[
            "publish",
            "wiki.lab.example.com",
            "--site",
            "home",
            "--to",
            "10.0.0.5:80",
            "--public",
            "--no-wait",
        ],
    )
    .await;
    ok(&server, &["site", "local", "home", "--node", "n1"]).await;
    assert!(ok(&server, &["site", "show", "home"]).await.contains("node n1 itself"));
    let targets = ok(&server, &["target", "list", "--resource", "wiki"]).await;
    assert_eq!(
        targets.lines().nth(1).and_then(|line| line.split_whitespace().nth(1)),
        Some("home"),
        "{targets}"
    );
}
