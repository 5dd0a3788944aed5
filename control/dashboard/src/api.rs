//! Calls the API as the user of a page.

use std::net::SocketAddr;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Method, Request, Response, header};
use pangolin_core::Revision;
use pangolin_host::refusals::{Limit, LimitRefusal};
use pangolin_wire::{
    BASE_PATH, CONFIRM_HEADER, Code, DeadlineInfo, Envelope, Failure, MessageAdvice, REQUEST_ID_HEADER,
    REVISION_HEADER, UNTIL_SERVED_HEADER, endpoints::Endpoint, pagination, read_json,
};
use serde::de::DeserializeOwned;
use serde_json::Value;
use uuid::Uuid;

use super::{SessionKey, context::PageContext};

/// Passes a request to the API of this node, for a session and the address of its client.
pub type CallApi = Box<
    dyn Fn(Request<Bytes>, Option<SessionKey>, SocketAddr) -> BoxFuture<'static, Response<Bytes>>
        + Send
        + Sync,
>;

/// How long a form waits until its change is served. The next page might come from another node.
const FORM_WAIT: &str = "2s";

/// A request to the API.
pub(super) struct ApiCall {
    pub(super) method: Method,
    /// Path and query below [`BASE_PATH`].
    pub(super) uri: String,
    pub(super) body: Vec<u8>,
    pub(super) id: Option<Uuid>,
    pub(super) if_match: Option<String>,
    /// The harms that the user has accepted, with commas between them.
    pub(super) confirmed: Option<String>,
}

impl ApiCall {
    pub(super) fn to<E: Endpoint>(endpoint: &E, query: &E::Query) -> Self {
        Self {
            method: E::DECLARATION.method,
            uri: endpoint.uri(query),
            body: Vec::new(),
            id: None,
            if_match: None,
            confirmed: None,
        }
    }
}

/// A successful response of the API.
pub(super) struct ApiReply {
    response: Response<Bytes>,
}

impl ApiReply {
    fn header(&self, name: &str) -> Option<&str> {
        self.response.headers().get(name)?.to_str().ok()
    }

    pub(super) fn revision(&self) -> Option<Revision> {
        self.header(REVISION_HEADER)?.parse().ok()
    }

    fn envelope(&self) -> Result<Envelope<serde_json::Value>, Failure> {
        serde_json::from_slice(self.response.body()).map_err(unreadable)
    }

    pub(super) fn data<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        read_json(&self.envelope()?.data.unwrap_or_default()).map_err(unreadable)
    }

    fn data_of<E: Endpoint>(&self) -> Result<E::Response, Failure> {
        E::read_response(&self.envelope()?.data.unwrap_or_default()).map_err(unreadable)
    }

    /// The temporary change that the request has made.
    pub(super) fn deadline(&self) -> Option<DeadlineInfo> {
        self.envelope().ok()?.deadline
    }

    /// The remedies of its warnings.
    pub(super) fn advice(&self) -> Vec<MessageAdvice> {
        self.envelope().map(|envelope| envelope.advice).unwrap_or_default()
    }

    /// Effects on access that the request did not name, and the nodes and sites that have not applied the change in time.
    pub(super) fn warnings(&self) -> Vec<String> {
        let Ok(Envelope { mut warnings, served, .. }) = self.envelope() else { return Vec::new() };
        let late = served.filter(|served| served.changed && !served.complete);
        warnings.extend(late.map(|served| format!("the change is stored, and {served}")));
        warnings
    }
}

/// Returns an error in the form of the API's errors.
pub(super) fn failure(code: Code, message: impl Into<String>) -> Failure {
    let status = code.status();
    let message = message.into();
    Failure {
        status,
        code,
        reason: None,
        field: None,
        message,
        hint: None,
        advice: Vec::new(),
        harms: Vec::new(),
        request_id: None,
    }
}

/// Records that a large form has found no slot, and returns the failure.
pub(super) fn busy_failure(busy: pangolin_wire::limits::Busy) -> Failure {
    LimitRefusal::at(Limit::LargeRequests).record();
    failure(Code::Behind, busy.to_string())
}

