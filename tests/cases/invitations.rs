//! Connecting a site with an invitation, as users do it.

use std::{
    fs::Permissions,
    os::unix::fs::PermissionsExt as _,
    path::PathBuf,
    process::Command,
    time::{Duration, SystemTime},
};

use pangolin_chaos::{
    cluster::{COMMAND_TIMEOUT, Cluster},
    host::NO_NAME_SERVERS,
    prober::probe,
    process::{Output, Process, run},
    site::{ORG, Site},
};
use pangolin_wire as wire;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::tenants::key_client;
use crate::hosts::{TIMEOUT, pangolinctl, shared, test_options, wait_for};

/// A host in a private network.
struct SiteHost {
    program: PathBuf,
    home: tempfile::TempDir,
}

impl SiteHost {
    fn new(cluster: &Cluster) -> Self {
        let home = tempfile::tempdir().expect("a directory");
        Self { program: cluster.programs.connector.clone(), home }
    }

    /// Returns the command of the connector without the environment of the test.
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(arguments).env_clear().env("HOME", self.home.path()).envs([NO_NAME_SERVERS]);
        command
    }

    /// Starts the connector in the background.
    fn start(&self, arguments: &[&str]) -> Process {
        let log = self.home.path().join("log");
        Process::spawn("connector", self.command(arguments), &log).expect("it starts")
    }

    /// Runs the connector until it ends.
    fn run(&self, arguments: &[&str]) -> Output {
        run(self.command(arguments), "", COMMAND_TIMEOUT).expect("it runs and ends")
    }

    async fn wait_until_connected(&self, connector: &Process) {
        wait_for(&format!("tunnels are alive: {}", connector.tail()), || async {
            self.run(&["status"]).stdout.contains("alive for").then_some(())
        })
        .await;
    }
}

fn invite(cluster: &Cluster, node: usize, site: &str) -> String {
    let invited = pangolinctl(cluster, node, &["site", "invite", site, "--replace"])
        .ok("site invite")
        .expect("invited");
    invited.stdout.trim().to_owned()
}

