//! The API as a service: one request in, one response out.

use std::{
    collections::BTreeMap,
    error::Error,
    sync::{Arc, OnceLock},
};

use bytes::{Buf, Bytes};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Empty, combinators::UnsyncBoxBody};
use pangolin_core::{RequestId, ResourceId, values::ClientId};
use pangolin_raft::Cluster;
use pangolin_wire::{
    Code, LATEST, MIN_REVISION_HEADER, PREFER_LATEST, PublicState, REQUEST_ID_HEADER,
    endpoints::{Declaration, Options, Permission},
    limits::{BodyError, Slots, receive},
};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use crate::{
    body::{self, BodyLimits},
    call::{ApiRequest, Freshness},
    caller::{self, Caller, Credentials},
    deadlines::prefix,
    dispatch::dispatch,
    failure::ApiFailure,
    node_port::NodePort,
    response,
    route_table::RouteTable,
    routes, served,
    write::{Confirmed, message, preview},
};

/// Most large bodies in memory. One manifest can need 400 MB while it is planned.
const LARGE_BODIES_MAX: usize = 1;

/// Body of the API's responses.
pub type ResponseBody = UnsyncBoxBody<Bytes, Box<dyn Error + Send + Sync>>;

/// The API. Cheap to clone.
#[derive(Clone)]
pub struct Api {
    route_table: Arc<RouteTable>,
    cluster: Cluster,
    node: Arc<dyn NodePort>,
    /// For organisations, and for administrators of the cluster, whom a slow upload of an organisation must not block.
    large_bodies: [Slots; 2],
}

impl std::fmt::Debug for Api {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Api")
    }
}

impl Api {
    /// Creates the API of a node.
    pub fn new(cluster: Cluster, node: Arc<dyn NodePort>) -> Self {
        let route_table = Arc::new(routes::create_table(cluster.clone(), node.clone()));
        Self { route_table, cluster, node, large_bodies: [LARGE_BODIES_MAX; 2].map(Slots::new) }
    }

    /// The declarations of all routes.
    pub fn routes(&self) -> impl Iterator<Item = &Declaration> {
        self.route_table.routes.iter().map(|route| &route.declaration)
    }

    /// Returns what the members of applications can know about their states.
    pub async fn public_states(&self, ids: &[ResourceId]) -> BTreeMap<ResourceId, PublicState> {
        routes::status_page::public_states(&*self.node, &self.cluster.effective_state(), ids).await
    }

    /// Handles a request.
    pub async fn call<B>(&self, request: Request<B>, mut caller: Caller) -> Response<ResponseBody>
    where
        B: http_body::Body + Send,
        B::Data: Buf + Send,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let (mut head, body) = request.into_parts();
        // The response is the same as for GET, without the body.
        let without_body = head.method == Method::HEAD;
        if without_body {
            head.method = Method::GET;
        }
        let (request_id, checked) = match request_id(&head.headers) {
            Ok(Some(id)) => (id, Ok(())),
            Ok(None) => (Uuid::new_v4(), Ok(())),
            Err(failure) => (Uuid::new_v4(), Err(failure)),
        };
        let is_pangolin = routes::pangolin::is_below_prefix(head.uri.path());
        if is_pangolin && caller.credentials.session_key().is_some() {
            caller.credentials = Credentials::Bearer;
        }
        let checked = checked.and_then(|()| {
            if is_pangolin {
                head.uri = routes::pangolin::native_uri(&head.uri)?;
            }
            Ok(())
        });
        let full_path = head.uri.path().to_owned();
        let result = async {
            checked?;
            let is_preview = preview::take_prefix(&mut head.uri)?;
            let revert_after = prefix::take_prefix(&mut head.uri)?;
            let freshness = freshness(&head.headers)?;
            let until_served = served::time_limit(&head.headers)?;
            let message = message::read(&head.headers)?;
            let matched = self.route_table.find(&head.method, &head.uri).await;
            let options =
                matched.as_ref().map_or(Options::DEFAULT, |matched| matched.route.declaration.options);
            let limits =
                body::limits(options.body_max, &self.cluster.effective_state(), &head.headers, &caller);
            let body =
                receive_body(body, limits, &self.large_bodies[usize::from(limits.is_privileged)]).await?;
            let Some(matched) = matched else {
                return Err(self.route_table.no_route(&head.uri, is_pangolin).await);
            };
            if matches!(caller.credentials, Credentials::Cookie(..))
                && matched.route.declaration.permission != Permission::Public
            {
                caller::check_browser(&head, !body.is_empty())?;
            }
            if revert_after.is_some() {
                prefix::check_route(&matched.route.declaration, is_pangolin)?;
            }
            if is_preview {
                preview::check_route(&matched.route.declaration, is_pangolin)?;
            }
            let public_body: &[u8] = if options.secret_body { &[] } else { &body };
            let id = log_request_id(request_id, &head, &full_path, &caller, public_body);
            let request = ApiRequest {
                caller,
                authorization: head.headers.get(header::AUTHORIZATION).cloned(),
                if_match: head.headers.get(header::IF_MATCH).cloned(),
                confirmed: Confirmed::read(&head.headers),
                message,
                freshness,
                until_served,
                first_proposal: OnceLock::new(),
                uuid: request_id,
                id,
                method: head.method.clone(),
                is_pangolin,
                revert_after,
                deadline: OnceLock::new(),
                is_preview,
                preview: OnceLock::new(),
                path: head.uri.path().to_owned(),
                full_path: full_path.clone(),
                query: head.uri.query().unwrap_or_default().to_owned(),
                body,
            };
            dispatch(&self.route_table, &matched, request).await
        };
        let response = response::respond(result.await, request_id);
        let mut response = response.map(|body| match without_body {
            true => Empty::new().map_err(|never| match never {}).boxed_unsync(),
            false => body.map_err(|error| -> Box<dyn Error + Send + Sync> { Box::new(error) }).boxed_unsync(),
        });
        if let Ok(value) = HeaderValue::from_str(&request_id.to_string()) {
            response.headers_mut().insert(REQUEST_ID_HEADER, value);
        }
        if response.status() == StatusCode::METHOD_NOT_ALLOWED
            && let Some(allowed) = self.route_table.allowed(&head.uri).await
        {
            response.headers_mut().insert(header::ALLOW, allowed);
        }
        tracing::debug!(
            method = %head.method, path = full_path.as_str(), status = response.status().as_u16(), %request_id,
            "API request"
        );
        response
    }
}

