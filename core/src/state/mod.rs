//! The replicated state: the result of all commands in the log.
//!
//! Architecture invariant: `apply` never fails and never panics. It always returns an [`Outcome`], which is the same on
//! every node. The maps are persistent, so a clone for a snapshot is cheap.
//!
//! # How a command becomes the next state
//!
//! When Raft has committed a command, every node calls [`ClusterState::apply`] with it, in the order of the log:
//!
//! 1. The revision and the time advance.
//! 2. If the command repeats a request, `apply` returns the remembered outcome and stops (`requests.rs`).
//!    If that outcome might have been dropped, it refuses the request as forgotten. This refusal is not remembered.
//! 3. The command's [`Fence`] is checked: the facts on which its sender has relied must still be true.
//! 4. The state is copied. A batch is unpacked if it is inside a deadline, or was stored in parts (`staging.rs`).
//! 5. The command changes the copy. Settings change through batches (`batch.rs`).
//! 6. The copy receives the consequences of the change, such as derived settings and ended sessions.
//! 7. The rights of the actor and the limits of its organisation are checked ([`tenancy`]).
//! 8. Edits that repeat a pending change are noted. A command about a deadline then sets, moves, corrects or ends it,
//!    with its own checks of rights and limits. Resources that are now permanently public lose their
//!    credentials (`public_resources.rs`).
//! 9. The copy replaces the state, and the differences are added to the decision log.
//! 10. The outcome is remembered, if the command has a request ID.
//!
//! Steps 3 to 9 are the function `execute`, and steps 5 to 7 are `change_and_follow`. Previews run the same functions
//! on a copy, so they follow the same rules.
//!
//! # Refusals
//!
//! Steps 3 to 8 can refuse the command. The copy is then dropped, with all its changes and the IDs that it has
//! assigned. So a function that changes the state can return an error halfway, and does not have to undo anything.
//! Only steps 1 and 10 remain in effect: a refused command still has its place in the log, and a repetition of its
//! request gets the same refusal.
//!
//! # Determinism
//!
//! Nodes replicate commands, not their results. If two nodes computed different results, they would serve different
//! settings from then on. So the result must depend only on the state, the index and the command. Code that `apply`
//! calls must not read a clock, a file or the node's configuration, create random values, or depend on the order of a
//! hash map. Times and random values arrive in the command. For the same reason it must not panic: every node would
//! stop at the same entry, and again after each restart. Nodes compare [`ClusterState::digest`] to detect differences.
//!
//! # Feature levels
//!
//! The result must also be the same in different versions, because they apply the same log during an upgrade. So a new
//! effect of an existing command depends on [`ClusterState::feature_level`], and the former effect stays in the code.
//! The level is part of the state, so all nodes switch at the same entry. `apply` does not compare the level that a
//! command needs ([`Body::feature_level`]) with that of the cluster: `raft/src/propose.rs` does that before the command
//! enters the log.
//!
//! # Rights
//!
//! The API checks rights before it proposes a command, but they can be withdrawn before the command is committed. So
//! from feature level 3 on, step 7 checks the rights of users and API keys again. It comes after the change, because it
//! needs both states, for example to count what an organisation has added. Commands of other actors, such as the
//! leader, are not checked for rights.

pub(crate) mod access;
pub(crate) mod accounts;
mod alerts;
pub(crate) mod audience;
mod batch;
mod batch_builder;
mod certificates;
pub(crate) mod changes;
mod connectors;
mod control_host;
pub(crate) mod creators;
pub mod credential_list;
mod databases;
mod deadlines;
mod decisions;
mod devices;
pub(crate) mod dns;
mod dns_providers;
mod encoding;
mod floating;
mod grant_origins;
mod groups;
pub(crate) mod identity;
mod index;
mod issuance;
pub(crate) mod issuers;
mod key_expiry;
mod keyring;
pub mod legacy;
mod lineage;
pub mod members;
mod memberships;
mod names;
mod narrow;
mod networks;
mod node_authority;
pub(crate) mod nodes;
pub(crate) mod oidc;
mod order_limits;
mod origins;
mod people;
mod problems;
mod provider_links;
mod public_resources;
mod readers;
pub mod recent;
mod recovery_proofs;
mod relations;
mod removals;
mod requests;
pub(crate) mod restored;
mod restrictions;
pub mod rights;
mod rollover;
pub(crate) mod rule_sites;
mod set_aside;
mod sign_outs;
mod site_secrets;
mod sites;
mod specs;
mod staging;
pub mod tables;
pub mod tenancy;
mod time_reset;
mod tunnels;
pub(crate) mod two_owners;
mod upgrade;
mod vpn;
mod withdrawals;
pub mod zones;

