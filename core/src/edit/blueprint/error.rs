//! Errors of blueprints. Their texts contain no secrets.

use super::labels::LABELS_MAX;
use crate::values::{HostName, InvalidValue, ResourceId};

/// Why a whole blueprint can't be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BlueprintError {
    /// The document is not an object.
    #[error("the blueprint is empty or has no fields: begin it with `public-resources:`")]
    Empty,
    /// A section is unknown or invalid. The text begins with its name.
    #[error(transparent)]
    Section(InvalidValue),
    /// The environment variable with this name is missing.
    #[error("the environment variable {0:?} is not set")]
    UnsetVariable(String),
    /// The containers have too many labels.
    #[error("too many labels: the limit is {LABELS_MAX}")]
    TooManyLabels,
}

/// Why one resource of a blueprint is refused. The text begins with the path of the field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// A target names no site, and there is no default.
    #[error(transparent)]
    MissingSite(InvalidValue),
    /// Any other mistake.
    #[error(transparent)]
    Invalid(InvalidValue),
}

/// The readers of fields describe mistakes as texts.
impl From<String> for EntryError {
    fn from(reason: String) -> Self {
        Self::Invalid(InvalidValue::new(reason))
    }
}

/// Why a resource can't belong to a site.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HandOverError {
    /// The resource does not exist in the organisation of the site.
    #[error("the organisation of site {site} has no resource {id}")]
    NoResource {
        /// Name of the site.
        site: String,
        /// ID of the resource.
        id: ResourceId,
    },
    /// The site has no permission for the host name.
    #[error("site {site} can't publish {host}: see `pangolinctl site blueprints --allow`")]
    NotPermitted {
        /// Name of the site.
        site: String,
        /// Host name of the resource.
        host: HostName,
    },
    /// The resource is a network of another site.
    #[error("{host} is a network of another site than {site}: hand it to its own site")]
    OtherNetwork {
        /// Name of the site.
        site: String,
        /// Host name of the resource.
        host: HostName,
    },
    /// The resource has a target in another site.
    #[error("{host} has a target in another site, which site {site} would delete: remove it first")]
    OtherSite {
        /// Name of the site.
        site: String,
        /// Host name of the resource.
        host: HostName,
    },
}
