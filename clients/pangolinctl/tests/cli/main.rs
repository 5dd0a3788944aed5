//! `pangolinctl` as a process, against the API of a real one-node cluster.

mod access;
mod bans;
mod confirmations;
mod keys;
mod networks;
mod pages;
mod publishing;
mod rights;
mod temporary;
mod terminal;
mod values;
mod warnings;
mod what_if;

use std::{
    path::PathBuf,
    process::{Output, Stdio},
};

use pangolin_core::{InvitationText, NodeId};
use pangolin_test_api::server::{self, Server};
use pangolin_test_support::HANG_LIMIT;
use pangolin_wire::*;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader, Lines},
    process::{Child, ChildStdout, Command},
};

/// `pangolinctl` without the environment variables of the test.
fn command(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_pangolinctl"));
    command.args(arguments).env_clear().env("PATH", "/usr/bin:/bin").stdin(Stdio::null()).kill_on_drop(true);
    command
}

async fn run(server: &Server, arguments: &[&str]) -> Output {
    // A busy host can cause the responses 503 and 504 for longer than the default time of the repetitions.
    let timeout = format!("--timeout={}s", HANG_LIMIT.as_secs());
    let mut arguments = arguments.to_vec();
    if !arguments.iter().any(|word| word.starts_with("--timeout")) {
        arguments.insert(0, &timeout);
    }
    command(&arguments).env("PANGOLIN_SOCKET", &server.socket).output().await.expect("a process")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).expect("text")
}

/// Runs a command that succeeds. Returns its output.
async fn ok(server: &Server, arguments: &[&str]) -> String {
    let output = run(server, arguments).await;
    assert!(output.status.success(), "{arguments:?}: {}", text(&output.stderr));
    text(&output.stdout)
}

/// Runs a command that fails with this exit code. Returns its error message.
async fn fails(server: &Server, code: i32, arguments: &[&str]) -> String {
    let output = run(server, arguments).await;
    assert_eq!(output.status.code(), Some(code), "{arguments:?}: {}", text(&output.stderr));
    assert_eq!(text(&output.stdout), "", "{arguments:?}");
    text(&output.stderr)
}

/// Starts a command that continues to print lines. It ends when the process is dropped.
fn follow(server: &Server, arguments: &[&str]) -> (Child, Lines<BufReader<ChildStdout>>) {
    let mut command = command(arguments);
    command.env("PANGOLIN_SOCKET", &server.socket).stdout(Stdio::piped());
    let mut child = command.spawn().expect("a process");
    let lines = BufReader::new(child.stdout.take().expect("its output")).lines();
    (child, lines)
}

fn file(server: &Server, name: &str, content: &str) -> PathBuf {
    let path = server.socket.with_file_name(name);
    std::fs::write(&path, content).expect("a file");
    path
}

#[tokio::test]
async fn every_way_to_the_help_shows_first_steps_and_leads_to_all_commands() {
    let ways: [(&[&str], i32); 4] = [(&["--help"], 0), (&["-h"], 0), (&["help"], 0), (&[], 2)];
    for (arguments, code) in ways {
        let output = command(arguments).output().await.expect("a process");
        assert_eq!(output.status.code(), Some(code), "{arguments:?}");
        let page = text(if code == 0 { &output.stdout } else { &output.stderr });
        for part in ["\nFirst steps:\n", "\n  publish  ", "`pangolinctl help all`"] {
            assert!(page.contains(part), "{arguments:?} lacks {part:?}: {page}");
        }
    }
    let page = text(&command(&["help", "all"]).output().await.expect("a process").stdout);
    for part in ["\nPeople and access:\n  access  ", "\nOptions:\n", "--endpoint <URL>"] {
        assert!(page.contains(part), "`help all` lacks {part:?}: {page}");
    }
}

