//! A request on its way to targets, and whether it can be sent again.

use std::{borrow::Cow, sync::Arc};

use http::{
    HeaderMap, HeaderValue, Method, Request, Uri, Version, header,
    uri::{Authority, PathAndQuery, Scheme},
};
use http_body::Body as _;

use crate::{
    access::{SignedIn, add_user_fields},
    config::Limits,
    headers,
    pool::Reuse,
    progress::{Progress, SilenceLimits},
    proxy::ClientInfo,
    request::is_multiplexed,
    request_body::{BodyError, ClientBody, Replay, RequestBody, UpstreamBody},
    routing::RequestChanges,
    sticky,
};

/// Number of fields that the edge adds to the request of a user.
const ADDED_FIELDS: usize = 11;

/// The beginning of a request, as one target gets it.
pub(crate) struct RequestHead<'a> {
    pub(crate) method: &'a Method,
    pub(crate) path: Cow<'a, PathAndQuery>,
    /// Replaces the `Host` in `fields`.
    pub(crate) host: &'a HeaderValue,
    pub(crate) fields: Cow<'a, HeaderMap>,
}

impl RequestHead<'_> {
    /// Returns the request for HTTP/2. None if its host is invalid.
    pub(crate) fn into_http2(self, has_tls: bool) -> Option<Request<()>> {
        let mut parts = http::uri::Parts::default();
        parts.scheme = Some(if has_tls { Scheme::HTTPS } else { Scheme::HTTP });
        parts.authority = Authority::try_from(self.host.as_bytes()).ok();
        parts.path_and_query = Some(self.path.into_owned());
        let mut request = Request::new(());
        *request.method_mut() = self.method.clone();
        *request.version_mut() = Version::HTTP_2;
        *request.uri_mut() = Uri::from_parts(parts).ok()?;
        *request.headers_mut() = self.fields.into_owned();
        request.headers_mut().remove(header::HOST);
        Some(request)
    }
}

/// A request to targets. It can be sent as often as its method and body allow.
pub(crate) struct OutgoingRequest<'a> {
    method: Method,
    pub(crate) path: PathAndQuery,
    host: &'a HeaderValue,
    pub(crate) fields: HeaderMap,
    body: OutgoingBody,
    last_copy: LastCopy,
    pub(crate) progress: Arc<Progress>,
    pub(crate) grpc: bool,
    /// The number in the cookie for load balancing.
    pub(crate) cookie: Option<u64>,
    /// The entity tag of a copy, which the next attempt sends as its condition.
    pub(crate) validator: Option<HeaderValue>,
}

/// What is known about the last attempt.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LastCopy {
    /// There was none, or it has had no effect.
    Unsent,
    /// It might have arrived, and it might still arrive.
    InTransit,
    /// The target has ended it without a usable response.
    EndedByTarget,
}

enum OutgoingBody {
    Empty,
    Replay(Replay),
    /// Can only be sent again if no part of it was sent.
    Once(Option<Box<ClientBody>>),
}

impl<'a> OutgoingRequest<'a> {
    /// Prepares the header section. Returns the body, if there is one, for [`Self::set_body`].
    pub(crate) fn new(
        request: Request<RequestBody>,
        path: PathAndQuery,
        client: &ClientInfo<'a>,
        upgrade: bool,
        limits: &Limits,
    ) -> (Self, Option<Box<ClientBody>>) {
        let (head, body) = request.into_parts();
        let is_multiplexed = is_multiplexed(head.version);
        // Streams, such as those of gRPC, can be silent while they are open.
        let streams = is_multiplexed && body.size_hint().exact().is_none();
        let request = if streams { limits.stream_timeout } else { limits.request_timeout };
        let progress = Arc::new(Progress::new(SilenceLimits { request, stream: limits.stream_timeout }));
        let body = (!body.is_end_stream()).then(|| {
            Box::new(ClientBody::new(body, is_multiplexed, Arc::clone(&progress), Arc::clone(client.open)))
        });
        let mut fields = head.headers;
        let protocol = upgrade.then(|| headers::wanted_upgrade(&fields)).flatten();
        headers::clean_request(&mut fields, protocol);
        let cookie = sticky::take_number(&mut fields);
        fields.reserve(ADDED_FIELDS);
        headers::add_client_fields(&mut fields, client.fields, client.host, client.request_id);
        if let Some(SignedIn { user, assertion }) = client.user {
            add_user_fields(&mut fields, user, assertion.as_ref());
        }
        let grpc = headers::is_grpc(&fields);
        let method = head.method;
        let host = &client.host.value;
        let last_copy = LastCopy::Unsent;
        let request = Self {
            method,
            path,
            host,
            fields,
            body: OutgoingBody::Empty,
            last_copy,
            progress,
            grpc,
            cookie,
            validator: None,
        };
        (request, body)
    }

