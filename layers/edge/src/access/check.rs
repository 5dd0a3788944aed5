//! Decides about one request to a resource with access settings. [`Check::run`] shows the order of the steps.
//!
//! The rules themselves are in `pangolin_core::access`, which is pure. This file collects their input, and does what has an effect
//! or must wait: it counts requests, checks passwords, and records the use of a session.

use std::time::{Duration, Instant};

use http::{HeaderMap, HeaderValue, Method, Response, header};
use pangolin_core::{
    access::{
        Access, AccessPolicy, AccessResult, Basic, FAILURES_MAX, Reason, RequestFacts,
        bans::{self, Ban},
        check_access, is_for_everyone,
        vpn::{LOCKED_PROFILE, NO_PROFILE, Sender},
    },
    model::request_log::LoggedCredentials,
};
use pangolin_host::{
    clock::now,
    refusals::{Limit, LimitRefusal},
};

use super::{
    SignedIn,
    answer::{RETRY_LATER, Refused},
    claims::{Claims, Proof, RequestInfo},
    client::{BasicCredentials, ClientKind},
    control::AccessControl,
    is_own_path,
};
use crate::{
    body::EdgeBody,
    context::EdgeContext,
    gate::{BasicEntry, PasswordCheck, SessionGuard, Visit, Visitor},
    page,
};

pub(super) enum Decision {
    Forward {
        user: Option<SignedIn>,
        /// The user of correct Basic credentials.
        basic_user: Option<String>,
        /// The cookies for a browser to which only these credentials have given access.
        new_cookies: Vec<HeaderValue>,
        session: Option<SessionGuard>,
        /// See [`Claims::is_identified`].
        is_identified: bool,
        /// See [`Claims::is_private`].
        is_private: bool,
        reader: page::PageReader,
    },
    /// An automatic ban refuses it. Contains what it would get otherwise.
    Banned(Ban, Access),
    /// The request is for the edge itself. Contains what the visit cookie proves.
    Own(Option<Visit>),
    /// The gate responds instead of the application.
    Respond(Response<EdgeBody>),
    Preflight,
    Refused(Refused),
    TooLong,
}

/// The access check of one request.
#[derive(Clone, Copy)]
pub(super) struct Check<'a> {
    pub(super) context: &'a EdgeContext,
    pub(super) info: RequestInfo<'a>,
    pub(super) control: &'a AccessControl,
    pub(super) visitor: &'a Visitor<'a>,
    pub(super) claims: &'a Claims,
}

/// The result of the Basic credentials of a request.
enum BasicCheck {
    /// There are none, or they are not for the edge.
    Skipped,
    /// Contains the user.
    Correct(String),
    Wrong,
    /// The client has guessed too often, and must wait for this time.
    Locked(Duration),
    /// The node has no time for another password.
    Busy,
}

/// How a request has got its access.
struct Grant {
    result: AccessResult,
    /// The user of correct Basic credentials.
    basic_user: Option<String>,
    /// Whether its browser needs a cookie for that user.
    needs_basic_cookie: bool,
    by_token: bool,
    by_profile: bool,
    is_identified: bool,
    is_private: bool,
}