/// The id of the request in the log, derived from the id that the client has sent, the request and the credentials. So
/// if the id is reused for another request, or by another caller, the response is not that of the first request.
///
/// The state stores this digest, so `body` must not contain a PIN or password, which could be guessed much faster from
/// it than from their real hash.
fn log_request_id(
    id: Uuid,
    head: &http::request::Parts,
    path: &str,
    caller: &Caller,
    body: &[u8],
) -> RequestId {
    let mut content = Sha256::new();
    let key = head.headers.get(header::AUTHORIZATION).map_or(&[][..], HeaderValue::as_bytes);
    let session = caller.credentials.session_key().map(|(user, id)| format!("session {user} {id}"));
    let key = session.as_ref().map_or(key, String::as_bytes);
    for part in [id.as_bytes(), head.method.as_str().as_bytes(), path.as_bytes(), key, body] {
        content.update((part.len() as u64).to_le_bytes());
        content.update(part);
    }
    let digest: [u8; 32] = content.finalize().into();
    RequestId { client: ClientId(digest.first_chunk().copied().unwrap_or_default()), serial: 1 }
}

/// The id in the header `Pangolin-Request-Id`.
fn request_id(headers: &HeaderMap) -> Result<Option<Uuid>, ApiFailure> {
    let Some(value) = headers.get(REQUEST_ID_HEADER) else { return Ok(None) };
    let id = value.to_str().ok().and_then(|text| Uuid::try_parse(text).ok()).filter(|id| !id.is_nil());
    match id {
        Some(id) => Ok(Some(id)),
        None => Err(ApiFailure::invalid("invalid header Pangolin-Request-Id: use a UUID")
            .field("Pangolin-Request-Id")
            .hint("Create a new random UUID for each request, and use the same one to repeat it.")),
    }
}

fn freshness(headers: &HeaderMap) -> Result<Freshness, ApiFailure> {
    let Some(value) = headers.get(MIN_REVISION_HEADER) else {
        let preferred = headers.get("prefer").is_some_and(|value| value == PREFER_LATEST);
        return Ok(if preferred { Freshness::LatestIfPossible } else { Freshness::Any });
    };
    let text = value.to_str().unwrap_or_default();
    if text == LATEST {
        return Ok(Freshness::Latest);
    }
    text.parse().map(Freshness::AtLeast).map_err(|error| {
        ApiFailure::invalid(format!("invalid header Pangolin-Min-Revision {text:?}: {error}, or \"latest\""))
            .field("Pangolin-Min-Revision")
    })
}

async fn receive_body<B>(body: B, limits: BodyLimits, slots: &Slots) -> Result<Bytes, ApiFailure>
where
    B: http_body::Body,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    match tokio::time::timeout(limits.time, receive(body, limits.bytes, slots)).await {
        Ok(Ok(body)) => Ok(body),
        Ok(Err(BodyError::Busy(busy))) => Err(busy.into()),
        Ok(Err(BodyError::TooLarge)) => Err(ApiFailure::new(
            Code::TooLarge,
            format!("the request body is larger than {} KiB, the limit", limits.bytes / 1024),
        )),
        Ok(Err(BodyError::Broken(error))) => {
            let error: Box<dyn Error + Send + Sync> = error.into();
            Err(ApiFailure::invalid(format!("can't read the request body: {error}")))
        }
        Err(_) => Err(ApiFailure::new(
            Code::RequestTimeout,
            format!("the request body was not received within {} s", limits.time.as_secs()),
        )),
    }
}
