//! `publish` and `unpublish`: defaults, questions, and what stays afterwards.

use std::process::Stdio;

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    process::Command,
};

use crate::{fails, file, ok, server::Server, text};

const WIKI: &str = "wiki.lab.example.com";

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

async fn publish(server: &Server, arguments: &str) -> String {
    ok(server, &words(&format!("publish {arguments} --no-wait"))).await
}

/// Returns the numbers of organisations, domains, sites, resources and targets.
fn counts(server: &Server) -> [usize; 5] {
    let state = server.cluster.state();
    [
        state.orgs().len(),
        state.domains().len(),
        state.sites().len(),
        state.resources().len(),
        state.targets().len(),
    ]
}

#[tokio::test]
async fn a_refused_command_leaves_nothing_behind() {
    let server = Server::start().await;
    let pin = file(&server, "pin", "12");
    let short_pin = format!("--to 10.0.0.6 --pin-file {} --no-wait", pin.display());
    let refused = fails(&server, 1, &words(&format!("publish {WIKI} --site home {short_pin}"))).await;
    assert!(refused.contains("6 to 12 digits") && !refused.contains("created"), "{refused}");
    for (options, part) in [
        ("--to 10.0.0.5 --public", "missing site: there is none yet"),
        ("--site home --to tcp://10.0.0.5:22", "--allow NETWORK"),
        ("--site home --to 10.0.0.5 --port 2222", "need --to tcp://"),
        ("--site home --to 10.0.0.5 --tls-verify", "need --to https://"),
        ("--site home --to 10.0.0.5 --ca-file /nonexistent", "can't read /nonexistent"),
    ] {
        let refused = fails(&server, 2, &words(&format!("publish {WIKI} {options}"))).await;
        assert!(refused.contains(part), "{options}: {refused}");
    }
    assert_eq!(counts(&server), [0; 5]);

    // A target keeps its address and its site.
    publish(&server, &format!("{WIKI} --site home --to 10.0.0.5 --pin")).await;
    ok(&server, &["access", "set", "wiki", "--no-pin"]).await;
    fails(&server, 1, &words(&format!("publish {WIKI} --site office --replace {short_pin}"))).await;
    let targets = ok(&server, &["target", "list", "--resource", "wiki"]).await;
    assert!(targets.contains(" home ") && targets.contains("10.0.0.5:80"), "{targets}");
    assert_eq!(counts(&server), [1; 5]);

    // There is no such role, and no mail server.
    let users = ok(&server, &["user", "list"]).await;
    for option in ["--role editors", "--mail"] {
        fails(&server, 1, &words(&format!("user invite ada@example.com {option}"))).await;
        assert_eq!(ok(&server, &["user", "list"]).await, users, "{option}");
    }
}

#[tokio::test]
async fn a_mistyped_site_or_domain_is_corrected_with_one_command() {
    let server = Server::start().await;
    publish(&server, &format!("{WIKI} --site home --to 10.0.0.5")).await;
    let ssh = publish(&server, "ssh.lab.example.com --to tcp://10.0.0.9:22 --port 2222 --public").await;
    assert_eq!(ssh, "tcp://ssh.lab.example.com:2222\n");

    let photos = "photos.lab.example.com --to 10.0.0.5:8081";
    publish(&server, &format!("{photos} --site hmoe --yes")).await;
    assert!(
        fails(&server, 2, &words("publish a.lab.example.com --to 10.0.0.5")).await.contains("home, hmoe")
    );
    let refused = fails(&server, 1, &words(&format!("publish {photos} --site home"))).await;
    assert!(refused.contains("at the site hmoe") && refused.contains("--replace"), "{refused}");
    publish(&server, &format!("{photos} --site home --replace")).await;
    ok(&server, &["site", "delete", "hmoe", "--yes"]).await;

    let before = counts(&server);
    let mistyped = "photos.lab.exmaple.com --to 10.0.0.5:8081 --yes";
    publish(&server, mistyped).await;
    let removed = ok(&server, &["unpublish", "photos.lab.exmaple.com"]).await;
    assert!(
        removed.contains("the target http://10.0.0.5:8081") && removed.contains("the unused domain"),
        "{removed}"
    );
    assert_eq!(counts(&server), before);

    // A domain with other names stays, and so does the zone of the cluster.
    publish(&server, mistyped).await;
    publish(&server, "old.photos.lab.exmaple.com --to 10.0.0.5:8082").await;
    for name in ["photos.lab.exmaple.com", "old", "photos", "ssh", "wiki"] {
        assert!(!ok(&server, &["unpublish", name]).await.contains("domain"), "{name}");
    }
    assert_eq!(counts(&server), [1, 2, 1, 0, 0]);
}

