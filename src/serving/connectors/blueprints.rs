//! Publishes what a connector declares in blueprints and labels. The task runs at the node that has its control socket.
//!
//! The task stores nothing that another node needs. After a reconnect, the next node requests the containers, and the time
//! for a missing one starts again.

use std::{
    borrow::Cow,
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, bail};
use pangolin_api::{check_manifest_secret, hash_to_store};
use pangolin_core::{
    Actor, Body, Cause, ClusterState, Fence, HostName, InvalidValue, SiteId, Slug,
    decide::floor,
    edit::{
        blueprint::{self, Container, Input, Outcome, Request},
        manifest::{SecretKind, Services},
    },
    model::{
        Batch, BlueprintSource, BlueprintSpec, RestrictionSpec,
        record::{RecordData, RecordKind},
    },
};
use pangolin_host::task;
use pangolin_identity::password;
use pangolin_raft::Proposal;
use pangolin_tunnel::control::{Declared, messages::BlueprintResult};
use pangolin_wire::random_id;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, timeout},
};

use crate::node::{NodeContext, clock};

/// Shortest time between two rounds, which limits the work that one connector can cause.
const PAUSE: Duration = Duration::from_millis(500);
/// Time until the next attempt if the cluster has not accepted the changes.
const RETRY: Duration = Duration::from_secs(2);
/// Number of such attempts, after which [`RETRY_REFUSED`] applies. Each one can add an entry to the log.
const QUICK_RETRIES: u32 = 5;
/// Time until refused resources are planned again. Their domain, role or name might be available then.
const RETRY_REFUSED: Duration = Duration::from_secs(30);
/// Maximum number of PINs and passwords from one source.
const PASSWORDS_MAX: usize = 200;

/// A secret and its stored hash.
type Secret = (String, Option<String>);

/// The functions for a plan. It uses the known hashes, and records the secrets that it needs.
struct Hashes {
    known: BTreeMap<Secret, String>,
    needed: RefCell<BTreeSet<Secret>>,
}

impl Services for Hashes {
    fn check_secret(&self, kind: SecretKind, secret: &str) -> Result<(), InvalidValue> {
        if secret.len() > password::LENGTH_MAX {
            return Err(InvalidValue::new(format!(
                "invalid password: use at most {} bytes",
                password::LENGTH_MAX
            )));
        }
        check_manifest_secret(kind, secret)
    }

    fn hash(&self, secret: &str, stored: Option<&str>) -> String {
        let key = (secret.to_owned(), stored.map(str::to_owned));
        let hash = self.known.get(&key).cloned().unwrap_or_default();
        self.needed.borrow_mut().insert(key);
        hash
    }

    fn connector_id(&self) -> String {
        random_id()
    }

    fn record(&self, _: &HostName, _: RecordKind, _: &str) -> Result<RecordData, InvalidValue> {
        Err(InvalidValue::new("blueprints can't contain DNS records"))
    }
}

#[derive(Clone)]
enum Content {
    Text(Arc<str>),
    Containers(Arc<[Container]>),
    Unreadable(Arc<str>),
}

impl Content {
    /// Returns whether both come from the same message.
    fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Text(one), Self::Text(other)) => Arc::ptr_eq(one, other),
            (Self::Containers(one), Self::Containers(other)) => Arc::ptr_eq(one, other),
            (Self::Unreadable(one), Self::Unreadable(other)) => one == other,
            _ => false,
        }
    }
}

/// The parts of the state whose change needs a new plan.
#[derive(Default, PartialEq)]
struct Basis {
    /// The restrictions of the [watched](Outcome::watched) names.
    restrictions: BTreeMap<HostName, Option<RestrictionSpec>>,
}

impl Basis {
    fn of<'a>(state: &ClusterState, org: &Slug, hosts: impl IntoIterator<Item = &'a HostName>) -> Self {
        let read = |host: &HostName| (host.clone(), state.restriction(org, host).map(Cow::into_owned));
        Self { restrictions: hosts.into_iter().map(read).collect() }
    }
}

/// Publishes the resources from one source.
struct Publisher {
    ctx: NodeContext,
    site: SiteId,
    source: BlueprintSource,
    /// The input and the permission of the last attempt.
    last: Option<(Content, BlueprintSpec)>,
    basis: Basis,
    retry_at: Option<Instant>,
    /// Number of attempts that have failed since the last success.
    failures: u32,
    /// Since when the container of a resource is missing.
    missing: BTreeMap<Slug, Instant>,
    hashes: BTreeMap<Secret, String>,
    /// The errors that the connector has received last.
    reported: Vec<String>,
}

