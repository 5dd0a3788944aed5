//! Addresses at Knot, with dynamic updates.

use std::{collections::BTreeSet, time::Duration};

use pangolin_chaos::cluster::{Cluster, START_TIMEOUT};
use pangolin_core::model::problems::Severity;
use tokio::time::sleep;

use super::{connect, ctl, ctl_ok, leader, wait_for_problem, watch_name, within};
use crate::{
    engine::{DnsProcess, is_installed, primary::SECRET},
    hosts,
};

const MARKER: &str = "_pangolin.demo.test.";

struct Lab {
    cluster: Cluster,
    knot: DnsProcess,
    recovery_key: String,
}

impl Lab {
    /// Starts some nodes, and prepares two more hosts.
    async fn start(nodes: u8) -> Option<Self> {
        let others: Vec<_> = (0..1000).map(|n| format!("other{n}.demo TXT {n}")).collect();
        let knot = is_installed("knotd").then(|| DnsProcess::knot(&others.join("\n"), ""))?;
        let (mut cluster, recovery_key) = hosts::prepare_cluster(nodes + 2, |_, _| String::new());
        hosts::use_resolver(&cluster, knot.address);
        cluster.nodes[0].start_ready().await.expect("the node starts");
        for position in 1..nodes {
            cluster.join(position.into()).await.expect("joined");
        }
        hosts::wait_for("all nodes vote", || async {
            (cluster.status().await.ok()?.quorum.voters_up == usize::from(nodes)).then_some(())
        })
        .await;
        Some(Self { cluster, knot, recovery_key })
    }

    async fn connect(&self, options: &str, nodes: &[usize]) -> String {
        let output = connect(&self.cluster, &self.knot, &format!("--yes {options}"));
        assert!(output.success, "{output:?}");
        self.expect(5, nodes).await;
        output.stdout
    }

