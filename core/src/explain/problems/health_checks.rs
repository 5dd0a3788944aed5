//! Why the health check of a target fails, and which setting would accept the response.

use std::collections::BTreeMap;

use super::{Situation, applications};
use crate::{
    model::{
        HealthRequest,
        check_failure::{CheckFailure, CheckFault, NODE_TIMEOUT_MAX},
        observation::TargetFault,
        problems::{Advice, RemedyAction, TargetCorrection},
        record::{Site, Target},
    },
    state::{ClusterState, url},
    values::{TargetId, url_host},
};

/// The status that a remedy suggests if a connector does not report that of a redirect. Most sign-in pages use it.
const USUAL_REDIRECT: u16 = 302;
/// A remedy suggests twice the timeout, but at least this many seconds.
const SUGGESTED_TIMEOUT_MIN: u32 = 10;
/// The longest timeout that a check can have, in seconds.
const TIMEOUT_MAX: u32 = 86_400;

/// A remedy that changes a setting of the check.
struct Suggestion {
    /// The sentences up to the name of the setting.
    start: String,
    correction: TargetCorrection,
    /// Replaces the command for people who use the dashboard.
    in_form: String,
    /// Further sentences, each after a space.
    end: &'static str,
}

/// Returns the reported failures. If several nodes have one for a target, that of the first node counts.
pub(super) fn failures(situation: &Situation) -> BTreeMap<TargetId, &CheckFailure> {
    let mut failures = BTreeMap::new();
    for (id, failure) in situation.reports().flat_map(|(_, report)| &report.check_failures) {
        failures.entry(*id).or_insert(failure);
    }
    failures
}

/// Returns the cause for a target whose check fails.
pub(super) fn cause(state: &ClusterState, target: &Target, failure: Option<&CheckFailure>) -> String {
    let request = request_of(state, target);
    let place = other_address(state, target).map(|address| format!(" at {address}")).unwrap_or_default();
    let path = target.health_check.as_ref().and_then(|check| check.path.as_deref()).unwrap_or_default();
    let fails = format!("the health check of {}{place}{path} fails", url(target));
    let Some(failure) = failure else { return fails };
    let expected = request.and_then(|request| request.status);
    match expected.filter(|expected| failure.fault == CheckFault::Status && failure.status != Some(*expected))
    {
        Some(expected) => format!("{fails}: {failure} instead of {expected}"),
        None => format!("{fails}: {failure}"),
    }
}

/// The same without the reported text.
pub(super) fn cause_for_org(state: &ClusterState, target: &Target, failure: Option<&CheckFailure>) -> String {
    let own_text = |failure: &CheckFailure| {
        let text = match (failure.fault, failure.status) {
            (CheckFault::Status, Some(status)) => &format!("status {status}"),
            (CheckFault::Status, None) => "unexpected status",
            (CheckFault::Redirect, _) => "a redirect that the check does not follow",
            (CheckFault::Timeout, _) => "no response in time",
            (CheckFault::Connection, _) => "no connection",
            (CheckFault::Lookup, _) => "the name has no address",
            (CheckFault::LookupOrRedirect, _) => "the name, or that in a redirect, has no address",
            (CheckFault::Certificate, _) => "the certificate fails the verification",
            (CheckFault::Other, _) => return None,
        };
        Some(CheckFailure::new(failure.fault, text).with_status(failure.status))
    };
    cause(state, target, failure.and_then(own_text).as_ref())
}

/// Returns the remedy with its command, and the advice without it.
pub(super) fn remedy(
    state: &ClusterState,
    target: &Target,
    site: &Site,
    failure: &CheckFailure,
) -> (String, Option<Advice>) {
    let Some(Suggestion { start, correction, in_form, end }) = suggestion(state, target, site, failure)
    else {
        return applications::remedy(target, site, similar_fault(failure));
    };
    let action = RemedyAction::EditTarget { resource: target.resource, target: target.id, correction };
    let remedy = format!("{start} with `{}`.{end}", action.command());
    (remedy, Some(Advice::new(format!("{start}: {in_form}.{end}"), action)))
}

