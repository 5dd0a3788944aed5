//! After random changes, `access explain --at` and the access report repeat what a real node has answered at each revision.

mod command;

use std::time::Duration;

use http::Method;
use pangolin_chaos::site::Site;
use pangolin_core::{Revision, UserId, explain::access_report::GrantKind};
use pangolin_wire::{
    AccessDecision, AccessExplanation, AccessPeriod, AccessReport, Client, ClientError, ClientResponse,
    EventPage, Moment, User,
};
use rand::{
    RngExt as _, SeedableRng as _,
    rngs::StdRng,
    seq::{IndexedRandom as _, SliceRandom as _},
};
use serde_json::{Value, json};
use tokio::time::sleep;
use uuid::Uuid;

use super::tenants::key_client;
use crate::{
    deadlines::{HOUR, create_resource, move_deadline, wait_for_revert},
    hosts::{TIMEOUT, back_up, start_first_node},
};

const PEOPLE: [&str; 3] = ["ada@example.com", "bob@example.com", "eve@example.com"];
/// Administers the cluster, and is never a member of the organisation.
const ADMINISTRATOR: &str = "root@example.com";

#[derive(Clone, Copy, Debug)]
enum Step {
    Membership,
    Departure,
    Suspension,
    Administration,
    Audience,
    Public,
    Disabled,
    Token,
    Revocation,
    Deadline,
    Undo,
    Restore,
    Backup,
}

/// How often each step occurs. Only their order and their details are random, so that each seed has all of them.
const STEPS: [(Step, usize); 13] = [
    (Step::Membership, 6),
    (Step::Departure, 2),
    (Step::Suspension, 3),
    (Step::Administration, 2),
    (Step::Audience, 5),
    (Step::Public, 1),
    (Step::Disabled, 1),
    (Step::Token, 2),
    (Step::Revocation, 1),
    (Step::Deadline, 1),
    (Step::Undo, 1),
    (Step::Restore, 1),
    (Step::Backup, 3),
];

#[derive(Clone, Debug)]
enum Visitor {
    Person(&'static str),
    Token(String),
}

impl Visitor {
    fn query(&self) -> String {
        match self {
            Self::Person(email) => format!("as={email}"),
            Self::Token(id) => format!("key={id}"),
        }
    }

    fn can_use(&self, period: &AccessPeriod) -> bool {
        match self {
            _ if period.grant == GrantKind::Public => true,
            Self::Person(email) => period.who.as_deref() == Some(*email),
            Self::Token(id) => period.id.as_ref() == Some(id),
        }
    }
}

/// What the node has answered while the revision with this time was its latest.
#[derive(Debug)]
struct Answer {
    at: Moment,
    visitor: Visitor,
    result: AccessDecision,
}

struct Trial {
    client: Client,
    random: StdRng,
    /// The path of the application in the API.
    resource: String,
    people: Vec<UserId>,
    role: Value,
    /// The application is protected in this backup.
    first_backup: Revision,
    tokens: Vec<String>,
    answers: Vec<Answer>,
}

impl Trial {
    async fn new(client: Client, seed: u64) -> Self {
        // The archive begins with a backup, and the first automatic one might not exist yet.
        back_up(&client).await;
        let resource = create_resource(&client, "wiki.demo.test").await;
        let role: Value = client.put("/org/demo/role", &json!({ "name": "editors" })).await.expect("a role");
        let administrator = json!({ "email": ADMINISTRATOR, "name": "Root", "administrator": true });
        let _: User = client.put("/user", &administrator).await.expect("an administrator");
        let mut people = Vec::new();
        for email in PEOPLE {
            let user: User =
                client.put("/user", &json!({ "email": email, "name": email })).await.expect("a user");
            people.push(user.user_id);
        }
        Self {
            first_backup: back_up(&client).await.revision,
            client,
            random: StdRng::seed_from_u64(seed),
            resource,
            people,
            role: role["roleId"].clone(),
            tokens: Vec::new(),
            answers: Vec::new(),
        }
    }

