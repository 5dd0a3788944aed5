//! Who has used which application.

use pangolin_core::{
    Timestamp,
    model::request_log::{Visit, Visitor, Visits},
};
use pangolin_wire::{ApplicationVisit, Moment, VisitList, endpoints::GetVisits};

use super::now;
use crate::{
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    pagination::page_size,
    response::ApiResponse,
    route_table::Routes,
    traffic::{
        has_edge,
        messages::{TrafficQuery, TrafficReply, VisitFilter},
        since,
    },
};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(list);
}

async fn list(call: CallTo<GetVisits>) -> Reply<GetVisits> {
    let query = call.query()?;
    let limit = page_size(query.limit)?;
    let filter = VisitFilter {
        resources: call.selected_resources(query.org.as_ref(), query.resource)?,
        user: query.user.map(|user| user.trim().to_lowercase()),
        time: since(query.since.as_deref().unwrap_or("86400"))?
            ..query.until.map_or(Timestamp(u64::MAX), |until| until.0),
    };
    if filter.time.is_empty() {
        return Err(ApiFailure::invalid("invalid until: use a time after since").field("until"));
    }
    let found = |reply| if let TrafficReply::Visits(found) = reply { Some(found) } else { None };
    let (replies, unavailable) =
        call.ask_nodes(|node| has_edge(node).then(|| TrafficQuery::Visits(filter.clone())), found).await;
    let mut visits = Visits::default();
    let mut start = None;
    let mut stop = None;
    for (_, found) in replies {
        (start, stop) = (start.max(Some(found.complete_since)), stop.max(found.stopped_at));
        found.visits.into_iter().for_each(|part| visits.add(part));
    }
    let visits = visits.newest_first();
    let stop = stop.max(visits.get(limit).map(|next| Timestamp(next.until.0.saturating_add(1))));
    let render = |Visit { resource, visitor, client, from, until, requests }| ApplicationVisit {
        resource_id: resource,
        host: call.state.resources().get(&resource).map(|resource| resource.host.clone()),
        name: call.state.resources().get(&resource).map(|resource| resource.name.clone()),
        visitor: call.visitor_name(&visitor),
        user: if let Visitor::User(user) = visitor { Some(user.into()) } else { None },
        client,
        from: Moment(from),
        until: Moment(until),
        requests,
    };
    let list = VisitList {
        visits: visits.into_iter().take(limit).map(render).collect(),
        more: stop.is_some(),
        complete_since: Moment(stop.or(start).unwrap_or_else(now)),
        unavailable,
    };
    Ok(ApiResponse::new(call.state.revision(), "visits", list))
}