    /// Waits until both names have the addresses of these nodes, and checks the other records.
    async fn expect(&self, seconds: u64, nodes: &[usize]) {
        let of_node = |node: &usize| {
            ["", "*."].map(|label| format!("{label}demo.test. 60 IN A {}", self.cluster.nodes[*node].address))
        };
        let expected: BTreeSet<_> = nodes.iter().flat_map(of_node).collect();
        within(seconds, &format!("{expected:?}"), || {
            self.knot.records("demo.test. 60 IN A 127.") == expected
        })
        .await;
        assert_eq!(
            self.knot.records("other"),
            (0..1000).map(|n| format!("other{n}.demo.test. 60 IN TXT \"{n}\"")).collect()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_records_follow_the_nodes_from_connect_to_disconnect() {
    let Some(mut lab) = Lab::start(3).await else { return };
    lab.knot.update("add demo 300 A 192.0.2.9\nadd *.demo 300 CNAME cdn.test.");
    let before = lab.knot.records("");
    let refused = connect(&lab.cluster, &lab.knot, "--yes");
    assert!(
        refused.code == Some(1)
            && refused.stderr.contains("A 192.0.2.9")
            && refused.stderr.contains("CNAME cdn.test"),
        "{refused:?}"
    );
    let replace = "--replace demo.test --replace *.demo.test";
    assert!(
        connect(&lab.cluster, &lab.knot, &format!("--dry-run {replace}"))
            .stdout
            .contains("add *.demo.test A")
    );
    assert_eq!(lab.knot.records(""), before);
    assert!(lab.connect(replace, &[0, 1, 2]).await.contains("remove demo.test A 192.0.2.9"));
    let empty_answer = watch_name(lab.knot.address, "wiki.demo.test");
    let status = ctl(&lab.cluster, "status");
    assert!((status.stdout + &status.stderr).contains("failover of demo.test takes up to 76 s"));

    ctl_ok(&lab.cluster, "org create lab");
    ctl_ok(&lab.cluster, "keyring rotate");
    ctl_ok(&lab.cluster, "node drain n2");
    lab.expect(5, &[0, 2]).await;
    ctl_ok(&lab.cluster, "node undrain n2");
    lab.expect(5, &[0, 1, 2]).await;
    let lost = leader(&lab.cluster).await;
    lab.cluster.nodes[lost].kill();
    lab.expect(20, &[(lost + 1) % 3, (lost + 2) % 3]).await;

    let outputs =
        ["dns provider list -o json", "export", "events", "dns provider disconnect demo.test --yes"]
            .map(|line| ctl_ok(&lab.cluster, line));
    lab.expect(1, &[0, 1, 2]).await;
    assert!(lab.knot.records(MARKER).is_empty() && !empty_answer.is_finished());
    let logs = lab.cluster.nodes[..3].iter().map(|node| std::fs::read_to_string(node.log()).expect("read"));
    assert!(!logs.chain(outputs).any(|text| text.contains(SECRET)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_connects_its_zone_and_is_restored() {
    let Some(mut lab) = Lab::start(1).await else { return };
    a_key_for_certificates_is_refused_and_a_record_that_hides_a_name_is_reported(&lab).await;
    a_restored_copy_writes_only_after_resume_and_then_the_original_stops(&mut lab).await;
}

/// Needs a zone that is connected.
async fn a_restored_copy_writes_only_after_resume_and_then_the_original_stops(lab: &mut Lab) {
    let client = lab.cluster.nodes[0].client().with_deadline(hosts::TIMEOUT);
    let request = serde_json::json!({ "driver": "link" });
    let _: serde_json::Value = client.put("/floating-address/2001:db8::50", &request).await.expect("added");
    let backup = hosts::back_up(&lab.cluster.nodes[0].client().with_deadline(hosts::TIMEOUT)).await;
    let file = lab.cluster.nodes[0].state_dir().join("backups").join(backup.name);
    let before = lab.knot.records("");
    lab.cluster.nodes[0].kill();
    let (is_restored, output) =
        hosts::restore_on_second_host(&mut lab.cluster, &file, &lab.recovery_key).await;
    assert!(is_restored, "{output}");
    wait_for_problem(&lab.cluster.nodes[1], "is paused").await;
    assert_eq!(lab.knot.records(""), before);
    let checked = ctl(&lab.cluster, "dns check demo.test");
    assert!(
        checked.stdout.contains("and the DNS provider of demo.test with `pangolinctl resume`"),
        "{checked:?}"
    );
    let advice = checked.stdout + &ctl(&lab.cluster, "status").stdout;
    assert!(!advice.contains("replace th") && !advice.contains("At your DNS provider"), "{advice}");
    // The floating address fails its test, because no interface has its network.
    let resumed = ctl(&lab.cluster, "resume --yes");
    let expected =
        ["resumed the DNS provider of demo.test; failed to resume the floating address", "no interface"];
    assert!(
        resumed.code == Some(1) && expected.iter().all(|text| resumed.stderr.contains(text)),
        "{resumed:?}"
    );
    lab.expect(5, &[1]).await;

    let before = lab.knot.records("");
    lab.cluster.nodes[0].start_ready().await.expect("the original starts");
    assert_eq!(wait_for_problem(&lab.cluster.nodes[0], "another cluster").await.severity, Severity::Critical);
    assert!(ctl_ok(&lab.cluster, "dns provider disconnect demo.test --yes").contains("another cluster"));
    assert_eq!(lab.knot.records(""), before);
}

async fn a_key_for_certificates_is_refused_and_a_record_that_hides_a_name_is_reported(lab: &Lab) {
    let refused = connect(&lab.cluster, &DnsProcess::knot("", "    update-type: TXT\n"), "--dry-run");
    assert!(refused.stderr.contains("refuses the token"), "{refused:?}");

    let without_aliases = DnsProcess::knot("*.demo CNAME cdn.test.", "    update-type: [A, AAAA, TXT]\n");
    let refused = connect(&lab.cluster, &without_aliases, "--dry-run --replace *.demo.test");
    assert!(refused.stderr.contains("allow the key to change CNAME"), "{refused:?}");

    lab.knot.update("add wiki.demo 60 TXT note");
    lab.connect("", &[0]).await;
    for line in ["org create lab", "domain create demo.test", "resource create wiki.demo.test --public"] {
        ctl_ok(&lab.cluster, line);
    }
    let is_reported = || ctl(&lab.cluster, "problems").stdout.contains("a DNS record hides wiki.demo.test");
    within(30, "the problem", is_reported).await;
    let why = ctl(&lab.cluster, "why wiki.demo.test --verbose").stdout;
    assert!(!why.contains("DNS answers 127."), "{why}");
    lab.knot.update("del wiki.demo TXT");
    within(30, "its end", || !is_reported()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for minutes"]
async fn answers_from_before_a_move_cause_no_problem() {
    let Some(mut lab) = Lab::start(1).await else { return };
    lab.connect("", &[0]).await;
    ctl_ok(&lab.cluster, "org create lab");
    ctl_ok(&lab.cluster, "domain create demo.test");
    (0..30).for_each(|n| drop(ctl_ok(&lab.cluster, &format!("resource create a{n}.demo.test --public"))));
    // Then each name has had its turn.
    sleep(Duration::from_secs(70)).await;
    lab.cluster.join(1).await.expect("joined");
    lab.expect(10, &[0, 1]).await;
    let is_current = || !ctl_ok(&lab.cluster, "what-if n1 -o json").contains("lead only to");
    within(5, "what-if knows the new address", is_current).await;
    for line in ["node promote n2", "leader transfer --to n2"] {
        within(60, line, || ctl(&lab.cluster, line).success).await;
    }
    ctl_ok(&lab.cluster, "node remove n1 --yes");
    lab.cluster.nodes[0].kill();
    for _ in 0..60 {
        let problems = ctl(&lab.cluster, "problems").stdout;
        assert!(!problems.contains("hides") && !problems.contains("other hosts"), "{problems}");
        sleep(Duration::from_secs(1)).await;
    }
    lab.expect(1, &[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for minutes"]
async fn outages_new_members_and_changes_of_others_lead_to_the_right_records() {
    let Some(mut lab) = Lab::start(3).await else { return };
    lab.connect("", &[0, 1, 2]).await;
    let first = leader(&lab.cluster).await;
    let empty_answer = watch_name(lab.knot.address, "wiki.demo.test");
    let [second, third] = [1, 2].map(|offset| (first + offset) % 3);
    let marker = lab.knot.records(MARKER);
    lab.cluster.nodes[third].kill();
    sleep(Duration::from_secs(5)).await;
    lab.cluster.nodes[third].start_ready().await.expect("it runs");
    sleep(Duration::from_secs(30)).await;
    assert_eq!(lab.knot.records(MARKER), marker, "a restart causes no write");
    for (lost, other) in [(second, first), (first, second)] {
        lab.cluster.nodes[lost].kill();
        lab.expect(20, &[other, third]).await;
        lab.cluster.nodes[lost].start_ready().await.expect("it runs");
        lab.expect(75, &[0, 1, 2]).await;
    }

    lab.cluster.join(3).await.expect("joined");
    lab.expect(5, &[0, 1, 2, 3]).await;
    lab.cluster.nodes[3].terminate(START_TIMEOUT).expect("it stops");
    lab.cluster.nodes[3].address = lab.cluster.nodes[4].address;
    lab.cluster.nodes[3].write_config(&lab.cluster.options).expect("written");
    lab.cluster.nodes[3].start_ready().await.expect("it runs");
    lab.expect(5, &[0, 1, 2, 4]).await;
    ctl_ok(&lab.cluster, "node remove n4 --yes");
    lab.expect(5, &[0, 1, 2]).await;

    // The reads that follow a new term are over by then.
    sleep(Duration::from_secs(50)).await;
    lab.knot.update(&format!("del *.demo A {}\nadd demo 60 A 192.0.2.9", lab.cluster.nodes[0].address));
    lab.expect(30, &[0, 1, 2]).await;
    wait_for_problem(&lab.cluster.nodes[0], "demo.test A 192.0.2.9").await;
    assert_eq!(lab.knot.records("192.0.2.9").len(), 1);

    let last = leader(&lab.cluster).await;
    let before = lab.knot.records("");
    [1, 2].into_iter().for_each(|offset| lab.cluster.nodes[(last + offset) % 3].kill());
    sleep(Duration::from_secs(20)).await;
    assert_eq!(lab.knot.records(""), before, "a node without a majority sends no write");
    assert!(!empty_answer.is_finished());
}
