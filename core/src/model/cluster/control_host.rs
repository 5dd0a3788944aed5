//! Another name for the control host.
//!
//! While the name changes, the cluster serves two: first the next one, so that it gets a certificate, and then the former one,
//! for passkeys and Newts.

use imbl::OrdSet;
use serde::{Deserialize, Serialize};

use crate::values::HostName;

/// A name of the control host, and the zone in which the nodes have their names with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControlName {
    /// The host name.
    pub host: HostName,
    /// A zone above it.
    pub zone: HostName,
}

/// The name that the cluster serves in addition to its control host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecondName {
    /// The name.
    pub name: ControlName,
    /// Whether it was the control host. Otherwise, it is about to become it.
    pub is_former: bool,
    /// IDs of the passkeys that were created for this name. Browsers offer them nowhere else.
    pub passkeys: OrdSet<Vec<u8>>,
}

/// A step of the change. Each one can be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ControlHostChange {
    /// The cluster also serves this name.
    Prepared(ControlName),
    /// This name is the control host, and the present one becomes the former name.
    Set(ControlName),
    /// The cluster no longer serves this second name, and deletes its passkeys.
    Removed(HostName),
}
