//! Access control: checks each request to a resource with access settings before it is routed.
//!
//! On these hosts, paths below `/.pangolin/` belong to the edge and are never forwarded.

mod answer;
pub(crate) mod client;
pub(crate) mod control;
pub(crate) mod rate;
mod user_fields;

use std::{
    net::IpAddr,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use answer::Refused;
use bytes::Bytes;
use client::{BasicCredentials, ClientKind};
use control::AccessControl;
use http::{HeaderValue, Method, Request, Response, StatusCode, header, request::Parts};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use pangolin_core::{
    HostName, ResourceId, Timestamp,
    access::{Access, Basic, FAILURES_MAX, Pass, Reason, RequestFacts, check_access},
};
use tokio::time::timeout;

#[cfg(any(test, fuzzing))]
pub(crate) use self::client::fuzz;
pub(crate) use self::{client::clean_set_cookies, user_fields::add_user_fields};
use crate::{
    body::EdgeBody,
    context::EdgeContext,
    gate::{
        ClientPlace, OWN_PATHS, PasswordCheck, PlaceQuery, SessionState, SignedInUser, UserVisit, Visit,
        Visitor,
    },
    page,
    request::{Host, Refusal, path_of},
};

/// Maximum body size of requests to the edge's own paths, in bytes: a form with a password and a path.
const FORM_MAX: usize = 16 * 1024;
/// How long a client can take to send this body.
const FORM_TIMEOUT: Duration = Duration::from_secs(10);

/// Data about a request that is not in the request itself.
pub(crate) struct RequestInfo<'a> {
    pub(crate) host: &'a Host,
    /// The client's address.
    pub(crate) client: IpAddr,
    /// The client address for limits: an IPv4 address or an IPv6 /64.
    pub(crate) source: IpAddr,
    pub(crate) request_id: &'a HeaderValue,
}

/// Result of the access check.
pub(crate) enum AccessOutcome {
    /// Forward the request. Credentials for the edge were removed.
    Forward(Request<Incoming>, Option<SignedIn>),
    /// Send this response.
    Respond(Response<EdgeBody>),
}

/// The user of a request.
#[derive(Clone, Debug)]
pub(crate) struct SignedIn {
    /// The session. Upgraded connections end with it. Guests have none.
    pub(crate) session: Option<UserVisit>,
    pub(crate) user: Box<SignedInUser>,
    /// The same as a signed statement.
    pub(crate) assertion: Option<HeaderValue>,
}

enum Decision {
    Forward(Option<SignedIn>),
    /// The request is for the edge itself. Contains what the visit cookie proves.
    Own(Option<Visit>),
    Preflight,
    Refused(Refused),
}

/// Checks whether a request has access to the resource.
pub(crate) async fn admit(
    context: &EdgeContext,
    control: &AccessControl,
    resource: ResourceId,
    request: Request<Incoming>,
    info: RequestInfo<'_>,
) -> AccessOutcome {
    let authority = info.host.value.to_str().ok();
    let Some((host, authority)) = info.host.name.parse::<HostName>().ok().zip(authority) else {
        let refusal = Refusal::BadHost;
        return AccessOutcome::Respond(page::refusal(refusal.status(), &refusal.to_string()));
    };
    let (mut head, body) = request.into_parts();
    let token = client::take_token_in_address(&mut head).map(|text| control.token_in_address(&text));
    let (path, method) = (path_of(&head.uri), head.method.clone());
    let visitor = Visitor {
        resource,
        access: &control.planned,
        host: &host,
        authority,
        method: &method,
        path: path.as_str(),
        source: info.source,
        request_id: info.request_id.to_str().unwrap_or_default(),
    };
    let is_own = is_own_path(path.path());
    let client = if is_own { ClientKind::Page } else { ClientKind::of(&head) };
    let (decision, reason) =
        check(context, control, &visitor, (client, info.client, is_own), (&mut head, token)).await;
    match decision {
        Decision::Forward(user) => AccessOutcome::Forward(Request::from_parts(head, body), user),
        Decision::Own(visit) => {
            AccessOutcome::Respond(answer_own(context, (&visitor, visit), head, body).await)
        }
        Decision::Preflight => {
            let answer = control.policy.as_ref().map(|policy| answer::preflight(policy, &head));
            AccessOutcome::Respond(answer.unwrap_or_default())
        }
        Decision::Refused(refused) => {
            let has_page = control.planned.has_page();
            // The browser's dialog for Basic credentials is only used if there is no sign-in page.
            let shows_dialog = !has_page && !control.planned.settings.basic.is_empty();
            // Tokens are for programs. If there is no other method, people can't sign in.
            let is_useless = client == ClientKind::Page && !has_page && !shows_dialog;
            let refused = if refused == Refused::SIGN_IN && is_useless { Refused::DENIED } else { refused };
            let (request, status) = (visitor.request_id, refused.status.as_u16());
            if refused == Refused::SIGN_IN {
                // Most visits begin like this, so it is not worth an info message.
                tracing::debug!(request, host = host.as_str(), status, %reason, "sign-in required");
            } else {
                tracing::info!(request, host = host.as_str(), status, %reason, "access refused");
            }
            let mut response = refused.response(&*context.gate, &visitor, (client, shows_dialog));
            if let Some(policy) = control.policy.as_ref().filter(|_| client == ClientKind::Fetch) {
                answer::allow_origin(policy, &head.headers, response.headers_mut());
            }
            AccessOutcome::Respond(response)
        }
    }
}