#[tokio::test]
async fn one_command_publishes_on_a_new_cluster() {
    let server = Server::start().await;
    let words = [
        "publish",
        "wiki.lab.example.com",
        "--site",
        "Home",
        "--to",
        "10.0.0.5:8080",
        "--public",
        "--no-wait",
    ];
    assert_eq!(ok(&server, &words).await, "https://wiki.lab.example.com:8443/\n");
    let client = server.operator();
    let org = client.get::<OrgList>("/orgs").await.expect("orgs").orgs.remove(0).org_id;
    let cluster = server.cluster.state().cluster().expect("a cluster").name.clone();
    assert_eq!(org, cluster);
    let domains: DomainList = client.get(&format!("/org/{org}/domains")).await.expect("domains");
    assert_eq!(domains.domains[0].base_domain.as_str(), "lab.example.com");
    let again = ok(&server, &[&["-o", "json"], &words[..]].concat()).await;
    let again: serde_json::Value = serde_json::from_str(&again).expect("JSON");
    assert_eq!((&again["created"], &again["orgId"]), (&serde_json::json!([]), &org.as_str().into()));
    ok(&server, &["resource", "update", "wiki.lab.example.com", "--enabled", "false"]).await;
    assert!(fails(&server, 1, &words).await.contains("the resource wiki.lab.example.com is disabled"));
}

#[tokio::test]
async fn services_can_be_published_by_name() {
    let server = Server::start().await;
    assert_eq!(ok(&server, &["org", "create", "lab", "--name", "The Lab"]).await, "org lab created\n");
    ok(&server, &["domain", "create", "apps.example.org"]).await;
    let site = ok(&server, &["site", "create", "Home Lab"]).await;
    assert!(site.contains("lab/home-lab"), "{site}");
    let made: SiteList = server.operator().get("/org/lab/sites").await.expect("sites");
    let made = &made.sites[0];
    let line = |begin: &str| {
        let mut lines = site.lines().map(str::trim_start);
        lines.find(|line| line.starts_with(begin)).unwrap_or_else(|| panic!("no {begin}: {site}"))
    };
    let text = line("sudo pangolin-connector install ").rsplit(' ').next().expect("an invitation");
    let invitation: InvitationText = text.parse().expect("an invitation");
    assert_eq!((invitation.site, invitation.port), (made.site_id, 8443));
    for (command, ca) in [("SSL_CERT_FILE=ca.pem newt ", ""), ("pangolin-connector --id", "--ca-file ca.pem")]
    {
        let line = line(command);
        let all = [&made.newt_id, "--endpoint https://control.lab.example.com:8443", ca];
        assert!(all.iter().all(|part| line.contains(part)), "{line}");
    }
    assert!(site.contains("`pangolinctl ca`"), "{site}");
    let secret = site.lines().find_map(|line| line.strip_prefix("secret")).expect("a secret");
    let secret = secret.split_whitespace().next().expect("a secret");
    let state = server.cluster.state();
    assert!(pangolin_core::access::principal::site_of_credentials(&state, &made.newt_id, secret).is_some());
    ok(&server, &["resource", "create", "wiki.apps.example.org", "--public"]).await;
    let target = ["target", "create", "--resource", "wiki.apps.example.org", "--site", "home-lab"];
    ok(&server, &[&target[..], &["--ip", "10.0.0.5", "--port", "8080", "--health-path", "/up"]].concat())
        .await;
    let listed = ok(&server, &["target", "list", "--resource", "wiki.apps.example.org"]).await;
    assert!(listed.contains("10.0.0.5:8080") && listed.contains("/up every 30 s"), "{listed}");
    assert!(listed.contains("unknown  nobody looks"), "{listed}");
    assert!(ok(&server, &["target", "list"]).await.contains("10.0.0.5:8080"), "there is only one resource");
    ok(
        &server,
        &[&target[..], &["--ip", "10.0.0.6", "--port", "80", "--weight", "3", "--priority", "1"]].concat(),
    )
    .await;
    let resources: ResourceList = server.operator().get("/org/lab/resources").await.expect("resources");
    let path = format!("/resource/{}/targets", resources.resources[0].resource_id);
    let backup = server.operator().get::<TargetList>(&path).await.expect("targets").targets.remove(1);
    assert_eq!((backup.weight, backup.priority), (3, 1));
    ok(&server, &["target", "update", &backup.target_id.to_string(), "--weight", "2"]).await;
    ok(&server, &["resource", "balance", "wiki.apps.example.org", "cookie"]).await;
    let open = ["port", "open", "2222/tcp", "--resource", "wiki.apps.example.org", "--proxy-protocol", "v1"];
    let opened = ok(&server, &[&open[..], &["--allow", "192.0.2.0/24"]].concat()).await;
    assert!(opened.contains("port 2222/tcp of every node is forwarded to"), "{opened}");
    let ports = ok(&server, &["port", "list"]).await;
    assert!(ports.contains("2222/tcp  wiki.apps.example.org  v1     192.0.2.0/24  -"), "{ports}");
    ok(&server, &["port", "close", "2222/tcp", "--resource", "wiki.apps.example.org"]).await;
    assert!(fails(&server, 2, &["port", "open", "ssh", "--resource", "x"]).await.contains("25565/tcp"));
    ok(&server, &["resource", "update", "wiki.apps.example.org", "--enabled", "false"]).await;
    let shown = ok(&server, &["resource", "show", "wiki-apps-example-org"]).await;
    assert!(shown.lines().any(|line| line.split_whitespace().eq(["enabled", "no"])), "{shown}");
    assert!(ok(&server, &["site", "show", "lab/home-lab"]).await.contains("never connected"));
    ok(&server, &["resource", "delete", "wiki.apps.example.org"]).await;
    ok(&server, &["site", "update", "home-lab", "--name", "Shed"]).await;
    assert!(ok(&server, &["site", "secret", "home-lab", "--yes"]).await.contains("shown only once"));
    assert_eq!(ok(&server, &["site", "delete", "home-lab", "--yes"]).await, "site home-lab deleted\n");
    ok(&server, &["domain", "delete", "apps.example.org"]).await;
    ok(&server, &["org", "delete", "lab", "--yes"]).await;
    assert_eq!(
        ok(&server, &["org", "list"]).await,
        "there is no organisation: add one with `pangolinctl org create`\n"
    );
}

