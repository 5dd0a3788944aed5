//! Changes, restores and describes the restrictions of operators on a site's resources. `state/two_owners/` derives what is served.

mod batch;
mod describe;
mod restore;
mod warnings;

pub use batch::{follow_roles, lift, record_changes};
pub(crate) use describe::lift_command;
pub use describe::{conflicts, overruled};
pub use warnings::site_warnings;

use crate::state::two_owners::Members;
