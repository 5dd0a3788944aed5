//! After random grants, withdrawals and rules, a real node admits exactly what a reference model admits: for new requests,
//! and for WebSockets and streams that are already open.

mod model;
mod person;

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use model::{Credentials, Dice, Kind, Model, Request, Rule};
use pangolin_chaos::{cluster::Cluster, https::Https, site::Site};
use pangolin_test_support::limit_at_night;
use pangolin_wire::ClientError;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, AsyncWriteExt as _, BufReader, copy, sink},
    net::TcpListener,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::accounts::Lab;
use crate::hosts::{TIMEOUT, browser::origin, test_options, wait_until_served};

const STEPS: usize = 100;
const REQUESTS_PER_STEP: usize = 8;
const OPEN_MAX: usize = 40;
/// The promise is one second. This leaves room for a busy host.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
const PASSWORD: &str = "correct-horse";

/// Reads a header section.
async fn read_head(stream: &mut BufReader<impl AsyncRead + Unpin>) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await.is_ok_and(|length| length > 0) {}
    head
}

/// Answers with the request line that it has received. WebSockets and streams never end.
async fn serve(listener: TcpListener) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(async move {
            let mut stream = BufReader::new(stream);
            let head = read_head(&mut stream).await;
            let start = match () {
                () if head.contains("Upgrade: websocket") => {
                    "101 OK\r\nconnection: upgrade\r\nupgrade: websocket"
                }
                () if head.contains("X-Stream") => "200 OK\r\ntransfer-encoding: chunked",
                () => "200 OK\r\nconnection: close\r\ncontent-length: 0",
            };
            let seen = head.lines().next().unwrap_or_default();
            let _ = stream.write_all(format!("HTTP/1.1 {start}\r\nx-seen: {seen}\r\n\r\n").as_bytes()).await;
            let _ = copy(&mut stream, &mut sink()).await;
        });
    }
}

/// The target that never ends its streams, and the objects that the trials need.
struct Target {
    /// ID of the role `editors`.
    role: Value,
    _server: AbortOnDropHandle<()>,
}

impl Target {
    /// Replaces the target of the lab's resource.
    async fn replace(lab: &Lab) -> Self {
        let client = &lab.client;
        let resource = format!("/resource/{}", lab.resource.resource_id);
        let targets: Value = client.get(&format!("{resource}/targets")).await.expect("targets");
        let target = &targets["targets"][0];
        let listener =
            TcpListener::bind((target["ip"].as_str().expect("an address"), 0)).await.expect("bound");
        let own = json!({ "siteId": target["siteId"], "ip": target["ip"], "port": listener.local_addr().expect("bound").port() });
        let _: Value = client.put(&format!("{resource}/target"), &own).await.expect("a target");
        client.delete(&format!("/target/{}", target["targetId"])).await.expect("deleted");
        let role: Value = client.put("/org/demo/role", &json!({ "name": "editors" })).await.expect("a role");
        let server = AbortOnDropHandle::new(tokio::spawn(serve(listener)));
        Self { role: role["roleId"].clone(), _server: server }
    }
}

struct Trial {
    lab: Lab,
    https: Https,
    node: SocketAddr,
    target: Target,
    model: Model,
    /// The line of a request for all credentials that were granted.
    lines: BTreeMap<Credentials, String>,
    /// IDs of share links and tokens.
    keys: Vec<(Credentials, String)>,
}

impl Trial {
    async fn post(&self, path: &str, body: Value) -> Value {
        self.lab.client.post(path, &body).await.unwrap_or_else(|error| panic!("{path} {body}: {error}"))
    }

    async fn set_access(&self, body: Value) {
        self.post(&format!("/resource/{}/access", self.lab.resource.resource_id), body).await;
    }