#[tokio::test]
async fn json_is_the_data_of_the_answer() {
    let server = Server::start().await;
    ok(&server, &["org", "create", "lab"]).await;
    let printed = ok(&server, &["--output", "json", "org", "list"]).await;
    let raw = server.send(http::Method::GET, "/orgs", "").await;
    assert_eq!(serde_json::from_str::<serde_json::Value>(&printed).expect("JSON"), raw.body["data"]);
}

#[tokio::test]
async fn journal_prints_and_follows_entries() {
    let server = Server::start().await;
    ok(&server, &["org", "create", "lab"]).await;
    ok(&server, &["node", "drain", "n1"]).await;
    let journal = ok(&server, &["journal"]).await;
    let lines: Vec<&str> = journal.lines().collect();
    assert!(lines[0].contains("Z  PUT /api/v1/org was answered 201 (operator tester, request "), "{journal}");
    assert_eq!(ok(&server, &["journal", "--limit", "1"]).await.trim_end(), lines[1]);
    let json = ok(&server, &["journal", "--output", "json"]).await;
    let page: JournalPage = serde_json::from_str(&json).expect("a page");
    assert_eq!(page.entries.len(), 2);
    fails(&server, 2, &["journal", "--limit", "0"]).await;

    let (_child, mut lines) = follow(&server, &["journal", "--follow", "--limit", "1", "--output", "json"]);
    for path in ["/api/v1/node/1", "/api/v1/org/lab"] {
        let line = lines.next_line().await.expect("output").expect("a line");
        let line: JournalLine = serde_json::from_str(&line).expect("an entry");
        assert_eq!(line.event["apiWrite"]["path"], path);
        if path.ends_with('1') {
            ok(&server, &["org", "delete", "lab", "--yes"]).await;
        }
    }
}

