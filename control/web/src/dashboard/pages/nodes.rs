//! Pages: nodes.

use crate::dashboard::routes::Routes;

pub(super) fn routes(_: &mut Routes) {}
