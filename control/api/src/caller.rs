//! Origin and authentication of a request.

use std::{net::SocketAddr, time::Duration};

use http::{HeaderValue, header, request::Parts};
use pangolin_core::{
    Actor, ClusterState, Timestamp, UserId,
    access::principal::{self, KeyError, Principal},
    model::access::Session,
    values::SessionId,
};
use pangolin_raft::Cluster;
use pangolin_wire::Code;

use crate::{failure::ApiFailure, routes::now};

/// How long a node without contact to the leader accepts sessions, which might have ended. Applications have the same default.
const ISOLATION_GRACE: Duration = Duration::from_secs(3600);

/// Origin of a request.
#[derive(Clone, Debug)]
pub struct Caller {
    /// How the caller authenticates.
    pub credentials: Credentials,
    /// Address of the client, if it is known.
    pub remote: Option<SocketAddr>,
}

/// How the caller authenticates.
#[derive(Clone, Debug)]
pub enum Credentials {
    /// With the API key in the `Authorization` header.
    Bearer,
    /// With access to the local socket of the node. Contains the name of the operator, for causes and logs.
    LocalOperator(String),
    /// A page in this process calls the API for a user. The page has verified the login cookie, and the origin of its own
    /// request.
    Session(UserId, SessionId),
    /// The same, after a form has checked the second factor again. This replaces a recent sign-in.
    ConfirmedSession(UserId, SessionId),
    /// A browser has sent the verified login cookie of this session. The API checks the origin of the request.
    Cookie(UserId, SessionId),
}

impl Credentials {
    /// The user and the ID of the session.
    pub(crate) fn session_key(&self) -> Option<(UserId, SessionId)> {
        match self {
            Self::Session(user, id) | Self::ConfirmedSession(user, id) | Self::Cookie(user, id) => {
                Some((*user, *id))
            }
            Self::Bearer | Self::LocalOperator(_) => None,
        }
    }

    /// The session, unless it has ended.
    pub(crate) fn session<'a>(&self, state: &'a ClusterState) -> Option<(UserId, &'a Session)> {
        let key @ (user, _) = self.session_key()?;
        let session = state.accounts().sessions.get(&key)?;
        (session.until > now() && !state.is_suspended(user)).then_some((user, session))
    }

    /// Returns the caller with all rights of the user or key. The permission check applies the limits of a session.
    /// `time` decides whether a key has expired.
    pub(crate) fn verify(
        &self,
        authorization: Option<&HeaderValue>,
        state: &ClusterState,
        time: Timestamp,
    ) -> Result<Principal, ApiFailure> {
        match self {
            Self::LocalOperator(name) => Ok(Principal::operator(name)),
            Self::Bearer => {
                principal::principal_of_key(state, bearer_token(authorization)?, time).map_err(refused_key)
            }
            Self::Session(..) | Self::ConfirmedSession(..) | Self::Cookie(..) => match self.session(state) {
                Some((user, _)) => Ok(Principal::of(state, Actor::User(user))),
                None => {
                    Err(ApiFailure::new(Code::Unauthorized, "the session has ended").hint("Sign in again."))
                }
            },
        }
    }
}

/// The API key in an `Authorization` header.
pub(crate) fn bearer_token(authorization: Option<&HeaderValue>) -> Result<&str, ApiFailure> {
    let header = authorization.ok_or_else(|| unauthorized("missing API key"))?;
    let (scheme, key) = header.to_str().ok().and_then(|text| text.split_once(' ')).unwrap_or_default();
    if !scheme.eq_ignore_ascii_case("bearer") {
        return Err(unauthorized("the Authorization header contains no bearer token"));
    }
    Ok(key.trim())
}

fn refused_key(error: KeyError) -> ApiFailure {
    match error {
        KeyError::Unknown => unauthorized(&error.to_string()),
        KeyError::Expired(_) => ApiFailure::new(Code::Unauthorized, error.to_string())
            .hint("Use a new key. An administrator can create one with `pangolinctl key create`."),
    }
}

fn unauthorized(message: &str) -> ApiFailure {
    ApiFailure::new(Code::Unauthorized, message).hint(
        "Send the header `Authorization: Bearer ID.SECRET`. To create a key, run `pangolinctl key create`.",
    )
}

/// Rejects sessions on a node that has been isolated for too long.
pub(crate) fn check_contact(cluster: &Cluster) -> Result<(), ApiFailure> {
    let status = cluster.status();
    if status.has_leader_contact() || status.leader_contact.is_some_and(|ago| ago < ISOLATION_GRACE) {
        return Ok(());
    }
    Err(ApiFailure::new(
        Code::Behind,
        "this node can't check the session, because it has no contact to a leader",
    )
    .hint("Use another node, or run pangolinctl on a node."))
}

/// Accepts a request with the login cookie only from a page of the control host. Browsers also send the cookie for published
/// applications, because those are often on the same site.
pub(crate) fn check_browser(head: &Parts, has_body: bool) -> Result<(), ApiFailure> {
    let field = |name: &str| head.headers.get(name).map(HeaderValue::as_bytes);
    let is_own = |origin: &[u8]| {
        let authority = origin.strip_prefix(b"https://").zip(field(header::HOST.as_str()));
        authority.is_some_and(|(origin, host)| origin.eq_ignore_ascii_case(host))
    };
    let is_same_origin = match (field(header::ORIGIN.as_str()), field("sec-fetch-site")) {
        (Some(origin), None | Some(b"same-origin")) => is_own(origin),
        // Browsers send no `Origin` with a GET of the same origin, or of an address that the user has typed.
        (None, Some(b"same-origin" | b"none")) => head.method.is_safe(),
        _ => false,
    };
    if !is_same_origin {
        let failure =
            ApiFailure::new(Code::Forbidden, "the login cookie works only for pages of the control host");
        return Err(failure.field("Origin").hint("Other sites and programs need an API key."));
    }
    let kind =
        field(header::CONTENT_TYPE.as_str()).and_then(|value| value.split(|byte| *byte == b';').next());
    // An HTML form always has a type, even without fields.
    match kind.map_or(!has_body, |kind| kind.trim_ascii().eq_ignore_ascii_case(b"application/json")) {
        true => Ok(()),
        false => {
            Err(ApiFailure::invalid("invalid header Content-Type: use application/json")
                .field("Content-Type"))
        }
    }
}
