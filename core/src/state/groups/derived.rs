//! What follows from the other groups.

use imbl::{OrdMap, OrdSet};

use crate::{
    model::{InvalidSetting, Key, Spec},
    state::{
        changes::grants::Grant,
        index::Index,
        specs::UnusualResources,
        tenancy::{counting::Counters, sizes::LongObjects},
    },
    values::{ResourceId, SiteId},
};

/// What follows from the other groups. It is not stored: decoding a state builds it again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Derived {
    /// The settings of each object, from the tables and from the fields that are stored by name.
    pub(crate) specs: OrdMap<Key, Spec>,
    /// The objects whose fields that are stored by name can't be read. A decoded state has none.
    pub(crate) unreadable: OrdMap<Key, InvalidSetting>,
    /// Follows from `specs`, as do the next five.
    pub(crate) unusual: UnusualResources,
    pub(crate) oidc_client_ids: OrdSet<(String, ResourceId)>,
    pub(crate) long_objects: LongObjects,
    pub(crate) network_sites: OrdSet<(SiteId, ResourceId)>,
    pub(crate) accepted_grants: OrdSet<(Grant, ResourceId)>,
    pub(crate) counters: Counters,
    /// Follows from the records.
    pub(crate) index: Index,
}
