//! Decisions and their reasons. This also works without contact to other nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use pangolin_core::{
    ClusterState, NodeId, Revision, SiteId,
    explain::{
        connectors::describe_connected,
        why::{self, About, Fact, FindError, Kind},
    },
    values::sort,
};
use pangolin_wire::{
    Code, DatabasePhase, Event, EventPage, EventSubject, Explanation, Finding,
    endpoints::{EventsQuery, GetEvents, GetWhy, WhyQuery},
};
use tokio::time::{Instant, timeout_at};

use super::{
    bans::visitor,
    verdict::{Verdict, verdict},
};
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    events::{EventRequest, History},
    failure::ApiFailure,
    pagination::page_size,
    response::ApiResponse,
    route_table::Routes,
    traffic::{
        explanation as request,
        messages::{TrafficQuery, TrafficReply},
    },
};

/// Longest time that a request can wait for new events, in seconds. Clients time out after 10 s.
const WAIT_MAX: u64 = 8;
/// Most sites of a resource about whose tunnels the nodes are asked.
const SITES_MAX: usize = 16;
/// Number of events by default.
const EVENTS_DEFAULT: usize = 50;

pub(super) fn routes(routes: &mut Routes) {
    routes.add(explain);
    routes.add(events);
}

async fn explain(call: CallTo<GetWhy>) -> Reply<GetWhy> {
    let WhyQuery { name, kind, candidates: wants_candidates, from } = call.query()?;
    if let Some(id) = request::request_id(&call, &name).filter(|_| kind.is_none()) {
        if from.is_some() {
            return Err(visitor::has_no_visitors());
        }
        return request::explain(&call, id).await;
    }
    let is_supervised =
        |found: &pangolin_core::model::database::Kind| call.state.databases().contains_key(found);
    if let Some(found) = pangolin_core::model::database::Kind::named(&name).filter(is_supervised)
        && kind.is_none()
        && call.principal.can_read_cluster()
    {
        if from.is_some() {
            return Err(visitor::has_no_visitors());
        }
        return Ok(explain_database(&call, found).await);
    }
    let kind = kind.map(|kind| kind_of(&kind)).transpose()?;
    let mut history = History::new(&call, &call.state);
    let unsupervised = pangolin_core::model::database::Kind::named(&name)
        .filter(|_| kind.is_none() && call.principal.can_read_cluster());
    let found = history.explain(kind, &name, &BTreeSet::new()).await;
    if let (Err(FindError::Ambiguous { candidates, .. }), Some(true)) = (&found, wants_candidates) {
        let choice =
            Explanation { about: name.clone(), candidates: candidates.clone(), ..Explanation::default() };
        return Ok(ApiResponse::new(call.state.revision(), format!("{name:?} is ambiguous"), choice));
    }
    let (about, explanation) = found.map_err(|error| {
        let failure = crate::suggestions::for_subject(&call, kind.as_slice(), &name, not_found(error));
        match unsupervised.filter(|_| failure.code == Code::NotFound) {
            Some(found) => failure.hint(format!(
                "The cluster does not supervise {found}. For its connection, run `pangolinctl {name} status`."
            )),
            None => failure,
        }
    })?;
    let mut explanation = explanation
        .ok_or_else(|| ApiFailure::new(Code::NotFound, format!("nothing is known about {name:?}")))?;
    let mut verdict = verdict(&call, &about).await;
    let mut of_visitor = None;
    if let Some(client) = from {
        let visit = Box::pin(visitor::explain_for_why(&call, &about, client)).await?;
        visitor::add_refusal(&mut verdict, client, &visit);
        of_visitor = Some(Fact::new(visit.text).also_for_org());
    }
    let Verdict { text, finding, path, problems, partial } = verdict;
    if partial.is_some() {
        let situation = call.app.node.situation();
        let unresponsive: BTreeSet<NodeId> =
            call.state.nodes().keys().copied().filter(|id| !situation.responds(*id)).collect();
        if !unresponsive.is_empty()
            && let Ok((_, Some(corrected))) = history.explain(kind, &name, &unresponsive).await
        {
            explanation = corrected;
        }
    }
    let duplicates = sites_of(&call.state, &about).into_iter();
    let duplicates = duplicates.filter_map(|site| duplicate_connectors(&call, site));
    let duplicates: Vec<Fact> = duplicates.collect();
    let over_tls = join_all(
        sites_of(&call.state, &about).into_iter().take(SITES_MAX).map(|site| tunnels_over_tls(&call, site)),
    )
    .await;
    let first = of_visitor.into_iter().chain(duplicates).chain(over_tls.into_iter().flatten());
    explanation.facts.splice(0..0, first);
    if !call.principal.can_read_cluster() {
        explanation = explanation.for_org(&call.state, &call.principal);
    }
    let explanation = Explanation::new(&explanation);
    let explanation = Explanation {
        subject: Some(subject(&call.state, &about, &name)),
        verdict: Some(text),
        finding: Some(finding),
        path,
        problems,
        partial,
        history: Some(history.range),
        ..explanation
    };
    Ok(ApiResponse::new(call.state.revision(), format!("why {}", explanation.about), explanation))
}

