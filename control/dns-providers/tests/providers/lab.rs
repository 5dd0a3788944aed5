//! A cluster of three nodes whose leader uses the real writers, with a stand-in and in simulated time.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc, time::Duration};

use pangolin_core::{
    Body, ClusterState, HostName, NodeId, Outcome, Timestamp,
    decide::dns_provider::{Gap, ProviderError, Trial},
    model::{
        Batch, DnsProviderSpec, IssuerSpec, Key, Kind, Spec,
        certificates::{CertificatesChange, OrderProblem, OrderStep, ProblemKind},
        dns_provider::{ProviderChange, ProviderProgress},
        record::{AdminState, NodeHealth, NodeSpec},
    },
    samples,
    state::Connection,
    values::feature,
};
use pangolin_dns_providers::{
    Accounts, Api, Leader, NotCommitted, ProviderClient, keep_records, remove_trial_records, try_provider,
};
use serde_json::json;
use tokio::{
    sync::watch,
    task::{JoinHandle, yield_now},
    time::{Instant, advance, sleep},
};

use crate::{
    facts::{self, full, host},
    stand_in::{StandIn, TOKEN},
};

/// The IPv4 addresses of the nodes.
pub(crate) const NODES: [&str; 3] = ["192.0.2.1", "192.0.2.2", "192.0.2.3"];
const TICK: Duration = Duration::from_millis(400);

/// A log that commits at once.
struct Log {
    state: watch::Sender<Arc<ClusterState>>,
    start: Instant,
}

impl Log {
    fn apply(&self, body: Body) -> Outcome {
        let mut state = ClusterState::clone(&self.state.borrow());
        let outcome = state.apply(state.revision().index + 1, &facts::command(self.now().0, body));
        self.state.send_replace(Arc::new(state));
        outcome
    }
}

impl Leader for Log {
    fn states(&self) -> watch::Receiver<Arc<ClusterState>> {
        self.state.subscribe()
    }

    fn now(&self) -> Timestamp {
        Timestamp(1_800_000_000_000) + self.start.elapsed()
    }

    fn responding(&self) -> BTreeSet<NodeId> {
        BTreeSet::new()
    }

    fn public_addresses(&self, _: &HostName) -> Vec<BTreeSet<IpAddr>> {
        Vec::new()
    }

    fn token(&self, _: Connection<'_>) -> Result<String, ProviderError> {
        Ok(TOKEN.to_owned())
    }

    async fn commit(&self, known: Connection<'_>, next: &ProviderProgress) -> Result<(), NotCommitted> {
        let change = ProviderChange { zone: known.zone.clone(), is_start: false, progress: next.clone() };
        let outcome = self.apply(Body::DnsProvider(Box::new(change)));
        outcome.into_result().map(drop).map_err(|refusal| NotCommitted(refusal.to_string()))
    }

    async fn tick(&self) {
        sleep(TICK).await;
    }
}

/// A test that uses it must start with paused time.
pub(crate) struct Lab {
    pub(crate) server: StandIn,
    log: Arc<Log>,
    accounts: Arc<Accounts>,
    writers: JoinHandle<()>,
    term: u64,
    /// By how much the time advances at once.
    pub(crate) step: Duration,
}

impl Drop for Lab {
    fn drop(&mut self) {
        self.writers.abort();
    }
}

impl Lab {
    /// Only the third node also has IPv6.
    pub(crate) fn new(server: StandIn) -> Self {
        let log = Log { state: watch::Sender::new(Arc::new(full::small_cluster())), start: Instant::now() };
        let writers = tokio::spawn(async {});
        let mut lab =
            Self { server, log: Arc::new(log), accounts: Arc::default(), writers, term: 1, step: TICK / 2 };
        let mut third = NodeSpec { feature_level: feature::NEWEST, ..facts::spec("n3", 3) };
        third.public_addresses.push("2001:db8::3".parse().unwrap());
        lab.apply(Body::TokenCreated(Box::new(facts::token(3, lab.log.now() + Duration::from_secs(60)))));
        lab.apply(facts::admitted(3, third));
        (0..3).for_each(|position| lab.mark(position, NodeHealth::Up));
        let issuer = Spec::from(IssuerSpec::of(0, &facts::issuer())).to_json();
        lab.apply(samples::put(&lab.state(), Key::Issuer(facts::issuer().name), &issuer));
        lab.add_domain("example.com");
        lab.elect(0);
        lab
    }