    async fn explain(&self, query: &str) -> AccessExplanation {
        let path = format!("{}/access/explain?from=192.0.2.1&{query}", self.resource);
        self.client.get(&path).await.unwrap_or_else(|error| panic!("{path}: {error}"))
    }

    /// Records the answers for all visitors. No access ends meanwhile, because no deadline is near.
    async fn record(&mut self) {
        let page: EventPage = self.client.get("/events?limit=1").await.expect("events");
        let at = page.events.last().expect("the latest change").at;
        let tokens = self.tokens.iter().cloned().map(Visitor::Token);
        let visitors: Vec<Visitor> = PEOPLE.into_iter().map(Visitor::Person).chain(tokens).collect();
        for visitor in visitors {
            let result = self.explain(&visitor.query()).await.result;
            self.answers.push(Answer { at, visitor, result });
        }
        // The next change must have another millisecond.
        sleep(Duration::from_millis(2)).await;
    }

    async fn change(&mut self, method: Method, path: &str, body: Option<Value>) -> ClientResponse {
        let sent = self.client.send(method, path, body.clone(), Uuid::new_v4()).await;
        let response = sent.unwrap_or_else(|error| panic!("{path} {body:?}: {error}"));
        self.record().await;
        response
    }

    async fn post(&mut self, path: &str, body: Value) -> ClientResponse {
        self.change(Method::POST, path, Some(body)).await
    }

    async fn set_access(&mut self, body: Value) -> ClientResponse {
        self.post(&format!("{}/access", self.resource), body).await
    }

    /// Deletes an object, unless it is missing.
    async fn delete(&mut self, path: &str) {
        match self.client.delete(path).await {
            Ok(()) => self.record().await,
            Err(ClientError::Refused(failure)) if failure.status == 404 => {}
            Err(error) => panic!("{path}: {error}"),
        }
    }

    fn random_roles(&mut self) -> Value {
        if self.random.random_bool(0.6) { json!([self.role]) } else { json!([]) }
    }

    async fn admit_members(&mut self, members: bool) -> ClientResponse {
        let users: Vec<&str> = PEOPLE.into_iter().filter(|_| self.random.random_bool(0.3)).collect();
        let audience = json!({ "members": members, "users": users, "roleIds": self.random_roles() });
        self.set_access(json!({ "access": "protected", "signIn": audience })).await
    }

    async fn run(&mut self, step: Step) {
        let user = *self.people.choose(&mut self.random).expect("people");
        let is_on = self.random.random_bool(0.5);
        let resource = self.resource.clone();
        match step {
            Step::Membership => {
                let roles = self.random_roles();
                self.post(&format!("/org/demo/user/{user}"), json!({ "roleIds": roles })).await;
            }
            Step::Departure => self.delete(&format!("/org/demo/user/{user}")).await,
            Step::Suspension => {
                let verb = if is_on { "suspend" } else { "resume" };
                self.change(Method::POST, &format!("/user/{user}/{verb}"), None).await;
            }
            Step::Administration => {
                self.post(&format!("/user/{user}"), json!({ "administrator": is_on })).await;
            }
            Step::Audience => {
                self.admit_members(is_on).await;
            }
            Step::Public => {
                self.set_access(json!({ "access": "public" })).await;
            }
            Step::Disabled => {
                for is_enabled in [false, true] {
                    self.post(&resource, json!({ "enabled": is_enabled })).await;
                }
            }
            Step::Token => {
                self.set_access(json!({ "access": "protected" })).await;
                let path = format!("{resource}/access-key");
                let created: Value =
                    self.client.put(&path, &json!({ "kind": "token" })).await.expect("a token");
                self.tokens.push(created["accessKeyId"].as_str().expect("its ID").to_owned());
                self.record().await;
            }
            Step::Revocation => {
                if let Some(id) = self.tokens.choose(&mut self.random).cloned() {
                    self.delete(&format!("/access-key/{id}")).await;
                }
            }
            Step::Deadline => self.publish_until_deadline().await,
            Step::Undo => {
                self.admit_members(true).await;
                let revision = self.admit_members(false).await.undo.expect("a change");
                self.post("/cluster/undo", json!({ "revision": revision.to_string() })).await;
            }
            Step::Restore => {
                self.set_access(json!({ "access": "public" })).await;
                self.post("/cluster/restore", json!({ "at": self.first_backup.to_string() })).await;
            }
            Step::Backup => {
                back_up(&self.client).await;
            }
        }
    }

