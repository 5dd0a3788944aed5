//! Names that are new, or that another resource serves now.

use std::collections::BTreeSet;

use super::{Judge, Opening, OpeningKind};
use crate::{
    model::{
        Key, Spec,
        record::{Method, Resource},
        traffic::PortKind,
    },
    plan::{refuses_some, serving_resource},
    state::ClusterState,
    values::HostName,
};

impl Judge<'_> {
    /// Judges the former and the new names of each changed resource. The other names of a wildcard share its result.
    pub(super) fn compare_names(&mut self) {
        let specs = self.before.spec_changes(self.after).flat_map(|change| [change.before, change.after]);
        let hosts = specs.filter_map(|spec| match spec {
            Some(Spec::Resource(resource)) => Some(resource.names()),
            _ => None,
        });
        hosts.flatten().collect::<BTreeSet<_>>().into_iter().for_each(|host| self.compare_name(host));
    }

    fn compare_name(&mut self, host: &HostName) {
        let before = self.before;
        let after = self.after;
        // A disabled resource keeps its name, unless it has no protection and a wildcard serves it.
        let former = serving_resource(before, host).or_else(|| before.resource_for(host));
        let Some(now) = serving_resource(after, host) else { return };
        let name = now.name_for(host);
        let has_same_name = |former: &Resource| former.name_for(host) == name;
        if former.is_some_and(|former| former.id == now.id && (former.enabled || has_same_name(former))) {
            return;
        }
        self.found.read.extend(former.into_iter().chain([now]).map(|resource| Key::Resource(resource.id)));

        let first = self.found.openings.len();
        let is_own = name == host;
        let is_public = after.access_of(now.id).public;
        // A resource that leads nowhere keeps visitors away from the wildcard, too.
        let is_closed =
            |former: &Resource| refuses_some(before, former.id) || (!is_own && !answers(before, former));
        match former.filter(|former| former.id != now.id && is_closed(former)) {
            Some(former) if has_same_name(former) => {
                self.compare_resource(former, now);
                // The other names of the resource have lost nothing.
                self.found.openings[first..].iter_mut().for_each(|opening| opening.host = Some(name.clone()));
            }
            Some(former) if !refuses_some(before, former.id) => {
                self.push(&Key::Resource(now.id), Some(host), OpeningKind::Answered(name.clone()));
            }
            Some(former) if is_public || !is_own => {
                let from = former.name_for(host).clone();
                let by = name.clone();
                self.push(&Key::Resource(now.id), Some(host), OpeningKind::Taken { from, by, is_public });
            }
            _ => {}
        }
        if let Some(former) = former.filter(|former| former.id != now.id)
            && after.resource_spec(now.id).is_some_and(|spec| before.loses_org_rules(former, spec))
        {
            self.push(&Key::Resource(now.id), Some(host), OpeningKind::Exempt(now.host.clone()));
        }
        if is_own {
            self.push(&Key::Resource(now.id), Some(host), OpeningKind::Published { is_public });
        }
        for Opening { former: other, .. } in &mut self.found.openings[first..] {
            *other = former.map(|former| former.id).filter(|id| *id != now.id);
        }
    }
}

/// Returns whether visitors who open the name of a resource reach a target.
pub(super) fn answers(state: &ClusterState, resource: &Resource) -> bool {
    let is_forwarded = state.port_spec(resource.id, PortKind::Tls).is_some();
    let targets = state.targets_of(resource.id).filter(|target| match target.method {
        Method::Tcp => is_forwarded,
        Method::Udp => false,
        _ => !is_forwarded,
    });
    targets
        .filter(|target| target.enabled)
        .any(|target| state.sites().get(&target.site).is_some_and(|site| site.enabled))
}