/// Returns whether a path belongs to the edge, in any spelling.
fn is_own_path(path: &str) -> bool {
    let path = pangolin_core::routing::normalize(path);
    path.starts_with(OWN_PATHS) || *path == OWN_PATHS[..OWN_PATHS.len() - 1]
}

async fn check(
    context: &EdgeContext,
    control: &AccessControl,
    visitor: &Visitor<'_>,
    (client, address, is_own): (ClientKind, IpAddr, bool),
    (head, token_in_address): (&mut Parts, Option<Pass>),
) -> (Decision, Reason) {
    let refuse = |refused, why| (Decision::Refused(refused), Reason::Because(why));
    let settings = &control.planned.settings;
    if let Some(most) = settings.requests_per_minute
        && let Some(wait) = context.rates.count(Instant::now(), visitor.resource, visitor.source, most)
    {
        return refuse(Refused::too_many(wait), "too many requests");
    }
    let Some(policy) = &control.policy else { return refuse(Refused::DENIED, "invalid rule") };
    let method_override = match client::method_override(&head.headers) {
        Ok(method) => method.filter(|_| !is_own).map(str::to_owned),
        Err(why) => return refuse(Refused::INVALID, why),
    };
    let origin = head.headers.get(header::ORIGIN).cloned();
    let basic = client::basic(&head.headers);
    let token = client::take_token(&mut head.headers).map(|text| control.token(&text));
    let token_in_basic = basic.as_ref().and_then(|basic| control.token_in(basic));
    let now = now();
    let visit = client::visits(&head.headers).find_map(|cookie| context.gate.visit(visitor, now, cookie));
    let session = match &visit {
        Some(Visit::User(user)) => Some((*user, context.gate.session(visitor, user).await)),
        _ => None,
    };
    let asks_place = control.place != PlaceQuery::default();
    let place = asks_place.then(|| context.gate.place(address, control.place)).flatten();
    let mut facts = RequestFacts {
        now,
        host: visitor.host,
        // People can sign in even if a rule denies methods other than GET.
        method: if is_own { Method::GET.as_str() } else { visitor.method.as_str() },
        method_override: method_override.as_deref(),
        path: visitor.path,
        client: address,
        place: ClientPlace::to_fact(place.as_ref()),
        kind: client.kind(),
        origin: origin.as_ref().and_then(|origin| origin.to_str().ok()),
        cross_origin: pangolin_core::access::is_cross_origin(
            visitor.authority,
            origin.as_ref().map(HeaderValue::as_bytes),
            head.headers.get("sec-fetch-site").map(HeaderValue::as_bytes),
        ),
        session: session.as_ref().map(|(_, session)| session.to_fact()),
        pin: None,
        password: None,
        mail: None,
        link: None,
        token: token_in_basic.or(token).or(token_in_address),
        basic: None,
        failures: 0,
        isolated: context.gate.isolated(),
    };
    match &visit {
        Some(Visit::Pin(generation)) => facts.pin = Some(*generation),
        Some(Visit::Password(generation)) => facts.password = Some(*generation),
        Some(Visit::Link(id)) => facts.link = Some(context.gate.link(visitor, id).await),
        Some(Visit::Guest(address)) => facts.mail = Some(address),
        Some(Visit::User(_)) | None => {}
    }
    let mut result = check_access(policy, &facts);
    if is_own {
        // Anyone can sign in, unless a rule denies it.
        let decision = match (&result.access, result.reason) {
            (Access::Refuse, _) => Decision::Refused(Refused::INVALID),
            (Access::Deny, Reason::Rule { .. }) => Decision::Refused(Refused::DENIED),
            _ => Decision::Own(visit),
        };
        return (decision, result.reason);
    }
    let mut wait = answer::RETRY_LATER;
    let mut is_for_edge = token_in_basic.is_some();
    let is_allowed = matches!(result.access, Access::Allow(_));
    let can_sign_in = matches!(result.access, Access::Login | Access::Challenge);
    let is_open = |basic: &BasicCredentials| match is_allowed {
        // Clients that already have access can send credentials for the service. Those for the edge must not reach
        // it.
        true => settings.basic.contains_key(&basic.user),
        false => can_sign_in,
    };
    if let Some(basic) = basic.filter(|basic| !is_for_edge && !settings.basic.is_empty() && is_open(basic)) {
        let checked = context.gate.check_basic(visitor, &basic.user, &basic.password).await;
        is_for_edge = checked != PasswordCheck::Wrong;
        match checked {
            PasswordCheck::Correct => facts.basic = Some(Basic::Correct),
            PasswordCheck::Wrong => facts.basic = Some(Basic::Wrong),
            PasswordCheck::Wait(time) => {
                (facts.basic, facts.failures, wait) = (Some(Basic::Wrong), FAILURES_MAX, time);
            }
            PasswordCheck::Busy if is_allowed => {}
            PasswordCheck::Busy => return refuse(Refused::unavailable(), "too many passwords to check"),
        }
        if !is_allowed {
            result = check_access(policy, &facts);
        }
    }
    if is_for_edge {
        head.headers.remove(header::AUTHORIZATION);
    }
    let decision = match Refused::of(&result.access, wait) {
        Some(refused) => {
            if refused == Refused::DENIED {
                let user = session.as_ref().and_then(|(_, session)| session.user());
                context.gate.record_refusal(visitor, address, user, &result.reason.to_string());
            }
            Decision::Refused(refused)
        }
        None if result.access == Access::Preflight => Decision::Preflight,
        None => {
            let user = match (result.access, session) {
                (Access::Allow(Some(_)), Some((session, SessionState::Open(user)))) => {
                    Some((Some(session), user))
                }
                (Access::Allow(Some(guest)), None) => Some((None, Box::new(SignedInUser::guest(guest)))),
                _ => None,
            };
            Decision::Forward(user.map(|(session, user)| {
                let assertion = context.gate.assertion(visitor, session.as_ref(), &user);
                SignedIn { session, user, assertion }
            }))
        }
    };
    (decision, result.reason)
}

