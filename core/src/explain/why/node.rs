//! Explains the state of a node.

use super::{Explanation, Fact, history::History};
use crate::{
    model::{
        CapacitySpec, Object,
        decision::Aspect,
        reach::Family,
        record::{AdminState, Node, NodeHealth, NodeRole},
    },
    plan::Serving,
    values::NodeId,
};

/// Maximum number of sites that are listed by name.
const SITES_MAX: usize = 8;

pub(super) fn why(history: &History<'_>, id: NodeId) -> Option<Explanation> {
    let object = Object::Node(id);
    let Some(node) = history.state.nodes().get(&id) else { return removed_node(history, &object) };
    let mut facts = vec![verdict(history, node), admin(history, node), role(history, node)];
    facts.extend(leadership(history, node));
    let held = history.state.topology.floating_addresses().filter(|(_, known)| known.holder == Some(id));
    facts.extend(held.map(|(address, _)| {
        let decision = history.edit(&Object::Cluster, &[&format!("floating address {address}")]);
        history.fact(format!("holds the floating address {address}"), [decision])
    }));
    facts.push(sites(history, id));
    facts.extend(capacity(history, id));
    facts.extend(history.state.cluster_spec().into_iter().flat_map(|spec| &spec.proxies).map(
        |(network, source)| {
            let decision = history
                .edit(&Object::Cluster, &[&format!("proxies.{network}"), &format!("proxies at {network}")]);
            history.fact(
                format!("proxies in {network} are trusted to send the client address with {source}"),
                [decision],
            )
        },
    ));
    let joined = format!("in the cluster since {}", node.admitted_at);
    facts.push(history.fact(joined, [history.creation(&object)]));
    facts.extend(history.earlier(&object, &facts));
    Some(Explanation { about: format!("node {} (id {id})", node.spec.name), owner: None, facts })
}

fn removed_node(history: &History<'_>, object: &Object) -> Option<Explanation> {
    let (last, about) = history.last_mention(object)?;
    let mut facts = vec![history.fact("no longer in the cluster", [Some(last)])];
    facts.extend(history.earlier(object, &facts));
    Some(Explanation { about, owner: None, facts })
}

/// Explains why a node is up or down.
pub(super) fn verdict(history: &History<'_>, node: &Node) -> Fact {
    let text = match node.verdict {
        NodeHealth::Up if history.unresponsive.contains(&node.id) => {
            "not responding, but no leader has marked it as down".to_owned()
        }
        NodeHealth::Up => format!("up since {}", node.verdict_at),
        NodeHealth::Down => format!("down since {}", node.verdict_at),
    };
    // The admission sets the first verdict, without a separate decision.
    let object = Object::Node(node.id);
    let judged = history.last(&object, Aspect::Verdict).or_else(|| history.creation(&object));
    history.recorded(text, judged, node.verdict_at, &node.verdict_cause)
}

/// Explains the state that an operator has set.
pub(super) fn admin(history: &History<'_>, node: &Node) -> Fact {
    let text = match node.admin {
        AdminState::Active => "not taken out of service",
        AdminState::Drained => "taken out of service with `pangolinctl node drain`",
        AdminState::Leaving => "leaving the cluster",
    };
    history.fact(text, [history.last(&Object::Node(node.id), Aspect::Admin)])
}

/// Returns the withdrawal of a node's addresses, if there is one. Its decision has the reason, such as a blocked port or Traefik.
pub(super) fn withdrawal(history: &History<'_>, node: &Node) -> Option<Fact> {
    let family =
        Family::ALL.into_iter().find(|family| history.state.topology.is_withdrawn(node.id, *family))?;
    let text = format!("withdrawn from DNS answers for {family}, because it could not serve visitors");
    let field = format!("{family} address withdrawn");
    Some(history.fact(text, [history.edit(&Object::Node(node.id), &[&field])]))
}

fn role(history: &History<'_>, node: &Node) -> Fact {
    if let Some(withdrawal) = withdrawal(history, node) {
        return withdrawal;
    }
    let named = Serving::of(history.state).nodes.iter().any(|other| other.id == node.id);
    let text = match (node.in_service(), node.spec.role) {
        (true, _) => "included in DNS answers: it is in service",
        (false, NodeRole::Witness) => "not in DNS answers: a witness only votes",
        (false, NodeRole::Data) if named => {
            "included in DNS answers although it is not in service, because too few other nodes are"
        }
        (false, NodeRole::Data) if node.verdict == NodeHealth::Down => "not in DNS answers: it is down",
        (false, NodeRole::Data) => "not in DNS answers: it is taken out of service, or is leaving",
    };
    history.fact(text, [])
}

fn leadership(history: &History<'_>, node: &Node) -> Option<Fact> {
    let leads = history.state.leadership().filter(|leads| leads.node == node.id)?;
    let decided = history.leadership(node.id, leads.term).into_iter().map(Some);
    Some(history.fact(format!("leader in term {} since {}", leads.term, leads.since), decided))
}

/// Explains the capacity and weight of a node, if they are not the default.
fn capacity(history: &History<'_>, id: NodeId) -> Option<Fact> {
    let CapacitySpec { weight, sites } =
        Some(history.state.capacity(id)).filter(|spec| *spec != CapacitySpec::default())?;
    let most = sites
        .map(|most| format!(", at most {most} while other nodes have free capacity"))
        .unwrap_or_default();
    let text = format!("gets the main tunnels of sites with weight {weight}{most}");
    Some(history.fact(text, [history.edit(&Object::Node(id), &["weight", "sites", "capacity"])]))
}

fn sites(history: &History<'_>, id: NodeId) -> Fact {
    let mut homes = history.state.placements().iter().filter(|(_, placement)| placement.home == id);
    let mut names: Vec<String> = homes
        .by_ref()
        .take(SITES_MAX)
        .filter_map(|(site, _)| history.state.sites().get(site))
        .map(|site| format!("{}/{}", site.org, site.nice_id))
        .collect();
    let more = homes.count();
    if more > 0 {
        names.push(format!("and {more} more"));
    }
    let text = if names.is_empty() {
        "has the main tunnel of no site".to_owned()
    } else {
        format!("has the main tunnel of {}", names.join(", "))
    };
    history.fact(text, [])
}
