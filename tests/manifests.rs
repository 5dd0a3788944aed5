//! `pangolinctl export` and `apply` on a cluster of three nodes.

use std::process::Command;

use http::Method;
use pangolin_chaos::{cluster::Cluster, process::run, testbed::network::missing};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::hosts::{TIMEOUT, pangolinctl, test_options, wait_for};

const MANUAL: &str = include_str!("../docs/configuration-files.md");

/// Runs `pangolinctl` on the second node, checks its exit code, and returns all of its output.
fn expect(cluster: &Cluster, code: i32, arguments: &str, input: &str) -> String {
    let mut command = cluster.pangolinctl(1);
    if !arguments.contains("--timeout") {
        command.args(["--timeout", "60s"]);
    }
    command.args(arguments.split(' ')).current_dir(cluster.dir());
    command.envs([
        ("BERLIN_ID", "berlinberlin123"),
        ("BERLIN_SECRET", &"s".repeat(48)),
        ("GIT_PIN", "012345"),
    ]);
    let output = run(command, input, TIMEOUT).expect("it runs and ends");
    let text = output.stdout + &output.stderr;
    assert_eq!(output.code, Some(code), "{arguments}: {text}");
    assert!(!text.contains("012345") && !text.contains("ssssss"), "{text}");
    text
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} in {text}");
}

#[tokio::test]
async fn the_example_of_the_manual_is_applied_reviewed_and_exported() {
    let mut cluster = Cluster::start(test_options(3)).await.expect("a cluster");
    let example =
        MANUAL.split("```yaml\n").nth(1).and_then(|rest| rest.split("```").next()).expect("an example");
    // A node checks the health of this target, because its site is local.
    assert!(example.contains("10.3.0.5:3000"));
    let example = &example.replace("10.3.0.5:3000", &format!("{}:3000", cluster.nodes[0].address));
    std::fs::create_dir_all(cluster.dir().join("acme/apps")).expect("a folder");
    std::fs::write(cluster.dir().join("acme/apps/all.yaml"), example).expect("a file");
    let ctl = |code, arguments: &str| expect(&cluster, code, arguments, "");
    let apply =
        |code, options: &str, input: &str| expect(&cluster, code, &format!("apply -f -{options}"), input);

    assert_contains(
        &ctl(4, "apply -f acme --dry-run --exit-code"),
        &["+ resource shop", "10 mx1.acme.example.com."],
    );
    ctl(1, "export --org acme");
    assert_contains(&ctl(0, "apply -f acme"), &["manifest company applied"]);
    assert_contains(&ctl(0, "apply -f acme --exit-code"), &["no changes"]);
    ctl(0, "org sign-in acme --second-factor true");
    assert_eq!(ctl(0, "export"), ctl(0, "export --manifest company"));
    let output = pangolinctl(&cluster, 1, &["export"]);
    assert_contains(
        &output.stderr,
        &["warning: not exported from org acme", "second_factor", "PINs, passwords"],
    );
    ctl(0, "org sign-in acme --second-factor false");
    let exported = output.stdout;
    assert_contains(&exported, &["pin: stored", "secret: stored"]);
    apply(0, " --exit-code", &exported);

    assert_contains(&apply(2, "", &example.replace("GIT_PIN", "UNSET")), &["UNSET is not set"]);
    assert_contains(&apply(2, "", &example.replace("2222/tcp", "0/tcp")), &["standard input:25:", "0/tcp"]);
    assert_contains(
        &apply(1, "", &example.replace("company", "other")),
        &["manifest company", "--take-over"],
    );
    assert_contains(&apply(1, "", "{version: 1, manifest: company, org: acme}"), &["--delete-many"]);
    let opened = example.replace("{sign_in: {members: true}, pin: {env: GIT_PIN}}", "public");
    assert_contains(
        &apply(0, " --dry-run", &opened),
        &["warning: git.acme.example.com was protected, and is now public"],
    );

    let wanted = example.replace("weight: 2", "weight: 3");
    let review = || {
        apply(0, " --dry-run", &wanted)
            .split("ETag: ")
            .nth(1)
            .and_then(|rest| rest.lines().next())
            .expect("an ETag")
            .to_owned()
    };
    let tag = review();
    ctl(0, "resource balance shop.acme.example.com address");
    assert_contains(&apply(1, &format!(" --if-match {tag}"), &wanted), &["have changed"]);
    let tag = review();
    ctl(0, "node drain n3");
    assert_contains(
        &apply(0, &format!(" --if-match {tag}"), &wanted),
        &["balancing: address -> cookie (set by "],
    );

    // The manifest is longer than one command. The leader dies before the client repeats its request.
    let resource = |n| {
        let target = json!({ "site": "rack", "url": format!("http://host-{n}") });
        (
            format!("r{n}"),
            json!({ "host": format!("r{n}.acme.example.com"), "enabled": false, "targets": [target] }),
        )
    };
    let resources = Value::Object((0..1000).map(resource).collect());
    let large = json!({ "version": 1, "manifest": "large", "org": "acme", "resources": resources });
    let id = Uuid::new_v4();
    let mut responses = Vec::new();
    for node in [0, 1] {
        let client = cluster.nodes[node].client().with_deadline(TIMEOUT);
        let sent =
            client.send_within(Method::PUT, "/org/acme/manifest/large", Some(large.clone()), id, TIMEOUT);
        let response = sent.await.expect("applied");
        responses.push((
            response.revision,
            response.message,
            response.data["etag"].clone(),
            response.data["changed"] == true,
        ));
        cluster.nodes[0].kill();
    }
    assert!(responses[0] == responses[1] && responses[0].3, "{responses:?}");
    assert_contains(&expect(&cluster, 0, "manifest delete large --yes --timeout 1m", ""), &["large deleted"]);

    cluster.nodes[2].kill();
    expect(&cluster, 4, "apply -f acme --dry-run --exit-code", "");
    expect(&cluster, 3, "apply -f acme --timeout 1s", "");
}