/// Reads the whole request and passes it to the gate.
async fn answer_own(
    context: &EdgeContext,
    (visitor, visit): (&Visitor<'_>, Option<Visit>),
    head: Parts,
    body: Incoming,
) -> Response<EdgeBody> {
    let Ok(read) = timeout(FORM_TIMEOUT, Limited::new(body, FORM_MAX).collect()).await else {
        return page::refusal(StatusCode::REQUEST_TIMEOUT, "The rest of the request was not sent in time.");
    };
    let Ok(body) = read.map(|body| body.to_bytes()) else {
        let text = format!("The request is incomplete, or its body has more than {FORM_MAX} bytes.");
        return page::refusal(StatusCode::PAYLOAD_TOO_LARGE, &text);
    };
    let request: Request<Bytes> = Request::from_parts(head, body);
    context.gate.answer(visitor, visit, request).await
}

fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_paths_are_detected_in_any_spelling() {
        for (path, expected) in [
            ("/.pangolin", true),
            ("/.pangolin/", true),
            ("/.pangolin/sign-in", true),
            ("/%2Epangolin/sign-in", true),
            ("/a/../.pangolin/x", true),
            ("/.pangolins", false),
            ("/a/.pangolin/x", false),
            ("/", false),
            ("*", false),
        ] {
            assert_eq!(is_own_path(path), expected, "{path}");
        }
    }
}
