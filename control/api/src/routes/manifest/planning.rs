//! Runs the plan function of `core`, with hashes, random IDs and the parser for records.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use pangolin_core::{
    ClusterState, HostName, InvalidValue,
    edit::manifest::{self, Drift, Manifest, ManifestError, ManifestPlan, PlanOptions, SecretKind, Services},
    model::{
        Batch, Key,
        record::{RecordData, RecordKind},
    },
};
use pangolin_identity::password::{self, Caller, HashError};
use pangolin_wire::{check_secret, random_id};

use crate::{
    call::Call,
    failure::ApiFailure,
    node_port::NodePort,
    routes::{
        access::{check_password, check_pin},
        now,
    },
};

/// Most PINs and passwords in one request. Each takes 20 ms, or 40 ms if it changes.
const PASSWORDS_MAX: usize = 500;

/// The hash to store, for a secret and its stored hash.
type Hashes = BTreeMap<(String, Option<String>), String>;

/// What a manifest contains in place of its secrets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Secrets {
    /// Their values.
    Given,
    /// [A fixed text](manifest::mask_secrets). The plan is never proposed, and is the same on every node.
    Masked,
}

/// What to do with everything that a manifest does not describe.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unmanaged {
    Ignore,
    Show,
    Prune,
}

/// The options of a request that decide about its plan.
#[derive(Clone, Copy)]
pub(super) struct Options {
    pub(super) plan: PlanOptions,
    pub(super) unmanaged: Unmanaged,
}

/// A plan, and what it leaves.
pub(super) struct Planned {
    pub(super) plan: ManifestPlan,
    /// What remains, although the manifest does not describe it. `None`: the request has not asked for it.
    pub(super) unmanaged: Option<Vec<Drift>>,
}

struct NodeServices {
    node: Arc<dyn NodePort>,
    secrets: Secrets,
    hashes: RefCell<Hashes>,
    connector_ids: Cell<u64>,
}

impl Services for NodeServices {
    fn check_secret(&self, kind: SecretKind, secret: &str) -> Result<(), InvalidValue> {
        if self.secrets == Secrets::Masked { Ok(()) } else { check_manifest_secret(kind, secret) }
    }

    fn hash(&self, secret: &str, stored: Option<&str>) -> String {
        if self.secrets == Secrets::Masked {
            return secret.to_owned();
        }
        let mut hashes = self.hashes.borrow_mut();
        // In another state, the object can have another stored hash. Any hash of the secret is correct there.
        let any = hashes.range((secret.to_owned(), None)..).next().filter(|((known, _), _)| known == secret);
        let any = any.map(|(_, hash)| hash.clone()).unwrap_or_default();
        hashes.entry((secret.to_owned(), stored.map(str::to_owned))).or_insert(any).clone()
    }

    fn connector_id(&self) -> String {
        if self.secrets == Secrets::Given {
            return random_id();
        }
        format!("dryrun{:09}", self.connector_ids.replace(self.connector_ids.get() + 1))
    }

    fn record(&self, origin: &HostName, kind: RecordKind, value: &str) -> Result<RecordData, InvalidValue> {
        self.node.dns().read_value(origin, kind, value).map_err(|failure| InvalidValue::new(failure.message))
    }
}

/// Plans one manifest.
pub(super) struct Planner<'a> {
    call: &'a Call,
    manifest: Manifest,
    secrets: Secrets,
    options: Options,
    hashes: Hashes,
}

impl<'a> Planner<'a> {
    pub(super) fn new(call: &'a Call, manifest: Manifest, secrets: Secrets, options: Options) -> Self {
        Self { call, manifest, secrets, options, hashes: Hashes::new() }
    }

    fn services(&self) -> NodeServices {
        NodeServices {
            node: self.call.app.node.clone(),
            secrets: self.secrets,
            hashes: self.hashes.clone().into(),
            connector_ids: Cell::new(0),
        }
    }

    /// Returns the plan, and the hashes that it has asked for.
    fn run(&self, state: &ClusterState) -> Result<(ManifestPlan, Hashes), ManifestError> {
        let services = self.services();
        let plan = manifest::plan(state, &self.manifest, &self.call.principal, self.options.plan, &services)?;
        Ok((plan, services.hashes.into_inner()))
    }

    /// Returns the plan. This blocks its thread, so it is only for slow handlers.
    pub(super) async fn plan(&mut self, state: &ClusterState) -> Result<Planned, ApiFailure> {
        let mut plan = self.plan_document(state).await?;
        if self.options.unmanaged == Unmanaged::Ignore {
            return Ok(Planned { plan, unmanaged: None });
        }
        let mut drift = manifest::drift(&self.manifest, &plan, now());
        if self.options.unmanaged == Unmanaged::Prune {
            plan = manifest::remove_drift(state, plan, &drift, &self.call.principal)?;
            drift.retain(|entry| entry.kept.is_some());
        }
        Ok(Planned { plan, unmanaged: Some(drift) })
    }

    /// If the manifest has PINs or passwords, a first plan with empty hashes finds them, so that an invalid manifest causes no
    /// hashing.
    async fn plan_document(&mut self, state: &ClusterState) -> Result<ManifestPlan, ApiFailure> {
        let (first, mut hashes) = self.run(state)?;
        if hashes.is_empty() {
            return Ok(first);
        }
        drop(first);
        if hashes.len() > PASSWORDS_MAX {
            let text = format!("too many PINs and passwords: the limit is {PASSWORDS_MAX}");
            return Err(ApiFailure::limit(text)
                .hint("Write `stored` for those that don't change, or use several manifests."));
        }
        for ((secret, stored), hash) in &mut hashes {
            *hash = hash_to_store(self.manifest.org.as_str(), secret, stored.as_deref()).await.map_err(
                |error| match error {
                    HashError::Invalid(reason) => ApiFailure::invalid(reason),
                    HashError::Busy => ApiFailure::not_appended(error),
                },
            )?;
        }
        self.hashes = hashes;
        Ok(self.run(state)?.0)
    }

    /// Returns the batch for some objects in another state, after [`Self::plan`].
    pub(super) fn batch_for(&self, state: &ClusterState, objects: &BTreeSet<Key>) -> Option<Batch> {
        let principal = &self.call.principal;
        manifest::batch_for_objects(
            state,
            &self.manifest,
            principal,
            self.options.plan,
            &self.services(),
            objects,
        )
    }
}

/// Checks the length and the characters of a secret.
///
/// # Errors
/// A text that does not contain the secret.
pub fn check_manifest_secret(kind: SecretKind, secret: &str) -> Result<(), InvalidValue> {
    match kind {
        SecretKind::Pin => check_pin(secret),
        SecretKind::Password => check_password(secret),
        SecretKind::Connector | SecretKind::Client => check_secret(secret),
    }
}

/// Returns the hash of a PIN or password. An unchanged one keeps its hash, because a new one would sign all visitors out.
///
/// # Errors
/// The secret is too long, or the node is busy.
pub async fn hash_to_store(org: &str, secret: &str, stored: Option<&str>) -> Result<String, HashError> {
    let caller = || Caller::Organisation(org.to_owned());
    match stored {
        Some(hash) if password::check(caller(), secret, stored).await? => Ok(hash.to_owned()),
        _ => password::create(caller(), secret).await,
    }
}
