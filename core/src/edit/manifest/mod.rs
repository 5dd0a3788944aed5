//! Manifests: the roles, domains, records, sites and resources of an organisation as a document.
//!
//! [`Manifest::read`] checks the structure of a document, [`plan()`] returns the batch that applies it, and [`export()`] writes
//! one. The format does not list the settings: it follows from their [`Shape`](crate::model::Shape), with names in
//! `snake_case`, and with names instead of IDs. Only the short forms are written by hand. [`drift()`] lists what a
//! plan leaves although the document does not describe it.

mod changes;
mod choices;
mod drift;
mod export;
mod fields;
mod headers;
mod inventory;
mod oidc;
mod omissions;
mod part;
mod plan;
mod read;
mod resolve;
mod roles;
mod secrets;
mod short;

use std::{collections::BTreeMap, fmt::Display};

pub use changes::PlannedChange;
pub(crate) use changes::network_condition;
pub use choices::write_choices;
pub use drift::{Drift, KeptBecause, Unmanaged, drift, remove_drift};
pub use export::{export, export_object};
pub(crate) use fields::unknown as unknown_field;
pub use inventory::{manifest_of, tag};
pub use omissions::omissions;
pub use part::batch_for_objects;
pub use plan::{ManifestPlan, PlanOptions, plan, release};
pub use read::{Manifest, OBJECTS_MAX, Source};
pub use resolve::{SecretKind, Services};
pub use secrets::{hide_header_values, mask_secrets};

use crate::{
    model::{Key, Origin, Refusal, Spec},
    values::Slug,
};

/// The version of the format.
pub const VERSION: u64 = 1;

/// The additions to a document that comes from a blueprint. Its resources belong to a site instead of a manifest.
pub(crate) struct OfSite {
    /// The origin of each resource.
    pub(crate) origins: BTreeMap<Slug, Origin>,
    /// The earlier declarations of restricted resources. They have the hashes of the site's secrets.
    pub(crate) declared: BTreeMap<Key, Spec>,
    /// The resources to delete.
    pub(crate) deleted: Vec<Key>,
}

/// A manifest is invalid, or does not fit the cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path}{}{reason}", if path.is_empty() { "" } else { ": " })]
pub struct ManifestError {
    /// The place in the document, for example `resources.wiki.targets[0].url`. Empty for the whole document.
    pub path: String,
    /// What is wrong, and what to do.
    pub reason: String,
    /// The kind of error.
    pub kind: ErrorKind,
}

/// Kinds of [`ManifestError`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The document has a mistake.
    Invalid,
    /// The document already has the same entry at this path.
    Duplicate(String),
    /// The object exists, and belongs to no manifest.
    NeedsAdopt,
    /// The object belongs to another manifest.
    NeedsTakeOver,
    /// Most objects of the manifest would be deleted.
    NeedsDeleteMany,
    /// The cluster would refuse the changes.
    Refused(Box<Refusal>),
}

type Result<T> = std::result::Result<T, ManifestError>;

fn invalid(path: &str, reason: impl Display) -> ManifestError {
    ManifestError { path: path.to_owned(), reason: reason.to_string(), kind: ErrorKind::Invalid }
}

fn duplicate(path: &str, first: &str, what: &str) -> ManifestError {
    let kind = ErrorKind::Duplicate(first.to_owned());
    ManifestError { kind, ..invalid(path, format!("the same {what} as {first}: remove one of them")) }
}

/// Returns the path of a field, as errors contain it. Items of lists have the path `PATH[POSITION]`.
#[must_use]
pub fn join(path: &str, field: &str) -> String {
    if path.is_empty() || field.is_empty() { format!("{path}{field}") } else { format!("{path}.{field}") }
}
