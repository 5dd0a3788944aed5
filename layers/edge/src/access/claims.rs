//! What the access check needs to know about a request. It is kept while the request is open, so that the check can be
//! repeated.

use std::{net::IpAddr, sync::Arc};

use http::{HeaderValue, Method, header, request::Parts, uri::PathAndQuery};
use pangolin_core::{
    HostName, ResourceId, Timestamp,
    access::{
        Basic, Location, Pass, RequestFacts, RequestKind,
        device::{ClientDevice, DeviceProblem},
        is_cross_origin,
        vpn::{NetworkFacts, Sender},
    },
    model::{
        access::device_id,
        request_log::{CredentialKind, LoggedCredentials},
    },
};

use super::{
    client::{self, ClientKind},
    control::{AccessControl, Token},
    device::ClientChain,
    personal_token::PersonalToken,
};
use crate::{
    bans::BanStatus,
    gate::{
        ClientPlace, Gate, PlaceQuery, SessionGuard, SessionState, SignedInUser, UserVisit, Visit, Visitor,
    },
    page::PageReader,
    request::{Host, path_of},
    request_log::Trace,
};

/// Data about a request that is not in the request itself.
#[derive(Clone, Copy)]
pub(crate) struct RequestInfo<'a> {
    pub(crate) resource: ResourceId,
    pub(crate) host: &'a Host,
    /// The client's address.
    pub(crate) client: IpAddr,
    /// The client address for limits: an IPv4 address or an IPv6 /64.
    pub(crate) source: IpAddr,
    pub(crate) request_id: &'a HeaderValue,
    /// The languages that the visitor wants.
    pub(crate) languages: &'a str,
    /// The certificates of the client.
    pub(crate) chain: Option<&'a Arc<ClientChain>>,
    /// The VPN profile through whose tunnel it comes.
    pub(crate) profile: Option<&'a Arc<str>>,
    /// What the bans mean for it. That of an operator was checked before.
    pub(crate) ban_status: &'a BanStatus,
    /// Whether its header fields show that it must not count towards a ban.
    pub(crate) is_excused: bool,
    pub(crate) sender: Sender,
    pub(crate) trace: &'a Trace,
}

impl RequestInfo<'_> {
    /// Records the input of the access check.
    pub(super) fn log_credentials(&self, credentials: LoggedCredentials) {
        self.trace.set_credentials(if self.is_excused { credentials.excused() } else { credentials });
    }
}

/// Properties and credentials of a request.
pub(crate) struct Claims {
    pub(super) resource: ResourceId,
    pub(super) host: Host,
    pub(super) client: IpAddr,
    pub(super) source: IpAddr,
    pub(super) method: Method,
    pub(super) method_override: Result<Option<String>, &'static str>,
    pub(super) path: PathAndQuery,
    pub(super) kind: ClientKind,
    origin: Option<HeaderValue>,
    cross_origin: bool,
    is_embedded: bool,
    sender: Sender,
    pub(super) profile: Option<Arc<str>>,
    /// Values of the visit cookies.
    visits: Vec<String>,
    pub(super) token: Option<Token>,
    pub(super) personal_token: Option<PersonalToken>,
    pub(super) token_in_basic: bool,
    chain: Option<Arc<ClientChain>>,
    /// The user of correct Basic credentials, and the hash that the password has matched.
    pub(super) basic: Option<(String, String)>,
    /// The `Set-Cookie` fields that its response gets.
    pub(crate) new_cookies: Vec<HeaderValue>,
    /// Counts the request as an open one of its session.
    pub(super) session: Option<SessionGuard>,
    /// Whether it passes an automatic ban. Only set for scanners and banned clients.
    pub(crate) is_identified: bool,
    /// Whether another visitor might not get its response.
    pub(crate) is_private: bool,
    /// Whether a credential has given it access.
    pub(crate) reader: PageReader,
}

/// What the gate knows about the credentials of a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Proof {
    pub(super) visit: Option<Visit>,
    pub(super) session: Option<SessionState>,
    pub(super) link: Option<Pass>,
    pub(super) personal_token: Option<SessionState>,
    pub(super) device: Option<ClientDevice>,
    profile: Option<SessionState>,
    pub(super) admitted_until: Option<Timestamp>,
}

impl Proof {
    /// Looks up the credentials in the current state of the node.
    pub(super) fn current(
        gate: &dyn Gate,
        claims: &Claims,
        control: &AccessControl,
        visit: Option<Visit>,
    ) -> Self {
        let resource = claims.resource;
        let visit = visit.filter(|visit| !matches!(visit, Visit::Guest(email) if gate.is_suspended(email)));
        let (session, link) = match &visit {
            Some(Visit::User(user)) => (Some(gate.session(resource, user)), None),
            Some(Visit::Link(id)) => (None, Some(gate.link(resource, id))),
            _ => (None, None),
        };
        let personal_token = claims.personal_token.as_ref().map(|token| gate.personal_token(resource, token));
        let chain = claims.chain.as_ref().zip(control.devices.as_ref());
        let device = chain
            .map(|(chain, devices)| gate.device(resource, &chain.certificate, chain.is_trusted(devices)));
        let profile = claims.profile.as_ref().map(|id| gate.profile(resource, id));
        let admitted_until = control
            .planned
            .admits_networks
            .then(|| gate.admitted_until(resource, None, claims.client))
            .flatten();
        Self { visit, session, link, personal_token, device, profile, admitted_until }
    }