/// Returns an error that a form shows at a field.
pub(super) fn invalid(field: &str, message: impl Into<String>) -> Failure {
    Failure { field: Some(field.to_owned()), ..failure(Code::Invalid, message) }
}

pub(super) fn unreadable(error: impl std::fmt::Display) -> Failure {
    failure(Code::Internal, format!("the call of the API failed: {error}"))
}

impl PageContext {
    /// Reads an endpoint with the default query.
    pub(super) async fn get<E: Endpoint<Query: Default>>(&self, endpoint: E) -> Result<E::Response, Failure> {
        self.call(ApiCall::to(&endpoint, &Default::default())).await?.data_of::<E>()
    }

    /// Reads an endpoint with a query.
    pub(super) async fn get_with<E: Endpoint>(
        &self,
        endpoint: E,
        query: E::Query,
    ) -> Result<E::Response, Failure> {
        let call = ApiCall::to(&endpoint, &query);
        self.call(call).await?.data_of::<E>()
    }

    /// Reads all pages of a list.
    pub(super) async fn get_all<E: Endpoint<Query: Default>>(
        &self,
        endpoint: E,
    ) -> Result<E::Response, Failure> {
        let (data, _) = self.get_whole(&endpoint.uri(&Default::default())).await?;
        E::read_response(&data).map_err(unreadable)
    }

    /// The same for any path, as JSON, and with its `ETag`.
    pub(super) async fn get_whole(&self, uri: &str) -> Result<(Value, Option<String>), Failure> {
        let get = |uri| {
            self.call(ApiCall {
                method: Method::GET,
                uri,
                body: Vec::new(),
                id: None,
                if_match: None,
                confirmed: None,
            })
        };
        let first = get(uri.to_owned()).await?;
        let mut data = first.data()?;
        pagination::complete(&mut data, uri, |uri| async { get(uri).await?.data() }).await?;
        Ok((data, first.header(header::ETAG.as_str()).map(str::to_owned)))
    }

    /// Reads an object with its `ETag`, for [`super::form::ChangeForm::if_match`].
    pub(super) async fn get_tagged<E: Endpoint<Query = ()>>(
        &self,
        endpoint: E,
    ) -> Result<(E::Response, Option<String>), Failure> {
        let reply = self.call(ApiCall::to(&endpoint, &())).await?;
        Ok((reply.data_of::<E>()?, reply.header(header::ETAG.as_str()).map(str::to_owned)))
    }

    /// Calls an endpoint that has a body, but changes nothing.
    pub(super) async fn preview<E: Endpoint<Query = ()>>(
        &self,
        endpoint: E,
        body: &E::Body,
    ) -> Result<E::Response, Failure> {
        let body = serde_json::to_vec(body).map_err(unreadable)?;
        self.call(ApiCall { body, ..ApiCall::to(&endpoint, &()) }).await?.data_of::<E>()
    }

    pub(super) async fn call(&self, call: ApiCall) -> Result<ApiReply, Failure> {
        send(&self.dashboard.api, Some(self.session), self.peer, call).await
    }
}

pub(super) async fn send(
    api: &CallApi,
    session: Option<SessionKey>,
    peer: SocketAddr,
    call: ApiCall,
) -> Result<ApiReply, Failure> {
    let mut request = Request::builder().method(call.method).uri(format!("{BASE_PATH}{}", call.uri));
    if let Some(id) = call.id {
        request = request.header(REQUEST_ID_HEADER, id.to_string()).header(UNTIL_SERVED_HEADER, FORM_WAIT);
    }
    if let Some(tag) = call.if_match {
        request = request.header(header::IF_MATCH, tag);
    }
    if let Some(harms) = call.confirmed {
        request = request.header(CONFIRM_HEADER, harms);
    }
    let request = request.body(call.body.into()).map_err(unreadable)?;
    let reply = ApiReply { response: api(request, session, peer).await };
    if reply.response.status().is_success() {
        return Ok(reply);
    }
    let Envelope { status, code, reason, field, message, hint, advice, harms, request_id, .. } =
        reply.envelope()?;
    Err(Failure {
        status,
        code: code.unwrap_or(Code::Unknown),
        reason,
        field,
        message,
        hint,
        advice,
        harms,
        request_id,
    })
}