#[tokio::test]
async fn changes_of_targets_give_no_unexpected_access() {
    let server = Server::start().await;
    let json = async |line: &str| -> serde_json::Value {
        let output = ok(&server, &words(&format!("-o json {line}"))).await;
        serde_json::from_str(&output).expect("JSON")
    };
    let ssh = "publish ssh.lab.example.com --site home --port 2222 --no-wait";
    let published = json(&format!("{ssh} --to tcp://10.0.0.9:22 --allow 192.0.2.0/24")).await;
    assert_eq!(published["access"], "protected");
    let id = &published["targetId"];
    for line in [format!("target delete {id}"), format!("target update {id} --public-port 2223")] {
        let refused = fails(&server, 1, &words(&line)).await;
        assert!(refused.contains("last own target of the open port 2222/tcp"), "{refused}");
    }

    json(&format!("{ssh} --to tcp://10.0.0.8:22 --allow 198.51.100.0/24 --replace")).await;
    let ports = json("port list").await.to_string();
    assert!(ports.contains("198.51.100.0/24") && !ports.contains("192.0.2.0/24"), "{ports}");
    ok(&server, &words("unpublish ssh --port 2222/tcp")).await;

    let wiki = format!("publish {WIKI} --no-wait");
    let verified = json(&format!("{wiki} --to https://10.0.0.5 --tls-roots=")).await;
    assert_eq!(verified["warnings"], serde_json::json!([]));
    json(&format!("{wiki} --to https://10.0.0.5 --tls-verify false")).await;
    json(&format!("{wiki} --to https://10.0.0.6 --replace")).await;
    let warnings = json(&format!("{wiki} --to 10.0.0.5:443 --replace")).await["warnings"].to_string();
    assert!(warnings.contains("is not verified"), "{warnings}");

    json("access set wiki --no-sign-in --yes").await;
    json(&format!("{wiki} --to 10.0.0.5:443")).await;
    assert_eq!(json("access show wiki").await["signIn"], serde_json::Value::Null);

    publish(&server, "*.lab.example.com --to 10.0.0.7 --public").await;
    let warnings = json("unpublish wiki --yes").await["warnings"].to_string();
    assert!(warnings.contains("*.lab.example.com serves it"), "{warnings}");
}

/// Runs a command in a terminal, and answers its question. Returns what was shown, or none without the program `script`.
pub(crate) async fn answer(server: &Server, arguments: &str, answer: &str) -> Option<String> {
    let line = format!("{} {arguments}", env!("CARGO_BIN_EXE_pangolinctl"));
    let mut terminal = Command::new("script");
    terminal.args(["-qec", &line, "/dev/null"]).env("PANGOLIN_SOCKET", &server.socket);
    let mut terminal =
        terminal.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().ok()?;
    let mut input = terminal.stdin.take().expect("input");
    let mut output = terminal.stdout.take().expect("output");
    let mut shown = Vec::new();
    while output.read_buf(&mut shown).await.expect("output") > 0 {
        if shown.ends_with(b"[y/N] ") {
            input.write_all(format!("{answer}\n").as_bytes()).await.expect("typed");
        }
    }
    Some(text(&shown))
}