#[tokio::test]
async fn why_explains_a_node_and_events_can_be_followed() {
    let server = Server::start().await;
    ok(&server, &["org", "create", "lab"]).await;
    ok(&server, &["site", "create", "Home"]).await;
    ok(&server, &["node", "drain", "n1"]).await;
    let short = ok(&server, &["why", "n1"]).await;
    assert!(short.starts_with("works, but is drained\n\nnode n1 (id 1)\n  up since "), "{short}");
    assert!(!short.contains("operator: "), "{short}");
    let why = ok(&server, &["why", "n1", "--history"]).await;
    assert!(why.contains("node drain`\n  ") && why.contains("operator: tester: POST "), "{why}");
    assert_eq!(ok(&server, &["why", "node", "1"]).await, short);
    assert_eq!(
        ok(&server, &["why", "lab/home"]).await,
        ok(&server, &["--org", "lab", "why", "site", "home"]).await
    );
    let json = ok(&server, &["why", "n1", "--output", "json"]).await;
    let explanation: Explanation = serde_json::from_str(&json).expect("an explanation");
    assert!(why.trim_end().ends_with(explanation.text.trim_end()), "{why}");
    assert!(fails(&server, 1, &["why", "n9"]).await.contains("there is no node, site or application"));
    assert!(fails(&server, 2, &["why", "org", "lab"]).await.contains("use host, site, cert or node"));
    fails(&server, 2, &["why"]).await;

    let events = ok(&server, &["events", "--since", "0"]).await;
    let lines: Vec<&str> = events.lines().collect();
    assert!(lines[0].contains("the cluster is created"), "{events}");
    let last = lines.last().expect("an event");
    assert!(last.contains("node n1 (id 1) is drained (operator: tester: POST /api/v1/node/1)"), "{last}");
    assert_eq!(ok(&server, &["events", "-n", "1"]).await.trim_end(), *last);
    assert_eq!(ok(&server, &["events", "--since", "0", "--json"]).await.lines().count(), lines.len());
    fails(&server, 2, &["events", "--since", "yesterday"]).await;

    let (_child, mut lines) = follow(&server, &["events", "--follow", "-n", "1", "--json"]);
    for what in ["node n1 (id 1) is drained", "site lab/home (id 2) is deleted"] {
        let line = lines.next_line().await.expect("output").expect("a line");
        let event: Event = serde_json::from_str(&line).expect("an event");
        assert_eq!(event.what, what);
        if what.starts_with("node") {
            ok(&server, &["site", "delete", "home", "--yes"]).await;
        }
    }
}

#[tokio::test]
async fn events_of_nodes_can_be_followed_with_decisions() {
    let server = Server::start().await;
    ok(&server, &["org", "create", "lab"]).await;
    assert!(fails(&server, 1, &["events", "--node", "n9"]).await.contains("there is no node"));
    fails(&server, 2, &["events", "--node", "n1", "--since", "1"]).await;

    let (_child, mut lines) = follow(&server, &["events", "--node", "all", "--follow", "-n", "1", "--json"]);
    for (what, node) in [
        ("PUT /api/v1/org was answered 201", Some("n1")),
        ("org lab is deleted", None),
        ("DELETE /api/v1/org/lab was answered 200", Some("n1")),
    ] {
        let line = lines.next_line().await.expect("output").expect("a line");
        let event: Event = serde_json::from_str(&line).expect("an event");
        assert!(event.what.starts_with(what) && event.node.as_deref() == node, "{event:?}");
        if what.starts_with("PUT") {
            ok(&server, &["org", "delete", "lab", "--yes"]).await;
        }
    }
}

#[tokio::test]
async fn status_shows_leader_quorum_and_nodes_without_colours_in_a_pipe() {
    let server = Server::start().await;
    let status = ok(&server, &["status", "--details"]).await;
    for part in ["lab (0707", "lab.example.com", "n1 (node 1), term 1", "1 of 1 voters up", "192.0.2.1:7420"]
    {
        assert!(status.contains(part), "{part:?} is missing:\n{status}");
    }
    assert!(!status.contains('\x1b'));
    let json = ok(&server, &["status", "--json"]).await;
    let status: ClusterStatus = serde_json::from_str(&json).expect("a status");
    assert_eq!(status.leader.expect("a leader").node_id, NodeId(1));
    assert!(ok(&server, &["node", "list"]).await.contains("n1"));
    ok(&server, &["node", "drain", "n1"]).await;
    assert!(ok(&server, &["status"]).await.contains("up, drained"));
}

#[tokio::test]
async fn watching_prints_a_status_whenever_it_changes() {
    use tokio::io::{AsyncBufReadExt, BufReader};
    let server = Server::start().await;
    let mut child = command(&["status", "--json", "--watch"])
        .env("PANGOLIN_SOCKET", &server.socket)
        .stdout(Stdio::piped())
        .spawn()
        .expect("a process");
    let mut lines = BufReader::new(child.stdout.take().expect("its output")).lines();
    let first = lines.next_line().await.expect("a line").expect("a status");
    ok(&server, &["org", "create", "lab"]).await;
    let second = lines.next_line().await.expect("a line").expect("a status");
    let revision = |line: &str| serde_json::from_str::<ClusterStatus>(line).expect("a status").revision;
    assert!(revision(&second) > revision(&first));
}

