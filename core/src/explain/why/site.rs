//! Explains the placement and connector of a site.

use super::{Explanation, Fact, history::History};
use crate::{
    model::{Object, decision::Aspect, record::Site},
    values::{SiteId, list_in_words},
};

/// The fields of a site that list nodes.
const LOCAL_FIELDS: &[&str] = &["local", "reached by"];

pub(super) fn why(history: &History<'_>, id: SiteId) -> Option<Explanation> {
    let object = Object::Site(id);
    let Some(site) = history.state.sites().get(&id) else { return removed_site(history, &object) };
    let mut facts = match local(history, site) {
        Some(local) => vec![local, existence(history, site)],
        None => vec![placement(history, site), connector(history, site), existence(history, site)],
    };
    facts.extend(region(history, site));
    facts.extend(history.earlier(&object, &facts));
    let about = format!("site {}/{} (id {id})", site.org, site.nice_id);
    Some(Explanation { about, owner: Some(site.org.clone()), facts })
}

fn removed_site(history: &History<'_>, object: &Object) -> Option<Explanation> {
    let (last, about) = history.last_mention(object)?;
    let owner = last.changes.iter().find(|change| change.subject.object == *object)?.subject.org.clone();
    let mut facts = vec![history.org_fact("the site was deleted", [Some(last)])];
    facts.extend(history.earlier(object, &facts));
    Some(Explanation { about, owner, facts })
}

/// Explains that nodes reach the targets directly, if the site is local.
fn local(history: &History<'_>, site: &Site) -> Option<Fact> {
    let nodes = history.state.local_nodes(site.id)?;
    let names: Vec<String> = nodes.iter().map(|id| history.node(*id).to_string()).collect();
    let who = if names.is_empty() { "every node".to_owned() } else { names.join(", ") };
    let text = format!("local: {who} can reach its targets without a tunnel");
    let fact = history.fact(text, [history.edit(&Object::Site(site.id), LOCAL_FIELDS)]);
    Some(fact.with_org_text("local: the cluster reaches its targets without a tunnel"))
}

/// Explains the home node and standbys of a site.
pub(super) fn placement(history: &History<'_>, site: &Site) -> Fact {
    let object = Object::Site(site.id);
    if let Some(local) = local(history, site) {
        return local;
    }
    let Some(placement) = history.state.placements().get(&site.id) else {
        let text = if site.enabled {
            "no node is chosen for its tunnel yet: the leader chooses one as soon as a node is in service"
        } else {
            "no tunnel: the site is disabled"
        };
        return history.fact(text, []);
    };
    let home = history.node(placement.home);
    let mut text = format!("main tunnel at {home} since {} (epoch {})", placement.since, placement.epoch);
    let standbys: Vec<String> = placement.standbys.iter().map(|id| history.node(*id).to_string()).collect();
    if !standbys.is_empty() {
        text += &format!(", with {} in reserve", list_in_words(&standbys));
    }
    history.recorded(text, history.last(&object, Aspect::Placement), placement.since, &placement.cause)
}

fn connector(history: &History<'_>, site: &Site) -> Fact {
    let Some(connector) = history.state.registrations().get(&site.id) else {
        return history.org_fact("no connector has registered yet", []);
    };
    let tunnels = if connector.multi_homed { "tunnels to several nodes" } else { "one tunnel" };
    let text =
        format!("connector: version {}, {tunnels}, this key since {}", connector.version, connector.since);
    history.org_fact(text, [history.last(&Object::Site(site.id), Aspect::Connector)])
}

/// Returns the region of the site, if it is set.
fn region(history: &History<'_>, site: &Site) -> Option<Fact> {
    let region = history.state.site_spec(site.id)?.region.as_ref()?;
    let text = format!("in region {region}: nodes in that region are preferred");
    Some(history.org_fact(text, [history.edit(&Object::Site(site.id), &["region"])]))
}

/// Explains whether a site is enabled.
pub(super) fn existence(history: &History<'_>, site: &Site) -> Fact {
    let object = Object::Site(site.id);
    let state = if site.enabled { "enabled" } else { "disabled" };
    let text = format!("{state}, created {}", site.created_at);
    history.org_fact(text, [history.edit(&object, &["enabled"]), history.creation(&object)])
}