    fn apply(&self, body: Body) {
        let outcome = self.log.apply(body);
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }

    pub(crate) fn state(&self) -> Arc<ClusterState> {
        self.log.state.borrow().clone()
    }

    fn node(&self, position: usize) -> NodeId {
        *self.state().nodes().keys().nth(position).unwrap()
    }

    pub(crate) fn mark(&self, position: usize, verdict: NodeHealth) {
        self.apply(Body::NodeVerdict { node: self.node(position), verdict });
    }

    pub(crate) fn set_admin(&self, position: usize, admin: AdminState) {
        self.apply(Body::NodeAdmin { node: self.node(position), admin });
    }

    /// Starts a term. Its leader knows nothing about earlier requests.
    pub(crate) fn elect(&mut self, position: usize) {
        self.writers.abort();
        self.term += 1;
        self.apply(Body::LeaderStarted { term: self.term, node: self.node(position) });
        self.accounts = Arc::default();
        let log = self.log.clone();
        let accounts = self.accounts.clone();
        self.writers = tokio::spawn(async move { keep_records(&*log, &accounts).await });
    }

    /// Publishes names, each in its own domain.
    pub(crate) fn publish(&self, names: &[&str]) {
        for name in names {
            self.add_domain(name);
            let domain = *self.state().domains().keys().max().unwrap();
            let settings = json!({ "orgId": "acme", "niceId": format!("r{domain}"), "name": name, "domainId": domain, "fullDomain": name });
            self.apply(samples::create(Kind::Resource, &settings));
        }
    }

    fn add_domain(&self, name: &str) {
        self.apply(samples::create(Kind::Domain, &json!({ "orgId": "acme", "baseDomain": name })));
    }

    /// Runs a future while the time advances. Tokio would advance it whenever a task waits for a socket.
    pub(crate) async fn run<T>(&self, future: impl Future<Output = T>) -> T {
        let clock = async {
            loop {
                for _ in 0..6 {
                    yield_now().await;
                }
                // On a busy host, a packet can need longer than a simulated timeout.
                if !self.server.state.lock().is_busy && !self.accounts.have_open_request() {
                    advance(self.step).await;
                    self.server.state.lock().finish_action();
                }
            }
        };
        tokio::select! {
            biased;
            result = future => result,
            never = clock => never,
        }
    }

    pub(crate) async fn wait(&self, seconds: u64) {
        self.run(sleep(Duration::from_secs(seconds))).await;
    }

    /// Waits for a condition, and returns the seconds that this took.
    pub(crate) async fn until(&self, what: &str, condition: impl Fn() -> bool) -> u64 {
        let start = Instant::now();
        while !condition() {
            let state = self.state();
            let failures = Vec::from_iter(state.dns_providers().map(|one| &one.progress.failure));
            assert!(start.elapsed().as_secs() < 3600, "{:?} never has {what}: {failures:?}", self.server.api);
            self.run(sleep(TICK)).await;
        }
        start.elapsed().as_secs()
    }