async fn wait_until_served(cluster: &Cluster, host: &str) {
    let https = cluster.https_client().await.expect("the authority");
    wait_for("the page is served", || async {
        probe(&https, cluster.nodes[0].https(), host).await.result.ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invitation_connects_one_host_in_place_of_the_former_one() {
    let cluster = &shared("lodge").await;
    let site = cluster.publish_site("lodge", None).await;
    let invitation = invite(cluster, 1, &site.id.to_string());

    let site_host = SiteHost::new(cluster);
    let broken = format!("{}\n  {}", &invitation[..70], &invitation[70..]);
    let mut connector = site_host.start(&["run", &broken]);
    site_host.wait_until_connected(&connector).await;
    wait_until_served(cluster, &site.host).await;
    let kept = site_host.home.path().join(".local/state/pangolin-connector/credentials");
    assert_eq!(std::fs::metadata(&kept).expect("credentials").permissions().mode() & 0o777, 0o600);
    let doctor = site_host.run(&["doctor"]);
    assert!(doctor.success, "{doctor:?}");

    let other = SiteHost::new(cluster).run(&["run", &invitation]);
    assert!(!other.success && other.stderr.contains("has been used by another connector"), "{other:?}");
    assert!(other.stderr.contains("pangolinctl site invite"), "{other:?}");

    // After a restart, the connector ignores the used invitation, and needs none.
    for arguments in [&["run", &invitation][..], &["run"]] {
        connector.terminate(TIMEOUT).expect("it ends");
        connector = site_host.start(arguments);
        site_host.wait_until_connected(&connector).await;
        wait_until_served(cluster, &site.host).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spare_waits_takes_over_and_ends_with_the_secret_of_the_site() {
    let cluster = &shared("twin-hosts").await;
    let ctl = |line: &str| pangolinctl(cluster, 0, &line.split(' ').collect::<Vec<_>>());
    let site = cluster.publish_site("twin-hosts", None).await;
    let unsaid = ctl(&format!("site invite {}", site.id));
    assert!(!unsaid.success && unsaid.stderr.contains("--spare"), "{unsaid:?}");
    let for_upgrade = ctl(&format!("site invite {} --upgrade", site.id)).ok("site invite").expect("a line");
    let stranger = SiteHost::new(cluster).run(&["run", for_upgrade.stdout.trim()]);
    assert!(!stranger.success, "the line for an upgrade has connected a host: {stranger:?}");
    let invited = ctl(&format!("site invite {} --replace", site.id));
    let [first_host, spare_host] = [(); 2].map(|()| SiteHost::new(cluster));
    let mut first = first_host.start(&["run", invited.stdout.trim()]);
    first_host.wait_until_connected(&first).await;

    let invite_spare = || ctl(&format!("site invite {} --spare", site.id));
    let invitations = [(); 4].map(|()| {
        let invited = invite_spare().ok("site invite").expect("invited");
        assert!(invited.stderr.contains("trusted proxies"), "{invited:?}");
        invited.stdout.trim().to_owned()
    });
    let spare = spare_host.start(&["run", &invitations[0]]);
    wait_for("the spare waits", || async {
        spare_host.run(&["status"]).stdout.contains("waiting: ").then_some(())
    })
    .await;
    assert!(first_host.run(&["status"]).stdout.contains("alive for"));
    for host in [&first_host, &spare_host] {
        wait_for("the doctor accepts the spare", || async {
            host.run(&["doctor"]).stdout.contains("the site has 2 connectors").then_some(())
        })
        .await;
    }
    wait_for("the explanation names the spare", || async {
        ctl(&format!("why {} --verbose", site.host))
            .stdout
            .contains("twin-hosts has 2 connectors")
            .then_some(())
    })
    .await;
    // A used invitation, a new one, a repeated request, the third spare, and a fourth one.
    for (invitation, secret, status) in
        [(0, "a", 401), (1, "a", 201), (1, "a", 201), (2, "b", 201), (3, "c", 401)]
    {
        assert_eq!(
            exchange(cluster, &invitations[invitation], &secret.repeat(40)).await,
            format!("HTTP/1.1 {status}")
        );
    }
    assert!(invite_spare().stderr.contains("limit of 3 spare connectors"));
    assert!(ctl(&format!("events --kind site --object {}", site.id)).stdout.contains("spare connectors"));

    first.terminate(TIMEOUT).expect("it ends");
    spare_host.wait_until_connected(&spare).await;
    wait_until_served(cluster, &site.host).await;
    assert!(ctl(&format!("site test {} {}", site.id, cluster.nodes[0].https())).success);
    assert!(ctl(&format!("site containers {}", site.id)).stderr.contains("--list-containers"));

    let warns = || ctl("problems -o json").stdout.contains("twin-hosts has lost its spare connector");
    wait_for("a warning", || async { warns().then_some(()) }).await;
    let _returned = first_host.start(&["run", invited.stdout.trim()]);
    wait_for("the end of the warning", || async { (!warns()).then_some(()) }).await;

    assert!(ctl(&format!("site secret {} --yes", site.id)).success);
    wait_for("the spare is refused", || async {
        spare_host.run(&["status"]).stdout.contains("secret is incorrect").then_some(())
    })
    .await;
    assert!(invite_spare().stderr.contains("no connector yet"));
}

#[tokio::test(flavor = "multi_thread")]
async fn connectors_and_invitations_are_listed_and_revoked_one_by_one() {
    let cluster = &shared("triplets").await;
    let run_ok = |line: &str| cluster.ctl(0, &line.split(' ').collect::<Vec<_>>()).ok(line).expect("done");
    let site = cluster.publish_site("triplets", None).await;
    let operator = cluster.nodes[1].client().with_deadline(TIMEOUT);
    let with_state = async |state: &str| {
        let all: wire::SiteConnectorList =
            operator.get(&cluster.org_path("connectors")).await.expect("a list");
        all.connectors.into_iter().find(|connector| connector.state == state && connector.host_name.is_some())
    };
    let hosts = [(); 3].map(|()| SiteHost::new(cluster));
    let first = hosts[0].start(&["run", run_ok("site invite triplets --replace").stdout.trim()]);
    hosts[0].wait_until_connected(&first).await;
    let mut lost = hosts[1].start(&["run", run_ok("site invite triplets --spare").stdout.trim()]);
    wait_for("a spare waits", || with_state("waiting")).await;
    lost.terminate(TIMEOUT).expect("it ends");
    let offline = wait_for("it is offline", || with_state("offline")).await;
    assert_eq!(offline.host_name, Some(pangolin_host::host_name()));
    // All connectors of this test have the same host name, so their IDs tell them apart.
    let cause = format!("the connector {} on {} is offline", offline.secret_id, pangolin_host::host_name());
    let is_named = || cluster.ctl(0, &["problems", "-o", "json"]).stdout.contains(&cause);
    wait_for("the problem names it", || async { is_named().then_some(()) }).await;
    let spare = hosts[2].start(&["run", run_ok("site invite triplets --spare").stdout.trim()]);
    let waiting = wait_for("another spare waits", || with_state("waiting")).await;
    let active = wait_for("the first one is active", || with_state("active")).await;
    assert!(run_ok("site show triplets").stdout.contains("(offline)"));

    let registered = async || {
        let site: wire::Site = operator.get(&format!("/site/{}", site.id)).await.expect("the site");
        site.connector.map(|connector| connector.since)
    };
    let since = registered().await;
    run_ok(&format!("site connector revoke triplets {} --yes", offline.secret_id));
    assert_eq!(registered().await, since, "the active connector keeps its tunnels");
    let _returned = hosts[1].start(&["run"]);
    run_ok(&format!("site connector revoke triplets {} --yes", active.secret_id));
    hosts[2].wait_until_connected(&spare).await;
    wait_until_served(cluster, &site.host).await;
    for revoked in &hosts[..2] {
        wait_for("it is refused", || async {
            revoked.run(&["status"]).stdout.contains("secret is incorrect").then_some(())
        })
        .await;
    }
    let listed = run_ok("site connector list triplets").stdout;
    assert!(listed.contains(&waiting.secret_id) && listed.lines().count() == 2, "{listed}");

    let path = format!("/site/{}/invitation", site.id);
    let created: wire::CreatedInvitation =
        operator.confirming(["connector_replaced"]).put(&path, &json!({})).await.expect("an invitation");
    let id = created.invitation_id.expect("an ID");
    assert!(run_ok("site invitation list").stdout.contains(&id));
    run_ok(&format!("site invitation revoke triplets {id}"));
    assert!(!run_ok("site invitation list").stdout.contains(&id));
    assert_eq!(exchange(cluster, &created.invitation, &"a".repeat(40)).await, "HTTP/1.1 401");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_administrator_connects_no_host() {
    let cluster = &shared("leavers").await;
    let run_ok = |line: &str| cluster.ctl(0, &line.split(' ').collect::<Vec<_>>()).ok(line).expect("done");
    let site = cluster.publish_site("leavers", None).await;
    run_ok("user create eve@leavers.test");
    run_ok("user assign eve@leavers.test --role Admin");
    let operator = cluster.nodes[0].client().with_deadline(TIMEOUT);
    let users: wire::UserList = operator.get(&cluster.org_path("users")).await.expect("members");
    let key = json!({ "name": "eve", "scope": { "org": "leavers" }, "userId": users.users[0].user_id });
    let eve = key_client(cluster, &key).await;
    let path = format!("/site/{}/invitation", site.id);
    let mut invitations = Vec::new();
    for spare in [true, true, false] {
        let created: wire::CreatedInvitation = eve
            .confirming(["connector_replaced"])
            .put(&path, &json!({ "spare": spare }))
            .await
            .expect("an invitation");
        invitations.push(created.invitation);
    }
    let created: wire::CreatedProvisioningKey =
        eve.put(&cluster.org_path("provisioning-key"), &json!({ "name": "Eve's" })).await.expect("a key");
    let provisioning_key = created.key.expect("its secret");
    assert_eq!(exchange(cluster, &invitations[0], &"a".repeat(40)).await, "HTTP/1.1 201");

    let removed = run_ok("user unassign eve@leavers.test --yes");
    for expected in
        ["an invitation for the site leavers", "`pangolinctl site connector revoke leavers/leavers "]
    {
        assert!(removed.stderr.contains(expected), "{removed:?}");
    }
    for node in 0..cluster.nodes.len() {
        for text in [&invitations[1], &invitations[2], &provisioning_key] {
            assert_eq!(exchange_at(cluster, node, text, &"b".repeat(40)).await, "HTTP/1.1 401");
        }
    }
    let refused = SiteHost::new(cluster).run(&["run", &invitations[1]]);
    assert!(!refused.success && refused.stderr.contains("is not valid"), "{refused:?}");
    let https = cluster.https_client().await.expect("the authority");
    let page = https.get(cluster.nodes[1].https(), &site.host, "/", TIMEOUT).await.expect("a response");
    assert_eq!(page.status, 200, "the site's own connector works");
}

/// Exchanges an invitation without a connector. Returns the status line of the answer.
async fn exchange(cluster: &Cluster, invitation: &str, secret: &str) -> String {
    exchange_at(cluster, 2, invitation, secret).await
}

async fn exchange_at(cluster: &Cluster, node: usize, invitation: &str, secret: &str) -> String {
    let host = format!("control.{}", cluster.options.zone);
    let https = cluster.https_client().await.expect("the authority");
    let mut stream = https.connect(cluster.nodes[node].https(), &host).await.expect("a connection");
    let body = json!({ "provisioningKey": invitation, "secret": secret }).to_string();
    let length = body.len();
    let request = format!(
        "POST /api/v1/auth/newt/register HTTP/1.1\r\nHost: {host}\r\nContent-Type: application/json\r\n\
         Content-Length: {length}\r\nConnection: close\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut answer = [0; 12];
    stream.read_exact(&mut answer).await.expect("an answer");
    String::from_utf8_lossy(&answer).into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connector_that_did_not_receive_the_answer_gets_it_again() {
    let cluster = &shared("cottage").await;
    let client = cluster.nodes[0].client();
    let site: wire::CreatedSite =
        client.put("/org/cottage/site", &json!({ "name": "Cottage" })).await.expect("a site");
    let invitation = invite(cluster, 0, &site.site.site_id.to_string());
    let site_host = SiteHost::new(cluster);
    let folder = site_host.home.path().join(".local/state/pangolin-connector");
    std::fs::create_dir_all(&folder).expect("created");
    let pending = folder.join("credentials.pending");
    let secret = "s".repeat(40);
    std::fs::write(&pending, &secret).expect("written");
    std::fs::set_permissions(&pending, Permissions::from_mode(0o600)).expect("private");
    assert_eq!(exchange(cluster, &invitation, &secret).await, "HTTP/1.1 201");
    assert_eq!(exchange(cluster, &invitation, &"t".repeat(40)).await, "HTTP/1.1 401");
    let connector = site_host.start(&["run", &invitation]);
    site_host.wait_until_connected(&connector).await;
    assert!(!pending.exists(), "nothing is left behind");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invitation_expires() {
    let cluster = &shared("tent").await;
    let client = cluster.nodes[0].client();
    let site: wire::CreatedSite =
        client.put("/org/tent/site", &json!({ "name": "Tent" })).await.expect("a site");
    let path = format!("/site/{}/invitation", site.site.site_id);
    let created: wire::CreatedInvitation =
        client.put(&path, &json!({ "lifetimeSeconds": 1 })).await.expect("an invitation");
    let end = SystemTime::UNIX_EPOCH + Duration::from_millis(created.expires_at.0.0 + 10);
    tokio::time::sleep(end.duration_since(SystemTime::now()).unwrap_or_default()).await;
    let late = SiteHost::new(cluster).run(&["run", &created.invitation]);
    assert!(!late.success && late.stderr.contains("expired at"), "{late:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn invitations_work_before_and_after_the_control_host_gets_a_public_certificate() {
    let cluster = Cluster::start(test_options(1)).await.expect("a cluster");
    Site::create_org(&cluster).await.expect("an organisation and a domain");
    let client = cluster.nodes[0].client();
    for name in ["Early", "Late"] {
        let _: wire::CreatedSite =
            client.put(&format!("/org/{ORG}/site"), &json!({ "name": name })).await.expect("a site");
    }
    let early = SiteHost::new(&cluster);
    let late = SiteHost::new(&cluster);
    let mut connector = early.start(&["run", &invite(&cluster, 0, "early")]);
    early.wait_until_connected(&connector).await;

    let host = format!("control.{}", cluster.options.zone);
    let key = rcgen::KeyPair::generate().expect("a key");
    let params = rcgen::CertificateParams::new(vec![host.clone()]).expect("names");
    let public = params.self_signed(&key).expect("signed").pem();
    let chain = cluster.dir().join("public.pem");
    let key_file = cluster.dir().join("public.key");
    std::fs::write(&chain, &public).expect("written");
    std::fs::write(&key_file, key.serialize_pem()).expect("written");
    let [chain, key_file] = [&chain, &key_file].map(|file| file.to_str().expect("text"));
    let imported =
        pangolinctl(&cluster, 0, &["cert", "import", "--chain", chain, "--key", key_file, "--yes"]);
    imported.ok("cert import").expect("imported");
    let visitor = pangolin_chaos::https::Https::trusting(&public).expect("a client");
    visitor.connect(cluster.nodes[0].https(), &host).await.expect("the new certificate");

    connector.terminate(TIMEOUT).expect("it ends");
    for (site_host, arguments) in
        [(&early, vec!["run".to_owned()]), (&late, vec!["run".to_owned(), invite(&cluster, 0, "late")])]
    {
        let mut command = site_host.command(&arguments.iter().map(String::as_str).collect::<Vec<_>>());
        command.env("SSL_CERT_FILE", chain);
        let connector =
            Process::spawn("connector", command, &site_host.home.path().join("again")).expect("it starts");
        site_host.wait_until_connected(&connector).await;
    }
}
