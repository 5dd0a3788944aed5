//! The networks that people have admitted.

use pangolin_core::ResourceId;
use pangolin_wire::{AdmissionList, endpoints::GetAdmissions};

use crate::{print::list, session::Session};

/// Most networks that `access show` names.
const NAMED_MAX: usize = 5;

/// Returns the admitted networks for `access show`.
pub(super) async fn line(session: &Session, resource: ResourceId) -> String {
    let answer = session.call(GetAdmissions(resource)).await;
    let all = answer.and_then(|answer| session.parse::<AdmissionList>(&answer));
    let mut networks: Vec<String> =
        all.into_iter().flat_map(|all| all.admissions).map(|one| one.network).collect();
    networks.dedup();
    let more = networks.split_off(networks.len().min(NAMED_MAX)).len();
    networks.extend((more > 0).then(|| format!("{more} more")));
    list(&networks)
}