/// Runs until the control socket closes.
pub(super) async fn publish(
    ctx: NodeContext,
    site: SiteId,
    mut declared: watch::Receiver<Declared>,
    results: mpsc::Sender<BlueprintResult>,
) {
    let sources = [BlueprintSource::File, BlueprintSource::Provisioning, BlueprintSource::Labels];
    let mut publishers = sources.map(|source| Publisher::new(ctx.clone(), site, source));
    let mut warned_at = None::<Instant>;
    let began = Instant::now();
    loop {
        let Declared {
            is_active,
            has_sent,
            file,
            provisioning,
            containers,
            unreadable_file,
            unreadable_socket,
        } = declared.borrow_and_update().clone();
        if has_sent && warned_at.is_none_or(|at| at.elapsed() >= RETRY_REFUSED) {
            let warning = blueprint::sent_without_permission(&ctx.cluster.state(), site);
            if let Some(batch) = warning {
                warned_at = Some(Instant::now());
                store_warnings(&ctx, site, batch, "it sent a blueprint or labels without permission").await;
            }
        }
        // A plan for a state below the floor would lack the restrictions of operators.
        let can_publish = is_active && floor::check(&ctx.cluster.state()).is_ok();
        let allowed = blueprint::permission(&ctx.cluster.state(), site).filter(|_| can_publish).cloned();
        let contents = [
            file.map(Content::Text).or(unreadable_file.map(Content::Unreadable)),
            provisioning.map(Content::Text),
            containers.map(Content::Containers).or(unreadable_socket.map(Content::Unreadable)),
        ];
        let has_content = has_sent || contents.iter().any(Option::is_some);
        for (publisher, content) in publishers.iter_mut().zip(contents) {
            let Some((content, allowed)) = content.zip(allowed.clone()) else {
                publisher.last = None;
                publisher.missing.clear();
                // By then, the connector has reported each source that it has.
                if allowed.is_some()
                    && began.elapsed() >= 2 * RETRY_REFUSED
                    && let Some(batch) =
                        blueprint::source_removed(&ctx.cluster.state(), site, publisher.source)
                {
                    store_warnings(&ctx, site, batch, "it no longer has a source that it could not read")
                        .await;
                }
                continue;
            };
            if let Some(result) = Box::pin(publisher.update(content, allowed)).await
                && results.send(result).await.is_err()
            {
                return;
            }
        }
        sleep(PAUSE).await;
        let wait = if has_content { PAUSE } else { RETRY_REFUSED };
        if matches!(timeout(wait, declared.changed()).await, Ok(Err(_))) {
            return;
        }
    }
}

async fn store_warnings(ctx: &NodeContext, site: SiteId, batch: Batch, reason: &str) {
    let cause = Cause::new(Actor::Connector(site), reason);
    let proposal = Proposal { request: None, cause, fence: Fence::None, body: Body::Batch(Box::new(batch)) };
    if let Err(error) = Box::pin(ctx.cluster.propose(proposal)).await {
        tracing::debug!(%site, %error, "failed to store a warning about blueprints, trying again");
    }
}

impl Publisher {
    fn new(ctx: NodeContext, site: SiteId, source: BlueprintSource) -> Self {
        let missing = BTreeMap::new();
        let hashes = BTreeMap::new();
        let reported = Vec::new();
        Self {
            ctx,
            site,
            source,
            last: None,
            basis: Basis::default(),
            retry_at: None,
            failures: 0,
            missing,
            hashes,
            reported,
        }
    }

