//! Connectors in everyday use: two for one site, on a cloned host, with a wrong clock, and with new credentials.

use std::{
    fs::File,
    path::PathBuf,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use pangolin_chaos::{
    cluster::COMMAND_TIMEOUT,
    host::NO_NAME_SERVERS,
    prober::{self, Prober, probe},
    process::{Output, Process, run},
    shim::Library,
    site::Site,
    slowdown::Slowdown,
};
use pangolin_test_support::{assert_faster_at_night, limit_at_night};
use pangolin_wire as wire;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::hosts::{SharedCluster, TIMEOUT, pangolinctl, shared, wait_for};

/// A published site without a connector, and the options to start one.
struct Setup {
    cluster: SharedCluster,
    site: Site,
    arguments: Vec<String>,
}

impl Setup {
    async fn publish(name: &str) -> Self {
        let cluster = shared(name).await;
        let mut site = cluster.start_site(name).await;
        site.kill_connector();
        let known: wire::Site =
            cluster.nodes[0].client().get(&format!("/site/{}", site.id)).await.expect("the site");
        let endpoints: Vec<String> =
            cluster.nodes.iter().map(|node| format!("https://{}", node.https())).collect();
        let secret = cluster.dir().join(format!("secret-{}", known.nice_id));
        let arguments = [
            ("--id", known.newt_id),
            ("--secret-file", secret.display().to_string()),
            ("--endpoint", endpoints.join(",")),
            ("--server-name", format!("control.{}", cluster.options.zone)),
            ("--ca-file", cluster.ca_file().display().to_string()),
        ];
        let arguments = arguments.into_iter().flat_map(|(name, value)| [name.to_owned(), value]).collect();
        Self { cluster, site, arguments }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.cluster.dir().join(format!("{}-{name}", self.site.id))
    }

    /// Returns the command of a connector whose status and key are in files with this name.
    fn command(&self, name: &str) -> Command {
        let mut command = Command::new(&self.cluster.programs.connector);
        command.args(&self.arguments).envs([NO_NAME_SERVERS]);
        command.arg("--status-file").arg(self.file(&format!("{name}.json")));
        command.arg("--key-file").arg(self.file(&format!("{name}.key")));
        command
    }

    fn start(&self, name: &str, command: Command) -> Process {
        Process::spawn(name, command, &self.file(&format!("{name}.log"))).expect("it starts")
    }

    /// Runs a verb such as `status` with the files of this connector.
    fn run_verb(&self, name: &str, verb: &str) -> Output {
        let mut command = self.command(name);
        command.arg(verb);
        run(command, "", COMMAND_TIMEOUT).expect("it runs and ends")
    }

    /// Starts a connector with the key of another one.
    fn start_copy(&self, of: &str, name: &str) -> Process {
        std::fs::copy(self.file(&format!("{of}.key")), self.file(&format!("{name}.key"))).expect("copied");
        self.start(name, self.command(name))
    }

    /// Waits until `status` names a connector with the tunnels and a waiting one.
    async fn wait_until_one_waits(&self, name: &str) {
        let note = format!("site {name}/{name} has several connectors: the connector at 127.");
        let line = wait_for("the status names both connectors", || async {
            tokio::time::sleep(Duration::from_millis(500)).await;
            let status = pangolinctl(&self.cluster, 2, &["status"]).stdout;
            status.lines().find(|line| line.contains(&note)).map(str::to_owned)
        })
        .await;
        assert!(line.contains("waiting until it stops: the connector at 127."), "{line}");
    }

    async fn wait_until_served(&self) {
        let https = self.cluster.https_client().await.expect("the authority");
        wait_for("the page is served", || async {
            probe(&https, self.cluster.nodes[0].https(), &self.site.host).await.result.ok()
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_connector_waits_until_the_first_one_stops() {
    let setup = Setup::publish("cabin").await;
    let mut first = setup.start("first", setup.command("first"));
    setup.wait_until_served().await;

    let https = setup.cluster.https_client().await.expect("the authority");
    let prober = Prober::with_timeout(
        https,
        setup.cluster.nodes[1].https(),
        &setup.site.host,
        limit_at_night(prober::TIMEOUT),
    );
    let second = setup.start("second", setup.command("second"));
    let doctor = wait_for("the doctor names both connectors", || async {
        let doctor = setup.run_verb("first", "doctor");
        doctor.stdout.contains("2 connectors use these credentials").then_some(doctor)
    })
    .await;
    assert!(
        doctor.stdout.contains("has the site's tunnels") && doctor.stdout.contains(" waits"),
        "{doctor:?}"
    );
    assert!(!doctor.stdout.contains("blocked"), "{doctor:?}");
    let log = std::fs::read_to_string(second.log()).expect("a log");
    assert!(log.contains("another connector at 127."), "{log}");
    for name in ["first", "second"] {
        wait_for("the connector is ready", || async {
            let mut command = setup.command(name);
            command.args(["status", "--ready"]);
            run(command, "", COMMAND_TIMEOUT).expect("it runs and ends").success.then_some(())
        })
        .await;
    }
    let why = pangolinctl(&setup.cluster, 2, &["why", &setup.site.host, "--verbose"]);
    assert!(why.stdout.contains("2 connectors use the credentials of site"), "{why:?}");
    // Long enough for another attempt of the second one.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let failed: Vec<_> = prober.stop().await.into_iter().filter(|probe| probe.result.is_err()).collect();
    assert!(failed.is_empty(), "the first connector keeps the site: {failed:?}");

    first.terminate(TIMEOUT).expect("it ends");
    let slowdown = Slowdown::watch();
    let stopped = Instant::now();
    setup.wait_until_served().await;
    assert_faster_at_night("the takeover", slowdown.since(stopped), Duration::from_secs(10));
    let status = setup.run_verb("first", "status");
    assert!(!status.success && status.stderr.contains("not running"), "{status:?}");
}

fn log_of(connector: &Process) -> String {
    std::fs::read_to_string(connector.log()).expect("a log")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cloned_connector_waits_until_the_original_stops() {
    let setup = Setup::publish("chalet").await;
    let mut original = setup.start("original", setup.command("original"));
    setup.wait_until_served().await;

    let https = setup.cluster.https_client().await.expect("the authority");
    setup.site.wait_until_served_by(&setup.cluster, &https, 1).await.expect("served");
    let prober = Prober::with_timeout(
        https,
        setup.cluster.nodes[1].https(),
        &setup.site.host,
        limit_at_night(prober::TIMEOUT),
    );
    let started = Instant::now();
    let clone = setup.start_copy("original", "clone");
    setup.wait_until_one_waits("chalet").await;
    wait_for("a new key", || async { log_of(&clone).contains("uses the same WireGuard key").then_some(()) })
        .await;
    // Until then, the idle tunnels of a connector that has restarted can still count as alive.
    assert!(started.elapsed() > Duration::from_secs(4), "a new key after {:?}", started.elapsed());
    prober.wait_for_requests(60).await;
    let failed: Vec<_> = prober.stop().await.into_iter().filter(|probe| probe.result.is_err()).collect();
    assert!(failed.is_empty(), "the original keeps the site: {failed:?}");
    let log = log_of(&clone);
    assert!(log.contains("another connector at 127.") && !log.contains("tunnels opened"), "{log}");

    original.terminate(TIMEOUT).expect("it ends");
    setup.wait_until_served().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connector_restarts_with_its_key_and_shares_no_tunnels_with_a_host_that_returns() {
    let setup = Setup::publish("bothy").await;
    let mut old = setup.start("old", setup.command("old"));
    setup.wait_until_served().await;
    old.kill();
    let mut old = setup.start("old", setup.command("old"));
    setup.wait_until_served().await;
    // As after a power failure, the control socket stays open.
    old.freeze();
    let new = setup.start_copy("old", "new");
    setup.wait_until_served().await;
    let logs = log_of(&old) + &log_of(&new);
    assert!(!logs.contains("using a new key"), "{logs}");

    old.thaw();
    setup.wait_until_one_waits("bothy").await;
    setup.wait_until_served().await;
    let logs = log_of(&old) + &log_of(&new);
    assert!(logs.contains("uses the same WireGuard key"), "{logs}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connector_that_was_killed_is_not_locked_out_by_its_old_connection() {
    let setup = Setup::publish("hut").await;
    let mut connector = setup.start("old", setup.command("old"));
    setup.wait_until_served().await;
    connector.kill();
    // Without its key, the cluster treats it as another connector.
    let slowdown = Slowdown::watch();
    let killed = Instant::now();
    let _connector = setup.start("new", setup.command("new"));
    setup.wait_until_served().await;
    assert_faster_at_night("the return", slowdown.since(killed), Duration::from_secs(10));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connector_whose_clock_was_set_back_connects() {
    let setup = Setup::publish("shed").await;
    let mut connector = setup.start("shed", setup.command("shed"));
    setup.wait_until_served().await;
    connector.terminate(TIMEOUT).expect("it ends");

    let shim = Library::build(setup.cluster.dir()).expect("a C compiler");
    let controls = shim.controls(&setup.file("clock")).expect("a page");
    controls.shift_clock(-20 * 60 - 30).expect("set back");
    let with_clock = |mut command: Command| {
        command.envs(controls.environment().iter().map(|(name, value)| (name, value)));
        command
    };
    let connector = setup.start("shed", with_clock(setup.command("shed")));
    setup.wait_until_served().await;
    let mut doctor = with_clock(setup.command("shed"));
    doctor.arg("doctor");
    let doctor = run(doctor, "", COMMAND_TIMEOUT).expect("it runs and ends");
    let log = std::fs::read_to_string(connector.log()).expect("a log");
    for text in [&doctor.stdout, &log] {
        assert!(text.contains("clock is 20 min behind the cluster's"), "{text}");
    }
    assert!(!doctor.stdout.contains("blocked"), "{doctor:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secret_that_could_not_be_printed_replaces_nothing() {
    let setup = Setup::publish("barn").await;
    let replace = |shown: Stdio| {
        let mut command = setup.cluster.pangolinctl(0);
        command.args(["-o", "json", "site", "secret", &setup.site.id.to_string(), "--yes"]);
        command.stdin(Stdio::null()).stdout(shown).output().expect("it runs and ends")
    };
    let full = File::options().write(true).open("/dev/full").expect("a full disk");
    let failed = replace(full.into());
    assert!(!failed.status.success(), "{failed:?}");
    let mut connector = setup.start("barn", setup.command("barn"));
    setup.wait_until_served().await;
    connector.terminate(TIMEOUT).expect("it ends");

    let replaced = replace(Stdio::piped());
    assert!(replaced.status.success(), "{replaced:?}");
    let shown: wire::CreatedSite = serde_json::from_slice(&replaced.stdout).expect("JSON");
    let file = setup.arguments.iter().skip_while(|word| *word != "--secret-file").nth(1).expect("a file");
    std::fs::write(file, shown.secret.expect("a secret")).expect("written");
    let _connector = setup.start("barn", setup.command("barn"));
    setup.wait_until_served().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_provisioning_key_is_known_to_every_node() {
    let cluster = &shared("fresh").await;
    for attempt in 0..6 {
        let name = format!("fresh-{attempt}");
        let words = ["-o", "json", "--org", "fresh", "provisioning-key", "create", &name];
        let created = pangolinctl(cluster, attempt % 3, &words).ok("create").expect("a key");
        let created: wire::CreatedProvisioningKey = serde_json::from_str(&created.stdout).expect("JSON");
        let host = format!("control.{}", cluster.options.zone);
        let body = serde_json::json!({ "provisioningKey": created.key, "name": name }).to_string();
        let https = cluster.https_client().await.expect("the authority");
        let at = cluster.nodes[(attempt + 1) % 3].https();
        let mut stream = https.connect(at, &host).await.expect("a connection");
        let length = body.len();
        let request = format!(
            "POST /api/v1/auth/newt/register HTTP/1.1\r\nHost: {host}\r\nContent-Type: application/json\r\n\
             Content-Length: {length}\r\nConnection: close\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).await.expect("sent");
        let mut answer = [0; 12];
        stream.read_exact(&mut answer).await.expect("an answer");
        assert_eq!(String::from_utf8_lossy(&answer), "HTTP/1.1 201", "{name}");
    }
}
