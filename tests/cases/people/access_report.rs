//! An auditor asks who could open an application at an earlier time.

use pangolin_wire::{AccessReport, Moment};
use serde_json::{Value, json};

use crate::hosts::{TIMEOUT, back_up, pangolinctl, shared};

const HOST: &str = "payroll.audited.test";
const SAM: &str = "sam@audited.example";

#[tokio::test]
async fn a_role_that_was_removed_is_in_the_report_and_explains_the_past() {
    let cluster = &shared("audited").await;
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    // A new cluster might not have its first backup yet.
    back_up(&client).await;
    let resource = json!({ "name": "Payroll", "fullDomain": HOST, "access": "public" });
    let _: Value = client.put(&cluster.org_path("resource"), &resource).await.expect("a resource");
    let run = |words: &[&str]| cluster.ctl(0, words).ok(&words.join(" ")).expect("success");
    run(&["role", "create", "hr"]);
    run(&["access", "set", HOST, "--role", "hr"]);
    pangolinctl(cluster, 0, &["user", "create", SAM]).ok("user create").expect("a user");
    run(&["user", "assign", SAM, "--role", "hr", "--message", "=HR-12\u{1b}[2J"]);
    run(&["user", "assign", SAM, "--no-roles", "--message", "left the team"]);

    let report = |options: &[&str]| run(&[&["access", "report", HOST, "--user", SAM], options].concat());
    let found: AccessReport = serde_json::from_str(&report(&["-o", "json"]).stdout).expect("a report");
    let periods = Vec::from_iter(found.periods.iter().filter(|period| period.who.is_some()));
    let [period] = periods[..] else { panic!("{found:?}") };
    let until = period.until.expect("an end");

    let explain = |at: &str| {
        cluster.ctl(0, &["access", "explain", HOST, "--as", SAM, "--from", "192.0.2.1", "--at", at])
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

    let later = report(&["--since", &until.to_string()]).stdout;
    assert!(later.contains(&format!("No grant in this period names {SAM}.")), "{later}");
}