    /// Applies the input if anything has changed or is due. Returns the result if it is new to the connector.
    async fn update(&mut self, content: Content, allowed: BlueprintSpec) -> Option<BlueprintResult> {
        let grace = Duration::from_secs(allowed.grace_seconds.into());
        let gone = self.missing.iter().filter(|(_, since)| since.elapsed() >= grace);
        let gone: BTreeSet<Slug> = gone.map(|(name, _)| name.clone()).collect();
        let is_new = self.last.as_ref().is_none_or(|(last, _)| !last.is_same(&content));
        let is_due = self.retry_at.is_some_and(|at| at <= Instant::now());
        let state = self.ctx.cluster.state();
        let basis = Basis::of(&state, &state.site_spec(self.site)?.org_id, self.basis.restrictions.keys());
        if !is_new
            && basis == self.basis
            && !is_due
            && (gone.is_empty() || self.failures > 0)
            && self.last.as_ref().is_some_and(|(_, last)| *last == allowed)
        {
            return None;
        }
        tracing::debug!(site = %self.site, source = self.source.as_str(), "planning what the site declares");
        (self.last, self.basis) = (Some((content.clone(), allowed)), basis);
        let errors = match self.apply(&content, gone).await {
            Ok((errors, missing)) => {
                self.failures = 0;
                self.missing.retain(|name, _| missing.contains(name));
                for name in missing {
                    self.missing.entry(name).or_insert_with(Instant::now);
                }
                self.retry_at = (!errors.is_empty()).then(|| Instant::now() + RETRY_REFUSED);
                errors
            }
            Err(reason) => {
                self.failures = self.failures.saturating_add(1);
                let pause = if self.failures > QUICK_RETRIES { RETRY_REFUSED } else { RETRY };
                self.retry_at = Some(Instant::now() + pause);
                vec![format!("the changes are not applied yet, and will be tried again: {reason}")]
            }
        };
        let is_news = errors != self.reported || (is_new && self.source != BlueprintSource::Labels);
        let success = errors.is_empty();
        let source = self.source.as_str();
        let message = format!("{source}: {}", if success { "applied".to_owned() } else { errors.join("; ") });
        self.reported = errors;
        is_news.then_some(BlueprintResult { success, message })
    }

    /// Commits the changes. Returns the errors and the missing resources of the [`Outcome`].
    async fn apply(
        &mut self,
        content: &Content,
        gone: BTreeSet<Slug>,
    ) -> anyhow::Result<(Vec<String>, BTreeSet<Slug>)> {
        // With an old state, "no changes" might be wrong.
        self.ctx.cluster.catch_up(self.ctx.cluster.state().revision()).await;
        let Outcome { batch, errors, missing, .. } = self.plan(content, gone).await?;
        if batch.changes().next().is_none() {
            return Ok((errors, missing));
        }
        // Restrictions and withdrawals can make a batch longer than one command.
        let bodies = batch.into_bodies()?;
        let _room = self.ctx.cluster.reserve_parts(None, &bodies).await?;
        let reason = match self.source {
            BlueprintSource::Labels => "it sent the labels of its containers",
            BlueprintSource::File | BlueprintSource::Provisioning => "it sent a blueprint",
        };
        let cause = Cause::new(Actor::Connector(self.site), reason);
        for body in bodies {
            let proposal = Proposal { request: None, cause: cause.clone(), fence: Fence::None, body };
            let committed = self.ctx.cluster.propose(proposal).await?;
            committed.outcome.into_result()?;
            self.ctx.cluster.wait_applied(committed.revision, RETRY).await?;
        }
        Ok((errors, missing))
    }

    /// Returns a plan with real hashes. The first attempt finds the secrets whose hashes are not known yet.
    async fn plan(&mut self, content: &Content, gone: BTreeSet<Slug>) -> anyhow::Result<Outcome> {
        const OFF: &str = "blueprints are off for this site";
        let state = self.ctx.cluster.state();
        let site = self.site;
        let source = self.source;
        let org = &state.site_spec(site).context(OFF)?.org_id;
        loop {
            let hashes = Hashes { known: self.hashes.clone(), needed: RefCell::default() };
            let base = Arc::clone(&state);
            let content = content.clone();
            let gone = gone.clone();
            let planned = task::spawn_blocking(move || {
                let input = match &content {
                    Content::Text(text) => Input::Text(text),
                    Content::Containers(containers) => Input::Containers(containers),
                    Content::Unreadable(name) => Input::Unreadable(name),
                };
                let request = Request { site, source, input, gone: &gone, now: clock::now() };
                let outcome = blueprint::plan(&base, request, &hashes);
                (outcome, hashes.needed.into_inner())
            });
            let (outcome, mut needed) = planned.await?;
            if needed.iter().all(|secret| self.hashes.contains_key(secret)) {
                self.hashes.retain(|secret, _| needed.contains(secret));
                let outcome = outcome.context(OFF)?;
                self.basis = Basis::of(&state, org, &outcome.watched);
                return Ok(outcome);
            }
            if needed.len() > PASSWORDS_MAX {
                bail!("too many PINs and passwords: the limit is {PASSWORDS_MAX}");
            }
            needed.retain(|secret| !self.hashes.contains_key(secret));
            for secret in needed {
                let hash = hash_to_store(org.as_str(), &secret.0, secret.1.as_deref()).await;
                self.hashes.insert(secret, hash?);
            }
        }
    }
}