use std::net::Ipv4Addr;

pub use access::{ACCESS_KEYS_MAX, RESOURCE_KEYS_MAX};
pub use accounts::{ACCOUNT_LINKS_MAX, DEVICE_MAX, RECOVERY_CODES_MAX, USER_SESSIONS_MAX};
pub use changes::settings::{edits, kind_and_name};
pub(crate) use changes::url;
pub use decisions::{Decisions, PER_KIND_MAX, PER_TOPIC_MAX, RECENT_MAX};
pub(crate) use groups::Derived;
pub use groups::{
    Authentication, ClusterKeys, ClusterSetup, CommandHistory, Connectivity, Monitoring, NameService,
    Principals, Publishing, TlsCertificates, Topology,
};
pub use identity::PROVIDERS_MAX;
use imbl::OrdMap;
pub(crate) use index::TargetsByResource;
pub use lineage::begin_index;
pub use requests::{REQUEST_LIFETIME, REQUESTS_MAX};
pub use restored::{PRACTICE_REFUSAL, PausedConnection};
use specs::NamedFields;
pub use specs::SpecChange;
pub(crate) use staging::Staged;

use crate::{
    model::{
        Actor, Batch, Body, Cause, Command, Fence, Limits, Outcome, Refusal,
        access::AccountRefusal,
        record::{Autopilot, Cluster, Digest, Leadership, RecoveryPublic, Settings, Site, Upgrade},
    },
    values::{
        Revision, Slug, Timestamp,
        codec::CodecError,
        feature::{self, FeatureLevel},
    },
};
pub use dns_providers::Connection;
pub(crate) use narrow::{narrow, without_new_access};
pub use node_authority::unready;
pub(crate) use order_limits::{DIRECT_CHANGE_MAX, buckets, domains, is_direct, validated_name};

/// The state of the cluster, in groups by subject.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterState {
    pub(crate) revision: Revision,
    pub(crate) time: Timestamp,
    pub(crate) feature_level: FeatureLevel,
    /// The highest number that an object has received as its ID.
    pub(crate) sequence: u64,
    pub(crate) history: CommandHistory,
    pub(crate) setup: ClusterSetup,
    pub(crate) topology: Topology,
    pub(crate) cluster_keys: ClusterKeys,
    pub(crate) principals: Principals,
    pub(crate) authentication: Authentication,
    pub(crate) connectivity: Connectivity,
    pub(crate) publishing: Publishing,
    pub(crate) name_service: NameService,
    pub(crate) tls: TlsCertificates,
    pub(crate) monitoring: Monitoring,
    /// The settings of any object that its table has no field for.
    pub(crate) named_fields: NamedFields,
    pub(crate) derived: Derived,
}

impl ClusterState {
    /// Returns the limits of an organisation.
    #[must_use]
    pub fn limits_of(&self, org: &Slug) -> Limits {
        self.org_spec(org).map(|spec| spec.limits).unwrap_or_default()
    }

    /// Returns the revision up to which the log is applied.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the time of the latest command. Only [`Body::TimeReset`] sets it back.
    #[must_use]
    pub fn time(&self) -> Timestamp {
        self.time
    }

    /// Returns the properties that `init` set, or `None` before `init`.
    #[must_use]
    pub fn cluster(&self) -> Option<&Cluster> {
        self.setup.cluster.as_ref()
    }

    /// Returns the cluster's settings, or `None` before `init`.
    #[must_use]
    pub fn settings(&self) -> Option<&Settings> {
        self.setup.settings.as_ref()
    }

