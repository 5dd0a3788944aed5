//! A file decides who has a role, and so who can open an application.

use pangolin_wire::User;
use serde_json::json;

use crate::hosts::{TIMEOUT, shared};

const ADA: &str = "ada@roster.test";
const SAM: &str = "sam@roster.test";

#[tokio::test]
async fn a_manifest_gives_and_withdraws_a_role_and_skips_a_deleted_person() {
    let cluster = &shared("roster").await;
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    let mut users = Vec::new();
    for email in [ADA, SAM] {
        let user: User =
            client.put("/user", &json!({ "email": email, "name": email })).await.expect("a user");
        let member = cluster.org_path(&format!("user/{}", user.user_id));
        let _: User = client.post(&member, &json!({ "roleIds": [] })).await.expect("a member");
        users.push(user.user_id);
    }
    let ctl = |node: usize, words: &[&str]| {
        let output = cluster.ctl(node, words);
        assert!(output.success, "{words:?}: {}{}", output.stdout, output.stderr);
        output
    };
    let file = cluster.dir().join("roster.yaml");
    let apply = |text: &str| {
        std::fs::write(&file, text).expect("a file");
        let output = ctl(1, &["apply", "-f", file.to_str().expect("a path")]);
        output.stdout + &output.stderr
    };
    let host = cluster.host("payroll");
    let with_people = |people: &str| {
        format!(
            "version: 1\nmanifest: staff\norg: roster\nroles:\n  hr: {{people: [{people}]}}\n\
             resources:\n  payroll: {{host: {host}, access: {{users: [hr]}}}}\n"
        )
    };
    let has_access = |email: &str| {
        ctl(2, &["access", "explain", &host, "--as", email, "--from", "192.0.2.1"])
            .stdout
            .contains("has access")
    };

    let created = apply(&with_people(ADA));
    assert!(created.contains("+ role hr") && created.contains(ADA), "{created}");
    assert!(has_access(ADA) && !has_access(SAM));
    let exported = ctl(0, &["export", "--manifest", "staff"]).stdout;
    assert!(exported.contains(ADA), "{exported}");
    assert!(apply(&exported).contains("no changes"));

    apply(&with_people(SAM));
    assert!(!has_access(ADA) && has_access(SAM));

    client.delete(&format!("/user/{}", users[1])).await.expect("deleted");
    let skipped = apply(&with_people(&format!("{ADA}, {SAM}")));
    assert!(skipped.contains(&format!("no member {SAM:?}")), "{skipped}");
    assert!(has_access(ADA));
}
