//! Access control: checks each request to a resource with access settings before it is routed.
//!
//! On these hosts, paths below `/.pangolin/` belong to the edge and are never forwarded.

mod answer;
mod banned;
mod check;
pub(crate) mod claims;
pub(crate) mod client;
pub(crate) mod cluster_rate;
pub(crate) mod control;
mod current_user;
pub(crate) mod device;
pub(crate) mod open;
pub(crate) mod personal_token;
pub(crate) mod port;
pub(crate) mod rate;
mod target_watch;
mod user_fields;

use std::{sync::Arc, time::Duration};

use answer::Refused;
use bytes::Bytes;
use check::{Check, Decision};
use claims::Claims;
use client::{BasicCredentials, ClientKind};
use control::AccessControl;
use http::{HeaderValue, Request, Response, StatusCode, Uri, header, request::Parts};
use http_body_util::{BodyExt as _, Limited};
use pangolin_core::{HostName, access::Reason, model::rules::merge_first_slashes};
use personal_token::PersonalToken;
use tokio::time::timeout;

#[cfg(any(test, fuzzing))]
pub(crate) use self::client::fuzz;
pub(crate) use self::{
    claims::RequestInfo,
    client::clean_set_cookies,
    user_fields::{add_user_fields, remove_user_fields},
};
use crate::{
    body::EdgeBody,
    context::EdgeContext,
    gate::{Gate, OWN_PATHS, SignedInUser, Visit, Visitor},
    log_rate::log_limited,
    page,
    request::{Refusal, path_of},
    request_body::RequestBody,
};

/// Maximum body size of requests to the edge's own paths, in bytes: a form with a password and a path.
const FORM_MAX: usize = 64 * 1024;
/// How long a client can take to send this body.
const FORM_TIMEOUT: Duration = Duration::from_secs(10);

/// Result of the access check.
#[expect(clippy::large_enum_variant, reason = "the large variant is the usual one")]
pub(crate) enum AccessOutcome {
    /// Forward the request. Credentials for the edge were removed.
    Forward(Request<RequestBody>, Claims, Option<SignedIn>),
    /// Send this response.
    Respond(Response<EdgeBody>),
    /// Send this response and close the connection, because only a new one can have another certificate.
    RespondLast(Response<EdgeBody>),
}

/// The user of a request.
#[derive(Clone, Debug)]
pub(crate) struct SignedIn {
    pub(crate) user: Arc<SignedInUser>,
    /// The same as a signed statement.
    pub(crate) assertion: Option<HeaderValue>,
}

/// Checks whether a request has access to the resource. `control` is none if it has no access settings.
pub(crate) async fn admit(
    context: &EdgeContext,
    control: Option<&AccessControl>,
    request: Request<RequestBody>,
    info: RequestInfo<'_>,
) -> AccessOutcome {
    let (mut head, body) = request.into_parts();
    // The previous page can belong to another resource.
    if head.headers.get_all(header::REFERER).iter().any(client::has_key) {
        head.headers.remove(header::REFERER);
    }
    let in_query = client::take_token_in_query(&mut head);
    let control = control.or_else(|| info.ban_status.ban.as_ref().map(|_| &**banned::public_control()));
    let Some(control) = control else {
        let mut claims = Claims::of(&head, info);
        let in_field = client::token(&head.headers).and_then(|text| PersonalToken::read(&text));
        if in_field.is_some() {
            client::take_token(&mut head.headers);
        }
        let basic = client::basic(&head.headers);
        let in_authorization = PersonalToken::take(&mut head.headers, basic.as_ref());
        // The request stays open if the resource becomes protected, and the token gives access.
        claims.token_in_basic = basic.is_some() && in_authorization.is_some();
        claims.personal_token = in_authorization.or(in_field);
        personal_token::remove_unused(&mut head);
        info.log_credentials(claims.unchecked(basic.is_some()));
        return AccessOutcome::Forward(Request::from_parts(head, body), claims, None);
    };
    let Ok(host) = info.host.name.parse::<HostName>() else {
        let refusal = Refusal::BadHost;
        info.trace.refused("invalid host", None);
        return AccessOutcome::Respond(page::refusal(refusal.status(), &refusal.to_string()));
    };
    let (mut claims, basic) = read_claims(&*context.gate, control, &mut head, info).await;
    claims.token = claims.token.take().or_else(|| in_query.map(|text| control.token(&text)));
    let visitor = claims.visitor(control, &host, info.request_id.to_str().unwrap_or_default());
    let visitor = Visitor { languages: info.languages, ..visitor };
    let is_own = is_own_path(claims.path.path());
    let client = if is_own { ClientKind::Page } else { claims.kind };
    let (decision, reason) = Check { context, info, control, visitor: &visitor, claims: &claims }
        .run(&mut head.headers, basic)
        .await;
    if matches!(decision, Decision::Refused(_) | Decision::TooLong) {
        info.trace.refused(&reason.to_string(), rule_of(reason));
    }
    match decision {
        Decision::Forward { user, basic_user, new_cookies, session, is_identified, is_private, reader } => {
            if let Some(name) = user.as_ref().map(|signed_in| &signed_in.user.email).or(basic_user.as_ref()) {
                info.trace.set_user(name);
            }
            claims.session = session;
            claims.new_cookies = new_cookies;
            claims.is_identified = is_identified;
            claims.is_private = is_private;
            claims.reader = reader;
            let hashes = &control.planned.settings.basic;
            claims.basic = basic_user.and_then(|user| hashes.get(&user).cloned().map(|hash| (user, hash)));
            AccessOutcome::Forward(Request::from_parts(head, body), claims, user)
        }
        Decision::Banned(ban, access) => {
            context.bans.count_refusal(&ban);
            info.trace.refused(&ban.to_string(), None);
            AccessOutcome::Respond(banned::response(context, &visitor, info, client, &ban, &access))
        }
        Decision::TooLong => {
            log_limited!(info, request = visitor.request_id, host = host.as_str(), %reason, "request rejected");
            let text = format!("This address can't be checked: {reason}.");
            AccessOutcome::Respond(page::refusal(StatusCode::URI_TOO_LONG, &text))
        }
        Decision::Own(visit) => {
            let response = Box::pin(answer_own(context, &visitor, visit, head, body)).await;
            if let Some(reason) = own_refusal(response.status()) {
                info.trace.refused(reason, None);
            }
            AccessOutcome::Respond(response)
        }
        Decision::Respond(response) => AccessOutcome::Respond(response),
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
            let request = visitor.request_id;
            let status = refused.status.as_u16();
            if refused == Refused::SIGN_IN {
                // Most visits begin like this, so it is not worth an info message.
                tracing::debug!(request, host = host.as_str(), status, %reason, "sign-in required");
            } else {
                log_limited!(info, request, host = host.as_str(), status, %reason, "access refused");
            }
            if refused == Refused::SIGN_IN
                && has_page
                && head.headers.get("service-worker").is_some_and(|value| value == "script")
            {
                return AccessOutcome::Respond(answer::service_worker());
            }
            let mut response = refused.response(&*context.gate, &visitor, client, shows_dialog);
            if let Some(policy) = control.policy.as_ref().filter(|_| client == ClientKind::Fetch) {
                answer::allow_origin(policy, &head.headers, response.headers_mut());
            }
            match refused.device {
                Some(_) => AccessOutcome::RespondLast(response),
                None => AccessOutcome::Respond(response),
            }
        }
    }
}