    /// Returns the settings for the automatic management of voters.
    #[must_use]
    pub fn autopilot(&self) -> Autopilot {
        self.topology.autopilot
    }

    /// Returns the committed feature level. Zero before `init`.
    #[must_use]
    pub fn feature_level(&self) -> FeatureLevel {
        self.feature_level
    }

    /// Returns the rolling upgrade that is not finished, if there is one.
    #[must_use]
    pub fn upgrade(&self) -> Option<&Upgrade> {
        self.setup.upgrade.as_ref()
    }

    /// Returns the leader that started its tasks last.
    #[must_use]
    pub fn leadership(&self) -> Option<Leadership> {
        self.topology.leadership
    }

    /// Returns the recovery key for backups, or `None` before the first node has set it.
    #[must_use]
    pub fn recovery_key(&self) -> Option<RecoveryPublic> {
        self.cluster_keys.recovery_key
    }

    /// Returns the decision log.
    #[must_use]
    pub fn decisions(&self) -> &Decisions {
        &self.history.decisions
    }

    /// Returns the site whose connector uses this ID.
    #[must_use]
    pub fn site_of_connector(&self, connector_id: &str) -> Option<&Site> {
        self.derived.index.site_of_connector(connector_id).and_then(|id| self.connectivity.sites.get(&id))
    }

    /// Encodes the whole state. Equal states have equal bytes.
    ///
    /// # Errors
    /// The result is larger than the limit for decoding.
    pub fn encode(&self) -> Result<Vec<u8>, CodecError> {
        encoding::encode(self)
    }

