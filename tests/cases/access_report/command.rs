//! An auditor asks who could open an application at an earlier time.

use pangolin_chaos::site::Site;
use pangolin_wire::{AccessReport, Moment};
use serde_json::{Value, json};

use crate::hosts::{TIMEOUT, back_up, pangolinctl, start_first_node, wait_for};

const HOST: &str = "payroll.demo.test";
const SAM: &str = "sam@audited.example";

#[tokio::test]
async fn a_role_that_was_removed_is_in_the_report_and_explains_the_past() {
    // On the shared cluster, each question would replay the changes of all other tests.
    let cluster = &start_first_node(1).await.0;
    Site::create_org(cluster).await.expect("an organisation and a domain");
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    // A new cluster might not have its first backup yet.
    back_up(&client).await;
    let resource = json!({ "name": "Payroll", "fullDomain": HOST, "access": "public" });
    let _: Value = client.put("/org/demo/resource", &resource).await.expect("a resource");
    let run = |words: &[&str]| pangolinctl(cluster, 0, words).ok(&words.join(" ")).expect("success");
    run(&["role", "create", "hr"]);
    run(&["access", "set", HOST, "--role", "hr"]);
    run(&["user", "create", SAM]);
    run(&["user", "assign", SAM, "--role", "hr", "--message", "=HR-12\u{1b}[2J"]);
    run(&["user", "assign", SAM, "--no-roles", "--message", "left the team"]);

    let report = |options: &[&str]| run(&[&["access", "report", HOST, "--user", SAM], options].concat());
    let found: AccessReport = serde_json::from_str(&report(&["-o", "json"]).stdout).expect("a report");
    let periods = Vec::from_iter(found.periods.iter().filter(|period| period.who.is_some()));
    let [period] = periods[..] else { panic!("{found:?}") };
    let until = period.until.expect("an end");

    let explain = |at: &str| {
        pangolinctl(cluster, 0, &["access", "explain", HOST, "--as", SAM, "--from", "192.0.2.1", "--at", at])
    };
    let answer = |at: Moment| explain(&at.to_string()).ok("explain").expect("an answer").stdout;
    assert!(answer(period.from).contains("has access"), "{period:?}");
    assert!(answer(until).contains("has no access"), "{period:?}");
    let too_early = explain("2020-01-01");
    assert!(!too_early.success && too_early.stderr.contains("earliest time"), "{}", too_early.stderr);

    let table = report(&[]).stdout;
    let row = table.lines().find(|line| line.starts_with(SAM)).expect("a row");
    assert!(row.contains("role hr") && row.ends_with("[2J; end: left the team"), "{table}");
    assert!(table.contains("The log of this node reaches back to") && !table.contains('\u{1b}'), "{table}");

    let file = report(&["--csv"]).stdout;
    assert!(file.starts_with("\u{feff}application,who,grant,") && file.ends_with("\"\r\n"), "{file:?}");
    let row = file.lines().find(|line| line.contains(SAM)).expect("a row");
    assert!(row.contains(&format!(r#","{}","false","{until}","#, period.from)), "{row}");
    assert!(row.contains(r#","'=HR-12 [2J","#), "{row}");

    let last = format!("_{}", back_up(&client).await.revision);
    let facts = cluster.nodes[0].state_dir().join("history/access");
    wait_for("the facts up to the backup", || async {
        let mut files = std::fs::read_dir(&facts).ok()?.flatten();
        files.any(|file| file.file_name().to_string_lossy().ends_with(&last)).then_some(())
    })
    .await;
    assert_eq!(
        report(&[]).stdout.lines().find(|line| line.starts_with(SAM)),
        table.lines().find(|line| line.starts_with(SAM))
    );

    let later = report(&["--since", &until.to_string()]).stdout;
    assert!(later.contains(&format!("No grant in this period names {SAM}.")), "{later}");
}
