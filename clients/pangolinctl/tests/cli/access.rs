//! Who has access to published applications.

use std::process::Stdio;

use pangolin_wire::{AccessMode, ResourceAccess, ResourceList};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    process::Command,
};

use crate::{command, fails, file, ok, run, server::Server, text};

const HOST: &str = "wiki.lab.example.com";

async fn published(server: &Server) {
    ok(server, &["org", "create", "lab"]).await;
    ok(server, &["domain", "create", "lab.example.com"]).await;
    ok(server, &["resource", "create", HOST, "--public"]).await;
}

#[tokio::test]
async fn an_application_is_protected_with_a_pin_rules_and_passwords() {
    let server = Server::start().await;
    published(&server).await;
    assert!(ok(&server, &["access", "show", "wiki"]).await.contains("access        public"));
    let set = run(&server, &["access", "set", "wiki", "--pin", "--rule", "10 deny country not DE"]).await;
    let pin = text(&set.stdout);
    assert!(pin.len() == 7 && pin.trim().bytes().all(|b| b.is_ascii_digit()), "{set:?}");
    assert!(text(&set.stderr).contains("is protected with this PIN"), "{set:?}");
    let password = file(&server, "password", "correct horse\n");
    let password = password.to_str().expect("text");
    let rules = ["--rule", "10 deny path /admin/*", "--rule", "20 allow net 10.0.0.0/8", "--rate", "600"];
    let set = ["access", "set", "wiki", "--basic", "ada", "--basic-file", password, "--grace", "unlimited"];
    let set = run(&server, &[&set[..], &rules].concat()).await;
    assert_eq!(text(&set.stdout), format!("{HOST} is protected\n"));
    assert!(text(&set.stderr).contains("everything is open to anyone from 10.0.0.0/8"), "{set:?}");
    let shown = ok(&server, &["access", "show", "wiki"]).await;
    for part in
        ["PIN           yes", "ada", "10 deny path /admin/*", "20 allow net 10.0.0.0/8", "unlimited", "600"]
    {
        assert!(shown.contains(part), "{part}: {shown}");
    }
    assert!(
        ok(&server, &["why", HOST, "--verbose"])
            .await
            .contains("access: visitors with the PIN or Basic credentials")
    );

    // A password from standard input.
    let mut child =
        command(&["access", "set", "wiki", "--password-file", "-", "--no-pin", "--no-rule", "20"]);
    let child = child.env("PANGOLIN_SOCKET", &server.socket).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = child.spawn().expect("a process");
    child.stdin.take().expect("its input").write_all(b"battery staple\r\n").await.expect("written");
    assert!(child.wait_with_output().await.expect("its output").status.success());
    let resources: ResourceList = server.operator().get("/org/lab/resources").await.expect("resources");
    let path = format!("/resource/{}/access", resources.resources[0].resource_id);
    let access: ResourceAccess = server.operator().get(&path).await.expect("settings");
    assert_eq!((access.pin, access.password, access.rules.len()), (false, true, 1));

    for (words, part) in [
        (&["--password"][..], "--password-file FILE"),
        (&["--public", "--pin"], "cannot be used with"),
        (&["--rule", "deny"], "begin with a number"),
        (&["--grace", "soon"], "unlimited"),
        (&[], "nothing to change"),
    ] {
        let error = fails(&server, 2, &[&["access", "set", "wiki"], words].concat()).await;
        assert!(error.contains(part), "{words:?}: {error}");
    }
    ok(&server, &["access", "set", "wiki", "--public"]).await;
    let access: ResourceAccess = server.operator().get(&path).await.expect("settings");
    assert_eq!((access.access, access.password), (AccessMode::Public, false));
}