    /// Decodes a state.
    ///
    /// # Errors
    /// The bytes are invalid, contain settings that can't be read, or have a feature level that this version does not support.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        encoding::decode(bytes)
    }

    /// Returns the SHA-256 of the encoded state. Nodes compare it at the same index.
    ///
    /// # Errors
    /// As for [`Self::encode`].
    pub fn digest(&self) -> Result<Digest, CodecError> {
        self.measure().map(|(digest, _)| digest)
    }

    /// Returns the digest and the length of the encoded state.
    ///
    /// # Errors
    /// As for [`Self::encode`].
    pub fn measure(&self) -> Result<(Digest, usize), CodecError> {
        use sha2::Digest as _;
        let bytes = self.encode()?;
        Ok((Digest(sha2::Sha256::digest(&bytes).into()), bytes.len()))
    }

    /// Records that the log is applied up to `index`, if that entry is not a command (an empty one, or a membership
    /// change of Raft).
    pub fn advance(&mut self, index: u64) {
        let lineage = self.revision.lineage.max(1);
        self.revision = self.revision.max(Revision { lineage, index });
    }

    /// Applies the command at this log index. The [module's documentation](crate::state) lists the steps.
    pub fn apply(&mut self, index: u64, command: &Command) -> Outcome {
        self.advance(index);
        // The clocks of nodes differ, so a later command can have an earlier time.
        self.time = self.time.max(command.at);
        // This comes before the fence, because the first attempt can have changed what the fence checks.
        if let Some(request) = command.request {
            if let Some((_, outcome)) = self.history.requests.recall(request) {
                return outcome;
            }
            // The request might have been applied, so it is not safe to apply it now.
            if self.history.requests.has_forgotten(request) {
                return Outcome::Refused(Refusal::Forgotten { serial: request.serial });
            }
        }
        let outcome = Outcome::from(self.execute(command));
        if let Some(request) = command.request {
            let least = if self.feature_level >= feature::FIFTH { requests::REQUESTS_MIN } else { 0 };
            self.history.requests.remember(request, self.time, self.revision, outcome.clone(), least);
        }
        outcome
    }

    /// Applies the changes of a command, and records them as a decision. After an error, the state is unchanged.
    fn execute(&mut self, command: &Command) -> Applied {
        self.check_fence(command.fence)?;
        // A refused command must have no partial effect. The copy is cheap.
        let mut next = self.clone();
        let deadline = match &command.body {
            Body::Deadline(change) => Some(&**change),
            _ => None,
        };
        // The settings of a deadline have the effects and the checks of any other batch.
        let unwrapped = deadline.and_then(|change| change.payload()).map(|payload| Command {
            body: payload.body(),
            cause: command.cause.clone(),
            ..*command
        });
        let command = unwrapped.as_ref().unwrap_or(command);
        // A staged batch continues as an ordinary one. Its parts are removed only from the copy, so they remain after
        // a refusal.
        let unstaged;
        let command = match command.body {
            Body::StagedBatch { digest, .. } => {
                unstaged =
                    Command { body: Body::Batch(Box::new(self.staged_batch(digest)?)), ..command.clone() };
                next.history.staged = None;
                &unstaged
            }
            _ => command,
        };
        let created = next.change_and_follow(self, command)?;
        if !matches!(deadline, Some(crate::model::deadline::DeadlineChange::Reverted { .. })) {
            next.record_repetitions(self);
        }
        if let Some(change) = deadline {
            next.change_deadline(self, change, &command.cause.actor)?;
        }
        next.end_credentials_of_public_resources(self);
        let changes = self.changes_to(&next, &command.body);
        // The former state is dropped first, so that the list of decisions is not copied.
        *self = next;
        self.add_decision(command, changes);
        Ok(created)
    }

    /// Changes a copy of `before`, together with all that follows from the change. After an error, the copy is
    /// incomplete and must be dropped.
    ///
    /// The steps after the change compare the copy with `before`. So a consequence is implemented once, whichever
    /// command has caused it. Their order must not change: each one sees the results of the earlier ones, and the first
    /// refusal is the outcome, which is stored.
    fn change_and_follow(&mut self, before: &Self, command: &Command) -> Applied {
        let created = match &command.body {
            // `change` has the same effect, but needs another copy of the state. Before `init`, it refuses the batch.
            Body::Batch(batch) if self.setup.cluster.is_some() => self.apply_batch(before, batch)?,
            _ => self.change(command)?,
        };
        if let Body::Batch(batch) = &command.body {
            self.revoke_keys(before, batch, &command.cause.actor)?;
        }
        // The objects whose settings might differ from `before`.
        let mut changed = self.update_specs(before);
        self.follow_site_secrets(before, command, &changed)?;
        self.follow_origins(before, command, &mut changed)?;
        self.follow_earlier_restrictions(before, command)?;
        self.remove_released_redirects(before, &mut changed);
        self.remember_client_secrets(before, &changed);
        self.follow_restrictions(before, command, &changed)?;
        self.remove_certificates_of_deleted_domains(before, &changed);
        self.follow_networks(before, &changed)?;
        self.follow_vpn(before, &changed)?;
        self.forget_ended_profiles(before);
        self.check_client_ids(before)?;
        self.follow_deadlines(before, &changed);
        self.end_withdrawn_oidc_sessions(before, command);
        self.follow_logout_addresses(before, &changed);
        // Rights and limits are checked after the consequences, so that these count too.
        tenancy::check(before, self, command)?;
        self.refuse_unreadable(before)?;
        Ok(created)
    }

    /// Like [`Self::preview`], but faster, because it can omit the decision.
    ///
    /// # Errors
    /// The batch would be refused.
    pub fn preview_settings(&self, batch: &Batch, actor: Actor) -> Result<Self, Refusal> {
        let mut next = self.clone();
        let command = self.unproposed(Body::Batch(Box::new(batch.clone())), actor);
        next.change_and_follow(self, &command)
            .map_err(|refusal| tenancy::refusal_for_actor(self, &command, refusal))?;
        Ok(next)
    }

    /// Returns a command for a preview: at the time of the state, without a request ID and without a fence.
    fn unproposed(&self, body: Body, actor: Actor) -> Command {
        Command { request: None, at: self.time, cause: Cause::new(actor, ""), fence: Fence::None, body }
    }

    /// Returns the state after a batch of an actor, without proposing it.
    ///
    /// # Errors
    /// The batch would be refused.
    pub fn preview(&self, batch: &Batch, actor: Actor) -> Result<Self, Refusal> {
        self.after(Body::Batch(Box::new(batch.clone())), actor)
    }

    /// Returns the state at a later time, for the preview of a command that depends on it.
    #[must_use]
    pub fn at(&self, now: Timestamp) -> Self {
        Self { time: self.time.max(now), ..self.clone() }
    }

    /// Returns the state after a command of an actor, without proposing it.
    ///
    /// # Errors
    /// The command would be refused.
    pub fn after(&self, body: Body, actor: Actor) -> Result<Self, Refusal> {
        let mut next = self.clone();
        next.try_command(body, actor)?;
        Ok(next)
    }

    /// Executes a command on a copy of the state, without proposing it. Returns the object that its outcome would name.
    ///
    /// # Errors
    /// The command would be refused.
    pub fn try_command(&mut self, body: Body, actor: Actor) -> Result<Option<crate::model::Object>, Refusal> {
        let command = self.unproposed(body, actor);
        self.execute(&command).map_err(|refusal| tenancy::refusal_for_actor(self, &command, refusal))
    }

    /// Refuses a command if the facts on which it is based have changed since its proposal.
    ///
    /// Other commands can be committed between a decision and its command. For example, a former leader must not move
    /// a site after its successor has started, and a sign-in must not succeed with a password that was just replaced.
    /// The term is that of the last [`Body::LeaderStarted`], not the node's own Raft term, which differs between nodes.
    fn check_fence(&self, fence: Fence) -> Result<(), Refusal> {
        let current = self.topology.leadership.map_or(0, |leadership| leadership.term);
        match fence {
            Fence::Term(decided) | Fence::Placement { term: decided, .. } if decided != current => {
                Err(Refusal::StaleTerm { decided, current })
            }
            Fence::Placement { site, epoch: decided, .. } => {
                let current = self
                    .connectivity
                    .placements
                    .get(&site)
                    .map(|placement| placement.epoch)
                    .unwrap_or_default();
                if decided == current { Ok(()) } else { Err(Refusal::StaleEpoch { site, decided, current }) }
            }
            Fence::Account { user, proved } => {
                self.need_active_user(user)?;
                if self.account_changed_after(user, proved) {
                    return Err(AccountRefusal::Changed.into());
                }
                Ok(())
            }
            Fence::Connector { site, secret } => self.need_connector(site, secret),
            Fence::None | Fence::Term(_) => Ok(()),
        }
    }

    /// Passes a command to the function for its body. This is only step 5 of [`Self::apply`]: it does not check the
    /// fence, and an error can leave a partial change.
    pub(crate) fn change(&mut self, command: &Command) -> Applied {
        if !matches!(command.body, Body::ClusterCreated(_) | Body::LeaderStarted { .. })
            && self.setup.cluster.is_none()
        {
            return Err(Refusal::NoCluster);
        }
        match &command.body {
            Body::ClusterCreated(created) => self.create_cluster(created, &command.cause),
            Body::LeaderStarted { term, node } => self.start_leader(*term, *node),
            Body::TokenCreated(token) => self.create_token(token),
            Body::TokenRevoked(id) => self.revoke_token(*id),
            Body::NodeAdmitted(admitted) => self.admit_node(admitted, &command.cause),
            Body::NodeChanged { node, spec } => self.change_node(*node, spec),
            Body::NodeAdmin { node, admin } => self.set_node_admin(*node, *admin, &command.cause),
            Body::NodeVerdict { node, verdict } => self.set_node_verdict(*node, *verdict, &command.cause),
            Body::NodeRemoved(node) => self.remove_node(*node),
            Body::SitePlaced { site, home, standbys } => {
                self.place_site(*site, *home, standbys, &command.cause)
            }
            Body::ConnectorRegistered { site, tunnel_key, version, multi_homed } => {
                self.register_connector(*site, *tunnel_key, version, *multi_homed)
            }
            Body::CertificateIssued(issued) => self.issue_internally(issued),
            Body::Retired(retired) => self.replay(retired, command),
            Body::FeatureLevelRaised(level) => self.raise_feature_level(*level),
            Body::Upgrade(change) => self.change_upgrade(change, &command.cause),
            Body::RecoveryKeyChanged(key) => {
                self.cluster_keys.recovery_key = Some(*key);
                Ok(None)
            }
            Body::RecoveryKeyCreated { key, proof } => {
                self.add_recovery_proof(*key, *proof);
                Ok(None)
            }
            Body::TimeReset { to } => {
                self.reset_time(*to);
                Ok(None)
            }
            Body::CatalogStaged { catalog, part, bytes } => self.stage_catalog(*catalog, *part, bytes),
            Body::LineageBegun(begun) => self.begin_lineage(begun, &command.cause),
            Body::PracticeBegun => self.begin_practice(),
            Body::Withdrawal(change) => self.change_withdrawal(*change),
            Body::NodePromoted(node) => self.promote_node(*node),
            Body::Disbanded { survivor } => self.disband(*survivor, &command.cause),
            Body::LeadershipHanded { to, .. } => self.check_leadership_transfer(*to),
            Body::CertificateRemoved(id) => self.remove_certificate(*id),
            Body::Dns(change) => self.change_dns(change),
            Body::Certificates(change) => self.change_certificates(change),
            Body::Keyring(change) => self.change_keyring(change),
            Body::Tunnels(change) => self.change_tunnels(change),
            Body::Access(change) => self.change_access(change),
            Body::Account(change) => self.change_account(change),
            Body::NodeAuthority(change) => self.change_node_authority(change),
            Body::Identity(change) => self.change_identity(change),
            Body::People(change) => self.change_people(change),
            Body::Devices(change) => self.change_devices(change),
            Body::AdvisedProblems(advised) => {
                self.change_problems(&advised.change, &advised.advice);
                Ok(None)
            }
            Body::DnsProvider(change) => self.change_dns_provider(change),
            Body::ControlHost(change) => self.change_control_host(change),
            Body::Vpn(change) => self.change_vpn(change, &command.cause.actor),
            Body::Floating(change) => self.change_floating(change),
            Body::Oidc(change) => self.change_oidc(change),
            // `execute` changes deadlines, because they need the settings after the command.
            Body::Deadline(_) => Ok(None),
            Body::Alerts(change) => self.change_alerts(change),
            Body::Database(change) => self.change_database(change),
            Body::Batch(batch) => self.apply_batch(&self.clone(), batch),
            Body::StagedBatch { digest, .. } => self.apply_batch(&self.clone(), &self.staged_batch(*digest)?),
        }
    }

    /// Returns the next free number for objects.
    pub(crate) fn next_number(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }

    /// Returns the given number if it is free, or the next free one.
    pub(crate) fn number<K: Ord + Clone, V: Clone>(
        &mut self,
        given: Option<u64>,
        taken: impl Fn(&Self) -> &OrdMap<K, V>,
        key: impl Fn(u64) -> K,
        object: impl Fn(u64) -> crate::model::Object,
    ) -> Result<u64, Refusal> {
        let Some(number) = given else { return Ok(self.next_number()) };
        if taken(self).contains_key(&key(number)) {
            return Err(Refusal::Exists(object(number)));
        }
        self.sequence = self.sequence.max(number);
        Ok(number)
    }

    /// Returns the lowest free address of the tunnel network in a range of host numbers, both included.
    pub(crate) fn free_address(
        &self,
        first: u32,
        last: u32,
        taken: impl Iterator<Item = Ipv4Addr>,
    ) -> Option<Ipv4Addr> {
        let base = u32::from(self.setup.settings.as_ref()?.tunnel_network.network());
        let taken: std::collections::BTreeSet<u32> = taken.map(|a| u32::from(a).wrapping_sub(base)).collect();
        (first..=last).find(|n| !taken.contains(n)).map(|n| Ipv4Addr::from(base.wrapping_add(n)))
    }
}

/// Removes entries that are not to be kept. [`OrdMap`] has no such method.
pub(crate) fn retain<K: Ord + Clone, V: Clone>(map: &mut OrdMap<K, V>, keep: impl Fn(&K, &V) -> bool) {
    let gone: Vec<K> =
        map.iter().filter(|(key, value)| !keep(key, value)).map(|(key, _)| key.clone()).collect();
    for key in gone {
        map.remove(&key);
    }
}

/// The object that a command created, if any, or the reason why the command was refused.
pub(crate) type Applied = Result<Option<crate::model::Object>, Refusal>;