    /// The same, but waits for a session, a share link or a device that another node might have just created.
    pub(super) async fn latest(
        gate: &dyn Gate,
        claims: &Claims,
        control: &AccessControl,
        visit: Option<Visit>,
    ) -> Self {
        let proof = Self::current(gate, claims, control, visit);
        let session = match (&proof.visit, &proof.session) {
            (Some(Visit::User(visit)), Some(SessionState::NotHereYet)) => Some(visit),
            _ => None,
        };
        let is_new_device = proof.device == Some(ClientDevice::Refused(DeviceProblem::Unknown))
            && claims.chain.as_deref().is_some_and(ClientChain::can_wait);
        if session.is_none() && proof.link != Some(Pass::Unknown) && !is_new_device {
            return proof;
        }
        gate.catch_up(session).await;
        Self::current(gate, claims, control, proof.visit)
    }

    /// Returns whether the visitor has signed in to pass automatic bans.
    pub(super) fn has_ban_pass(&self) -> bool {
        self.visit == Some(Visit::BanPass)
    }

    /// Returns the users of the personal token, the session and the VPN profile.
    pub(super) fn users(&self) -> impl Iterator<Item = &SignedInUser> {
        self.personal_token.iter().chain(&self.session).chain(&self.profile).filter_map(SessionState::user)
    }

    /// Returns the user whom the logs of the resource name. A session counts only where accounts give access.
    pub(super) fn logged_user(&self, control: &AccessControl) -> Option<&SignedInUser> {
        let session = self.session.iter().filter(|_| control.planned.sign_in.is_some());
        self.personal_token.iter().chain(session).chain(&self.profile).find_map(SessionState::user)
    }

    /// Returns the user or guest to whom the access check has given access, and the session if it was used. The flags say
    /// whether the personal token or the profile has given it.
    pub(super) fn into_user(
        self,
        email: String,
        by_token: bool,
        by_profile: bool,
    ) -> (Option<UserVisit>, Arc<SignedInUser>) {
        let preferred = self.personal_token.filter(|_| by_token).or(self.profile.filter(|_| by_profile));
        match (self.visit, self.session, preferred) {
            (.., Some(SessionState::Open(user))) => (None, user),
            (Some(Visit::User(visit)), Some(SessionState::Open(user)), _) => (Some(visit), user),
            _ => (None, Arc::new(SignedInUser::guest(email))),
        }
    }
}

impl Claims {
    /// Reads everything except tokens and Basic credentials, which only resources with access settings have.
    pub(super) fn of(head: &Parts, info: RequestInfo<'_>) -> Self {
        let origin = head.headers.get(header::ORIGIN);
        let site = head.headers.get("sec-fetch-site");
        let cross_origin = is_cross_origin(
            info.host.value.to_str().unwrap_or_default(),
            origin.map(HeaderValue::as_bytes),
            site.map(HeaderValue::as_bytes),
        );
        let is_link =
            || head.headers.get("sec-fetch-dest").is_some_and(|destination| destination == "document");
        Self {
            resource: info.resource,
            host: info.host.clone(),
            client: info.client,
            source: info.source,
            method: head.method.clone(),
            method_override: client::method_override(&head.headers).map(|method| method.map(str::to_owned)),
            path: path_of(&head.uri),
            kind: ClientKind::of(head),
            origin: origin.cloned(),
            cross_origin,
            is_embedded: cross_origin && site.is_none_or(|site| site != "same-site") && !is_link(),
            sender: info.sender,
            profile: info.profile.cloned(),
            visits: client::visits(&head.headers).map(str::to_owned).collect(),
            token: None,
            personal_token: None,
            token_in_basic: false,
            chain: info.chain.cloned(),
            basic: None,
            new_cookies: Vec::new(),
            session: None,
            is_identified: false,
            is_private: false,
            reader: PageReader::Stranger,
        }
    }

    /// Marks a request through the VPN whose profile has ended or is locked. The log would not show that it can forge its address.
    pub(super) fn mark_vpn(&self, proof: &Proof, mut credentials: LoggedCredentials) -> LoggedCredentials {
        if self.profile.is_some() && proof.users().next().is_none() {
            credentials.profile_factors = 1;
        }
        credentials
    }

    /// Returns what the log keeps of a request to a resource without access settings.
    pub(super) fn unchecked(&self, has_basic: bool) -> LoggedCredentials {
        LoggedCredentials {
            has_basic: (!has_basic).then_some(false),
            profile_factors: self.profile.is_some().into(),
            is_websocket: self.kind.kind() == RequestKind::WebSocket,
            is_preflight: self.kind.kind() == RequestKind::Preflight,
            is_cross_origin: self.cross_origin,
            overrides_method: self.method_override != Ok(None),
            ..LoggedCredentials::default()
        }
    }