#[tokio::test]
async fn rules_of_an_organisation_apply_unless_an_application_is_exempt() {
    let server = Server::start().await;
    published(&server).await;
    let rules = ["org", "rules", "lab"];
    let with = |options: &[&'static str]| [&rules[..], options].concat();
    assert_eq!(ok(&server, &rules).await, "rules   -\nexempt  -\n");
    ok(&server, &["settings", "org", "lab", "--rule", "10 deny net 203.0.113.0/24"]).await;
    let preview = ok(&server, &with(&["--rule", "20 deny path /a", "--preview"])).await;
    assert!(preview.contains("nothing was changed"), "{preview}");
    assert_eq!(ok(&server, &rules).await, "rules   10 deny net 203.0.113.0/24\nexempt  -\n");
    assert_eq!(
        ok(&server, &with(&["--rule", "5 deny path /a"])).await,
        "rules   5 deny path /a\n        10 deny net 203.0.113.0/24\nexempt  -\n"
    );
    let removed = run(&server, &with(&["--no-rule", "5", "--no-rule", "7"])).await;
    assert!(text(&removed.stderr).contains("org lab has no rule 7"), "{removed:?}");
    let show = ["access", "show", "wiki"];
    let shown = ok(&server, &show).await;
    assert!(shown.contains("org rules     10 deny net 203.0.113.0/24\n"), "{shown}");
    let explain = ["access", "explain", "wiki", "--from", "203.0.113.7"];
    assert!(ok(&server, &explain).await.contains("has no access"));

    let exempted = ok(&server, &["access", "set", "wiki", "--skip-org-rules"]).await;
    assert!(exempted.contains("the rules of its organisation don't apply"), "{exempted}");
    assert!(ok(&server, &show).await.contains("org rules     exempt\n"));
    assert!(ok(&server, &rules).await.ends_with(&format!("exempt  {HOST}\n")));
    assert!(ok(&server, &explain).await.contains("has access"));
    ok(&server, &["access", "set", "wiki", "--no-skip-org-rules"]).await;
    assert!(ok(&server, &explain).await.contains("has no access"));

    for (options, part) in [
        (&["--preview"][..], "nothing to preview"),
        (&["--rule", "deny"], "begin with a number"),
        (&["--rule", "1 deny", "--rule", "1 pass"], "two rules have the number 1"),
    ] {
        let error = fails(&server, 2, &with(options)).await;
        assert!(error.contains(part), "{options:?}: {error}");
    }
}

#[tokio::test]
async fn links_and_tokens_are_created_explained_and_deleted() {
    let server = Server::start().await;
    published(&server).await;
    assert!(fails(&server, 1, &["access", "link", "create", HOST]).await.contains("is public"));
    ok(&server, &["access", "set", HOST, "--pin"]).await;
    let link = ok(&server, &["access", "link", "create", HOST, "--name", "family", "--uses", "3"]).await;
    assert!(link.starts_with(&format!("https://{HOST}:8443/.pangolin/link/")), "{link}");
    let token = ok(&server, &["access", "token", "create", HOST, "--for", "1h"]).await;
    let (id, _) = token.split_once('.').expect("a token");
    let list = ok(&server, &["access", "key", "list", HOST]).await;
    assert!(list.contains("family") && list.contains(id) && !list.contains(token.trim()), "{list}");

    let explain = ["access", "explain", HOST, "--from", "192.168.0.1"];
    let explained = ok(&server, &explain).await;
    assert_eq!(explained, "192.168.0.1 has to sign in: no credentials\n");
    let with_key = [&explain[..], &["--client", "program", "--key", id, "--path", "/a?b=c&d"]].concat();
    assert_eq!(ok(&server, &with_key).await, "192.168.0.1 has access: access token\n");
    ok(&server, &["--org", "lab", "access", "key", "delete", id]).await;
    assert!(ok(&server, &with_key).await.contains("unknown access token"));
}

#[tokio::test]
async fn a_new_application_is_published_for_users_or_with_a_pin() {
    let server = Server::start().await;
    let words = ["publish", "intern.lab.example.com", "--site", "home", "--to", "10.0.0.5:8080", "--no-wait"];
    let published = run(&server, &words).await;
    assert!(text(&published.stderr).contains("Members of the organisation have access"), "{published:?}");
    assert!(ok(&server, &["access", "show", "intern"]).await.contains("all members of the organisation"));
    let invited = run(&server, &["user", "invite", "Bob@example.com"]).await;
    assert!(text(&invited.stdout).contains(":8443/set-password/"), "{invited:?}");
    let explain = |user| ["access", "explain", "intern", "--from", "192.0.2.1", "--as", user];
    assert!(ok(&server, &explain("bob@example.com")).await.contains("has access: signed in"));
    assert!(fails(&server, 1, &explain("eve@example.com")).await.contains("has no user"));
    assert!(ok(&server, &["why", "intern", "--verbose"]).await.contains("visitors with an account"));
    ok(&server, &["access", "set", "intern", "--user", "bob@example.com", "--second-factor"]).await;
    let shown = ok(&server, &["access", "show", "intern"]).await;
    assert!(shown.contains("bob@example.com, with a second factor"), "{shown}");
    assert!(ok(&server, &["user", "sessions", "bob@example.com"]).await.contains("DEVICE"));
    ok(&server, &["user", "sign-out", "bob@example.com"]).await;
    let rules = ["org", "sign-in", "lab", "--session-limit", "12h"];
    let org = ok(&server, &["org", "list"]).await;
    let org = org.lines().nth(1).and_then(|line| line.split_whitespace().next()).expect("an organisation");
    assert!(ok(&server, &[&rules[..2], &[org], &rules[3..]].concat()).await.contains("43200 s"));
    let signed_out = ok(&server, &["user", "sign-out-everyone", "--org", org, "--yes"]).await;
    assert!(signed_out.contains("everyone is signed out of the organisation"), "{signed_out}");

    let words = ["publish", HOST, "--site", "home", "--to", "10.0.0.5:8080", "--no-wait"];
    let with_pin = [&words[..], &["--pin"]].concat();
    let published = run(&server, &with_pin).await;
    assert_eq!(text(&published.stdout), format!("https://{HOST}:8443/\n"));
    assert!(text(&published.stderr).contains("PIN for visitors: "), "{published:?}");
    let again = run(&server, &with_pin).await;
    assert!(text(&again.stderr).contains("its access settings stay"), "{again:?}");
    ok(&server, &["access", "set", HOST, "--public"]).await;
    let refused = fails(&server, 1, &with_pin).await;
    assert!(refused.contains("exists already, and is public") && refused.contains(" --pin"), "{refused}");
}

#[tokio::test]
#[expect(clippy::print_stdout, reason = "says that it was skipped")]
async fn a_password_is_typed_twice_and_not_shown() {
    let server = Server::start().await;
    published(&server).await;
    let line = format!("{} access set wiki --password", env!("CARGO_BIN_EXE_pangolinctl"));
    let mut terminal = Command::new("script");
    terminal.args(["-qec", &line, "/dev/null"]).env("PANGOLIN_SOCKET", &server.socket);
    let mut terminal = match terminal.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()
    {
        Ok(terminal) => terminal,
        Err(error) => return println!("skipped: no terminal without script: {error}"),
    };
    let mut input = terminal.stdin.take().expect("its input");
    let mut output = terminal.stdout.take().expect("its output");
    let mut shown = Vec::new();
    for question in ["New password: ", "Repeat it: "] {
        while !text(&shown).contains(question) {
            assert!(output.read_buf(&mut shown).await.expect("output") > 0, "{}", text(&shown));
        }
        input.write_all(b"correct horse\n").await.expect("typed");
    }
    output.read_to_end(&mut shown).await.expect("the rest");
    let shown = text(&shown);
    assert!(shown.contains("is protected") && !shown.contains("correct"), "{shown}");
}

#[tokio::test]
async fn identity_providers_and_the_mail_server_are_set_from_files() {
    let server = Server::start().await;
    published(&server).await;
    ok(&server, &["role", "create", "Editors"]).await;
    let secret = file(&server, "secret", "s3cret\r\n");
    let secret = secret.to_str().expect("text");
    let set = ["provider", "set", "google", "--issuer", "https://accounts.google.com", "--client-id", "a"];
    assert!(fails(&server, 2, &set).await.contains("--client-secret-file FILE"), "there is no terminal");
    let more =
        ["--client-secret-file", secret, "--domain", "example.com", "--role", "groups=editors:Editors"];
    let shown = ok(&server, &[&set[..], &more].concat()).await;
    assert!(
        shown.contains("/sign-in/from/google") && shown.contains("groups=editors: role lab/Editors"),
        "{shown}"
    );
    let times = ["--scope", "groups phone", "--check-interval", "5m", "--session-lifetime", "90m"];
    ok(&server, &[&["provider", "set", "google"][..], &times].concat()).await;
    let shown = ok(&server, &["provider", "set", "google", "--create-accounts", "lab"]).await;
    assert!(["groups,phone", " 5m", "90m without"].iter().all(|text| shown.contains(text)), "{shown}");
    assert!(!ok(&server, &["provider", "set", "google", "--scope", ""]).await.contains("phone"));
    let list = ok(&server, &["provider", "list"]).await;
    assert!(list.contains("example.com") && list.contains("lab") && !list.contains("s3cret"), "{list}");
    let shown = ok(&server, &["-o", "json", "provider", "show", "google"]).await;
    assert!(shown.contains("\"logoutUrl\""), "{shown}");
    assert!(
        fails(&server, 2, &["provider", "set", "google", "--role", "editors"])
            .await
            .contains("groups=editors")
    );
    ok(&server, &["provider", "delete", "google", "--yes"]).await;

    assert!(ok(&server, &["mail", "show"]).await.contains("no mail server"));
    let set = ["mail", "set", "smtp.example.com", "--from", "Lab <lab@example.com>", "--user", "lab"];
    let shown = ok(&server, &[&set[..], &["--password-file", secret]].concat()).await;
    assert!(shown.contains("port 587") && shown.contains("STARTTLS"), "{shown}");
    let oauth =
        ["--token-url", "https://login.example/token", "--client-id", "a", "--client-secret-file", secret];
    let shown = ok(&server, &[&set[..], &oauth, &["--refresh-token-file", secret]].concat()).await;
    assert!(shown.contains("https://login.example/token, client a"), "{shown}");
    assert!(
        fails(&server, 2, &["mail", "set", "smtp://a", "--from", "a@b.c"]).await.contains("invalid server")
    );
    ok(&server, &["mail", "delete", "--yes"]).await;
}
