//! Names, addresses and options as people type them.

use std::process::Command;

use pangolin_chaos::{
    cluster::{COMMAND_TIMEOUT, Cluster},
    process::{Output, run},
};
use serde_json::Value;

use crate::hosts::{pangolinctl, shared, start_first_node};

/// Runs `pangolinctl` with a command line as users type it, without quotes.
fn ctl(cluster: &Cluster, line: &str) -> Output {
    pangolinctl(cluster, 0, &line.split(' ').collect::<Vec<_>>())
}

fn ctl_ok(cluster: &Cluster, line: &str) -> String {
    ctl(cluster, line).ok(line).expect("done").stdout
}

fn json(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&ctl_ok(cluster, &format!("-o json {line}"))).expect("JSON")
}

#[track_caller]
fn assert_refused(output: &Output, code: i32, expected: &str) {
    assert_eq!(output.code, Some(code), "{output:?}");
    assert!(output.stderr.contains(expected), "{expected:?} is not in {output:?}");
}

/// Runs a shell command in which `pangolinctl` uses the first node.
pub(super) fn shell(cluster: &Cluster, line: &str, input: &str) -> Output {
    let programs = cluster.programs.pangolinctl.parent().expect("a directory");
    let mut command = Command::new("sh");
    command.args(["-c", line]).env("PANGOLIN_SOCKET", cluster.nodes[0].socket());
    command.env("PATH", format!("{}:/usr/bin:/bin", programs.display()));
    run(command, input, COMMAND_TIMEOUT).expect("it runs and ends")
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_is_not_looked_up_outside_the_organisation() {
    let cluster = &shared("names").await;
    ctl_ok(cluster, "org create names-a");
    ctl_ok(cluster, "org create names-b");
    let site = json(cluster, "site create Shop --org names-a")["siteId"].clone();
    let other = json(cluster, &format!("site create {site} --org names-b"));
    assert_eq!(other["niceId"], format!("site-{site}"));
    assert_refused(
        &ctl(cluster, &format!("site create X --nice-id {site} --org names-b")),
        1,
        &format!("use a name such as site-{site}"),
    );
    ctl_ok(cluster, &format!("site update {site} --name Changed --org names-b"));
    ctl_ok(cluster, &format!("site delete site-{site} --yes --org names-b"));
    for verb in ["show", "delete", "secret"] {
        assert_refused(&ctl(cluster, &format!("site {verb} {site} --org names-b")), 1, "there is no site");
    }
    let kept = json(cluster, &format!("site show {site} --org names-a"));
    assert_eq!((&kept["name"], &kept["niceId"]), (&"Shop".into(), &"shop".into()));

    ctl_ok(cluster, "resource create ids.names.test --public --org names");
    let at = "target create --resource ids.names.test --ip 127.0.0.1 --port 80 --org names --site";
    let lab = json(cluster, "site create Ids --org names")["siteId"].clone();
    let target = json(cluster, &format!("{at} {lab}"))["targetId"].clone();
    for line in [
        format!("target show {target}"),
        format!("target delete {target}"),
        format!("target update {target} --port 81"),
    ] {
        assert_refused(&ctl(cluster, &format!("{line} --org names-b")), 1, "in the organisation names-b");
    }
    assert_eq!(json(cluster, &format!("target show {target} --org names"))["port"], 80);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_the_readme_work_as_they_are_written() {
    let (cluster, _) = start_first_node(1).await;
    let readme = include_str!("../../README.md");
    let section = |title: &str| {
        let (_, section) = readme.split_once(title).expect("the section");
        let (_, code) = section.split_once("```sh\n").expect("its commands");
        code.split_once("```").expect("their end").0
    };
    ctl_ok(
        &cluster,
        "publish wiki.lab.example.com --site home --to http://10.0.0.5:8080 --public --no-wait --yes",
    );
    for line in section("## Use it").lines() {
        // One command never ends, and one needs a revision.
        if !line.contains("--follow") && !line.contains("REVISION") {
            shell(&cluster, line, "").ok(line).expect("done");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn addresses_copied_from_a_browser_are_accepted_or_corrected() {
    let cluster = &shared("copied").await;
    for (typed, host) in [
        (" t1.copied.test", "t1.copied.test"),
        ("https://T2.copied.test/", "t2.copied.test"),
        ("bücher.copied.test", "xn--bcher-kva.copied.test"),
    ] {
        let created = pangolinctl(cluster, 0, &["--org", "copied", "resource", "create", typed, "--public"]);
        assert!(created.ok(typed).expect("created").stdout.contains(host));
    }
    let create = |host: &str| ctl(cluster, &format!("resource create {host} --public --org copied"));
    assert_refused(&create("t3.copied.test:443"), 2, "write t3.copied.test, without :443");
    assert_refused(&create("t4"), 1, "use t4.copied.test");
    ctl_ok(cluster, "site create Copied --org copied");
    for (typed, expected) in [
        (" 127.0.0.1", Ok("127.0.0.1")),
        ("[::1]", Ok("::1")),
        ("127.0.0.1:18080", Err("write 127.0.0.1, and enter the port 18080 separately")),
        ("http://127.0.0.1:18080/", Err("write 127.0.0.1, and enter the method http and the port 18080")),
        ("10.0.0.300", Err("four numbers from 0 to 255")),
    ] {
        let words = [
            "-o",
            "json",
            "--org",
            "copied",
            "target",
            "create",
            "--resource",
            "https://t1.copied.test:8443/x",
        ];
        let output = pangolinctl(
            cluster,
            0,
            &[&words[..], &["--site", "Copied", "--port", "80", "--ip", typed]].concat(),
        );
        match expected {
            Ok(ip) => {
                let target: Value =
                    serde_json::from_str(&output.ok(typed).expect("created").stdout).expect("JSON");
                assert_eq!(target["ip"], ip);
            }
            Err(part) => assert_refused(&output, 1, part),
        }
    }
    assert!(ctl_ok(cluster, "why https://t1.copied.test:8443/start --verbose").contains("t1.copied.test"));
    assert!(ctl_ok(cluster, "resource show BÜCHER --org copied").contains("xn--bcher-kva.copied.test"));
}

#[tokio::test(flavor = "multi_thread")]
async fn values_that_cannot_work_are_rejected_with_a_reason() {
    let cluster = &shared("values").await;
    assert_refused(&ctl(cluster, "domain create 192.0.2.1 --org values"), 1, "it is an IP address");
    assert_refused(&ctl(cluster, "domain create lab --org values"), 1, "at least two labels");
    assert_refused(
        &pangolinctl(cluster, 0, &["user", "create", "a b@example.com"]),
        1,
        "it contains a space",
    );
}

#[test]
fn init_rejects_a_zone_with_one_label() {
    let (fresh, _) = crate::hosts::prepare_cluster(1, |_, _| String::new());
    let init = crate::hosts::pangolind(&fresh, 0, "init", &["--cluster", "lab", "--zone", "lab"], "");
    assert_refused(&init, 1, "at least two labels");
}

#[tokio::test(flavor = "multi_thread")]
async fn options_that_contradict_each_other_are_rejected() {
    let cluster = &shared("scopes").await;
    assert_refused(&ctl(cluster, "key create ci --cluster --org scopes"), 2, "contradict");
    assert_refused(&ctl(cluster, "--endpoint https://control.demo.test org list"), 2, "contradict");
    // The variable is a default, which the option replaces.
    let key = shell(cluster, "PANGOLIN_ORG=scopes pangolinctl key create wide --cluster", "");
    key.ok("with a variable").expect("created");
    ctl_ok(cluster, "key create narrow --org scopes");
    let keys = json(cluster, "key list --org scopes");
    assert_eq!(keys["apiKeys"].as_array().map(Vec::len), Some(1), "{keys}");
    assert_eq!(keys["apiKeys"][0]["name"], "narrow");
}

#[tokio::test(flavor = "multi_thread")]
async fn irreversible_commands_need_confirmation_only_in_a_terminal() {
    let cluster = &shared("asking").await;
    let in_terminal = |line: &str, answer: &str| {
        shell(cluster, &format!("script -qec 'pangolinctl --org asking {line}' /dev/null"), answer)
    };
    for name in ["ask", "tell", "script"] {
        ctl_ok(cluster, &format!("resource create {name}.asking.test --public --org asking"));
    }
    let kept = in_terminal("resource delete ask.asking.test", "n\n");
    assert!(kept.code == Some(1) && kept.stdout.contains("Continue?"), "{kept:?}");
    ctl_ok(cluster, "resource show ask.asking.test --org asking");
    let gone = in_terminal("resource delete ask.asking.test", "y\n").ok("yes").expect("deleted");
    assert!(gone.stdout.contains("deleted"), "{gone:?}");
    let gone = in_terminal("resource delete tell.asking.test --yes", "").ok("--yes").expect("deleted");
    assert!(!gone.stdout.contains("Continue?"), "{gone:?}");
    assert_eq!(ctl(cluster, "resource delete script.asking.test --org asking").stderr, "");
    assert_refused(&ctl(cluster, "backup restore"), 2, "--yes");

    ctl_ok(cluster, "domain create ask.test --org asking");
    ctl_ok(cluster, "dns record add note.ask.test TXT kept");
    let records = || ctl_ok(cluster, "dns record list ask.test");
    for line in [
        "dns record remove note.ask.test TXT",
        "dns record import ask.test /dev/null --replace",
        "dns dnssec disable ask.test",
    ] {
        let kept = in_terminal(line, "n\n");
        assert!(kept.code == Some(1) && kept.stdout.contains("Continue?"), "{line}: {kept:?}");
        assert!(records().contains("kept"), "{line}");
    }
    in_terminal("dns record remove note.ask.test TXT", "y\n").ok("yes").expect("removed");
    assert!(!records().contains("kept"));
    ctl_ok(cluster, "dns record add note.ask.test TXT kept");
    ctl_ok(cluster, "dns record remove note.ask.test TXT kept");
    assert!(!records().contains("kept"), "scripts are not asked");
}

#[tokio::test(flavor = "multi_thread")]
async fn programs_can_rely_on_errors_variables_and_pipes() {
    let cluster = &shared("programs").await;
    for (line, exit, code) in [
        ("-o json org show nope", 1, "not_found"),
        ("-o json org create programs", 1, "exists"),
        ("-o json site show nope --org programs", 1, "not_found"),
        ("-o json org show", 2, "usage"),
        ("-o json key create ci --cluster --org programs", 2, "usage"),
        ("-o json --socket /nonexistent org list", 3, "unreachable"),
    ] {
        let mut words: Vec<&str> = line.split(' ').collect();
        if words.contains(&"--socket") {
            words.extend(["--timeout", "0s"]);
        }
        let output = shell(cluster, &format!("pangolinctl {}", words.join(" ")), "");
        assert_eq!((output.code, output.stdout.as_str()), (Some(exit), ""), "{line}: {output:?}");
        let error: Value = serde_json::from_str(&output.stderr).expect("JSON");
        assert_eq!(error["code"], code, "{line}: {error}");
        assert!(error["message"].as_str().is_some_and(|message| !message.is_empty()), "{error}");
    }
    assert!(json(cluster, "upgrade plan")["plan"]["next"].is_array());
    for line in [
        "PANGOLIN_ORG= PANGOLIN_ENDPOINT= PANGOLIN_CA_FILE= pangolinctl org list",
        "PANGOLIN_CONFIG= pangolind config 2>&1 | grep -q /etc/pangolin/pangolin.toml",
        "pangolinctl completions bash | head -1",
    ] {
        let output = shell(cluster, line, "").ok(line).expect("done");
        assert_eq!(output.stderr, "", "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_port_without_a_suitable_target_is_reported() {
    let cluster = &shared("arcade").await;
    ctl_ok(cluster, "resource create arcade.arcade.test --public --org arcade");
    ctl_ok(cluster, "site create Arcade --org arcade");
    let open = || ctl(cluster, "port open tls --public --resource arcade --org arcade");
    let list = || ctl(cluster, "port list --org arcade");
    let missing = "arcade.arcade.test has no target whose address begins with tcp://";
    for output in [open(), list()] {
        assert!(output.success && output.stderr.contains(missing), "{output:?}");
        assert!(
            output.stderr.contains("pangolinctl target create --resource arcade.arcade.test"),
            "{output:?}"
        );
    }
    ctl_ok(
        cluster,
        "target create --resource arcade --site arcade --ip 127.0.0.1 --port 443 --method tcp --org arcade",
    );
    for output in [open(), list()] {
        assert!(output.success && !output.stderr.contains(missing), "{output:?}");
    }
}
