//! Nodes whose public address has changed.

use super::Situation;
use crate::{
    decide::new_address::{Evidence, NewAddress},
    model::{
        problems::{Advice, ClusterProblem, ProblemKind, RemedyAction},
        record::Node,
    },
    state::changes::Record as _,
};

/// Returns the action that stores all new addresses of a node.
fn action(node: &Node, found: &[NewAddress]) -> RemedyAction {
    let addresses = node.spec.public_addresses.iter().map(|address| {
        let moved = found.iter().find(|moved| (moved.node, moved.old) == (node.id, *address));
        moved.map_or(*address, |moved| moved.new)
    });
    RemedyAction::SetAddresses { node: node.spec.name.to_string(), addresses: addresses.collect() }
}

/// Adds a problem for each new address. If it is uncertain, the advice to use the old one gets a condition instead.
pub(super) fn add_new_addresses(
    situation: &Situation,
    found: &[NewAddress],
    problems: &mut Vec<ClusterProblem>,
) {
    for NewAddress { node, old, new, evidence } in found {
        let Some(node) = situation.state.nodes().get(node) else { continue };
        let name = &node.spec.name;
        let action = action(node, found);
        let command = format!("`{}`", action.command());
        let (cause, otherwise) = match evidence {
            Evidence::Interface => (
                format!("its host has this address instead of {old}"),
                format!("If another host forwards {old} to it, set `peer.listen` instead."),
            ),
            Evidence::Reached => (
                format!("DNS leads to this address instead of {old}, and the node is reached there"),
                format!("If {new} is a load balancer, see `pangolinctl proxy trust --help` instead."),
            ),
            Evidence::OnlyDns | Evidence::PrivateAddress => {
                let advice = match evidence {
                    Evidence::PrivateAddress => format!(
                        "{name} has the private address {old}. If a router or a cloud forwards {new} to it, the records are \
                         right: run {command} on {name}. Otherwise:"
                    ),
                    _ => format!(
                        "Check the public address of {name} at its router. If it has changed to {new}, run {command} on \
                         {name}. Only if it is still {old}:"
                    ),
                };
                // These problems advise records with the old address.
                let is_about_records = |problem: &&mut ClusterProblem| {
                    problem.kind == ProblemKind::Delegation
                        && !super::hidden_names::is_hidden_name(problem)
                        && !problem.id.ends_with(super::delegation::LOST)
                };
                for problem in problems.iter_mut().filter(is_about_records) {
                    if let Some(texts) = &mut problem.org_texts {
                        let remedy = texts.remedy.get_or_insert_with(|| problem.remedy.clone());
                        remedy.insert_str(
                            0,
                            "Ask an administrator of the cluster whether a node has a new address. If not: ",
                        );
                    }
                    problem.remedy = format!("{advice} {}", problem.remedy);
                    problem.advice = Some(Advice::new(&problem.remedy, action.clone()));
                }
                continue;
            }
        };
        let texts = (
            format!("the address of {name} seems to have changed to {new}"),
            cause,
            format!("On {name}, run {command}. {otherwise}"),
        );
        let key = format!("{}:{old}", node.id);
        let subject = node.subject(&situation.state);
        let problem = ClusterProblem::warning(ProblemKind::NodeConnection, key, subject, texts);
        let advice = Advice::new(&problem.remedy, action);
        problems.push(problem.with_advice(advice));
    }
}
