//! Temporary changes end on time at real nodes: after faults and restores, and without any action.

mod entrance;
mod faults;
mod restores;

use std::time::Duration;

use http::Method;
use pangolin_host::clock::now;
use pangolin_wire::{Client, DeadlineInfo, DeadlineList};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::{
    cases::accounts::Lab,
    hosts::{shared, wait_for, wait_until_served},
};

/// A time that no test reaches.
pub(crate) const HOUR: Duration = Duration::from_secs(3600);

/// A request that changes settings.
struct Change {
    method: Method,
    path: String,
    body: Value,
}

impl Change {
    fn post(path: String, body: Value) -> Self {
        Self { method: Method::POST, path, body }
    }

    /// Sends the change with a deadline, and returns that.
    async fn send(&self, client: &Client, after: Duration) -> DeadlineInfo {
        let temporary = client.reverting_after(after);
        let sent = temporary.send(self.method.clone(), &self.path, Some(self.body.clone()), Uuid::new_v4());
        let response = sent.await.unwrap_or_else(|error| panic!("{}: {error}", self.path));
        response.deadline.expect("the response repeats the deadline")
    }
}

/// Moves a deadline, for a test that can't know how long its preparation takes.
pub(crate) async fn move_deadline(client: &Client, deadline: &DeadlineInfo, after: &str) -> DeadlineInfo {
    let path = format!("/deadline/{}", deadline.deadline_id);
    client.post(&path, &json!({ "revertAfter": after })).await.expect("another deadline")
}

/// Waits until the leader has reverted a change, which must have no conflicts.
pub(crate) async fn wait_for_revert(client: &Client, deadline: &DeadlineInfo) {
    let reverted = wait_for("the revert", || async {
        let list: DeadlineList = client.get("/deadlines?ended=true").await.ok()?;
        let mut all = list.deadlines.into_iter();
        all.find(|known| known.deadline_id == deadline.deadline_id && known.state == DeadlineInfo::REVERTED)
    })
    .await;
    assert!(reverted.conflicts.is_empty(), "{reverted:?}");
}

/// Creates a protected resource of the organisation `demo`, and returns its path in the API.
pub(crate) async fn create_resource(client: &Client, host: &str) -> String {
    let resource: Value = client
        .put("/org/demo/resource", &json!({ "access": "public", "fullDomain": host }))
        .await
        .expect("a resource");
    let path = format!("/resource/{}", resource["resourceId"]);
    let protected = json!({ "access": "protected" });
    let _: Value = client.post(&format!("{path}/access"), &protected).await.expect("protected");
    path
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rule_that_locks_the_only_administrator_out_ends_without_any_action() {
    let cluster = shared("lockout").await;
    let mut lab = Lab::shared(&cluster).await;
    let roles: Value = lab.client.get(&cluster.org_path("roles")).await.expect("roles");
    let roles = roles["roles"].as_array().expect("a list");
    let role = roles.iter().find(|role| role["isAdmin"] == true).expect("the role of administrators");
    let member = cluster.org_path(&format!("user/{}", lab.user.user_id));
    let assignment = json!({ "roleIds": [role["roleId"]] });
    let _: Value = lab.client.post(&member, &assignment).await.expect("an administrator");
    lab.set_password("correct-horse").await;
    let url = format!("{}/", lab.service);
    lab.browser.expect_at_each_node(&url, |page| page.text.contains("hello from")).await;

    let path = format!("/resource/{}/access", lab.resource.resource_id);
    let before: Value = lab.client.get(&path).await.expect("the access");
    let rule = Change::post(path, json!({ "rules": { "1": "deny net 127.0.0.0/8" } }));
    let deadline = rule.send(&lab.client, Duration::from_secs(5)).await;
    assert!(!deadline.reopens.is_empty(), "the response announces the access that returns: {deadline:?}");
    // A busy host can reach the deadline before the response.
    lab.browser.expect_at_each_node(&url, |page| page.status == 403 || now() >= deadline.until.0).await;

    wait_for_revert(&lab.client, &deadline).await;
    wait_until_served(&lab.client).await;
    lab.browser.expect_at_each_node(&url, |page| page.text.contains("hello from")).await;
    assert_eq!(lab.client.get::<Value>(&rule.path).await.expect("the access"), before);
}