const COMPANY: &str = "
version: 1
manifest: company
org: acme
domains: {acme.example.com: {}}
sites: {office: {}}
roles:
  hr: {people: [ada@example.com]}
  eng: {people: []}
resources:
  payroll:
    host: payroll.acme.example.com
    access: {users: [hr]}
    response_headers: [{name: X-Frame-Options, value: DENY}]
    targets: [{site: office, url: 'http://127.0.0.1:8001'}]
  crm:
    host: crm.acme.example.com
    access: {pin: {env: GIT_PIN}}
    targets: [{site: office, url: 'http://127.0.0.1:8002'}, {site: office, url: 'tcp://127.0.0.1:8003'}]
    ports: {2222/tcp: {allow: [192.0.2.0/32]}}
";

/// Returns the first commands below a heading of the manual.
fn commands(heading: &str) -> &'static str {
    let section = MANUAL.split_once(&format!("# {heading}\n")).expect("the heading").1;
    section.split("```sh\n").nth(1).and_then(|rest| rest.split("```").next()).expect("commands")
}

/// A job of a pipeline, which reaches one node over HTTPS.
struct Job<'a> {
    cluster: &'a Cluster,
    node: usize,
    key: String,
    secrets: &'static [(&'static str, &'static str)],
}

impl Job<'_> {
    /// Returns the exit code and all output of a script.
    fn run(&self, script: &str) -> (Option<i32>, String) {
        let Self { cluster, node, key, secrets } = self;
        let address = cluster.nodes[*node].https();
        let host = format!("control.{}", cluster.options.zone);
        let hosts = cluster.dir().join(format!("hosts-{node}"));
        std::fs::write(&hosts, format!("{} {host}\n", address.ip())).expect("a file");
        let programs = cluster.programs.pangolinctl.parent().expect("a folder");
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "sh", "-ec", &format!("mount --bind \"$0\" /etc/hosts\n{script}")])
            .arg(hosts);
        command
            .current_dir(cluster.dir())
            .env("PATH", format!("{}:/usr/bin:/bin", programs.display()))
            .env("PANGOLIN_ENDPOINT", format!("https://{host}:{}", address.port()))
            .env("PANGOLIN_CA_FILE", cluster.ca_file())
            .env("PANGOLIN_KEY", key)
            .env("COMMIT", "4f2a9c1 Let the partner connect")
            .envs(secrets.iter().copied());
        let output = run(command, "", TIMEOUT).expect("it runs and ends");
        (output.code, output.stdout + &output.stderr)
    }

    #[track_caller]
    fn expect(&self, code: i32, script: &str, parts: &[&str]) {
        let (found, text) = self.run(script);
        assert_eq!(found, Some(code), "{script}: {text}");
        assert_contains(&text, parts);
    }
}