    async fn publish_until_deadline(&mut self) {
        self.admit_members(true).await;
        let path = format!("{}/access", self.resource);
        let temporary = self.client.reverting_after(HOUR);
        let sent =
            temporary.send(Method::POST, &path, Some(json!({ "access": "public" })), Uuid::new_v4()).await;
        let deadline = sent.expect("a temporary change").deadline.expect("its deadline");
        self.record().await;
        move_deadline(&self.client, &deadline, "1s").await;
        wait_for_revert(&self.client, &deadline).await;
        self.record().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_past_is_explained_and_reported_as_it_was_answered() {
    let seed = std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    // A restore would affect other tests.
    let (cluster, _) = start_first_node(1).await;
    Site::create_org(&cluster).await.expect("an organisation and a domain");
    let mut trial = Trial::new(cluster.nodes[0].client().with_deadline(TIMEOUT), seed).await;
    let mut steps: Vec<Step> =
        STEPS.into_iter().flat_map(|(step, count)| std::iter::repeat_n(step, count)).collect();
    steps.shuffle(&mut trial.random);
    trial.record().await;
    for step in steps {
        Box::pin(trial.run(step)).await;
    }
    // This is also a later revision, so that all answers below come from the archive.
    let key = json!({ "name": "auditor", "scope": { "org": "demo" }, "readOnly": true });
    let auditor = key_client(&cluster, &key).await.with_deadline(TIMEOUT);

    let path = format!("{}/access/report", trial.resource);
    let report: AccessReport = trial.client.get(&path).await.expect("a report");
    for answer @ Answer { at, visitor, result } in &trial.answers {
        let explained = trial.explain(&format!("{}&at={}", visitor.query(), at.0)).await;
        assert_eq!(explained.result, *result, "seed {seed}: {answer:?}, {explained:?}");
        let is_current =
            |period: &AccessPeriod| period.from.0 <= at.0 && period.until.is_none_or(|until| at.0 < until.0);
        let is_reported = report.periods.iter().any(|period| is_current(period) && visitor.can_use(period));
        assert_eq!(is_reported, *result == AccessDecision::Allow, "seed {seed}: {answer:?}, {report:#?}");
    }
    for result in [AccessDecision::Allow, AccessDecision::Deny] {
        assert!(trial.answers.iter().any(|answer| answer.result == result), "no answer was {result:?}");
    }
    let start = trial.answers[0].at;
    for period in report.periods.iter().filter(|period| period.from.0 > start.0) {
        assert!(period.given.is_some() && !period.began_earlier, "seed {seed}: {period:?}");
    }

    let limited: AccessReport = auditor.get(&path).await.expect("the report of the organisation");
    assert!(format!("{report:?}").contains(ADMINISTRATOR), "{report:#?}");
    assert!(!format!("{limited:?}").contains(ADMINISTRATOR), "{limited:#?}");
    let is_administrator = |period: &&AccessPeriod| period.grant == GrantKind::Administrator;
    let (administrators, others): (Vec<_>, Vec<_>) = limited.periods.iter().partition(is_administrator);
    assert!(
        !administrators.is_empty() && administrators.iter().all(|period| period.who.is_none()),
        "{limited:#?}"
    );
    let outline = |period: &AccessPeriod| {
        (period.grant, period.who.clone(), period.from.0, period.until.map(|it| it.0))
    };
    assert_eq!(
        Vec::from_iter(others.into_iter().map(outline)),
        Vec::from_iter(report.periods.iter().filter(|period| !is_administrator(period)).map(outline))
    );
}
