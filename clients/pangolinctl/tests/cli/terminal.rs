//! The wording that people get in a terminal, and the released one that scripts keep.

use crate::{command, fails, ok, publishing::answer, run, server::Server, text};

async fn published() -> Server {
    let server = Server::start().await;
    let line = "publish wiki.lab.example.com --site home --to 10.0.0.5 --no-wait";
    ok(&server, &line.split(' ').collect::<Vec<_>>()).await;
    server
}

#[tokio::test]
#[expect(clippy::print_stdout, reason = "says that it was skipped")]
async fn a_new_list_of_users_shows_who_gets_in_and_who_was_removed() {
    let server = published().await;
    ok(&server, &["role", "create", "editors"]).await;
    ok(&server, &["role", "create", "readers"]).await;
    ok(&server, &["access", "set", "wiki", "--sign-in"]).await;
    for (options, removed) in [
        ("--role editors", Some("all members of the organisation")),
        ("--role editors --role readers", None),
        ("--role readers", Some("role editors")),
        ("--second-factor", None),
    ] {
        let Some(shown) = answer(&server, &format!("access set wiki {options}"), "y").await else {
            return println!("skipped: no terminal without script");
        };
        assert!(shown.contains("who can get in: "), "{options}: {shown}");
        let named = shown.split("it has removed ").nth(1).and_then(|rest| rest.split('.').next());
        assert_eq!(named, removed, "{options}: {shown}");
    }
    let script = run(&server, &["access", "set", "wiki", "--role", "editors"]).await;
    assert_eq!(text(&script.stdout), "wiki.lab.example.com is protected\n");
    assert!(!text(&script.stderr).contains("who can"), "{script:?}");
}

#[tokio::test]
#[expect(clippy::print_stdout, reason = "says that it was skipped")]
async fn a_terminal_gets_names_short_times_and_the_result_first() {
    let server = published().await;
    let script = ok(&server, &["resource", "update", "wiki", "--name", "Notes"]).await;
    assert_eq!(script.trim_end(), "resource wiki.lab.example.com updated");
    for (line, part) in [
        ("resource update wiki --name Pages", "resource wiki.lab.example.com updated"),
        ("settings resource wiki --name Notes", "resource wiki.lab.example.com updated"),
        ("site blueprints home --allow apps.lab.example.com", "site home updated"),
        ("token create", "\r\n\r\n"),
        ("node drain n1", "node n1 is draining\r\nIt still answers DNS queries"),
    ] {
        let Some(shown) = answer(&server, line, "y").await else {
            return println!("skipped: no terminal without script");
        };
        // Only the end counts of a text with a command to copy.
        let end = shown.rsplit("pangolinctl join ").next().unwrap_or_default();
        assert!(end.contains(part), "{line}: {shown}");
    }
    let shown = answer(&server, "ban add 198.51.100.0/24 --for 7d", "y").await.expect("a terminal");
    let day = shown.split_whitespace().skip_while(|word| *word != "until").nth(1);
    assert_eq!(day.map(str::len), Some("2026-11-21".len()), "{shown}");
}

#[tokio::test]
async fn an_overlapping_domain_is_named_with_a_remedy() {
    let server = published().await;
    ok(&server, &["org", "create", "acme"]).await;
    for (domain, org, part) in [
        ("acme.lab.example.com", "acme", "lab.example.com belongs to lab. Use another domain"),
        ("lab.example.com", "lab", "already has this domain"),
    ] {
        let error = fails(&server, 1, &["domain", "create", domain, "--org", org]).await;
        assert!(error.contains("is taken by an existing domain") && error.contains(part), "{error}");
    }
}

#[tokio::test]
async fn the_help_of_the_mail_server_shows_no_escaped_quotes() {
    let output = command(&["mail", "set", "--help"]).output().await.expect("a process");
    let help = text(&output.stdout);
    assert!(help.contains("--from") && !help.contains("\\\""), "{help}");
}