#[tokio::test]
async fn api_keys_work_over_tls() {
    let server = Server::start().await;
    let key = ok(&server, &["key", "create", "automation", "--cluster"]).await;
    let key_file = file(&server, "key", &key);
    let ca_file = file(&server, "ca.pem", &server.ca);
    let endpoint = format!("https://localhost:{}", server.tls.port());
    let arguments = [
        "--endpoint",
        &endpoint,
        "--key-file",
        key_file.to_str().expect("a path"),
        "--ca-file",
        ca_file.to_str().expect("a path"),
    ];
    let mut create = arguments.to_vec();
    create.extend(["org", "create", "lab"]);
    assert_eq!(ok(&server, &create).await, "org lab created\n");
    let output = command(&["org", "list"])
        .env("PANGOLIN_ENDPOINT", &endpoint)
        .env("PANGOLIN_KEY", &key)
        .env("PANGOLIN_CA_FILE", &ca_file)
        .output()
        .await
        .expect("a process");
    assert!(text(&output.stdout).contains("lab"), "{}", text(&output.stderr));
    let mut untrusted = arguments[..4].to_vec();
    untrusted.extend(["org", "list"]);
    assert!(fails(&server, 3, &untrusted).await.contains("invalid peer certificate"));
    let bad = file(&server, "bad", "abcdefghijklmno.wrong");
    let mut refused = arguments.to_vec();
    refused[3] = bad.to_str().expect("a path");
    refused.extend(["org", "list"]);
    let message = fails(&server, 1, &refused).await;
    assert!(message.contains("invalid or deleted API key"), "{message}");
}

#[tokio::test]
async fn users_get_roles_by_name() {
    let server = Server::start().await;
    ok(&server, &["org", "create", "lab"]).await;
    let created = run(&server, &["user", "create", "ada@example.com", "--name", "Ada"]).await;
    assert!(text(&created.stderr).contains("`pangolinctl user invite ada@example.com`"), "{created:?}");
    ok(&server, &["role", "create", "Readers"]).await;
    ok(&server, &["user", "assign", "ada@example.com", "--role", "Readers"]).await;
    assert!(ok(&server, &["--org", "lab", "user", "list"]).await.contains("ada@example.com"));
    assert!(ok(&server, &["user", "show", "ada@example.com"]).await.contains("lab (roles"));
    ok(&server, &["user", "unassign", "ada@example.com"]).await;
    ok(&server, &["user", "update", "ada@example.com", "--administrator", "true"]).await;
    assert!(ok(&server, &["role", "list"]).await.contains("Readers"));
    ok(&server, &["role", "delete", "Readers", "--yes"]).await;
    ok(&server, &["user", "delete", "ada@example.com", "--yes"]).await;
}

#[tokio::test]
async fn only_the_token_is_written_to_stdout() {
    let server = Server::start().await;
    let token = ok(&server, &["token", "create", "--role", "witness", "--ttl", "10m"]).await;
    assert_eq!(token.lines().count(), 1);
    let list = ok(&server, &["token", "list"]).await;
    assert!(list.contains("witness"), "{list}");
    let id = list.lines().nth(1).and_then(|line| line.split_whitespace().next()).expect("an id");
    ok(&server, &["token", "revoke", id]).await;
    assert_eq!(ok(&server, &["leader", "transfer", "--to", "n1"]).await, "node n1 leads\n");
    let message = fails(&server, 1, &["leave", "--node", "n1", "--yes"]).await;
    assert!(message.contains("the last node of a cluster cannot leave it"), "{message}");
}

