//! What the access check needs to know about a request. It is kept while the request is open, so that the check can be
//! repeated.

use std::net::IpAddr;

use http::{HeaderValue, Method, header, request::Parts, uri::PathAndQuery};
use pangolin_core::{
    HostName, ResourceId, Timestamp,
    access::{Basic, Location, Pass, RequestFacts, is_cross_origin},
};

use super::{
    client::{self, ClientKind},
    control::{AccessControl, Token},
};
use crate::{
    gate::{ClientPlace, Gate, PlaceQuery, SessionGuard, SessionState, Visit, Visitor},
    request::{Host, path_of},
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
}

/// Properties and credentials of a request.
pub(crate) struct Claims {
    pub(super) resource: ResourceId,
    pub(super) host: Host,
    pub(super) client: IpAddr,
    source: IpAddr,
    pub(super) method: Method,
    pub(super) method_override: Result<Option<String>, &'static str>,
    pub(super) path: PathAndQuery,
    pub(super) kind: ClientKind,
    origin: Option<HeaderValue>,
    cross_origin: bool,
    /// Values of the visit cookies.
    visits: Vec<String>,
    pub(super) token: Option<Token>,
    pub(super) token_in_basic: bool,
    /// The user of correct Basic credentials, and the hash that the password has matched.
    pub(super) basic: Option<(String, String)>,
    /// Counts the request as an open one of its session.
    pub(super) session: Option<SessionGuard>,
}

/// What the gate knows about the visit cookie of a request.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Proof {
    pub(super) visit: Option<Visit>,
    pub(super) session: Option<SessionState>,
    pub(super) link: Option<Pass>,
}

impl Proof {
    /// Looks up a session or share link in the current state of the node.
    pub(super) fn current(gate: &dyn Gate, resource: ResourceId, visit: Option<Visit>) -> Self {
        let (session, link) = match &visit {
            Some(Visit::User(user)) => (Some(gate.session(resource, user)), None),
            Some(Visit::Link(id)) => (None, Some(gate.link(resource, id))),
            _ => (None, None),
        };
        Self { visit, session, link }
    }

    /// The same, but waits for a session or share link that another node might have just created.
    pub(super) async fn latest(gate: &dyn Gate, resource: ResourceId, visit: Option<Visit>) -> Self {
        let proof = Self::current(gate, resource, visit);
        let is_missing = proof.session == Some(SessionState::NotHereYet) || proof.link == Some(Pass::Unknown);
        let Some(visit) = proof.visit.as_ref().filter(|_| is_missing) else { return proof };
        gate.catch_up(visit).await;
        Self::current(gate, resource, proof.visit)
    }
}

impl Claims {
    /// Reads everything except tokens and Basic credentials, which only resources with access settings have.
    pub(super) fn of(head: &Parts, info: RequestInfo<'_>) -> Self {
        let origin = head.headers.get(header::ORIGIN);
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
            cross_origin: is_cross_origin(
                info.host.value.to_str().unwrap_or_default(),
                origin.map(HeaderValue::as_bytes),
                head.headers.get("sec-fetch-site").map(HeaderValue::as_bytes),
            ),
            visits: client::visits(&head.headers).map(str::to_owned).collect(),
            token: None,
            token_in_basic: false,
            basic: None,
            session: None,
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
        (gate, control): (&dyn Gate, &AccessControl),
        host: &'a HostName,
        (proof, place): (&'a Proof, &'a ClientPlace),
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
            place: Location { country: place.country.as_deref(), asn: place.asn },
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
            token_in_basic: self.token_in_basic,
            failures: 0,
            isolated: gate.isolated(),
        };
        match &proof.visit {
            Some(Visit::Pin(generation)) => facts.pin = Some(*generation),
            Some(Visit::Password(generation)) => facts.password = Some(*generation),
            Some(Visit::Guest(address)) => facts.mail = Some(address),
            Some(Visit::Link(_) | Visit::User(_)) | None => {}
        }
        facts
    }
}
