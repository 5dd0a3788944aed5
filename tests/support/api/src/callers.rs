//! Users with sessions, API keys, and their requests in this process.

use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt as _, Full};
use pangolin_api::{Caller, Credentials};
use pangolin_core::{
    Body, UserId,
    model::{
        Batch, Key,
        access::{AccountChange, Session, Totp},
        record::Digest,
    },
    samples,
    values::SessionId,
};
use pangolin_test_support::HANG_LIMIT;
use pangolin_wire::{CONFIRM_HEADER, REQUEST_ID_HEADER};
use serde_json::{Value, json};

use crate::server::{Server, TestResponse, all_harms, proposal, repeat_while_unavailable};

/// How a caller authenticates, and the header fields that it sends.
#[derive(Clone, Debug)]
pub struct TestCaller {
    pub credentials: Credentials,
    pub fields: Vec<(&'static str, String)>,
}

impl TestCaller {
    pub fn operator() -> Self {
        Self { credentials: Credentials::LocalOperator("tester".to_owned()), fields: Vec::new() }
    }

    /// Returns a caller who accepts these harms, with commas between them.
    pub fn confirming(&self, harms: &str) -> Self {
        let mut caller = self.clone();
        caller.fields.push((CONFIRM_HEADER, harms.to_owned()));
        caller
    }

    /// Returns a caller who accepts every harm that can be accepted.
    pub fn confirming_all(&self) -> Self {
        self.confirming(&all_harms())
    }

    pub fn with_key(created: &Value) -> Self {
        let bearer = format!("Bearer {}", created["key"].as_str().expect("a key"));
        Self { credentials: Credentials::Bearer, fields: vec![("authorization", bearer)] }
    }

    /// Sends a request such as `GET /orgs`. Null is an empty body. The request is repeated after the responses 503 and 504.
    pub async fn call(&self, server: &Server, line: &str, body: Value) -> TestResponse {
        repeat_while_unavailable(|id| {
            let mut caller = self.clone();
            if let Some(id) = id {
                caller.fields.retain(|(name, _)| !name.eq_ignore_ascii_case(REQUEST_ID_HEADER));
                caller.fields.push((REQUEST_ID_HEADER, id));
            }
            let body = body.clone();
            async move { caller.call_without_repeats(server, line, body).await }
        })
        .await
    }

    /// Like [`Self::call`], but also returns the responses 503 and 504.
    pub async fn call_without_repeats(&self, server: &Server, line: &str, body: Value) -> TestResponse {
        let (method, path) = line.split_once(' ').expect("a method and a path");
        let prefix = if path.starts_with("/v1/") { "" } else { "/api/v1" };
        let request = Request::builder().method(method).uri(format!("{prefix}{path}"));
        let request = self.fields.iter().fold(request, |request, (name, value)| request.header(*name, value));
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let request = request.body(Full::new(Bytes::from(body))).expect("a request");
        let caller = Caller { credentials: self.credentials.clone(), remote: None };
        let (head, body) = server.api.call(request, caller).await.into_parts();
        let body = body.collect().await.expect("a body").to_bytes();
        // The OpenAPI document is long, and has its own test.
        let body = if path == "/openapi.json" { Ok(Value::Null) } else { serde_json::from_slice(&body) };
        TestResponse { status: head.status, headers: head.headers, body: body.expect("JSON") }
    }

    /// Sends a request that succeeds, and returns its data.
    pub async fn ok(&self, server: &Server, line: &str, body: Value) -> Value {
        let mut response = self.call(server, line, body).await;
        assert!(response.status.is_success(), "{line}: {}", response.body);
        response.body["data"].take()
    }
}

impl Server {
    /// Sends a request of an operator that succeeds, and returns its data.
    pub async fn ok(&self, line: &str, body: Value) -> Value {
        TestCaller::operator().ok(self, line, body).await
    }

    /// Like [`Self::ok`], for a change with a harm.
    pub async fn confirmed(&self, line: &str, body: Value) -> Value {
        TestCaller::operator().confirming_all().ok(self, line, body).await
    }

    pub async fn commit(&self, body: Body) {
        let committed = crate::one_node::commit(&self.cluster, proposal(body)).await;
        committed.outcome.into_result().expect("accepted");
        self.cluster.wait_applied(committed.revision, HANG_LIMIT).await.expect("applied");
    }

    /// Creates a user with these settings.
    pub async fn user(&self, name: &str, settings: Value) -> UserId {
        let user =
            self.ok("PUT /user", json!({ "email": format!("{name}@example.com"), "name": name })).await;
        let user = UserId(user["userId"].as_u64().expect("an ID"));
        if settings != json!({}) {
            self.change_user(user, settings).await;
        }
        user
    }

    pub async fn change_user(&self, user: UserId, settings: Value) {
        let state = self.cluster.state();
        let key = Key::User(user);
        let mut batch = Batch::default();
        batch.put(&state, key.clone(), &state.spec(&key).expect("a user").merged(&settings).expect("valid"));
        self.commit(Body::Batch(Box::new(batch))).await;
    }

    /// Returns the ID of the role for the administrators of an organisation.
    pub async fn administrators_of(&self, org: &str) -> Value {
        self.ok(&format!("GET /org/{org}/roles"), Value::Null).await["roles"][0]["roleId"].take()
    }

    /// Opens a session with this number of factors, which began some minutes ago. Other sessions of the user end.
    pub async fn sign_in(&self, user: UserId, factors: u8, minutes: u64) -> TestCaller {
        let now = self.cluster.state().time();
        let id = SessionId(pangolin_wire::random_bytes());
        let session = Session {
            secret: Digest([1; 32]),
            created: pangolin_core::Timestamp(now.0 - minutes * 60_000),
            until: now + Duration::from_secs(3600),
            factors,
            device: String::new(),
        };
        let factor =
            (factors > 1).then(|| (Totp { secret: samples::sealed(), last_step: 0 }, Default::default()));
        for change in [
            AccountChange::PasswordSet { user, password: "$argon2id$hash".to_owned(), keep: None },
            AccountChange::SecondFactorSet { user, factor, session: Some((id, session)) },
        ] {
            self.commit(Body::Account(Box::new(change))).await;
        }
        TestCaller { credentials: Credentials::Session(user, id), fields: Vec::new() }
    }

    /// Creates an API key with these settings.
    pub async fn key(&self, mut settings: Value) -> TestCaller {
        settings["name"] = "key".into();
        TestCaller::with_key(&self.ok("PUT /api-key", settings).await)
    }
}
