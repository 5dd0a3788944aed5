//! Measures an access report over 100,000 changes of a company: `cargo bench -p pangolin-core`.
//!
//! It times the replay of the log that a node runs after each hourly backup, and then the report from the stored facts. It omits
//! reading the files.

#![expect(clippy::disallowed_methods, clippy::print_stdout, reason = "this program prints durations")]

use std::time::{Duration, Instant};

use pangolin_core::{
    Actor, Body, Cause, ClusterState, Command, Fence, RequestId, ResourceId, RoleId, UserId,
    explain::access_report::{AccessRecorder, ApplicationIdentity, FactReader},
    model::{
        Key, Kind,
        access::{AccessChange, AccessKey, AccessKeyKind, AccountChange, Session},
        record::Digest,
    },
    samples,
    values::{ClientId, SessionId, codec},
};
use pangolin_test_states::full::{add_key, find, small_cluster};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

const PEOPLE: usize = 500;
const ROLES: usize = 20;
const APPLICATIONS: usize = 200;
const CHANGES: usize = 100_000;
/// With this time between them, the changes fill a year.
const INTERVAL: Duration = Duration::from_secs(315);
const CHANGES_PER_HOUR: usize = 12;
const SESSION_LIFETIME: Duration = Duration::from_hours(12);
const TOKEN_LIFETIME: Duration = Duration::from_hours(30 * 24);

/// A company, and the encoded log of its changes.
struct Company {
    state: ClusterState,
    pipeline: Actor,
    people: Vec<UserId>,
    roles: Vec<RoleId>,
    /// The report is about the first one.
    applications: Vec<ResourceId>,
    log: Vec<Vec<u8>>,
    /// Number of random choices so far.
    choices: u64,
}

impl Company {
    fn new() -> Self {
        let mut state = small_cluster();
        let mut company = Self {
            pipeline: add_key(&mut state, "PIPELINEKEY0001", &json!({})),
            state,
            people: Vec::new(),
            roles: Vec::new(),
            applications: Vec::new(),
            log: Vec::new(),
            choices: 0,
        };
        for number in 0..ROLES {
            company.create(Kind::Role, &json!({ "orgId": "acme", "name": format!("team-{number}") }));
            company.roles.extend(company.state.roles().keys().next_back());
        }
        for number in 0..PEOPLE {
            let email = format!("person-{number}@example.com");
            let roles = company.choose_roles(2);
            company.create(
                Kind::User,
                &json!({ "email": email, "name": email, "memberships": { "acme": roles } }),
            );
            let user = company.state.user_with_email(&email).expect("created").id;
            let password = AccountChange::PasswordSet { user, password: "$argon2id$hash".into(), keep: None };
            company.apply_as_pipeline("PUT /api/v1/user", Body::Account(Box::new(password)));
            company.people.push(user);
        }
        let domain = find(&company.state, Kind::Domain, "demo.test").id();
        for number in 0..APPLICATIONS {
            let name = format!("app-{number}");
            let settings = json!({
                "orgId": "acme", "niceId": name, "name": name, "domainId": domain, "fullDomain": format!("{name}.demo.test"),
                "access": { "signIn": { "roles": company.choose_roles(3) }, "rules": ["10 deny path /admin/*"] },
            });
            company.create(Kind::Resource, &settings);
            company.applications.extend(company.state.resources().keys().next_back());
        }
        company.log.clear();
        company
    }

    /// Returns the same numbers in each run.
    fn below(&mut self, limit: usize) -> usize {
        self.choices += 1;
        let hash = Sha256::digest(self.choices.to_be_bytes());
        usize::from(u16::from_be_bytes([hash[0], hash[1]])) % limit
    }

    fn choose_roles(&mut self, count: usize) -> Vec<RoleId> {
        let first = self.below(ROLES);
        (first..first + count).map(|position| self.roles[position % ROLES]).collect()
    }

    fn apply(&mut self, cause: Cause, body: Body) {
        let index = self.state.revision().index + 1;
        let request = Some(RequestId { client: ClientId([1; 16]), serial: index });
        let command = Command { request, at: self.state.time() + INTERVAL, cause, fence: Fence::None, body };
        if let Err(refusal) = self.state.apply(index, &command).into_result() {
            panic!("{command}: {refusal}");
        }
        self.log.push(codec::encode(&command).expect("encoded"));
    }

