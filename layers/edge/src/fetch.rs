//! Sends requests of the node itself to an application, with the routes and the connections that visitors use.
//!
//! Such a request has no credentials, and passes no access check. It is neither logged nor counted, and its result has no
//! effect on the state of a target.

use std::{
    borrow::Cow,
    future::poll_fn,
    net::{IpAddr, SocketAddr},
    pin::pin,
    sync::{Arc, Weak, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, header, uri::PathAndQuery};
use pangolin_core::{Revision, TargetId, model::record::Method};
use pangolin_http::fields::encode_field;
use tokio::io::AsyncWriteExt as _;

use crate::{
    balance::Selector,
    context::EdgeContext,
    dial::BoxedIo,
    edge::Edge,
    headers::{ClientFields, add_client_fields},
    http1,
    outgoing::RequestHead,
    pool::TargetPool,
    probe::USER_AGENT,
    request::Host,
    routing,
    stages::request_id,
    upstream::{Connector, Protocol},
};

/// Pause between two checks for a new plan, which usually follows a change within milliseconds.
const PLAN_PAUSE: Duration = Duration::from_millis(20);
const FORM_TYPE: &str = "application/x-www-form-urlencoded";

/// Requests pages through an edge. It does not keep the edge alive, so the service of the control host can own it.
#[derive(Debug)]
pub struct PageFetcher(Weak<EdgeContext>);

/// The page to request.
#[derive(Clone, Copy, Debug)]
pub struct FetchRequest<'a> {
    /// The host name of the resource, or its wildcard.
    pub host: &'a str,
    /// The path and the query, as a visitor would send them.
    pub path: &'a str,
    /// The only targets that can receive the request.
    pub targets: &'a [TargetId],
    /// A longer body is cut to this number of bytes.
    pub body_max: usize,
}

/// As whom a request appears to the target.
#[derive(Clone, Copy, Debug)]
pub enum Sender<'a> {
    /// As the node itself, which forwards no client.
    Node,
    /// As a visitor, or with the differences that show why visitors are refused.
    Test {
        /// The address of the visitor. `None`: the request has no forwarded fields, and so looks local.
        client: Option<IpAddr>,
        /// The port that visitors use.
        https_port: u16,
        /// Replaces the `Host` that the target gets from visitors.
        host: Option<&'a str>,
    },
}

impl PageFetcher {
    /// Returns a fetcher for an edge.
    #[must_use]
    pub fn of(edge: &Edge) -> Self {
        Self(Arc::downgrade(edge.context()))
    }

    /// Waits until the edge has the routes of a revision. The caller decides how long to wait.
    pub async fn wait_for_routes(&self, revision: Revision) {
        let is_behind = || self.0.upgrade().is_some_and(|edge| edge.snapshot.load().revision < revision);
        while is_behind() {
            tokio::time::sleep(PLAN_PAUSE).await;
        }
    }

    /// Returns the response to a `GET`, with any status. None if no target responds. The caller decides how long to wait.
    pub async fn get(&self, request: FetchRequest<'_>) -> Option<Response<Vec<u8>>> {
        self.get_as(request, Sender::Node).await
    }

    /// Like [`Self::get`], with the header fields of another sender.
    pub async fn get_as(&self, request: FetchRequest<'_>, sender: Sender<'_>) -> Option<Response<Vec<u8>>> {
        self.fetch(request, sender, None, Selector::RoundRobin(0)).await
    }

    /// Like [`Self::get`], but posts a URL-encoded form. If a target does not respond, the next one also receives it.
    pub async fn post_form(&self, request: FetchRequest<'_>, form: Bytes) -> Option<Response<Vec<u8>>> {
        // The caller repeats a failed request, which must not always reach the same target.
        self.fetch(request, Sender::Node, Some(form), Selector::RoundRobin(rand::random::<u16>().into()))
            .await
    }

    async fn fetch(
        &self,
        request: FetchRequest<'_>,
        sender: Sender<'_>,
        form: Option<Bytes>,
        selector: Selector,
    ) -> Option<Response<Vec<u8>>> {
        let method = if form.is_some() { http::Method::POST } else { http::Method::GET };
        let context = self.0.upgrade()?;
        let whole = Arc::clone(context.snapshot.load().route(request.host)?);
        let path = routing::normalize(PathAndQuery::try_from(request.path).ok()?);
        let of_path = whole.for_path(path.path());
        let route = of_path.map_or(&whole, |(_, route)| route);
        if let Some(((rule, _), redirect)) = of_path.zip(route.redirect.as_ref()) {
            return Some(routing::redirect(redirect, rule, &path)?.map(|_| Vec::new()));
        }
        let name = request.host.replace('*', "www");
        let (host, replaced_host) = match sender {
            Sender::Node => (HeaderValue::from_str(&name).ok()?, None),
            Sender::Test { https_port, host, .. } => {
                let authority = if https_port == 443 { name.clone() } else { format!("{name}:{https_port}") };
                (HeaderValue::from_str(&authority).ok()?, host.map(HeaderValue::from_str).transpose().ok()?)
            }
        };
        let is_excluded = |index: &usize| !request.targets.contains(&route.targets[*index].target.id);
        let mut skipped: Vec<usize> = (0..route.targets.len()).filter(is_excluded).collect();
        loop {
            let index = route.choose(&skipped, selector).filter(|index| !skipped.contains(index))?;
            let changes = route.changes(index);
            let mut fields = request_fields(sender, &Host { value: host.clone(), name: name.clone() });
            if matches!(sender, Sender::Test { .. }) {
                whole.request_fields.apply(&mut fields);
            }
            let rewritten = changes.and_then(|changes| changes.rewrite(&path, &mut fields));
            if let Some(form) = &form {
                fields.insert(header::CONTENT_TYPE, HeaderValue::from_static(FORM_TYPE));
                fields.insert(header::CONTENT_LENGTH, HeaderValue::from(form.len()));
            }
            let head = RequestHead {
                method: &method,
                path: Cow::Owned(rewritten.unwrap_or_else(|| path.clone())),
                host: replaced_host.as_ref().or_else(|| changes?.host.as_ref()).unwrap_or(&host),
                fields: Cow::Owned(fields),
            };
            let sending =
                send(&context.connector, &route.targets[index], head, form.clone(), request.body_max);
            if let Some(mut response) = Box::pin(sending).await {
                response.body_mut().truncate(request.body_max);
                if let Some(changes) = changes {
                    changes.restore_prefix(response.headers_mut(), &host);
                }
                return Some(response);
            }
            skipped.push(index);
        }
    }
}