/// Returns the fault of a target that has the same remedy, for failures that no setting of the check accepts.
fn similar_fault(failure: &CheckFailure) -> TargetFault {
    match failure.fault {
        CheckFault::Status if failure.status.is_some_and(|status| status >= 500) => TargetFault::Broken,
        CheckFault::Connection => TargetFault::Other,
        CheckFault::Lookup => TargetFault::Lookup,
        CheckFault::Certificate => TargetFault::Certificate,
        _ => TargetFault::HealthCheck,
    }
}

fn suggestion(
    state: &ClusterState,
    target: &Target,
    site: &Site,
    failure: &CheckFailure,
) -> Option<Suggestion> {
    let in_site = format!("in site {}/{}", site.org, site.nice_id);
    let place = format!("{} {in_site}", url(target));
    match failure.fault {
        // A status from 500 means that the application does not work.
        CheckFault::Status => {
            let status = failure.status.filter(|status| (200..500).contains(status))?;
            let end = match status {
                404 => " Otherwise, check a path that exists.",
                405 => " Otherwise, check with another HTTP method.",
                _ => "",
            };
            Some(accept(format!("If {status} is the normal response of {place}, accept it"), status, end))
        }
        CheckFault::Redirect => {
            let start =
                format!("If {place} normally redirects, for example to a sign-in page, accept the redirect");
            Some(accept_redirect(start, failure.status))
        }
        CheckFault::LookupOrRedirect => {
            let start = format!(
                "Check the name of {place}, and DNS there. If the application redirects to a sign-in page, accept the redirect"
            );
            Some(accept_redirect(start, None))
        }
        CheckFault::Timeout => {
            Some(for_timeout(&place, target.health_check.as_ref()?.timeout, failure.by_node))
        }
        CheckFault::Connection | CheckFault::Lookup => {
            other_address(state, target).map(|address| Suggestion {
                start: format!(
                    "Start the service at {address} {in_site}. If this address is wrong, correct it"
                ),
                correction: TargetCorrection::HealthAddress,
                in_form: "set the host and the port to check".to_owned(),
                end: "",
            })
        }
        CheckFault::Certificate | CheckFault::Other => None,
    }
}

fn accept(start: String, status: u16, end: &'static str) -> Suggestion {
    let in_form = format!("set the status of a healthy service to {status}");
    Suggestion { start, correction: TargetCorrection::HealthStatus(status), in_form, end }
}

/// A check that expects a status from 300 to 399 follows no redirects, also in Newt.
fn accept_redirect(start: String, status: Option<u16>) -> Suggestion {
    match status.filter(|status| (300..400).contains(status)) {
        Some(status) => accept(start, status, " The check then follows no redirects."),
        None => {
            let end = " The check then follows no redirects, and reports their status if it is another one.";
            accept(start, USUAL_REDIRECT, end)
        }
    }
}

fn for_timeout(place: &str, timeout: u32, by_node: bool) -> Suggestion {
    let limit = if by_node { NODE_TIMEOUT_MAX } else { TIMEOUT_MAX };
    let longer = timeout.saturating_mul(2).max(SUGGESTED_TIMEOUT_MIN).min(limit);
    if longer <= timeout {
        return Suggestion {
            start: format!(
                "Check the application at {place}. This check can't wait longer than {limit} seconds, so if the application is only slow, choose a faster path"
            ),
            correction: TargetCorrection::HealthPath,
            in_form: "set the path of the health check".to_owned(),
            end: "",
        };
    }
    Suggestion {
        start: format!("Check the application at {place}. If it is only slow, allow more time"),
        correction: TargetCorrection::HealthTimeout(longer),
        in_form: format!("set the timeout of the health check to {longer} seconds"),
        end: "",
    }
}

fn request_of<'a>(state: &'a ClusterState, target: &Target) -> Option<&'a HealthRequest> {
    state.target_spec(target.id).map(|spec| &spec.health_request)
}

/// Returns the address to which the check connects, if visitors use another one.
fn other_address(state: &ClusterState, target: &Target) -> Option<String> {
    let request = request_of(state, target).filter(|request| request.is_elsewhere())?;
    let host = url_host(request.host.as_ref().unwrap_or(&target.host));
    Some(format!("{host}:{}", request.port.unwrap_or(target.port)))
}