    /// Returns the header section of the response, and a task that ends with the connection.
    async fn send(
        &self,
        host: &str,
        start: &str,
        fields: &str,
        body: &str,
    ) -> (String, AbortOnDropHandle<()>) {
        let mut stream = BufReader::new(self.https.connect(self.node, host).await.expect("a connection"));
        let request = format!(
            "{start} HTTP/1.1\r\nhost: {host}\r\ncontent-length: {}\r\n{fields}\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).await.expect("sent");
        let head = timeout(TIMEOUT, read_head(&mut stream)).await.expect("a response");
        let open = tokio::spawn(async move { drop(copy(&mut stream, &mut sink()).await) });
        (head, AbortOnDropHandle::new(open))
    }

    /// Returns the visit cookie from a page of the cluster, as a line of a request.
    async fn cookie(&self, start: &str, form: &str) -> String {
        let host = self.lab.resource.full_domain.as_str();
        let (head, _) = self.send(host, start, &format!("origin: https://{host}\r\n"), form).await;
        let cookie =
            head.split("Set-Cookie: __Host-pangolin_visit=").nth(1).and_then(|rest| rest.split(';').next());
        format!("cookie: __Host-pangolin_visit={}\r\n", cookie.unwrap_or_else(|| panic!("no cookie: {head}")))
    }

    async fn sign_in(&mut self) -> String {
        let Lab { browser, service, user, resource, .. } = &mut self.lab;
        browser.cookies.clear();
        let page = browser.open(&format!("{service}/.pangolin/account?path=/")).await;
        let form = format!("{}&email={}&password={PASSWORD}", page.hidden(), user.email);
        let page = browser.send("POST", &format!("{}/sign-in", origin(&page.url)), &form).await;
        let cookie = browser.cookies[resource.full_domain.as_str()].get("__Host-pangolin_visit");
        format!("cookie: __Host-pangolin_visit={}\r\n", cookie.unwrap_or_else(|| panic!("{page:?}")))
    }

    async fn grant(&mut self, kind: Kind, step: usize) {
        let line = match kind {
            Kind::Pin => {
                let pin = 500_000 + step;
                self.set_access(json!({ "pin": pin.to_string() })).await;
                self.model.withdraw(kind);
                self.cookie("POST /.pangolin/sign-in", &format!("pin={pin}")).await
            }
            Kind::Basic => {
                self.set_access(json!({ "basic": { "ci": format!("password-{step}") } })).await;
                self.model.withdraw(kind);
                // New requests with a former password would use up the attempts.
                self.lines.retain(|(known, _), _| *known != kind);
                format!("authorization: Basic {}\r\n", BASE64_STANDARD.encode(format!("ci:password-{step}")))
            }
            Kind::Session => {
                self.set_access(json!({ "signIn": { "roleIds": [self.target.role] } })).await;
                self.model.is_role_listed = true;
                self.set_role(true).await;
                self.sign_in().await
            }
            _ => {
                self.set_access(json!({ "access": "protected" })).await;
                let path = format!("/resource/{}/access-key", self.lab.resource.resource_id);
                let body = json!({ "kind": if kind == Kind::Link { "link" } else { "token" } });
                let created: Value = self.lab.client.put(&path, &body).await.expect("a key");
                let key = created["key"].as_str().expect("its text");
                self.keys.push(((kind, step), key.split('.').next().expect("an ID").to_owned()));
                match kind {
                    Kind::Link => self.cookie(&format!("GET /.pangolin/link/{key}"), "").await,
                    _ => format!("pangolin-access-token: {key}\r\n"),
                }
            }
        };
        self.model.is_public = false;
        self.model.valid.insert((kind, step));
        self.lines.insert((kind, step), line);
    }

    async fn set_role(&mut self, has_role: bool) {
        let roles: Vec<&Value> = has_role.then_some(&self.target.role).into_iter().collect();
        self.post(&format!("/org/demo/user/{}", self.lab.user.user_id), json!({ "roleIds": roles })).await;
        self.model.user_has_role = has_role;
    }

    async fn delete(&self, path: &str) {
        self.lab.client.delete(path).await.unwrap_or_else(|error| panic!("{path}: {error}"));
    }

    /// Makes a random change, in the cluster and in the model.
    async fn change(&mut self, dice: &mut Dice, step: usize) {
        let resource = self.lab.resource.resource_id;
        let user = self.lab.user.user_id;
        match if self.model.is_disabled { 0 } else { dice.below(24) } {
            0 => {
                self.model.is_disabled ^= true;
                self.post(&format!("/resource/{resource}"), json!({ "enabled": !self.model.is_disabled }))
                    .await;
            }
            1 => {
                self.set_access(json!({ "access": "public" })).await;
                (self.model.is_public, self.model.is_role_listed) = (true, false);
                self.model.valid.retain(|(kind, _)| *kind == Kind::Session);
                self.lines.retain(|(kind, _), _| *kind != Kind::Basic);
                self.keys.clear();
            }
            2 => {
                self.set_access(json!({ "pin": null, "basic": { "ci": null } })).await;
                self.model.withdraw(Kind::Pin);
                self.model.withdraw(Kind::Basic);
            }
            3 | 4 if !self.keys.is_empty() => {
                let (credentials, id) = self.keys.remove(dice.below(self.keys.len()));
                self.delete(&format!("/access-key/{id}")).await;
                self.model.valid.remove(&credentials);
            }
            5 if step.is_multiple_of(2) => {
                self.post("/sign-out-everyone", json!({ "scope": { "org": "demo" } })).await;
                // The requests of these kinds have only a cookie.
                for kind in [Kind::Session, Kind::Pin, Kind::Link] {
                    self.model.withdraw(kind);
                }
            }
            5 => {
                self.delete(&format!("/user/{user}/sessions")).await;
                self.model.withdraw(Kind::Session);
            }
            6..=8 => self.set_role(!self.model.user_has_role).await,
            9 => {
                self.set_access(json!({ "signIn": null })).await;
                self.model.is_role_listed = false;
            }
            10..=14 => {
                let number = dice.below(3);
                let rule = (dice.below(4) > 0).then(|| Rule::random(dice));
                let rules = json!({ "rules": { number.to_string(): rule.as_ref().map(Rule::text) } });
                match self.lab.client.post::<_, Value>(&format!("/resource/{resource}/access"), &rules).await
                {
                    Ok(_) => {}
                    // The rule would be hidden by another one, or would hide one.
                    Err(ClientError::Refused(failure)) if !failure.harms.is_empty() => return,
                    Err(error) => panic!("{rules}: {error}"),
                }
                self.model.rules.remove(&number);
                self.model.rules.extend(rule.map(|rule| (number, rule)));
            }
            _ => {
                let kinds = [Kind::Pin, Kind::Basic, Kind::Token, Kind::Link, Kind::Session, Kind::Session];
                self.grant(dice.pick(&kinds), step).await;
            }
        }
    }

    /// Sends a random request, and compares the result with the model. Returns its connection if it has access.
    async fn request(&self, dice: &mut Dice) -> Option<(Request, AbortOnDropHandle<()>)> {
        let is_wanted = |credentials: &Credentials, any| any || self.model.valid.contains(credentials);
        let any = self.model.valid.is_empty() || dice.below(3) == 0;
        let choices: Vec<Credentials> =
            self.lines.keys().copied().filter(|known| is_wanted(known, any)).collect();
        let credentials = dice.pick(&choices);
        let request = Request::random(dice, credentials);
        let kind = match request.method == "GET" && dice.below(2) == 0 {
            true => "connection: upgrade\r\nupgrade: websocket\r\n",
            false => "x-stream: 1\r\n",
        };
        let start = format!("{} {}", request.method, request.text);
        let fields = format!("{kind}{}", self.lines[&credentials]);
        let (head, open) = self.send(self.lab.resource.full_domain.as_str(), &start, &fields, "").await;
        let seen = head.split("X-Seen: ").nth(1).and_then(|line| line.split(' ').nth(1));
        assert_eq!(seen.is_some(), self.model.admits(&request), "{request:?}\n{head}\n{:#?}", self.model);
        assert_eq!(seen?.trim_start_matches('/'), request.text.trim_start_matches('/'));
        Some((request, open))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_edge_admits_what_the_model_admits() {
    let seed = std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let cluster = Cluster::start(test_options(1)).await.expect("a cluster");
    Site::create_org(&cluster).await.expect("an organisation and a domain");
    let mut lab = Lab::new(&cluster, "model").await;
    lab.set_password(PASSWORD).await;
    let target = Target::replace(&lab).await;
    let mut trial = Trial {
        lab,
        https: cluster.https_client().await.expect("the authority"),
        node: cluster.nodes[0].https(),
        target,
        model: Model::default(),
        lines: BTreeMap::from([((Kind::Nothing, 0), String::new())]),
        keys: Vec::new(),
    };
    // With this rule, the resource always has access settings, and so the pages for signing in.
    trial.set_access(json!({ "access": "public", "rules": { "9": "off" } })).await;
    let host = trial.lab.resource.full_domain.clone();
    let (head, _) = trial.send(host.as_str(), "GET /", "", "").await;
    assert!(head.contains("X-Seen"), "not the new target: {head}");
    trial.set_access(json!({ "access": "protected" })).await;

    let mut dice = Dice(seed);
    let mut open = Vec::<(Request, AbortOnDropHandle<()>)>::new();
    let mut admitted = 0;
    let mut closed = 0;
    for step in 1..=STEPS {
        let was_public = trial.model.is_public;
        trial.change(&mut dice, step).await;
        for (request, connection) in open.extract_if(.., |(request, _)| !trial.model.admits(request)) {
            assert!(
                timeout(limit_at_night(CLOSE_TIMEOUT), connection).await.is_ok(),
                "seed {seed}, step {step}: {request:?} is still open"
            );
            closed += 1;
        }
        if trial.model.is_public && !was_public {
            // Links and tokens end with the change, a moment before the edge has the public route. So their requests can end too.
            open.retain(|(request, _)| !matches!(request.credentials.0, Kind::Link | Kind::Token));
        }
        wait_until_served(&trial.lab.client).await;
        if step == STEPS {
            sleep(Duration::from_secs(1)).await;
        }
        for (request, connection) in &open {
            assert!(
                !connection.is_finished(),
                "seed {seed}, step {step}: {request:?} was closed\n{:#?}",
                trial.model
            );
        }
        for _ in 0..REQUESTS_PER_STEP {
            open.extend(trial.request(&mut dice).await.inspect(|_| admitted += 1));
        }
        while open.len() > OPEN_MAX {
            drop(open.swap_remove(dice.below(open.len())));
        }
    }
    let refused = STEPS * REQUESTS_PER_STEP - admitted;
    assert!(
        admitted.min(refused).min(closed) >= 50,
        "{admitted} admitted, {refused} refused, {closed} closed"
    );
}