/// `asked` is the name in the question, which also serves for a deleted site.
fn subject(state: &ClusterState, about: &About, asked: &str) -> EventSubject {
    match about {
        About::Host(name) => EventSubject::named("host", name),
        About::Certificate(name) => EventSubject::named("certificate", name),
        About::Node(id) => {
            EventSubject { id: Some(id.to_string()), ..EventSubject::named("node", state.node_name(*id)) }
        }
        About::Site(id) => {
            let site = state.sites().get(id);
            let name = site.map_or_else(|| asked.to_owned(), |site| format!("{}/{}", site.org, site.nice_id));
            EventSubject {
                id: Some(id.to_string()),
                org_id: site.map(|site| site.org.clone()),
                ..EventSubject::named("site", name)
            }
        }
    }
}

async fn explain_database(
    call: &Call,
    kind: pangolin_core::model::database::Kind,
) -> ApiResponse<Explanation> {
    let status = super::databases::status(call, kind).await;
    let facts = Explanation::new(&why::database(&call.state, &status));
    let prefix = format!("database:{}:", kind.command());
    let (all, _) = call.app.node.problems().await;
    let own = all.problems.iter().filter(|problem| problem.id.starts_with(&prefix));
    let problems = own.map(|problem| super::problems::shown(call, problem)).collect();
    let (state, words) = match status.phase {
        _ if status.partial.is_some() => (Finding::UNCHECKED, "has an unknown state"),
        _ if status.commits_are_blocked() => (Finding::FAILS, "blocks all commits"),
        _ if status.primary_is_misconfigured() => (Finding::WARNING, "might reject all clients"),
        Some(DatabasePhase::Serving) => (Finding::WORKS, "works"),
        _ => (Finding::FAILS, "accepts no writes"),
    };
    let verdict = Some(format!("{words}: {}", status.summary));
    let finding =
        Some(Finding { state: state.to_owned(), words: words.to_owned(), reason: Some(status.summary) });
    let subject = Some(EventSubject::named("database", kind));
    let explanation = Explanation { subject, problems, verdict, finding, partial: status.partial, ..facts };
    ApiResponse::new(call.state.revision(), format!("why {kind}"), explanation)
}

/// The sites that belong to the subject of the question.
fn sites_of(state: &ClusterState, about: &About) -> BTreeSet<SiteId> {
    match about {
        About::Site(site) => [*site].into(),
        About::Host(host) => {
            let resource = state.resource_at(host);
            let network = resource.and_then(|resource| state.network_of(resource.id));
            let targets = resource.into_iter().flat_map(|resource| state.targets_of(resource.id));
            targets.map(|target| target.site).chain(network.map(|network| network.site_id)).collect()
        }
        About::Certificate(_) | About::Node(_) => BTreeSet::new(),
    }
}