impl Check<'_> {
    /// Also removes Basic credentials from `headers` if they might be correct ones for the edge.
    pub(super) async fn run(
        self,
        headers: &mut HeaderMap,
        basic: Option<BasicCredentials>,
    ) -> (Decision, Reason) {
        let Self { context, info, control, visitor, claims } = self;
        let gate = &*context.gate;
        let refuse = |refused, why| (Decision::Refused(refused), Reason::Because(why));
        claims.log_verified(control, info.trace);
        // The limits come first, so that they also count requests that are refused, and protect the costly steps.
        if let Some((wait, why)) = self.count_request() {
            return refuse(Refused::too_many(wait), why);
        }
        let Some(policy) = &control.policy else { return refuse(Refused::DENIED, "invalid rule") };
        if let Err(why) = claims.method_override {
            return refuse(Refused::INVALID, why);
        }

        let now = now();
        let proof = Proof::latest(gate, claims, control, claims.visit(gate, visitor, now)).await;
        claims.log_proved(&proof, info.trace);
        if let Some(user) = proof.logged_user(control) {
            info.trace.set_user(&user.email);
        }
        let place = claims.place(gate, control);
        let sites = control.at_sites(gate, claims.resource, claims.client);
        let mut facts = claims.facts(gate, control, visitor.host, &proof, place.location(&sites), now);
        if is_own_path(claims.path.path()) {
            let (refusal, reason) = self.check_own_path(policy, facts);
            return (refusal.unwrap_or(Decision::Own(proof.visit)), reason);
        }
        let mut result = self.apply_rules(policy, &facts);
        if result.access == Access::TooLong {
            return (Decision::TooLong, result.reason);
        }

        // A password costs much time, so it is checked only now, when the rules have shown that it matters.
        let had_access = matches!(result.access, Access::Allow(_));
        let has_basic = basic.is_some();
        let mut wait = RETRY_LATER;
        let mut basic_user = None;
        let checked = self.check_basic(basic, &result.access, headers).await;
        let is_checked = !matches!(checked, BasicCheck::Skipped);
        match checked {
            BasicCheck::Skipped => {}
            BasicCheck::Correct(user) => (facts.basic, basic_user) = (Some(Basic::Correct), Some(user)),
            BasicCheck::Wrong => facts.basic = Some(Basic::Wrong),
            BasicCheck::Locked(time) => {
                (facts.basic, facts.failures, wait) = (Some(Basic::Wrong), FAILURES_MAX, time)
            }
            BasicCheck::Busy if had_access => {}
            BasicCheck::Busy => return refuse(Refused::unavailable(), "too many passwords to check"),
        }
        if is_checked && !had_access {
            result = check_access(policy, &facts);
        }
        self.log_credentials(policy, &facts, &proof, basic_user.as_deref(), has_basic);

        // Bans follow the credentials, because a visitor who is identified passes an automatic one.
        let ban = info.ban_status.ban.as_ref();
        let is_identified = (info.ban_status.is_scanner || ban.is_some())
            && (proof.has_ban_pass() || bans::is_identified(policy, &facts));
        // A node that can't check the credentials says so, because the client should try again.
        if let Some(ban) = ban
            && !is_identified
            && result.access != Access::Unsure
        {
            return (Decision::Banned(ban.clone(), result.access), result.reason);
        }

        let reason = result.reason;
        if let Some(refused) = Refused::of(&result.access, wait) {
            return (Decision::Refused(self.refine(refused, policy, &facts, &proof, reason)), reason);
        }
        if result.access == Access::Preflight {
            return (Decision::Preflight, reason);
        }
        let needs_basic_cookie = basic_user.as_deref().is_some_and(|name| {
            let has_other_cookie = user_of_basic_cookie(&proof, &facts).is_some_and(|user| user != name);
            claims.kind == ClientKind::Page && (!had_access || has_other_cookie)
        });
        let grant = Grant {
            // An application that learns the user's name can adapt its response.
            is_private: matches!(result.access, Access::Allow(Some(_))) || !is_for_everyone(policy, &facts),
            result,
            basic_user,
            needs_basic_cookie,
            by_token: policy.accepts_personal_token(&facts),
            by_profile: policy.accepts_profile(&facts),
            is_identified,
        };
        (self.admit(policy, grant, proof, headers), reason)
    }

    /// Counts the request for the rate limits. Returns how long its client must wait, and why.
    fn count_request(self) -> Option<(Duration, &'static str)> {
        let Self { context, control, visitor, .. } = self;
        if let Some(most) = control.planned.settings.requests_per_minute
            && let Some(wait) = context.rates.count(Instant::now(), visitor.resource, visitor.source, most)
        {
            return Some((wait, "too many requests"));
        }
        let most = control.planned.cluster_requests_per_minute?;
        let wait = context.cluster_rates.count(Instant::now, visitor.resource, visitor.source, most)?;
        Some((wait, "too many requests in the cluster"))
    }

    /// Asks the rules. Records a refusal that might be caused by a proxy that hides the visitor's address.
    fn apply_rules(self, policy: &AccessPolicy, facts: &RequestFacts<'_>) -> AccessResult {
        let result = check_access(policy, facts);
        let lacks_address =
            self.info.sender == Sender::BehindProxy && !policy.is_before_eighth && policy.uses_address();
        if lacks_address && !matches!(result.access, Access::Allow(_)) {
            LimitRefusal::at(Limit::UntrustedProxy).client(self.info.client).record();
        }
        result
    }

    /// Returns the refusal of a request for the edge's own pages, if it gets one. Anyone can sign in, unless a rule denies it.
    fn check_own_path(
        self,
        policy: &AccessPolicy,
        mut facts: RequestFacts<'_>,
    ) -> (Option<Decision>, Reason) {
        // People can sign in even if a rule denies methods other than GET.
        facts.method = Method::GET.as_str();
        facts.method_override = None;
        facts.kind = ClientKind::Page.kind();
        // They can sign out even if the device belongs to another person.
        facts.session = None;
        facts.mail = None;
        let result = self.apply_rules(policy, &facts);
        let refusal = match (result.access, result.reason) {
            (Access::TooLong, _) => Some(Decision::TooLong),
            (Access::Refuse, _) => Some(Decision::Refused(Refused::INVALID)),
            (Access::Deny, Reason::Rule { .. } | Reason::RuleLimit { .. } | Reason::OrgRule { .. }) => {
                Some(Decision::Refused(denial(policy, &facts, result.reason)))
            }
            _ => None,
        };
        (refusal, result.reason)
    }

    /// Checks the password of a request that gets `access` without it.
    async fn check_basic(
        self,
        basic: Option<BasicCredentials>,
        access: &Access,
        headers: &mut HeaderMap,
    ) -> BasicCheck {
        let users = &self.control.planned.settings.basic;
        let Some(basic) = basic else { return BasicCheck::Skipped };
        let is_for_edge = match access {
            // Clients that already have access can send credentials for the service. Correct ones for the edge must not reach it.
            Access::Allow(_) => users.contains_key(&basic.user),
            Access::Login | Access::Challenge => !users.is_empty(),
            _ => false,
        };
        if !is_for_edge {
            return BasicCheck::Skipped;
        }
        let checked = self.context.gate.check_basic(self.visitor, &basic.user, &basic.password).await;
        // A password that was not checked might be the correct one.
        if checked != PasswordCheck::Wrong {
            headers.remove(header::AUTHORIZATION);
        }
        match checked {
            PasswordCheck::Correct => BasicCheck::Correct(basic.user),
            PasswordCheck::Wrong => BasicCheck::Wrong,
            PasswordCheck::Wait(time) => BasicCheck::Locked(time),
            PasswordCheck::Busy => BasicCheck::Busy,
        }
    }

    /// Records the credentials in the request log, and the name of a visitor without an account.
    fn log_credentials(
        self,
        policy: &AccessPolicy,
        facts: &RequestFacts<'_>,
        proof: &Proof,
        basic_user: Option<&str>,
        has_basic: bool,
    ) {
        if proof.logged_user(self.control).is_none()
            && let Some(name) = facts.mail.or(basic_user).or(user_of_basic_cookie(proof, facts))
        {
            self.info.trace.set_user(name);
        }
        let credentials = LoggedCredentials::of(policy, facts, has_basic && facts.basic.is_none());
        self.info.log_credentials(self.claims.mark_vpn(proof, credentials));
    }

    /// Returns the refusal that tells a visitor what is missing, and records a denial.
    fn refine(
        self,
        refused: Refused,
        policy: &AccessPolicy,
        facts: &RequestFacts<'_>,
        proof: &Proof,
        reason: Reason,
    ) -> Refused {
        if reason == Reason::Because(NO_PROFILE) {
            return Refused::NO_PROFILE;
        }
        if reason == Reason::Because(LOCKED_PROFILE) {
            return Refused::LOCKED_PROFILE;
        }
        if refused != Refused::DENIED {
            return refused;
        }
        let user = proof.logged_user(self.control);
        self.context.gate.record_refusal(self.visitor, self.claims.client, user, &reason.to_string());
        denial(policy, facts, reason)
    }

    /// Records the use of a session, and returns what the application learns about the visitor.
    fn admit(self, policy: &AccessPolicy, grant: Grant, proof: Proof, headers: &HeaderMap) -> Decision {
        let Self { context, control, visitor, claims, .. } = self;
        let gate = &*context.gate;
        let Grant { result, basic_user, is_identified, is_private, .. } = grant;
        let mut user = None;
        let mut session = None;
        if let Access::Allow(Some(email)) = result.access {
            let (visit, account) = proof.into_user(email, grant.by_token, grant.by_profile);
            session = visit.as_ref().map(|visit| gate.record_use(visitor, claims.client, visit));
            let assertion = gate.assertion(visitor, visit.as_ref(), &account);
            user = Some(SignedIn { user: account, assertion });
        }
        let mut new_cookies = Vec::new();
        if grant.needs_basic_cookie
            && let Some(visit) = basic_user.as_deref().and_then(|name| control.basic_visit(name))
        {
            match gate.enter_with_basic(visitor, &visit, headers) {
                BasicEntry::Redirect(response) => return Decision::Respond(response),
                BasicEntry::Cookies(cookies) => new_cookies = cookies,
            }
        }
        // A rule admits strangers, too. It passes a user on only if that user would have access without it.
        let has_credential = user.is_some() || matches!(result.reason, Reason::Because(_));
        let reader = if has_credential && !policy.public {
            page::PageReader::Authorised
        } else {
            page::PageReader::Stranger
        };
        Decision::Forward { user, basic_user, new_cookies, session, is_identified, is_private, reader }
    }
}

fn denial(policy: &AccessPolicy, facts: &RequestFacts<'_>, reason: Reason) -> Refused {
    policy.denied_device(facts, reason).map_or(Refused::DENIED, Refused::device)
}

/// Returns the user for whom a browser has got its cookie with Basic credentials, if that still counts.
fn user_of_basic_cookie<'a>(proof: &'a Proof, facts: &RequestFacts<'_>) -> Option<&'a str> {
    match &proof.visit {
        Some(Visit::Basic { user, .. }) if facts.basic == Some(Basic::Correct) => Some(user),
        _ => None,
    }
}
