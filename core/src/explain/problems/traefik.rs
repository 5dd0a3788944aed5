//! Nodes that refuse requests because of the Traefik on their host, or because they have none, and certificates that affect its own sites.

use super::Situation;
use crate::{
    decide::certificates::{served_certificate, uses_certificate},
    model::{
        ResourceSpec,
        problems::{ClusterProblem, OrgTexts, ProblemKind},
        reach::{Family, PortUse, TraefikOutage},
        record::{AdminState, Node},
    },
    state::changes::Record as _,
    values::ResourceId,
};

pub(super) fn nodes(situation: &Situation) -> Vec<ClusterProblem> {
    let state = &situation.state;
    let with_middlewares = |is_meant: fn(&ResourceSpec) -> bool| -> Vec<ResourceId> {
        let enabled = state.unusual_resources().filter(|(_, spec)| spec.enabled);
        enabled.filter(|(_, spec)| !spec.middlewares.is_empty() && is_meant(spec)).map(|(id, _)| id).collect()
    };
    let dependent = with_middlewares(|_| true);
    let hosts = |resources: &[ResourceId]| {
        let first = &state.resources().get(resources.first()?)?.host;
        Some(match resources.len() - 1 {
            0 => first.to_string(),
            more => format!("{first} and {more} more"),
        })
    };
    let serving =
        || situation.reports().filter(|(_, report)| report.serving == Some(true) && !report.stopping);
    let works_somewhere = serving().any(|(_, report)| matches!(report.traefik, Some(Ok(()))));
    let mut problems = Vec::new();
    for (id, report) in serving() {
        let Some(node) = state.nodes().get(&id) else { continue };
        if let Some(outage) = situation.reach().traefik_outage(id) {
            problems.push(of_outage(situation, node, outage, &dependent));
            continue;
        }
        let name = &node.spec.name;
        let texts = match (&report.traefik, hosts(&dependent)) {
            (Some(Err(reason)), _) => (
                format!("{name} can't use Traefik"),
                reason.clone(),
                "Remove the cause on that host. The node tries again every few seconds.".to_owned(),
            ),
            (None, Some(hosts)) => (
                format!("{name} refuses the requests for {hosts}"),
                "it has no Traefik that applies the middlewares".to_owned(),
                format!(
                    "Add the section [traefik] to the configuration of {name}, or remove the middlewares."
                ),
            ),
            _ => continue,
        };
        let mut problem = ClusterProblem::warning(ProblemKind::Traefik, id, node.subject(state), texts);
        if works_somewhere { &mut problem.degrades } else { &mut problem.fails }.extend(&dependent);
        problems.push(problem.critical_if(!dependent.is_empty()));
    }
    let with_devices = with_middlewares(|spec| spec.access.device);
    problems.extend(with_devices.iter().filter_map(|id| state.resources().get(id)).map(|resource| {
        let texts = (
            format!("{} refuses all requests", resource.host),
            "it needs a known device, but Traefik terminates TLS for its middlewares".to_owned(),
            "Remove the middlewares, or stop requiring a device.".to_owned(),
        );
        let key = format!("device:{}", resource.id);
        let problem = ClusterProblem::warning(ProblemKind::Traefik, key, resource.subject(state), texts)
            .with_org_texts(OrgTexts::SAME);
        ClusterProblem { fails: vec![resource.id], ..problem }.critical_if(true)
    }));
    problems
}

/// Returns the problem of a node whose Traefik is down. `dependent` are the resources with middlewares.
fn of_outage(
    situation: &Situation,
    node: &Node,
    outage: TraefikOutage,
    dependent: &[ResourceId],
) -> ClusterProblem {
    let state = &situation.state;
    let reach = situation.reach();
    let name = &node.spec.name;
    let has_fixed_records = situation.has_fixed_records() && node.admin == AdminState::Active;
    let gets_visitors = node.spec.public_addresses.iter().map(|address| Family::of(*address)).any(|family| {
        let has_floating = state.published_floating().iter().any(|address| Family::of(*address) == family);
        reach.gets_visitors(node.id, family) || (has_fixed_records && !has_floating)
    });
    let works_elsewhere = situation.reports().any(|(id, report)| {
        report.serving == Some(true)
            && reach.traefik_outage(id).is_none()
            && (outage.has_public_port || matches!(report.traefik, Some(Ok(()))))
    });
    let mut remedy = format!("Start Traefik on the host of {name}, and read its log.");
    if !gets_visitors && works_elsewhere {
        remedy.push_str(" Until then, visitors use the other nodes.");
    }
    let cause = if outage.has_public_port {
        "the host refuses connections to the port for HTTPS"
    } else {
        "it refuses the connections of the node, so no middlewares can be applied"
    };
    let texts = (format!("the Traefik of {name} is down"), cause.to_owned(), remedy);
    let mut problem = ClusterProblem::warning(ProblemKind::Traefik, node.id, node.subject(state), texts);
    if gets_visitors {
        let affected =
            if outage.has_public_port { situation.resources_at(PortUse::Https) } else { dependent.to_vec() };
        if works_elsewhere {
            problem.degrades = affected;
        } else {
            problem.fails = affected;
        }
    }
    problem.critical_if(gets_visitors)
}

/// Returns the wildcard resources whose internal certificate Traefik also uses for its own sites.
pub(super) fn overlaps(situation: &Situation) -> Vec<ClusterProblem> {
    let state = &situation.state;
    if situation.reports().all(|(_, report)| report.traefik.is_none()) {
        return Vec::new();
    }
    let names =
        state.resources().values().flat_map(|resource| resource.names().map(move |host| (resource, host)));
    let wildcards = names.filter(|(resource, host)| host.is_wildcard() && uses_certificate(state, resource));
    let problems = wildcards.filter_map(|(resource, host)| {
        served_certificate(state, host).filter(|found| !state.issuance().sources.contains_key(&found.id))?;
        let texts = (
            format!("Traefik's own sites that match {host} can get an untrusted certificate"),
            "this application has only an internal certificate, which Traefik uses for all such names without one of their own".to_owned(),
            format!("Get a certificate for {host} with `pangolinctl dns provider connect` or `cert import`."),
        );
        Some(ClusterProblem::warning(ProblemKind::Traefik, host, resource.subject(state), texts).with_org_texts(OrgTexts::SAME))
    });
    problems.collect()
}
