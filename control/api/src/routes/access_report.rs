//! Reports who could open a resource during a period.

use pangolin_core::explain::access_report::{AccessRecorder, ApplicationIdentity, GrantKind};
use pangolin_wire::{
    AccessPeriod, AccessReport, Moment,
    endpoints::{AccessReportQuery, GetAccessReport},
};

use super::access::now;
use crate::{
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(report);
}

async fn report(call: CallTo<GetAccessReport>) -> Reply<GetAccessReport> {
    let GetAccessReport(id) = call.path();
    let AccessReportQuery { since, until } = call.query()?;
    let resource = call.view().resource(id)?;
    // The clock of another node can have dated a change later.
    let now = now().max(call.state.time());
    let until = until.map_or(now, |until| until.0.min(now));
    let start = since.map(|since| since.0);
    if let Some(start) = start.filter(|start| *start > until) {
        let message = format!("the period starts at {start}, which is after its end, {until}");
        return Err(ApiFailure::invalid(message).field("since"));
    }
    let application = ApplicationIdentity::of(&call.state, resource);
    let recorder = AccessRecorder::new(application, start, until, call.principal.can_read_cluster());
    let (recorder, earliest) = call.app.node.backups().record_access(recorder).await?;
    call.check_again()?;
    if start.is_none() && until < earliest.0 {
        let message = format!("the earliest time that this node can answer for is {earliest}");
        return Err(ApiFailure::invalid(message).field("until"));
    }
    let periods = recorder.finish().into_iter().map(AccessPeriod::from);
    let (limits, periods) = periods.partition(|period| period.grant == GrantKind::Limit);
    let host = resource.host.clone();
    let since = since.unwrap_or(earliest);
    let message = format!("who could open {host}");
    let report =
        AccessReport { resource_id: id, host, since, until: Moment(until), earliest, periods, limits };
    Ok(ApiResponse::new(call.state.revision(), message, report))
}