    /// Waits until the provider has everything that the cluster wants now.
    pub(crate) async fn settle(&self) {
        self.wait(1).await;
        let is_current = |one: Connection<'_>| {
            let is_written = |(name, _, value): &(HostName, _, String)| {
                let records = self.server.records();
                records.iter().any(|r| r.name == name.as_str() && r.value.trim_matches('"') == value)
            };
            one.progress.is_confirmed && one.progress.wanted().all(is_written)
        };
        self.until("the wanted records", || self.state().dns_providers().all(is_current)).await;
    }

    pub(crate) fn spec(&self) -> DnsProviderSpec {
        let provider = format!("{:?}", self.server.api).to_lowercase();
        let token = (self.server.api != Api::Webhook).then(facts::sealed);
        serde_json::from_value(
            json!({"provider": provider, "url": self.server.url, "token": token, "ttl": 60}),
        )
        .unwrap()
    }

    pub(crate) async fn try_provider(&self, zone: &str) -> Trial {
        self.run(Box::pin(try_provider(&host(zone), &self.spec(), TOKEN, &self.accounts, false))).await
    }

    pub(crate) async fn remove_trial_records(&self, zone: &str) -> Result<Option<HostName>, ProviderError> {
        self.run(Box::pin(remove_trial_records(&host(zone), &self.spec(), TOKEN, &self.accounts))).await
    }

    /// Does what `connect` does, optionally without its trial. Returns the gaps that it announces.
    pub(crate) async fn connect(&self, zone: &str, replace: &[&str], is_tried: bool) -> Vec<Gap> {
        let state = self.state();
        let zone = &host(zone);
        let known =
            Connection { state: &state, zone, spec: &self.spec(), progress: &ProviderProgress::default() };
        let mut client = ProviderClient::new(zone, known.spec, TOKEN, &self.accounts).unwrap();
        let found = self.run(client.read(&known.names())).await.unwrap();
        let replace = replace.iter().map(|name| host(name)).collect();
        let progress = known.start(&found, &replace, "claim".to_owned(), self.log.now()).unwrap();
        let mut spec = self.spec();
        if is_tried {
            spec.webhook_changes = known.webhook_changes_after(&self.try_provider(zone.as_str()).await);
        }
        let started = Connection { spec: &spec, progress: &progress, ..known };
        let gaps = started.gaps(&started.compare(&found).changes);
        let mut batch = Batch::default();
        full::put(&mut batch, &self.state(), &Key::DnsProvider(zone.clone()), &json!(spec));
        self.apply(Body::Batch(Box::new(batch)));
        self.apply(Body::DnsProvider(Box::new(ProviderChange {
            zone: zone.clone(),
            is_start: true,
            progress,
        })));
        gaps
    }

    /// Does what `disconnect` does.
    pub(crate) async fn disconnect(&self, zone: &str) {
        let state = self.state();
        let known = state.dns_provider(&host(zone)).unwrap();
        let mut batch = Batch::default();
        batch.delete(&state, Key::DnsProvider(host(zone)));
        self.apply(Body::Batch(Box::new(batch)));
        let mut client = ProviderClient::new(known.zone, known.spec, TOKEN, &self.accounts).unwrap();
        let progress = &known.intend_to_leave(self.log.now());
        self.run(Box::pin(client.leave(Connection { progress, ..known }))).await.unwrap();
    }

    fn change(&self, change: CertificatesChange) {
        self.apply(Body::Certificates(Box::new(change)));
    }

    /// Starts the order of a wildcard certificate, up to its two proofs.
    pub(crate) fn order(&self, domain: &str) {
        let names = wildcard_names(domain);
        let generation = self.state().issuance().renewal_of(&names).map_or(1, |renewal| renewal.generation);
        let directory = facts::DIRECTORY.to_owned();
        let domains = vec![host(domain)];
        self.change(CertificatesChange::OrderPlannedIn {
            names,
            generation,
            directory,
            replaces: false,
            domains,
        });
        for mut step in facts::order_steps().into_iter().take(3) {
            if let OrderStep::TxtPublished(challenges) = &mut step {
                challenges.iter_mut().for_each(|challenge| challenge.name = host(domain));
            }
            self.move_order(domain, step);
        }
    }

    pub(crate) fn end_order(&self, domain: &str) {
        let problem = OrderProblem { kind: ProblemKind::Unproved, detail: String::new(), at: self.log.now() };
        let again_at = problem.at;
        self.move_order(
            domain,
            OrderStep::Failed { again_at, problem, hold_until: None, give_up: true, park: false },
        );
    }

    fn move_order(&self, domain: &str, step: OrderStep) {
        let state = self.state();
        let renewal = state.issuance().renewal_of(&wildcard_names(domain)).unwrap();
        let attempt = renewal.order.as_ref().unwrap().attempt;
        self.change(CertificatesChange::OrderMoved {
            id: renewal.id,
            generation: renewal.generation,
            attempt,
            step,
        });
    }

    /// Returns the number of records whose name ends with a text, and that have this value.
    pub(crate) fn count(&self, name: &str, value: &str) -> usize {
        self.server.records().iter().filter(|r| r.name.ends_with(name) && r.value == value).count()
    }
}

fn wildcard_names(domain: &str) -> Vec<HostName> {
    vec![host(&format!("*.{domain}")), host(domain)]
}