fn request_fields(sender: Sender<'_>, host: &Host) -> HeaderMap {
    let mut fields = HeaderMap::new();
    fields.insert(header::USER_AGENT, HeaderValue::from_static(USER_AGENT));
    fields.insert(header::ACCEPT, HeaderValue::from_static("text/html, */*;q=0.8"));
    fields.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    match sender {
        // Without the forwarded protocol, many applications would only redirect to HTTPS.
        Sender::Node => {
            fields.insert("x-forwarded-proto", HeaderValue::from_static("https"));
            fields.insert("x-forwarded-host", host.value.clone());
        }
        Sender::Test { client: Some(client), .. } => {
            add_client_fields(
                &mut fields,
                &ClientFields::new(SocketAddr::new(client, 0)),
                host,
                &request_id().1,
            );
        }
        Sender::Test { client: None, .. } => {}
    }
    fields
}

/// Sends the request on a new connection, because the pool would record the result.
async fn send(
    connector: &Connector,
    pool: &TargetPool,
    head: RequestHead<'_>,
    form: Option<Bytes>,
    body_max: usize,
) -> Option<Response<Vec<u8>>> {
    let method = pool.target.method;
    let protocol = Protocol::of(method, pool.needs_http2.load(Relaxed), false);
    let io = connector.open(&pool.target, protocol, &[]).await.ok()?.io;
    match protocol {
        Protocol::Http1 => send_http1(io, &head, form, body_max).await,
        Protocol::Http2 => send_http2(io, head.into_http2(method == Method::Https)?, form, body_max).await,
    }
}

async fn send_http1(
    mut io: BoxedIo,
    head: &RequestHead<'_>,
    form: Option<Bytes>,
    body_max: usize,
) -> Option<Response<Vec<u8>>> {
    let mut request = format!("{} {} HTTP/1.1\r\n", head.method, head.path.as_str()).into_bytes();
    encode_field(&mut request, &header::HOST, head.host);
    for (name, value) in &*head.fields {
        encode_field(&mut request, name, value);
    }
    request.extend_from_slice(b"Connection: close\r\n\r\n");
    request.extend_from_slice(&form.unwrap_or_default());
    io.write_all(&request).await.ok()?;
    io.flush().await.ok()?;
    let mut connection = http1::Connection::new(io);
    let response = connection.response(head.method).await.ok()?;
    let mut body = Vec::new();
    while body.len() < body_max {
        let Some(frame) = poll_fn(|cx| connection.poll_frame(cx)).await else { break };
        body.extend_from_slice(&frame.ok()?.into_data().unwrap_or_default());
    }
    Some(response.map(|()| body))
}

/// Sends one request, and reads the body of its response until that has `body_max` bytes.
pub(crate) async fn send_http2(
    io: BoxedIo,
    request: http::Request<()>,
    form: Option<Bytes>,
    body_max: usize,
) -> Option<Response<Vec<u8>>> {
    let (mut sender, connection) = h2::client::handshake(io).await.ok()?;
    let (response, mut stream) = sender.send_request(request, form.is_none()).ok()?;
    if let Some(form) = form {
        stream.send_data(form, true).ok()?;
    }
    let mut reading = pin!(read_http2(response, body_max));
    tokio::select! {
        biased;
        response = &mut reading => response,
        // The response can have arrived together with the end of the connection.
        _ = connection => reading.await,
    }
}

async fn read_http2(response: h2::client::ResponseFuture, body_max: usize) -> Option<Response<Vec<u8>>> {
    let mut response = response.await.ok()?;
    let mut body = Vec::new();
    while body.len() < body_max {
        let Some(data) = response.body_mut().data().await else { break };
        let data = data.ok()?;
        response.body_mut().flow_control().release_capacity(data.len()).ok()?;
        body.extend_from_slice(&data);
    }
    Some(response.map(|_| body))
}