#[tokio::test]
#[expect(clippy::print_stdout, reason = "says that it was skipped")]
async fn a_terminal_asks_before_a_second_site_another_domain_and_a_removal() {
    let server = Server::start().await;
    let publish = |arguments: &str| format!("publish {arguments} --to 10.0.0.5 --public --no-wait");
    for (line, typed, part, expected) in [
        (publish("wiki.lab.example.com --site home"), "n", "https://wiki.", [1; 5]),
        (publish("a.lab.example.com --site hmoe"), "n", "no site \"hmoe\", only home", [1; 5]),
        (publish("a.lab.exmaple.com"), "", "the domain a.lab.exmaple.com is created", [1; 5]),
        ("unpublish wiki".to_owned(), "n", "the target http://10.0.0.5:80", [1; 5]),
        (publish("a.lab.example.com --site shed"), "y", "https://a.", [1, 1, 2, 2, 2]),
        (publish("b.example.org --site barn --yes"), "n", "https://b.", [1, 2, 3, 3, 3]),
    ] {
        let Some(shown) = answer(&server, &line, typed).await else {
            return println!("skipped: no terminal without script");
        };
        assert!(shown.contains(part) && counts(&server) == expected, "{line}: {shown}");
    }
}

#[tokio::test]
async fn a_part_of_the_sign_in_does_not_switch_it_on() {
    let server = Server::start().await;
    publish(&server, &format!("{WIKI} --site home --to 10.0.0.5 --pin")).await;
    let has_sign_in =
        || server.cluster.state().resource_specs().any(|(_, spec)| spec.access.sign_in.is_some());
    for option in ["--members=false", "--user=", "--second-factor=true"] {
        assert!(fails(&server, 2, &["settings", "resource", WIKI, option]).await.contains("--sign-in true"));
        assert!(!has_sign_in(), "{option}");
    }
    ok(&server, &["settings", "resource", WIKI, "--members=true", "--sign-in=true"]).await;
    assert!(has_sign_in());
}

#[tokio::test]
#[expect(clippy::print_stdout, reason = "says that it was skipped")]
async fn the_first_commands_in_a_terminal_show_no_internal_terms() {
    let server = Server::start().await;
    for (line, part) in [
        ("publish wiki.lab.example.com --site home --to 10.0.0.5 --no-wait", "it contains your sites"),
        ("status", "NODE"),
        ("why wiki.lab.example.com", "add --verbose"),
        ("site list", "home"),
        ("token create", "join"),
        ("events", "organisation "),
    ] {
        let Some(shown) = answer(&server, line, "y").await else {
            return println!("skipped: no terminal without script");
        };
        assert!(shown.contains(part), "{line}: {shown}");
        for term in ["epoch", "parent zone", "generation", "learner", "drained", "wiki-lab-example-com"] {
            assert!(!shown.contains(term), "{line} shows {term}: {shown}");
        }
        assert!(!shown.split_whitespace().any(|word| word == "org"), "{line}: {shown}");
    }
    let shown = answer(&server, "why wiki --verbose", "y").await.expect("a terminal");
    assert!(shown.contains("resource wiki-lab-example-com of organisation "), "{shown}");
}

#[tokio::test]
async fn an_alias_outside_the_domains_names_the_command_that_adds_one() {
    let server = Server::start().await;
    ok(&server, &["org", "create", "lab"]).await;
    ok(&server, &["publish", "wiki.lab.example.com", "--site", "home", "--to", "10.0.0.5:80", "--no-wait"])
        .await;
    let add = ["resource", "alias", "add", "wiki", "wiki.example.net"];
    let error = fails(&server, 1, &add).await;
    assert!(error.contains("pangolinctl domain create DOMAIN --org lab"), "{error}");
    ok(&server, &["domain", "create", "example.net", "--org", "lab"]).await;
    ok(&server, &add).await;
}
