//! Publishing an application with one command.

use std::{net::SocketAddr, process::Stdio};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use pangolin_chaos::{
    cluster::{Cluster, START_TIMEOUT},
    site::Site,
};
use pangolin_wire::{CreateTarget, Site as WireSite, Target};
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use crate::hosts::{TIMEOUT, pangolinctl, shared, wait_for};

/// Starts an application that rejects every visitor. For `publish`, this is a valid response.
async fn start_rejecting_application() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let at = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.read(&mut [0; 4096]).await;
            let answer = b"HTTP/1.1 401 Unauthorized\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
            let _ = stream.write_all(answer).await;
        }
    });
    at
}

fn url(cluster: &Cluster, host: &str) -> String {
    format!("https://{host}:{}/\n", cluster.nodes[0].https().port())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_publishes_an_application_and_can_be_repeated() {
    let cluster = &shared("loft").await;
    let _site = cluster.publish_site("loft", None).await;
    let host = cluster.host("loft-wiki");
    let to = format!("http://{}", start_rejecting_application().await);
    let words = ["publish", &host, "--site", "loft", "--to", &to];
    let published = pangolinctl(cluster, 0, &[&words[..], &["--public"]].concat());
    assert!(published.success, "{published:?}");
    assert_eq!(published.stdout, url(cluster, &host));
    assert!(published.stderr.contains("resource") && published.stderr.contains("target"), "{published:?}");

    let again = pangolinctl(cluster, 1, &[&["-o", "json"], &words[..], &["--public"]].concat());
    let again: Value = serde_json::from_str(&again.ok("publish").expect("done").stdout).expect("JSON");
    assert_eq!(again["created"], serde_json::json!([]), "{again}");
    let nodes = again["nodes"].as_array().expect("nodes");
    assert!(nodes.len() == 3 && nodes.iter().all(|node| node["status"] == 401), "{again}");

    // The command sees the application behind its protection.
    let members = cluster.host("loft-members");
    let published = pangolinctl(cluster, 0, &["publish", &members, "--site", "loft", "--to", &to]);
    assert!(published.success && published.stderr.contains("Members of the organisation"), "{published:?}");
    let hidden = cluster.host("loft-pin");
    let words = ["publish", &hidden, "--site", "loft", "--to", &to, "--pin"];
    let published = pangolinctl(cluster, 0, &words);
    assert!(published.success && published.stderr.contains("PIN for visitors: "), "{published:?}");
    let keys = pangolinctl(cluster, 0, &["access", "key", "list", &hidden]).ok("list").expect("done");
    assert_eq!(keys.stdout.lines().count(), 1, "its token is deleted: {keys:?}");

    // Nothing listens on port 1.
    let other = ["publish", &host, "--site", "loft", "--to", "http://127.0.0.1:1", "--public"];
    let refused = pangolinctl(cluster, 0, &other);
    assert!(!refused.success && refused.stderr.contains("--add"), "{refused:?}");
    // `--ca-file` is trusted for the check, in addition to the cluster's own authority.
    let own = rcgen::generate_simple_self_signed([host.clone()]).expect("a certificate");
    let dir = tempfile::tempdir().expect("a directory");
    let [chain, key] =
        [("chain.pem", own.cert.pem()), ("key.pem", own.signing_key.serialize_pem())].map(|(name, pem)| {
            std::fs::write(dir.path().join(name), pem).expect("written");
            dir.path().join(name).display().to_string()
        });
    pangolinctl(cluster, 0, &["cert", "import", "--chain", &chain, "--key", &key])
        .ok("import")
        .expect("done");
    let words = ["publish", &host, "--to", &to, "--public"];
    let untrusted = pangolinctl(cluster, 0, &words);
    assert_eq!(untrusted.stderr.matches("was not checked").count(), 3, "{untrusted:?}");
    let trusted = pangolinctl(cluster, 0, &[&words[..], &["--ca-file", &chain]].concat());
    assert!(trusted.success && !trusted.stderr.contains("was not checked"), "{trusted:?}");

    let dead = cluster.host("loft-dead");
    let words = ["publish", &dead, "--site", "loft", "--to", "127.0.0.1:1", "--public", "--wait", "1s"];
    let dead = wait_for("the connector knows the target, and reports the reason", || async {
        Some(pangolinctl(cluster, 0, &words))
            .filter(|dead| dead.stderr.contains("yet: 502: connection refused by 127.0.0.1:1"))
    })
    .await;
    assert_eq!(dead.code, Some(3), "{dead:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_site_gets_an_invitation() {
    let cluster = &shared("garage").await;
    let host = cluster.host("garage-door");
    let words = ["publish", &host, "--site", "Garage", "--to", "http://10.0.0.5", "--public"];
    let published =
        pangolinctl(cluster, 0, &[&["-o", "json"], &words[..]].concat()).ok("publish").expect("done");
    let published: Value = serde_json::from_str(&published.stdout).expect("JSON");
    assert_eq!(published["created"], serde_json::json!(["site", "resource", "target"]), "{published}");
    assert!(published["invitation"].is_string(), "{published}");

    let waited = pangolinctl(cluster, 1, &[&words[..], &["--wait", "1s"]].concat());
    assert!(!waited.success && waited.stderr.contains("sudo pangolin-connector install "), "{waited:?}");
    assert!(waited.stderr.contains("has no connector yet"), "{waited:?}");

    // Ctrl-C ends the waiting, and not what was created.
    let mut command = cluster.pangolinctl(0);
    command.args(words).args(["--wait", "5m"]);
    let waiting = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("it starts");
    let id = waiting.id();
    wait_for("it handles SIGINT", || async {
        let status = std::fs::read_to_string(format!("/proc/{id}/status")).ok()?;
        let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"))?;
        let caught = u64::from_str_radix(caught.trim(), 16).ok()?;
        (caught & 1 << (Signal::SIGINT as i32 - 1) != 0).then_some(())
    })
    .await;
    kill(Pid::from_raw(id.try_into().expect("a process ID")), Signal::SIGINT).expect("it runs");
    let interrupted = waiting.wait_with_output().expect("it ends");
    let text = String::from_utf8_lossy(&interrupted.stderr);
    assert!(!interrupted.status.success() && text.contains("what was created stays"), "{text}");
    let resource = pangolinctl(cluster, 0, &["resource", "show", &host]);
    assert!(resource.success, "{resource:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_on_a_node_is_published_but_no_other_port() {
    let cluster = &shared("own-app").await;
    let host = cluster.host("own-app");
    let to = format!("http://localhost:{}", start_rejecting_application().await.port());
    let words = ["publish", &host, "--here", "--to", &to, "--public"];
    for _ in 0..2 {
        let published = pangolinctl(cluster, 1, &words);
        assert!(published.success, "{published:?}");
        assert_eq!(published.stdout, url(cluster, &host));
    }
    let client = cluster.nodes[1].client().with_deadline(TIMEOUT);
    let name = &cluster.nodes[1].name;
    let site: WireSite = client.get(&format!("/org/own-app/site/{name}")).await.expect("a site");

    let other = start_rejecting_application().await;
    let full = cluster.host("own-other");
    pangolinctl(cluster, 1, &["--org", "own-app", "resource", "create", &full, "--public"])
        .ok("create")
        .expect("a resource");
    let resource: pangolin_wire::ResourceList =
        client.get("/org/own-app/resources?limit=1000").await.expect("resources");
    let resource =
        resource.resources.iter().find(|known| known.full_domain.as_str() == full).expect("the resource");
    let target = CreateTarget {
        site_id: site.site_id,
        ip: "127.0.0.1".into(),
        port: other.port(),
        ..CreateTarget::default()
    };
    let path = format!("/resource/{}/target", resource.resource_id);
    let _: Target = client.put(&path, &target).await.expect("a target");
    let https = cluster.https_client().await.expect("the authority");
    let page = https.get(cluster.nodes[1].https(), &full, "/", TIMEOUT).await.expect("a response");
    assert_eq!(page.status, 502);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_names_unlikely_records_and_those_that_hide_an_application() {
    let cluster = Cluster::start(crate::hosts::test_options(1)).await.expect("a cluster");
    for words in [["org", "create", "demo"], ["domain", "create", "demo.test"]] {
        assert!(pangolinctl(&cluster, 0, &words).success, "{words:?}");
    }
    let mut site = Site::publish(&cluster, "barn", "barn", None).await.expect("a site");
    site.wait_for_tunnels(&cluster, START_TIMEOUT).await.expect("tunnels");
    let run = |line: &str| {
        let output = pangolinctl(&cluster, 0, &line.split(' ').collect::<Vec<_>>());
        assert!(output.success, "{line}: {output:?}");
        output.stdout + &output.stderr
    };
    let file = cluster.dir().join("old.zone");
    let zone = "wiki CNAME tunnel.example.com.\n_sip._tls.@ SRV 100 1 443 sip.example.com.\n@ MX 20 mx.example.net\ndb CNAME db.prod\n";
    std::fs::write(&file, zone).expect("written");
    let notes = run(&format!("dns record import demo.test {}", file.display()));
    assert!(notes.contains("only @ alone") && notes.contains("means mx.example.net.demo.test."), "{notes}");
    assert!(!notes.contains("db.prod") && !notes.contains("tunnel"), "{notes}");
    assert!(run("dns record add demo.test MX 30 mx2.example.net").contains("has no dot at its end"));

    let publish = format!(
        "publish wiki.demo.test --site barn --public --yes --to http://{}",
        start_rejecting_application().await
    );
    let commands = [&*publish, "status", "why wiki.demo.test --verbose"];
    let remove = "dns record remove wiki.demo.test CNAME";
    for text in commands.map(run) {
        assert!(
            text.contains(remove)
                && text.contains("CNAME tunnel.example.com")
                && !text.contains("DNS answers"),
            "{text}"
        );
    }
    run(&format!("{remove} --yes"));
    for text in commands.map(run) {
        assert!(!text.contains(remove), "{text}");
    }
}
