//! Access methods: one that succeeds is enough, and one that fails does not block the others.

use super::{
    Access, AccessPolicy, AccessResult, Basic, FAILURES_MAX, Pass, RequestFacts, RequestKind, Session,
    vpn::{LOCKED_PROFILE, NO_PROFILE},
};
use crate::{
    model::access::{VpnAccess, includes_guest},
    state::audience::is_listed,
};

/// The name of the user, if the credentials contain one, or the reason why they give no access.
type Checked = Result<Option<String>, Rejection>;

/// Reasons why credentials give no access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rejection {
    /// Other credentials can give access.
    Rejected(&'static str),
    /// Signing in again does not help.
    Forbidden(&'static str),
    /// There were too many attempts.
    Blocked(&'static str),
    /// This node can't check the credentials now.
    Unsure(&'static str),
}

/// The only methods whose credentials a browser does not add automatically, unless they are Basic credentials.
const ACCESS_TOKEN: &str = "access token";
const PERSONAL_TOKEN: &str = "personal token";

const PROFILE: &str = "VPN profile";

/// Checks all credentials of a request.
pub(super) fn check(policy: &AccessPolicy, request: &RequestFacts<'_>) -> AccessResult {
    let because = AccessResult::because;
    if policy.public {
        return because(Access::Allow(None), "public");
    }
    if request.kind == RequestKind::Preflight {
        return match request.origin.is_some() && has_allowed_origin(policy, request) {
            true => because(Access::Preflight, "origin allowed"),
            false => because(Access::Deny, "origin not allowed"),
        };
    }
    if policy.vpn == VpnAccess::Only {
        match request.network.profile.map(|own| profile(policy, request, own)) {
            None => return because(Access::Deny, NO_PROFILE),
            Some(Err(
                Rejection::Rejected(why)
                | Rejection::Forbidden(why)
                | Rejection::Blocked(why)
                | Rejection::Unsure(why),
            )) => return because(Access::Deny, why),
            Some(Ok(_)) => {}
        }
    }
    let shared = |accepted, entered: Option<u64>, texts: [&'static str; 3]| {
        entered.map(|entered| (texts[0], shared_secret(policy, accepted, entered, [texts[1], texts[2]])))
    };
    // The first success counts. Without one, the first failure is the reason.
    let checked = [
        request.personal_token.map(|token| (PERSONAL_TOKEN, personal_token(policy, request, token))),
        request
            .session
            .filter(|_| !policy.users.is_empty())
            .map(|session| ("signed in", user(policy, request, session))),
        own_profile(policy, request).map(|own| (PROFILE, profile(policy, request, own))),
        shared(policy.pin, request.pin, ["PIN", "PIN changed", "PIN no longer accepted"]),
        shared(
            policy.password,
            request.password,
            ["password", "password changed", "password no longer accepted"],
        ),
        request.mail.map(|address| ("email code", mail(policy, address))),
        request
            .basic
            .filter(|_| policy.basic)
            .map(|basic| ("Basic credentials", self::basic(policy, request, basic))),
        request.link.map(|link| {
            let texts = [
                "unknown share link",
                "share link for another resource",
                "share link expired",
                "share link already used",
            ];
            ("share link", pass(request, link, texts))
        }),
        request.token.map(|token| {
            let texts = [
                "unknown access token",
                "access token for another resource",
                "access token expired",
                "access token already used",
            ];
            (ACCESS_TOKEN, pass(request, token, texts))
        }),
        request
            .network
            .admitted_until
            .filter(|until| policy.admits_networks && *until > request.now)
            // A device can forge the source of its WireGuard packets.
            .filter(|_| request.network.profile.is_none())
            .map(|_| ("admitted network", not_embedded(policy, request).map(|()| None))),
    ];
    let mut problem = None;
    for (method, checked) in checked.into_iter().flatten() {
        match checked.and_then(|user| still_valid(policy, request, method).map(|()| user)) {
            Ok(user) => return because(Access::Allow(user), method),
            Err(found) => problem = problem.or(Some(found)),
        }
    }
    match problem {
        Some(Rejection::Forbidden(why)) => because(Access::Deny, why),
        Some(Rejection::Blocked(why)) => because(Access::Wait, why),
        Some(Rejection::Unsure(why)) => because(Access::Unsure, why),
        Some(Rejection::Rejected(why)) => because(without_access(policy, request.kind), why),
        None => match without_access(policy, request.kind) {
            Access::Deny => because(Access::Deny, "no access method"),
            access => because(access, "no credentials"),
        },
    }
}

/// Returns the response for a client without access: how it can sign in.
fn without_access(policy: &AccessPolicy, kind: RequestKind) -> Access {
    let has_one_factor = policy.pin.is_some() || policy.password.is_some() || !policy.mail.is_empty();
    let has_page = !policy.users.is_empty() || (has_one_factor && !policy.second_factor);
    let takes_basic = policy.basic && !policy.second_factor;
    match (has_page, takes_basic) {
        (false, false) => Access::Deny,
        (true, true) if kind == RequestKind::Program => Access::Challenge,
        (false, true) => Access::Challenge,
        (true, _) => Access::Login,
    }
}

/// Checks conditions for valid credentials. A node that has been isolated for too long rejects credentials that might
/// have been revoked. Pages of other origins can't open WebSockets or change anything with the visitor's credentials.
fn still_valid(policy: &AccessPolicy, request: &RequestFacts<'_>, method: &str) -> Result<(), Rejection> {
    if policy.isolated_grace.is_some_and(|grace| request.isolated > grace) {
        return Err(Rejection::Unsure("node isolated for too long"));
    }
    // Browsers add cookies and stored Basic credentials. `SameSite` does not separate hosts of the same domain.
    let is_safe = matches!(request.method, "GET" | "HEAD" | "OPTIONS" | "TRACE");
    let needs_origin = request.kind == RequestKind::WebSocket
        || (!is_safe && (![ACCESS_TOKEN, PERSONAL_TOKEN].contains(&method) || request.token_in_basic));
    match needs_origin && !has_allowed_origin(policy, request) {
        true => Err(Rejection::Forbidden("origin not allowed")),
        false => Ok(()),
    }
}

fn has_allowed_origin(policy: &AccessPolicy, request: &RequestFacts<'_>) -> bool {
    !request.cross_origin || policy.origins.iter().any(|allowed| Some(allowed.as_str()) == request.origin)
}

/// Returns whether a page of another origin has sent a request for `authority`, a host with an optional port. `origin` and
/// `fetch_site` are the fields `Origin` and `Sec-Fetch-Site`, which pages can't set. Programs send neither.
#[must_use]
pub fn is_cross_origin(authority: &str, origin: Option<&[u8]>, fetch_site: Option<&[u8]>) -> bool {
    fn without_default_port(authority: &[u8]) -> &[u8] {
        authority.strip_suffix(b":443").unwrap_or(authority)
    }
    match (fetch_site, origin) {
        // With `Referrer-Policy: no-referrer`, a page's own forms have the origin `null`. `none`: no page was involved.
        (Some(site), _) => !matches!(site, b"same-origin" | b"none"),
        (None, Some(origin)) => !origin.strip_prefix(b"https://").is_some_and(|own| {
            without_default_port(own).eq_ignore_ascii_case(without_default_port(authority.as_bytes()))
        }),
        (None, None) => false,
    }
}

fn user(policy: &AccessPolicy, request: &RequestFacts<'_>, session: Session<'_>) -> Checked {
    let (user, roles, factors, until, idle) = match session {
        Session::OtherHost => return Err(Rejection::Rejected("cookie for another host")),
        Session::NotHereYet => return Err(Rejection::Unsure("session not on this node yet")),
        Session::Ended => return Err(Rejection::Rejected("session ended")),
        Session::Open { user, roles, factors, until, idle } => (user, roles, factors, until, idle),
    };
    if until <= request.now {
        return Err(Rejection::Rejected("session expired"));
    }
    if policy.idle_limit.is_some_and(|limit| idle >= limit) {
        return Err(Rejection::Rejected("session idle too long"));
    }
    if !is_listed(&policy.users, user, roles) {
        return Err(Rejection::Forbidden("no permission"));
    }
    if policy.second_factor && factors < 2 {
        return Err(Rejection::Rejected("second factor required"));
    }
    Ok(Some(user.to_owned()))
}

/// Returns the profile of a request if it counts. The cookie of another person overrides it.
fn own_profile<'a>(policy: &AccessPolicy, request: &RequestFacts<'a>) -> Option<Session<'a>> {
    request.network.profile.filter(|profile| match (profile, request.session) {
        _ if policy.vpn == VpnAccess::Off => false,
        (Session::Open { user: own, .. }, Some(Session::Open { user, until, .. })) => {
            *own == user || until <= request.now
        }
        _ => true,
    })
}

fn profile(policy: &AccessPolicy, request: &RequestFacts<'_>, profile: Session<'_>) -> Checked {
    let Session::Open { user: name, roles, until, .. } = profile else {
        return Err(Rejection::Rejected("VPN profile removed"));
    };
    if policy.users.is_empty() || !is_listed(&policy.users, name, roles) {
        // Another person can still sign in on this device.
        return Err(Rejection::Rejected("no permission"));
    }
    if until <= request.now {
        return Err(Rejection::Rejected(LOCKED_PROFILE));
    }
    not_embedded(policy, request).and_then(|()| user(policy, request, profile))
}

/// Every page in a browser can use its tunnel and its network. So these count only where a cookie with `SameSite=Lax` would.
fn not_embedded(policy: &AccessPolicy, request: &RequestFacts<'_>) -> Result<(), Rejection> {
    match request.network.is_embedded && !has_allowed_origin(policy, request) {
        true => Err(Rejection::Forbidden("origin not allowed")),
        false => Ok(()),
    }
}

impl AccessPolicy {
    /// Returns whether the VPN profile of a request names its user.
    #[must_use]
    pub fn accepts_profile(&self, request: &RequestFacts<'_>) -> bool {
        own_profile(self, request).is_some_and(|own| profile(self, request, own).is_ok())
    }

    /// Returns whether the personal token of a request gives access. It is preferred to all other credentials.
    #[must_use]
    pub fn accepts_personal_token(&self, request: &RequestFacts<'_>) -> bool {
        let is_accepted = |token| personal_token(self, request, token).is_ok();
        request.personal_token.is_some_and(is_accepted) && still_valid(self, request, PERSONAL_TOKEN).is_ok()
    }
}

fn personal_token(policy: &AccessPolicy, request: &RequestFacts<'_>, token: Session<'_>) -> Checked {
    match token {
        _ if policy.users.is_empty() => Err(Rejection::Rejected("accounts give no access")),
        Session::Open { until, .. } if until <= request.now => {
            Err(Rejection::Rejected("personal token expired"))
        }
        Session::Open { .. } => user(policy, request, token),
        _ => Err(Rejection::Rejected("personal token not valid here")),
    }
}

/// Checks a PIN or password that several people share. `texts`: reasons for a changed one and for one that is no longer
/// accepted.
fn shared_secret(
    policy: &AccessPolicy,
    accepted: Option<u64>,
    entered: u64,
    texts: [&'static str; 2],
) -> Checked {
    match accepted {
        None => Err(Rejection::Rejected(texts[1])),
        Some(generation) if generation != entered => Err(Rejection::Rejected(texts[0])),
        Some(_) if policy.second_factor => Err(Rejection::Rejected("second factor required")),
        Some(_) => Ok(None),
    }
}

fn mail(policy: &AccessPolicy, address: &str) -> Checked {
    if !includes_guest(policy.mail.iter(), address) {
        return Err(Rejection::Rejected("email address not allowed"));
    }
    if policy.second_factor {
        return Err(Rejection::Rejected("second factor required"));
    }
    Ok(Some(address.to_owned()))
}

fn basic(policy: &AccessPolicy, request: &RequestFacts<'_>, basic: Basic) -> Checked {
    if request.failures >= FAILURES_MAX {
        return Err(Rejection::Blocked("too many attempts"));
    }
    match basic {
        Basic::Wrong => Err(Rejection::Rejected("wrong Basic credentials")),
        Basic::Correct if policy.second_factor => Err(Rejection::Rejected("second factor required")),
        Basic::Correct => Ok(None),
    }
}

/// Checks a share link or an access token. `texts`: reasons for unknown, other resource, expired, used up.
fn pass(request: &RequestFacts<'_>, pass: Pass, texts: [&'static str; 4]) -> Checked {
    match pass {
        Pass::Unknown => Err(Rejection::Rejected(texts[0])),
        Pass::OtherResource => Err(Rejection::Rejected(texts[1])),
        Pass::Known { until: Some(until), .. } if until <= request.now => Err(Rejection::Rejected(texts[2])),
        Pass::Known { has_uses: false, .. } => Err(Rejection::Rejected(texts[3])),
        Pass::Known { .. } => Ok(None),
    }
}