    fn apply_as_pipeline(&mut self, request: &str, body: Body) {
        let message = Some(format!("Update the access settings (commit {:07x})", self.choices));
        self.apply(Cause { message, ..Cause::new(self.pipeline.clone(), request) }, body);
    }

    fn create(&mut self, kind: Kind, settings: &Value) {
        self.apply_as_pipeline("POST /api/v1/manifest", samples::create(kind, settings));
    }

    fn update(&mut self, key: Key, pointer: &str, value: Value) {
        let mut settings = self.state.spec(&key).expect("it exists").to_json();
        *settings.pointer_mut(pointer).expect("a field") = value;
        self.apply_as_pipeline("POST /api/v1/manifest", samples::put(&self.state, key, &settings));
    }

    fn sign_in(&mut self, user: UserId) {
        let id = SessionId(u128::from(self.choices).to_be_bytes());
        let created = self.state.time() + INTERVAL;
        let until = created + SESSION_LIFETIME;
        let device = "Firefox on Linux".to_owned();
        let session = Session { secret: Digest([7; 32]), created, until, factors: 1, device };
        let opened = AccountChange::SessionOpened { user, id, session, second_factor: None };
        self.apply(
            Cause::new(Actor::User(user), "signed in with a password"),
            Body::Account(Box::new(opened)),
        );
    }

    fn create_token(&mut self, resource: ResourceId) {
        let key = Box::new(AccessKey {
            resource,
            kind: AccessKeyKind::Token,
            name: "monitoring".to_owned(),
            secret: Digest([7; 32]),
            created: self.state.time(),
            until: Some(self.state.time() + TOKEN_LIFETIME),
            uses_left: None,
        });
        let created = AccessChange::KeyCreated { id: format!("{:015}", self.choices), key };
        let request = format!("PUT /api/v1/resource/{resource}/access-key");
        self.apply_as_pipeline(&request, Body::Access(Box::new(created)));
    }

    fn change(&mut self) {
        let position = self.below(PEOPLE);
        let user = self.people[position];
        let position = self.below(APPLICATIONS);
        let application = self.applications[position];
        match self.below(100) {
            0..40 => self.sign_in(user),
            40..60 => {
                let roles = self.choose_roles(2);
                self.update(Key::User(user), "/memberships/acme", json!(roles));
            }
            60..80 => {
                let roles = self.choose_roles(3);
                self.update(Key::Resource(application), "/access/signIn/roles", json!(roles));
            }
            80..90 => {
                self.update(Key::Resource(application), "/name", json!(format!("App {}", self.choices)))
            }
            _ => self.create_token(application),
        }
    }
}

fn main() {
    let mut company = Company::new();
    let first = company.state.clone();
    for _ in 0..CHANGES {
        company.change();
    }

    let start = Instant::now();
    let mut state = first.clone();
    let mut reader = FactReader::after(&state);
    let mut files = Vec::new();
    for part in company.log.chunks(CHANGES_PER_HOUR) {
        for bytes in part {
            let command: Command = codec::decode(bytes, bytes.len()).expect("decoded");
            state.apply(state.revision().index + 1, &command);
            reader.add(&state, Some(&command));
        }
        files.push(codec::encode(&reader.take()).expect("encoded"));
    }
    let megabytes = files.iter().map(Vec::len).sum::<usize>() / 1_000_000;
    println!("replay of {CHANGES} changes: {:.1?}, for {megabytes} MB of facts", start.elapsed());
    assert!(state == company.state, "the replay has another result");

    let start = Instant::now();
    let application = ApplicationIdentity::of(&first, &first.resources()[&company.applications[0]]);
    let mut recorder = AccessRecorder::new(application, None, state.time(), true);
    recorder.add(&first, None).expect("within the limit");
    for bytes in &files {
        std::hint::black_box(Sha256::digest(bytes));
        recorder.add_facts(codec::decode(bytes, bytes.len()).expect("decoded")).expect("within the limit");
    }
    let rows = recorder.finish().len();
    println!("report with {rows} rows: {:.2?}", start.elapsed());
}