    /// Records the credentials that the edge has verified without the gate. So even a request above a rate limit has them.
    pub(super) fn log_verified(&self, control: &AccessControl, trace: &Trace) {
        if let Some(Token(Some(id))) = &self.token {
            trace.add_credential(CredentialKind::AccessToken, id, None);
        }
        if let Some(id) = control.link_in(self.path.path()) {
            trace.add_credential(CredentialKind::ShareLink, id, None);
        }
        if let Some((chain, devices)) = self.chain.as_ref().zip(control.devices.as_ref()) {
            // The handshake proves the key. Anyone can choose a subject, unless an authority has confirmed it.
            let subject = chain.is_trusted(devices).then_some(chain.certificate.subject.as_str());
            trace.add_credential(CredentialKind::Certificate, &device_id(&chain.certificate.key), subject);
        }
    }

    /// Records the credentials that the gate has verified.
    pub(super) fn log_proved(&self, proof: &Proof, trace: &Trace) {
        let is_open = |state: &Option<SessionState>| matches!(state, Some(SessionState::Open(_)));
        if let Some(Visit::Link(id)) = &proof.visit {
            trace.add_credential(CredentialKind::ShareLink, id, None);
        }
        if let Some(token) = self.personal_token.as_ref().filter(|_| is_open(&proof.personal_token)) {
            trace.add_credential(CredentialKind::PersonalToken, &token.id, None);
        }
        if let Some(id) = self.profile.as_ref().filter(|_| is_open(&proof.profile)) {
            trace.add_credential(CredentialKind::VpnProfile, id, None);
        }
    }

    /// Describes the request for the gate.
    pub(super) fn visitor<'a>(
        &'a self,
        control: &'a AccessControl,
        host: &'a HostName,
        request_id: &'a str,
    ) -> Visitor<'a> {
        Visitor {
            resource: self.resource,
            access: &control.planned,
            host,
            authority: self.host.value.to_str().unwrap_or_default(),
            method: &self.method,
            path: self.path.as_str(),
            source: self.source,
            request_id,
            languages: "",
        }
    }

    /// Returns what the first valid visit cookie proves.
    pub(super) fn visit(&self, gate: &dyn Gate, visitor: &Visitor<'_>, now: Timestamp) -> Option<Visit> {
        self.visits.iter().find_map(|cookie| gate.visit(visitor, now, cookie))
    }

    /// Returns the location of the client, as far as the rules need it.
    pub(super) fn place(&self, gate: &dyn Gate, control: &AccessControl) -> ClientPlace {
        match control.place == PlaceQuery::default() {
            true => ClientPlace::default(),
            false => gate.place(self.client, control.place),
        }
    }

    /// Returns the input of the access check.
    pub(super) fn facts<'a>(
        &'a self,
        gate: &dyn Gate,
        control: &AccessControl,
        host: &'a HostName,
        proof: &'a Proof,
        place: Location<'a>,
        now: Timestamp,
    ) -> RequestFacts<'a> {
        let is_unchanged =
            |(user, hash): &(String, String)| control.planned.settings.basic.get(user) == Some(hash);
        let mut facts = RequestFacts {
            now,
            host,
            method: self.method.as_str(),
            method_override: self.method_override.as_ref().ok().and_then(Option::as_deref),
            path: self.path.as_str(),
            client: self.client,
            place,
            kind: self.kind.kind(),
            origin: self.origin.as_ref().and_then(|origin| origin.to_str().ok()),
            cross_origin: self.cross_origin,
            session: proof.session.as_ref().map(SessionState::to_fact),
            pin: None,
            password: None,
            mail: None,
            link: proof.link,
            token: self.token.as_ref().map(|token| control.pass(token)),
            basic: self
                .basic
                .as_ref()
                .map(|basic| if is_unchanged(basic) { Basic::Correct } else { Basic::Wrong }),
            personal_token: proof.personal_token.as_ref().map(SessionState::to_fact),
            token_in_basic: self.token_in_basic,
            device: proof.device.as_ref(),
            network: NetworkFacts {
                profile: proof.profile.as_ref().map(SessionState::to_fact),
                admitted_until: proof.admitted_until,
                is_embedded: self.is_embedded,
                sender: self.sender,
            },
            failures: 0,
            isolated: gate.isolated(),
        };
        match &proof.visit {
            Some(Visit::Pin(generation)) => facts.pin = Some(*generation),
            Some(Visit::Password(generation)) => facts.password = Some(*generation),
            Some(Visit::Guest(address)) => facts.mail = Some(address),
            // The credentials in the request itself come first, and an outdated cookie is no wrong password.
            Some(visit @ Visit::Basic { user, .. }) => {
                if facts.basic.is_none() && control.basic_visit(user).as_ref() == Some(visit) {
                    facts.basic = Some(Basic::Correct);
                }
            }
            Some(Visit::Link(_) | Visit::User(_) | Visit::BanPass) | None => {}
        }
        facts
    }
}