/// Reports the tunnels of a site that use TLS.
async fn tunnels_over_tls(call: &Call, id: SiteId) -> Option<Fact> {
    let site = call.state.sites().get(&id).filter(|site| call.principal.can_read(&site.org))?;
    let situation = call.app.node.situation();
    let ends: BTreeSet<NodeId> =
        situation.seen.tunnels_to(id, situation.now).filter(|node| situation.responds(*node)).collect();
    let uses_tls =
        |reply| Some(matches!(reply, TrafficReply::Tunnel(tunnel) if tunnel.is_alive && tunnel.is_over_tls));
    let (replies, _) =
        call.ask_nodes(|node| ends.contains(&node.id).then_some(TrafficQuery::Tunnel(id)), uses_tls).await;
    let nodes =
        situation.names_of(replies.into_iter().filter_map(|(node, uses_tls)| uses_tls.then_some(node)));
    let text = |reached: &str| {
        format!(
            "site {}/{} reaches {reached} over TLS, because UDP does not get through. It returns to UDP when that works",
            site.org, site.nice_id
        )
    };
    (!nodes.is_empty()).then(|| Fact::new(text(&nodes)).with_org_text(text("the cluster")))
}

/// Reports if a site has several connectors: spares, or ones that share their credentials.
fn duplicate_connectors(call: &Call, site: SiteId) -> Option<Fact> {
    let connectors = call.app.node.connectors(site);
    let name = call.state.sites().get(&site).filter(|_| connectors.len() > 1)?;
    let situation = call.app.node.situation();
    let descriptions = connectors.iter().map(|connector| {
        let doing = if connector.active { "has the tunnels" } else { "waits until the other one stops" };
        format!("the connector {} {doing}", describe_connected(&situation, site, connector))
    });
    let descriptions: Vec<String> = descriptions.collect();
    let count = connectors.len();
    let name = format!("{}/{}", name.org, name.nice_id);
    let summary = match call.app.node.have_own_secrets(site, &connectors) {
        true => format!("site {name} has {count} connectors"),
        false => format!("{count} connectors use the credentials of site {name}"),
    };
    // A connector can run on the host of a node, and then has its name and address.
    Some(Fact::new(format!("{summary}: {}", descriptions.join(", "))).with_org_text(summary))
}

fn kind_of(text: &str) -> Result<Kind, ApiFailure> {
    match text {
        "host" => Ok(Kind::Host),
        "site" => Ok(Kind::Site),
        "certificate" => Ok(Kind::Certificate),
        "node" => Ok(Kind::Node),
        _ => Err(ApiFailure::invalid(format!("invalid kind {text:?}: use host, site, certificate or node"))
            .field("kind")),
    }
}

fn not_found(error: FindError) -> ApiFailure {
    let code = match &error {
        FindError::Unknown { .. } => Code::NotFound,
        FindError::Ambiguous { .. } | FindError::Invalid(_) => Code::Invalid,
    };
    ApiFailure::new(code, error.to_string())
}

async fn events(call: CallTo<GetEvents>) -> Reply<GetEvents> {
    let query = call.query()?;
    let EventsQuery { since, before, limit, wait, node, after, .. } = query.clone();
    let lineage = call.state.revision().lineage;
    let since = since.map(|text| revision("since", &text, lineage)).transpose()?;
    let before = before.map(|text| revision("before", &text, lineage)).transpose()?;
    let limit = limit.map_or(Ok(EVENTS_DEFAULT), |limit| page_size(Some(limit)))?;
    let wait = wait.unwrap_or_default();
    if wait > WAIT_MAX {
        return Err(ApiFailure::invalid(format!("invalid wait \"{wait}\": use 0 to {WAIT_MAX} seconds"))
            .field("wait"));
    }
    let observers = node.map(|node| observers(&call, &node)).transpose()?;
    let after = after.map(|after| positions(&after)).transpose()?;
    let request = EventRequest::new(&query, since, before, limit)?;
    let (state, mut page) = wait_for_events(&call, request, Duration::from_secs(wait)).await?;
    if let Some(observers) = observers {
        let page = &mut page;
        add_observations(&call, page, observers, after.unwrap_or_default(), limit, since.is_some()).await;
    }
    Ok(ApiResponse::new(state.revision(), "events", page))
}

