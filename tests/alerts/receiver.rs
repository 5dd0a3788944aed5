//! A webhook on loopback that records its requests.

use std::{convert::Infallible, sync::Arc};

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use pangolin_http::BoxConnection;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::net::TcpListener;

use crate::hosts::{external_services::self_signed, wait_for};

/// The secret part of each URL.
pub(crate) const SECRET_PATH: &str = "/hooks/s3cr3t-path";
/// Most bytes of a body that is accepted although the status is 413.
const SHORT_MAX: usize = 300;

/// A request, with the status of its response.
#[derive(Clone, Debug)]
pub(crate) struct Received {
    pub(crate) headers: HeaderMap,
    pub(crate) body: String,
    pub(crate) status: u16,
}

impl Received {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).expect("JSON")
    }
}

pub(crate) struct Receiver {
    pub(crate) url: String,
    /// Its certificate, PEM.
    pub(crate) roots: String,
    /// The status of its responses, and the requests so far.
    state: Arc<Mutex<(u16, Vec<Received>)>>,
}

impl Receiver {
    /// `scheme` is `http` or `https`.
    pub(crate) async fn start(scheme: &'static str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let (acceptor, roots) = self_signed();
        let state = Arc::new(Mutex::new((200, Vec::new())));
        let shared = state.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let acceptor = acceptor.clone();
                let state = shared.clone();
                tokio::spawn(async move {
                    let stream: BoxConnection = match scheme {
                        "https" => Box::new(acceptor.accept(stream).await.ok()?),
                        _ => Box::new(stream),
                    };
                    let service = service_fn(move |request| respond(state.clone(), request));
                    http1::Builder::new().serve_connection(TokioIo::new(stream), service).await.ok()
                });
            }
        });
        Self { url: format!("{scheme}://localhost:{port}{SECRET_PATH}"), roots, state }
    }

    pub(crate) fn respond_with(&self, status: u16) {
        self.state.lock().0 = status;
    }

    /// Returns the requests whose bodies contain all of these texts.
    pub(crate) fn with(&self, parts: &[&str]) -> Vec<Received> {
        let mut requests = self.state.lock().1.clone();
        requests.retain(|request| parts.iter().all(|part| request.body.contains(part)));
        requests
    }

    /// Waits for a request with these texts, which has got this status.
    pub(crate) async fn wait(&self, status: u16, parts: &[&str]) -> Received {
        let found = || async { self.with(parts).into_iter().find(|request| request.status == status) };
        wait_for(&format!("an alert with {parts:?}"), found).await
    }
}

/// Repeats the path, like the error pages of many servers.
async fn respond(
    state: Arc<Mutex<(u16, Vec<Received>)>>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let mut state = state.lock();
    let status = match state.0 {
        _ if head.method != "POST" || head.uri.path() != SECRET_PATH => 404,
        413 if body.len() <= SHORT_MAX => 200,
        status => status,
    };
    state.1.push(Received {
        headers: head.headers,
        body: String::from_utf8_lossy(&body).into_owned(),
        status,
    });
    let body = Full::new(Bytes::from(format!("POST {}", head.uri)));
    Ok(Response::builder().status(status).body(body).expect("a response"))
}