/// Returns why one of the edge's own pages has refused a visitor.
fn own_refusal(status: StatusCode) -> Option<&'static str> {
    match status {
        StatusCode::UNAUTHORIZED => Some("wrong PIN, password or code"),
        StatusCode::FORBIDDEN => Some("the link was already used, or the form came from another site"),
        StatusCode::TOO_MANY_REQUESTS => Some("too many attempts to sign in"),
        _ => None,
    }
}

/// Returns the priority of the rule that is the reason.
fn rule_of(reason: Reason) -> Option<u32> {
    match reason {
        Reason::Rule { priority, .. } => Some(priority),
        Reason::RuleLimit { .. } | Reason::OrgRule { .. } | Reason::Because(_) => None,
    }
}

/// Returns whether a path belongs to the edge, in any spelling.
pub(crate) fn is_own_path(path: &str) -> bool {
    let path = pangolin_core::model::routing::normalize(path);
    path.starts_with(OWN_PATHS) || *path == OWN_PATHS[..OWN_PATHS.len() - 1]
}

/// Removes tokens from a request, and gives it the path that rules check. Also returns its Basic credentials, unless
/// they are a token.
async fn read_claims(
    gate: &dyn Gate,
    control: &AccessControl,
    head: &mut Parts,
    info: RequestInfo<'_>,
) -> (Claims, Option<BasicCredentials>) {
    let in_address = client::take_token_in_address(head).map(|text| control.token_in_address(&text));
    let field = client::take_token(&mut head.headers);
    let in_field = field.as_ref().map(|text| control.token(text));
    let in_bearer = control.take_bearer_token(&mut head.headers);
    let basic = client::basic(&head.headers);
    let in_basic = basic.as_ref().and_then(|basic| control.token_in(basic));
    if in_basic.is_some() {
        head.headers.remove(header::AUTHORIZATION);
    }
    if head.uri.path().starts_with("//") && control.policy.as_ref().is_some_and(|policy| policy.uses_path()) {
        let path = merge_first_slashes(path_of(&head.uri).as_str()).parse().ok();
        let mut parts = std::mem::take(&mut head.uri).into_parts();
        parts.path_and_query = path;
        head.uri = Uri::from_parts(parts).unwrap_or_default();
    }
    let mut basic = basic.filter(|_| in_basic.is_none());
    let mut claims = Claims::of(head, info);
    let in_authorization = PersonalToken::take(&mut head.headers, basic.as_ref());
    claims.token_in_basic = in_basic.is_some() || (basic.is_some() && in_authorization.is_some());
    let had_unused = personal_token::remove_unused(head);
    basic.take_if(|_| in_authorization.is_some() || had_unused);
    let personal = in_authorization.or_else(|| PersonalToken::read(field.as_ref()?));
    claims.personal_token = PersonalToken::known(personal, gate, info.resource).await;
    claims.token = in_basic.or(in_field).or(in_bearer).or(in_address);
    (claims, basic)
}

/// Reads the whole request and passes it to the gate.
async fn answer_own(
    context: &EdgeContext,
    visitor: &Visitor<'_>,
    visit: Option<Visit>,
    head: Parts,
    body: RequestBody,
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
