//! Sites with spare connectors, of which none could take over.

use super::Situation;
use crate::{
    explain::connectors::{describe, describe_connected, secret_of},
    model::{
        cluster::tunnels::secret_id,
        observation::ConnectorSeen,
        problems::{Advice, ClusterProblem, OrgTexts, Page, ProblemKind, Remedy, RemedyAction, Texts},
        record::{Digest, Site},
    },
    state::changes::Record as _,
    values::list_in_words,
};

pub(super) fn lost(situation: &Situation) -> Vec<ClusterProblem> {
    let state = &situation.state;
    let problems = state.connectivity.sites_with_spares().filter(|site| site.enabled).filter_map(|site| {
        let connectors = situation.seen.connectors(site.id, |node| !situation.responds(node), situation.now);
        // A site without any connector has its own problem.
        let [last] = connectors[..] else { return None };
        let texts = texts(situation, site, &last);
        Some(
            ClusterProblem::warning(ProblemKind::Spare, site.id, site.subject(state), texts)
                .with_advice(advice(site))
                .with_org_texts(OrgTexts::with_cause("only one of its connectors is connected")),
        )
    });
    problems.collect()
}

fn advice(site: &Site) -> Advice {
    let text = "Run `sudo pangolin-connector status` on the hosts of the offline connectors. To continue without a spare, revoke them.";
    let page = Page::Site { org: site.org.clone(), site: site.nice_id.clone() };
    let list = Remedy::new(
        "list the connectors",
        format!("site connector list {}/{}", site.org, site.nice_id),
        page,
    );
    Advice::new(text, RemedyAction::Open(list))
}

/// `last` is the only connected one.
fn texts(situation: &Situation, site: &Site, last: &ConnectorSeen) -> Texts {
    let state = &situation.state;
    let name = format!("{}/{}", site.org, site.nice_id);
    // Without the secret of the last one, it is unknown which are the others.
    let lost: Vec<Digest> = match secret_of(situation, site.id, last) {
        Some(own) => state.connector_secrets(site.id).into_iter().filter(|secret| *secret != own).collect(),
        None => Vec::new(),
    };
    let described: Vec<String> = lost.iter().map(|secret| describe(state, site.id, *secret, None)).collect();
    let which = list_in_words(&described);
    let remaining = describe_connected(situation, site.id, last);
    let (cause, hosts) = match lost.len() {
        0 => (format!("only the connector at {} is connected", last.address.ip()), "its other hosts"),
        1 => (
            format!("the connector {which} is offline, and only the connector {remaining} is connected"),
            "the host of the offline connector",
        ),
        _ => (
            format!("the connectors {which} are offline, and only the connector {remaining} is connected"),
            "the hosts of the offline connectors",
        ),
    };
    let revoke =
        |secret: &Digest| format!("`pangolinctl site connector revoke {name} {}`", secret_id(secret));
    let commands: Vec<String> = lost.iter().map(revoke).collect();
    let removal = if commands.is_empty() {
        format!("revoke those that `pangolinctl site connector list {name}` shows as offline")
    } else {
        format!("run {}", list_in_words(&commands))
    };
    (
        format!("site {name} has lost its spare connector"),
        cause,
        format!("Run `sudo pangolin-connector status` on {hosts}. To continue without a spare, {removal}."),
    )
}