#[tokio::test]
#[expect(clippy::print_stdout, reason = "reports a skipped test")]
async fn the_pipeline_of_the_manual_applies_what_was_reviewed_and_finds_manual_changes() {
    if let Some(reason) = missing() {
        println!("skipped: {reason}");
        return;
    }
    let cluster = &Cluster::start(test_options(3)).await.expect("a cluster");
    cluster.authority().await.expect("a certificate");
    let ctl = |arguments: &str| expect(cluster, 0, arguments, "");
    let commit = |text: &str| std::fs::write(cluster.dir().join("acme/all.yaml"), text).expect("a file");
    std::fs::create_dir(cluster.dir().join("acme")).expect("a folder");
    commit(COMPANY);
    ctl("org create acme");
    for person in ["ada", "sam"] {
        ctl(&format!("user create {person}@example.com"));
        ctl(&format!("user assign {person}@example.com --no-roles"));
    }
    ctl("apply -f acme");

    let mut keys = commands("In CI").lines().map(|line| {
        let words: Vec<&str> = line.split(' ').skip(1).chain(["-o", "json"]).collect();
        let created: Value = serde_json::from_str(&pangolinctl(cluster, 1, &words).stdout).expect("JSON");
        created["key"].as_str().expect("a key").to_owned()
    });
    let review = Job { cluster, node: 0, key: keys.next().expect("a key"), secrets: &[] };
    let deploy = Job {
        cluster,
        node: 2,
        key: keys.next().expect("a key"),
        secrets: &[("GIT_PIN", "012345"), ("OTHER", "543210")],
    };
    for job in [&review, &deploy] {
        wait_for("HTTPS at the control host", || async {
            (job.run("pangolinctl whoami").0 == Some(0)).then_some(())
        })
        .await;
    }
    let [show, apply, detect, remove] =
        ["Review the changes", "Apply what was reviewed", "Detect drift", "Remove drift"].map(commands);

    let with_pin = |source: &str| COMPANY.replace("{env: GIT_PIN}", source);
    commit(&with_pin("{value: '111111'}"));
    review.expect(0, show, &["its ETag can't be applied"]);
    for (source, reason) in [("{value: '222222'}", "has not compared"), ("{env: OTHER}", "other variables")] {
        commit(&with_pin(source));
        deploy.expect(1, apply, &[reason]);
    }

    let addresses: String = (0..9).map(|last| format!("192.0.2.{last}/32, ")).collect();
    let wanted =
        COMPANY.replace("192.0.2.0/32", &format!("{addresses}203.0.113.0/24")).replace("DENY", "ALLOWALL");
    commit(&wanted);
    review.expect(
        0,
        show,
        &["allow: + 203.0.113.0/24", "ALLOWALL", "not compared", "resources.crm.access.pin"],
    );
    review.expect(1, &format!("export GIT_PIN=012345\n{apply}"), &["you can only read"]);
    for unreviewed in [wanted.replace("{users: [hr]}", "public"), wanted.replace("GIT_PIN", "OTHER")] {
        commit(&unreviewed);
        deploy.expect(1, apply, &["the files of the manifest company have changed"]);
    }
    commit(&wanted);
    deploy.expect(0, apply, &["manifest company applied"]);
    assert_contains(&ctl("events"), &["4f2a9c1 Let the partner connect"]);
    review.expect(0, detect, &["no changes", "not compared"]);
    review.expect(0, "pangolinctl export", &["pin: stored", "ALLOWALL"]);

    for change in [
        "access set payroll --role hr --role eng",
        "resource update crm --enabled false",
        "access token create payroll",
        "access link create payroll --for 2d",
        "user assign sam@example.com --role hr",
        "publish open.acme.example.com --site office --to http://127.0.0.1:8001 --public --no-wait --yes",
    ] {
        ctl(change);
    }
    let disabled = "crm.acme.example.com is disabled";
    review.expect(
        4,
        detect,
        &[
            "roles: - eng",
            disabled,
            "payroll.acme.example.com has the access token",
            "payroll.acme.example.com has the share link",
            "people: - sam@example.com",
            "--org-invitations true",
            "open.acme.example.com is a second, public name",
        ],
    );

    ctl("settings cluster --org-invitations true");
    deploy.expect(1, remove, &["open.acme.example.com is deleted", "--yes"]);
    let with = |script: &str, options: &str| script.replace("-f acme/", &format!("-f acme/ {options}"));
    review.expect(0, show, &[]);
    deploy.expect(1, &with(apply, "--prune --yes"), &["other changes than in the dry run"]);
    review.expect(0, &with(show, "--prune"), &["- resource open"]);
    deploy.expect(0, &with(apply, "--prune --yes"), &["manifest company applied"]);
    review.expect(4, detect, &[disabled, "no changes; 1 unmanaged"]);
    ctl("resource update crm --enabled true");
    review.expect(0, detect, &["no changes"]);
}
