//! An S3-compatible store with TLS on a loopback address, for `tests/bucket.rs`.
//!
//! It enforces the rules in `tests/support/s3-rules`, and these:
//!
//! | Rule | Source |
//! |---|---|
//! | A signature expires, and must not be from the future | `s3s`, which also verifies it a second time |
//! | A range must start inside the object, so an empty object has none | Cloudflare R2, "Error codes" |
//! | A page of a list can have fewer than 1000 keys. Here, it has two | botocore's model of S3, `ListObjectsV2` |
//! | An upload returns a version, but requests that name one get 501 | Cloudflare R2 in rustfs/rustfs#7999 and #8004 |
//!
//! It is a separate program, so that only `scripts/test.sh --all` has to compile the large crate `s3s`.

use std::{path::PathBuf, sync::Arc};

use anyhow::{Context as _, Result, anyhow};
use bytes::Bytes;
use clap::Parser;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use pangolin_test_s3_rules::{KEYS, Refusal, Rules};
use rustls::pki_types::PrivateKeyDer;
use s3s::{
    Body,
    auth::SimpleAuth,
    service::{S3Service, S3ServiceBuilder},
};
use tokio::{net::TcpListener, sync::Mutex};
use tokio_rustls::TlsAcceptor;

/// Most keys in a page of a list.
const PAGE_MAX: usize = 2;

/// Serve the folders in DIR/objects as buckets
#[derive(Parser)]
struct Arguments {
    /// Directory with the files `key-id` and `secret`. The store adds its certificate as `ca.pem`, and then its `address`
    dir: PathBuf,
}

struct Store {
    service: S3Service,
    rules: Mutex<Rules>,
}

impl Store {
    async fn respond(&self, request: Request<Incoming>) -> Result<Response<Body>> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let query = match self.rules.lock().await.check(&head, &body) {
            Ok(query) => query,
            Err(refusal) => return Ok(refusal.response()),
        };
        if query.contains_key("versionId") {
            return Ok(Refusal(StatusCode::NOT_IMPLEMENTED, "NotImplemented").response());
        }
        let is_upload = head.method == Method::PUT;
        let response = self.service.call(Request::from_parts(head, body.into())).await;
        let (mut head, body) = response.map_err(|error| anyhow!("{error:?}"))?.into_parts();
        if is_upload {
            head.headers.insert("x-amz-version-id", HeaderValue::from_static("unusable"));
        }
        if !query.contains_key("list-type") {
            return Ok(Response::from_parts(head, body));
        }
        let list = body.collect().await.map_err(|error| anyhow!(error))?.to_bytes();
        let list = std::str::from_utf8(&list)?;
        head.headers.remove("content-length");
        let page = first_page(list).unwrap_or_else(|| list.to_owned());
        Ok(Response::from_parts(head, Bytes::from(page).into()))
    }
}

/// Returns the start of a list that is too long for one page. For `s3s-fs`, the token is the last key.
fn first_page(list: &str) -> Option<String> {
    let (start, _) = list.match_indices("<Contents>").next()?;
    let (end, _) = list.match_indices("<Contents>").nth(PAGE_MAX)?;
    let objects = &list[start..end];
    let (last_key, _) = objects.rsplit_once("<Key>")?.1.split_once("</Key>")?;
    Some(format!(
        "<ListBucketResult xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><IsTruncated>true</IsTruncated>\
         <NextContinuationToken>{last_key}</NextContinuationToken>{objects}</ListBucketResult>"
    ))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let Arguments { dir } = Arguments::parse();
    let read = |name: &str| {
        let path = dir.join(name);
        std::fs::read_to_string(&path).with_context(|| format!("can't read {}", path.display()))
    };
    let files = s3s_fs::FileSystem::new(dir.join("objects"))
        .map_err(|error| anyhow!("can't open {}/objects: {error:?}", dir.display()))?;
    let mut service = S3ServiceBuilder::new(files);
    let key_id = read("key-id")?.trim().to_owned();
    let secret = read("secret")?.trim().to_owned();
    let mut keys = SimpleAuth::new();
    for (suffix, _) in KEYS {
        keys.register(format!("{key_id}{suffix}"), secret.as_str().into());
    }
    service.set_auth(keys);
    let store = Arc::new(Store { service: service.build(), rules: Mutex::new(Rules::new(&key_id, &secret)) });

    let signed = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    std::fs::write(dir.join("ca.pem"), signed.cert.pem())?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let key = PrivateKeyDer::Pkcs8(signed.signing_key.serialize_der().into());
    let tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![signed.cert.der().clone()], key)?;
    let acceptor = TlsAcceptor::from(Arc::new(tls));

    let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
    // The test waits for this file, and must not read half of it.
    std::fs::write(dir.join("address.new"), listener.local_addr()?.to_string())?;
    std::fs::rename(dir.join("address.new"), dir.join("address"))?;
    loop {
        let (connection, _) = listener.accept().await?;
        let acceptor = acceptor.clone();
        let store = store.clone();
        tokio::spawn(async move {
            let Ok(connection) = acceptor.accept(connection).await else { return };
            let service = service_fn(|request| store.respond(request));
            // Clients can disconnect at any time.
            let _ = http1::Builder::new().serve_connection(TokioIo::new(connection), service).await;
        });
    }
}