    /// Fails if the client does not send the whole of a small body.
    pub(crate) async fn set_body(&mut self, mut body: Box<ClientBody>) -> Result<(), BodyError> {
        body.read_ahead().await?;
        if !body.is_end_stream() {
            self.body = match self.method.is_idempotent() {
                true => OutgoingBody::Replay(Replay::new(*body)),
                false => OutgoingBody::Once(Some(body)),
            };
        }
        Ok(())
    }

    pub(crate) fn method(&self) -> &Method {
        &self.method
    }

    pub(crate) fn has_body(&self) -> bool {
        !matches!(self.body, OutgoingBody::Empty)
    }

    /// Returns whether the method only reads (RFC 9110 §9.2.1).
    pub(crate) fn is_safe(&self) -> bool {
        self.method.is_safe()
    }

    /// Returns whether the last attempt might still arrive.
    pub(crate) fn is_in_transit(&self) -> bool {
        self.last_copy == LastCopy::InTransit
    }

    /// Returns whether the body can be sent from its start.
    fn has_whole_body(&self) -> bool {
        match &self.body {
            OutgoingBody::Empty => true,
            OutgoingBody::Replay(replay) => replay.is_whole(),
            OutgoingBody::Once(body) => body.is_some(),
        }
    }

    /// Returns a function that says whether another copy can be sent while this one is in transit. That changes while a large body
    /// is sent.
    pub(crate) fn watch_repeatable(&self) -> impl Fn() -> bool + use<> {
        let is_safe = self.is_safe();
        let replay = match &self.body {
            OutgoingBody::Replay(replay) => Some(replay.clone()),
            OutgoingBody::Empty | OutgoingBody::Once(_) => None,
        };
        move || is_safe && replay.as_ref().is_none_or(Replay::is_whole)
    }

    /// Returns which connections with earlier requests this one can use.
    pub(crate) fn reuse(&self) -> Reuse {
        let fits = match &self.body {
            OutgoingBody::Empty => true,
            OutgoingBody::Replay(replay) => replay.fits(),
            OutgoingBody::Once(_) => false,
        };
        if self.is_safe() && fits { Reuse::All } else { Reuse::Safe }
    }

    /// Returns whether the request can be sent now.
    ///
    /// Idempotence (RFC 9110 §9.2.2) is not enough while a copy is in transit: if that arrives after a later write of the visitor, it
    /// undoes this write.
    pub(crate) fn can_be_sent(&self) -> bool {
        let is_allowed = match self.last_copy {
            LastCopy::Unsent => true,
            LastCopy::InTransit => self.is_safe(),
            LastCopy::EndedByTarget => self.method.is_idempotent(),
        };
        is_allowed && self.has_whole_body()
    }

    /// Returns the request for one target. None if it can't be sent again.
    pub(crate) fn attempt<'b>(
        &'b mut self,
        changes: Option<&'b RequestChanges>,
    ) -> Option<(RequestHead<'b>, UpstreamBody)> {
        self.can_be_sent().then_some(())?;
        self.last_copy = LastCopy::InTransit;
        let body = match &mut self.body {
            OutgoingBody::Empty => UpstreamBody::Empty,
            OutgoingBody::Replay(replay) => UpstreamBody::Replay(replay.reader()?),
            OutgoingBody::Once(body) => UpstreamBody::Once(body.take()?),
        };
        let mut fields = Cow::Borrowed(&self.fields);
        if let Some(tag) = self.validator.take() {
            fields.to_mut().insert(header::IF_NONE_MATCH, tag);
        }
        let path = changes.and_then(|changes| changes.rewrite(&self.path, fields.to_mut()));
        let path = path.map_or(Cow::Borrowed(&self.path), Cow::Owned);
        let host = changes.and_then(|changes| changes.host.as_ref()).unwrap_or(self.host);
        Some((RequestHead { method: &self.method, path, host, fields }, body))
    }

    /// Takes back the body of an attempt of which nothing was sent.
    pub(crate) fn restore(&mut self, body: UpstreamBody) {
        match (body, &mut self.body) {
            (UpstreamBody::Once(body), OutgoingBody::Once(slot)) => *slot = Some(body),
            _ => return self.note_unprocessed(),
        }
        self.last_copy = LastCopy::Unsent;
    }

    /// Keeps the beginning of any body, because an HTTP/2 target can refuse a request that is already on its way.
    pub(crate) fn keep_body(&mut self) {
        if let OutgoingBody::Once(body) = &mut self.body
            && let Some(body) = body.take()
        {
            self.body = OutgoingBody::Replay(Replay::new(*body));
        }
    }

    /// Records that the last attempt had no effect.
    pub(crate) fn note_unprocessed(&mut self) {
        self.last_copy = LastCopy::Unsent;
    }

    /// Records that the target itself has ended the last attempt, so that no part of it arrives later.
    pub(crate) fn note_ended_by_target(&mut self) {
        self.last_copy = LastCopy::EndedByTarget;
    }
}