#[tokio::test]
async fn errors_say_what_is_wrong_and_what_to_do() {
    let server = Server::start().await;
    let none = fails(&server, 1, &["site", "list"]).await;
    assert!(none.contains("no organisation yet") && none.contains("pangolinctl org create"), "{none}");
    for org in ["lab", "home"] {
        ok(&server, &["org", "create", org]).await;
        ok(&server, &["--org", org, "site", "create", "Shed"]).await;
    }
    for (code, arguments, text) in [
        (2, &["site", "list"][..], "missing organisation: there are 2"),
        (2, &["site", "show", "shed"], "2 sites are called"),
        (1, &["site", "show", "barn"], "there is no site \"barn\""),
        (1, &["site", "show", "4711"], "there is no site 4711"),
        (1, &["org", "create", "lab"], "org lab exists already"),
        (2, &["org", "create", "Not Good"], "a-z, 0-9 and inner hyphens"),
        (2, &["key", "create", "x"], "missing scope"),
        (2, &["key", "create", "x", "--cluster", "--expires", "0s"], "--expires"),
        (2, &["token", "create", "--ttl", "soon"], "invalid time"),
        (1, &["token", "create", "--ttl", "8d"], "invalid lifetimeSeconds"),
        (2, &["--endpoint", "https://localhost", "org", "list"], "needs an API key"),
        (2, &["--endpoint", "http://localhost", "--key-file", "/nonexistent", "org", "list"], "can't read"),
        (3, &["--socket", "/nonexistent/x.sock", "status"], "no such socket"),
        (3, &["--socket", "/nonexistent/x.sock", "status"], "run `pangolinctl init` or"),
        (2, &["--org", "lab", "target", "list"], "missing resource: there are 0"),
        (2, &["nonsense"], "unrecognized subcommand"),
    ] {
        let message = fails(&server, code, arguments).await;
        assert!(message.contains(text), "{arguments:?}: {message}");
    }
    assert!(ok(&server, &["site", "show", "home/shed"]).await.contains("home/shed"));
}

#[tokio::test]
async fn without_a_leader_the_exit_code_is_3_and_the_reason_is_printed() {
    let server = Server::start().await;
    server.cluster.shutdown().await;
    let message = fails(&server, 3, &["--timeout", "0s", "org", "create", "lab"]).await;
    assert!(message.contains("nothing was changed: "), "{message}");
    assert_eq!(ok(&server, &["org", "list"]).await.lines().count(), 1);
}

#[tokio::test]
async fn networks_and_display_names_are_accepted_in_common_forms() {
    let server = Server::start().await;
    ok(&server, &["dns", "region", "set", "203.0.113.7", "eu"]).await;
    assert!(ok(&server, &["dns", "region", "list"]).await.contains("203.0.113.7/32"));
    ok(&server, &["dns", "region", "remove", "203.0.113.7/32"]).await;
    ok(&server, &["org", "create", "emoji", "--name", &"🚀".repeat(128)]).await;
    assert!(fails(&server, 1, &["org", "create", "more", "--name", &"🚀".repeat(129)]).await.contains("129"));
    let wrong = fails(&server, 2, &["dns", "region", "set", "203.0.113.300", "eu"]).await;
    assert!(wrong.contains("use an address such as"), "{wrong}");
}

#[tokio::test]
async fn completions_are_printed_without_a_node() {
    let output = command(&["completions", "bash"]).output().await.expect("a process");
    assert!(output.status.success() && text(&output.stdout).contains("_pangolinctl()"));
}

#[tokio::test]
async fn a_response_with_an_unknown_value_is_printed_as_json() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let server = Server::start().await;
    let mut status: serde_json::Value =
        serde_json::from_str(&ok(&server, &["status", "--json"]).await).expect("JSON");
    status["nodes"][0]["raft"] = "observer".into();
    let body =
        serde_json::json!({ "success": true, "error": false, "message": "", "status": 200, "data": status })
            .to_string();
    let dir = tempfile::tempdir().expect("a directory");
    let socket = dir.path().join("later.sock");
    let listener = tokio::net::UnixListener::bind(&socket).expect("a socket");
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.read(&mut [0; 4096]).await;
            let head = format!(
                "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n",
                body.len()
            );
            let _ = stream.write_all((head + &body).as_bytes()).await;
        }
    });
    let output =
        command(&["--socket", socket.to_str().expect("text"), "status"]).output().await.expect("it runs");
    assert!(output.status.success() && text(&output.stdout).contains("\"observer\""), "{output:?}");
    assert!(text(&output.stderr).contains("Upgrade pangolinctl"), "{output:?}");
}