/// The nodes for `node=ID` or `node=all`, with their names.
fn observers(call: &Call, text: &str) -> Result<Vec<(NodeId, String)>, ApiFailure> {
    call.require_cluster()?;
    let nodes: Vec<_> = match text {
        "all" => call.state.nodes().values().collect(),
        id => {
            let id = id.parse().map_err(|_| {
                ApiFailure::invalid(format!("invalid node {id:?}: use the ID of a node, or all"))
                    .field("node")
            })?;
            vec![super::node::find(&call.state, id)?]
        }
    };
    Ok(nodes.into_iter().map(|node| (node.id, node.spec.name.to_string())).collect())
}

/// Parses `NODE.SERIAL,NODE.SERIAL`: the last entry that the client has from each journal.
fn positions(text: &str) -> Result<BTreeMap<NodeId, u64>, ApiFailure> {
    let position = |part: &str| {
        let (node, serial) = part.split_once('.')?;
        Some((node.parse().ok()?, serial.parse().ok()?))
    };
    let positions = text.split(',').filter(|part| !part.is_empty()).map(position);
    positions.collect::<Option<_>>().ok_or_else(|| {
        ApiFailure::invalid(format!("invalid after {text:?}: use the value of the previous answer"))
            .field("after")
    })
}

/// Adds observations of nodes to the decisions. A client that continues gets all entries after its positions, and the
/// newest entries of nodes without a position.
async fn add_observations(
    call: &Call,
    page: &mut EventPage,
    observers: Vec<(NodeId, String)>,
    mut positions: BTreeMap<NodeId, u64>,
    limit: usize,
    continues: bool,
) {
    let journals = observers.into_iter().map(|(node, name)| {
        let after = positions.get(&node).copied();
        let limit = if continues && after.is_none() { limit.min(EVENTS_DEFAULT) } else { limit };
        let journal = call.app.node.journal(Some(node), after, limit);
        async move { (node, name, limit, journal.await) }
    });
    for (node, name, limit, journal) in join_all(journals.collect::<Vec<_>>()).await {
        match journal {
            Ok(journal) => {
                page.more |= continues && journal.entries.len() == limit;
                positions.extend(journal.entries.last().map(|last| (node, last.serial)));
                let observed = journal.entries.into_iter().filter_map(|line| Event::observed(&name, line));
                page.events.extend(observed);
            }
            Err(failure) => {
                page.unavailable.insert(name, failure.message);
            }
        }
    }
    sort::by_key(&mut page.events, |event| event.at);
    if !continues {
        page.events.drain(..page.events.len().saturating_sub(limit));
    }
    let positions: Vec<String> = positions.iter().map(|(node, serial)| format!("{node}.{serial}")).collect();
    page.after = Some(positions.join(","));
}

/// Parses `LINEAGE.INDEX`, or an index in the current lineage.
fn revision(field: &str, text: &str, lineage: u64) -> Result<Revision, ApiFailure> {
    let index = text.parse().map(|index| Revision { lineage, index });
    index
        .or_else(|_| text.parse())
        .map_err(|error| ApiFailure::invalid(format!("invalid {field} {text:?}: {error}")).field(field))
}

/// Returns existing events, or waits for the next ones up to `wait`.
async fn wait_for_events(
    call: &Call,
    mut request: EventRequest,
    wait: Duration,
) -> Result<(Arc<ClusterState>, EventPage), ApiFailure> {
    let end = Instant::now() + wait;
    let mut states = call.app.cluster.watch();
    let stopping = call.app.node.stopping();
    tokio::pin!(stopping);
    loop {
        let state = states.borrow_and_update().clone();
        call.check_again()?;
        let page = History::new(call, &state).page(&request).await;
        let has_gap = page.missing_up_to.is_some() || page.might_lack_changes;
        if !page.events.is_empty() || has_gap || Instant::now() >= end {
            return Ok((state, page));
        }
        request.skip_to(page.next);
        tokio::select! {
            changed = timeout_at(end, states.changed()) => if !matches!(changed, Ok(Ok(()))) {
                return Ok((state, page));
            },
            // Clients that follow the events continue on another node.
            () = &mut stopping => return Ok((state, page)),
        }
    }
}
