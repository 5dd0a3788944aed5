//! The application: it stores the body of a PUT, removes it for a DELETE, and returns it for a GET.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::{net::TcpListener, task::spawn_local};

use crate::{
    history::{EventKind, OpId, StoreEvent},
    status_server::read_body,
    testbed::recorder::Recorder,
};

/// Header field with the id of a write.
pub(super) const WRITE_HEADER: &str = "x-write";

/// Returns the value of a write, which repeats its id.
pub(super) fn encode_value(write: OpId, length: usize) -> Bytes {
    write.to_be_bytes().repeat(length / size_of::<OpId>()).into()
}

/// Returns the write that has stored a value. No write has the id 0, which stands for a damaged value.
pub(super) fn decode_value(value: &[u8]) -> OpId {
    let write = value.first_chunk().map_or(0, |id| OpId::from_be_bytes(*id));
    if encode_value(write, value.len()) == value { write } else { 0 }
}

struct Application {
    values: RefCell<BTreeMap<String, Bytes>>,
    recorder: Recorder,
}

/// Serves requests until the runtime ends.
pub(super) async fn serve(listener: std::net::TcpListener, recorder: Recorder) -> Result<()> {
    let listener = TcpListener::from_std(listener)?;
    let application = Rc::new(Application { values: RefCell::default(), recorder });
    loop {
        let (stream, _) = listener.accept().await?;
        let application = Rc::clone(&application);
        let service = service_fn(move |request| Rc::clone(&application).respond(request));
        // Like most servers, it executes a complete request even if the end of the connection follows immediately.
        spawn_local(http1::Builder::new().half_close(true).serve_connection(TokioIo::new(stream), service));
    }
}

impl Application {
    async fn respond(self: Rc<Self>, request: Request<Incoming>) -> Result<Response<Full<Bytes>>> {
        let (head, body) = request.into_parts();
        let body = read_body(body).await?;
        let path = head.uri.path();
        let mut values = self.values.borrow_mut();
        if head.method == Method::PUT {
            values.insert(path.to_owned(), body);
        } else if head.method == Method::DELETE {
            values.remove(path);
        } else {
            ensure!(head.method.is_safe(), "unexpected method {}", head.method);
            // An empty body, unlike the status 404, can't be mistaken for an error page of a node.
            return Ok(Response::new(Full::new(values.get(path).cloned().unwrap_or_default())));
        }
        let write = head.headers.get(WRITE_HEADER).context("a write without an id")?.to_str()?.parse()?;
        self.recorder.push(EventKind::Store(StoreEvent::Executed { write }));
        Ok(Response::builder().status(StatusCode::NO_CONTENT).body(Full::default())?)
    }
}
