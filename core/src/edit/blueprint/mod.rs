//! Blueprints: resources in Pangolin's format, from a file or from the labels of containers.
//!
//! [`convert`] and [`convert_labels`] return entries of a [manifest](crate::edit::manifest). [`plan()`] returns the batch that
//! publishes them for a site, and [`withdrawn`] the batch that deletes what a site can no longer publish. A resource with a
//! field that has no equivalent is refused, because the field might protect it.

mod access;
mod error;
mod fields;
mod hand_over;
mod labels;
mod names;
mod owners;
mod people;
mod permission;
mod plan;
mod private;
mod refusals;
mod resource;
mod restrict;
mod target;

use std::collections::{BTreeMap, BTreeSet};

pub use error::{BlueprintError, EntryError, HandOverError};
pub use hand_over::hand_over;
pub use labels::{Container, ContainerPort, convert_labels, own_labels};
pub use names::imported_name;
pub use permission::{NO_PERMISSION, permission, sent_without_permission, source_removed, withdrawn};
pub use plan::{Input, Outcome, Request, plan};
pub use private::PrivateResources;
pub use refusals::{refusals, warnings};
use serde_json::Value;

use self::{fields::Fields, names::short_name, private::PRIVATE_SECTIONS};
use crate::values::{HostName, InvalidValue, Slug, cut};

/// Maximum length of a site's blueprint as JSON, in bytes.
pub const BLUEPRINT_MAX: usize = 256 << 10;
/// The sections with resources. The second name is the older one.
const SECTIONS: [&str; 2] = ["public-resources", "proxy-resources"];
/// The sections without an equivalent. They protect nothing that is published here.
const SKIPPED: [&str; 2] = ["public-policies", "sites"];

/// The end of each warning about a part that is skipped.
const NO_EFFECT: &str = "not supported, so it has no effect";

/// The text of an error begins with the path of the field. It contains no secrets.
type Result<T, E = String> = std::result::Result<T, E>;

/// A converted blueprint. It contains secrets, as `{"value": …}`.
#[derive(Default)]
pub struct Blueprint {
    /// For each short name, the entry of a manifest, or why the resource is refused.
    pub resources: BTreeMap<Slug, Result<Value, EntryError>>,
    /// The mistakes that belong to no resource.
    pub mistakes: Vec<String>,
    /// The parts that have no effect.
    pub warnings: Vec<String>,
    /// The short names of the private resources that have no equivalent.
    skipped: BTreeSet<Slug>,
}

/// Values for what a blueprint can omit, and which private resources are converted.
#[derive(Clone, Copy, Debug, Default)]
pub struct Defaults<'a> {
    /// The site of targets that name none.
    pub site: Option<&'a Slug>,
    /// The domain below which TCP and UDP resources, and networks without an alias, get their host names.
    pub domain: Option<&'a HostName>,
    /// Which private resources are converted.
    pub private: PrivateResources<'a>,
}

/// Converts a blueprint.
///
/// # Errors
/// The document is empty, or has an unknown section. Mistakes in a resource only refuse that resource.
pub fn convert(document: &Value, defaults: Defaults<'_>) -> Result<Blueprint, BlueprintError> {
    if !document.is_object() {
        return Err(BlueprintError::Empty);
    }
    let invalid = |reason: String| BlueprintError::Section(InvalidValue::new(reason));
    let mut top = Fields::of(document.clone(), String::new()).map_err(invalid)?;
    let mut blueprint = Blueprint::default();
    for section in SECTIONS {
        let Some(resources) = top.take(section).filter(|value| !value.is_null()) else { continue };
        for (key, resource) in Fields::of(resources, section.to_owned()).map_err(invalid)?.into_entries() {
            blueprint.add(&key, Ok(resource), defaults);
        }
    }
    for section in PRIVATE_SECTIONS {
        let Some(resources) = top.take(section).filter(|value| !value.is_null()) else { continue };
        if let Some(warning) = defaults.private.section_warning(section) {
            blueprint.warnings.push(warning);
            continue;
        }
        for (key, resource) in Fields::of(resources, section.to_owned()).map_err(invalid)?.into_entries() {
            blueprint.add_private(&key, Ok(resource), defaults);
        }
    }
    top.remove_extensions();
    top.skip(&SKIPPED, &mut blueprint.warnings);
    top.finish().map(|()| blueprint).map_err(invalid)
}

impl Blueprint {
    /// Returns the short name for a key, or records that it has none.
    fn name_for(&mut self, key: &str) -> Option<Slug> {
        let name = short_name(key);
        if name.is_none() {
            self.mistakes.push(format!("skipped {:?}: use a key with letters or digits", cut(key, 64)));
        }
        name
    }

    fn add(&mut self, key: &str, resource: Result<Value>, defaults: Defaults<'_>) {
        let Some(name) = self.name_for(key) else { return };
        let entry = match self.resources.contains_key(&name) {
            true => Err(format!("{name}: two resources get this short name: change the key of one").into()),
            false => resource
                .and_then(|resource| Fields::of(resource, name.to_string()))
                .map_err(EntryError::from)
                .and_then(|fields| resource::convert(fields, &name, defaults, &mut self.warnings)),
        };
        self.resources.insert(name, entry);
    }
}

/// Replaces each `{{env.NAME}}` in the text of a blueprint, except in lines that are comments.
///
/// # Errors
/// A variable is not set. It might have been a password.
pub fn insert_variables(
    text: &str,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<String, BlueprintError> {
    let mut result = String::with_capacity(text.len());
    for line in text.split_inclusive('\n') {
        let mut rest = line;
        let is_comment = line.trim_start().starts_with('#');
        while let Some((before, after)) = rest.split_once("}}").filter(|_| !is_comment) {
            let parts = before.rsplit_once("{{");
            match parts.and_then(|(start, inner)| Some((start, inner.trim().strip_prefix("env.")?))) {
                Some((start, name)) => {
                    let missing = || BlueprintError::UnsetVariable(cut(name, 64));
                    result.push_str(start);
                    result.push_str(&variable(name).ok_or_else(missing)?);
                }
                None => result.extend([before, "}}"]),
            }
            rest = after;
        }
        result.push_str(rest);
    }
    Ok(result)
}

#[cfg(test)]
mod tests;
