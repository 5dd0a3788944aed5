//! An S3 server with features of large providers: Object Lock, versions, archives, and their own XML namespace.
//!
//! It enforces the rules in `tests/support/s3-rules`, and these:
//!
//! | Rule | Source |
//! |---|---|
//! | A deletion without a version only adds a delete marker | botocore's model of S3, `DeleteObject` |
//! | A page of a list can have fewer keys than remain. Here, it has one or none | botocore's model of S3, `ListObjectsV2` |
//! | The token for the next page is no key. Here, it needs encoding, and so do the IDs of versions | the same |
//! | A range must start inside the object, so an empty object has none | Cloudflare R2, "Error codes" |
//!
//! On request, it also locks versions, archives objects, and deletes an object after it has listed it.

use std::{collections::BTreeMap, convert::Infallible, net::SocketAddr, sync::Arc};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::{
    Method, Request, Response, StatusCode, body::Incoming, server::conn::http1, service::service_fn,
};
use hyper_util::rt::TokioIo;
use pangolin_storage::backup::{BucketConfig, BucketPlace};
use pangolin_test_s3_rules::{Query, Refusal, Rules};
use parking_lot::Mutex;
use tokio::net::TcpListener;

use super::{KEY_ID, SECRET, plain_config};

const BUCKET: &str = "versioned";
/// Starts tokens and IDs of versions, so that they need encoding.
const OPAQUE: &str = "1+a/b=";

/// The server, on loopback.
pub(super) struct Provider {
    address: SocketAddr,
    secret: tempfile::NamedTempFile,
    objects: Arc<Mutex<Objects>>,
}

#[derive(Default)]
struct Objects {
    /// The versions of each object, the newest last. None is a deletion.
    versions: BTreeMap<String, Vec<(usize, Option<Bytes>)>>,
    /// The number of the next version.
    next: usize,
    locked: bool,
    archived: bool,
    /// This object is deleted as soon as a list has named it.
    vanishing: Option<String>,
    /// Whether the last page of a list had an object.
    had_object: bool,
}

impl Provider {
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let objects = Arc::new(Mutex::new(Objects::default()));
        let all = objects.clone();
        let rules = Arc::new(Mutex::new(Rules::new(KEY_ID, SECRET)));
        tokio::spawn(async move {
            while let Ok((connection, _)) = listener.accept().await {
                let all = all.clone();
                let rules = rules.clone();
                let service = service_fn(move |request| respond(all.clone(), rules.clone(), request));
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(connection), service));
            }
        });
        let secret = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(secret.path(), SECRET).expect("written");
        Self { address, secret, objects }
    }

    pub(super) fn config(&self) -> BucketConfig {
        plain_config(self.address, BUCKET, self.secret.path())
    }

    /// Uses the bucket like a node.
    pub(super) async fn with(&self, work: impl FnOnce(BucketPlace) + Send + 'static) {
        let config = self.config();
        let work = move || work(BucketPlace::new(&config, "demo/node-1").expect("a place"));
        tokio::task::spawn_blocking(work).await.expect("done");
    }

    /// From now on, versions can't be deleted.
    pub(super) fn lock(&self) {
        self.objects.lock().locked = true;
    }

    /// From now on, objects can't be read.
    pub(super) fn archive(&self) {
        self.objects.lock().archived = true;
    }

    /// Deletes a file after the next list that names it, as a node can while a restore reads its folder.
    pub(super) fn delete_after_list(&self, name: &str) {
        self.objects.lock().vanishing = Some(format!("demo/node-1/{name}"));
    }

    /// Returns the number of versions of each object.
    pub(super) fn versions(&self) -> Vec<(String, usize)> {
        let objects = self.objects.lock();
        let count = |(key, versions): (&String, &Vec<_>)| {
            (key.trim_start_matches("demo/node-1/").to_owned(), versions.len())
        };
        objects.versions.iter().map(count).filter(|(_, count)| *count > 0).collect()
    }
}

async fn respond(
    objects: Arc<Mutex<Objects>>,
    rules: Arc<Mutex<Rules>>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.expect("a body").to_bytes();
    let query = match rules.lock().check(&head, &body) {
        Ok(query) => query,
        Err(refusal) => return Ok(refusal.response()),
    };
    let Some(key) = head.uri.path().strip_prefix(&format!("/{BUCKET}/")) else {
        return Ok(error(StatusCode::NOT_FOUND, "NoSuchBucket"));
    };
    Ok(objects.lock().respond(&head.method, key, &query, head.headers.contains_key("range"), body))
}

fn response(status: StatusCode, body: impl Into<Bytes>) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response
}

fn error(status: StatusCode, code: &'static str) -> Response<Full<Bytes>> {
    Refusal(status, code).response()
}

impl Objects {
    fn respond(
        &mut self,
        method: &Method,
        key: &str,
        query: &Query,
        has_range: bool,
        body: Bytes,
    ) -> Response<Full<Bytes>> {
        if key.is_empty() {
            return response(StatusCode::OK, self.list(query));
        }
        self.next += 1;
        let new = self.next;
        let versions = self.versions.entry(key.to_owned()).or_default();
        match *method {
            Method::PUT => {
                versions.push((new, Some(body)));
                response(StatusCode::OK, "")
            }
            Method::DELETE => match query.get("versionId") {
                Some(_) if self.locked => error(StatusCode::FORBIDDEN, "AccessDenied"),
                Some(version) => {
                    versions.retain(|(number, _)| format!("{OPAQUE}{number}") != *version);
                    response(StatusCode::NO_CONTENT, "")
                }
                None => {
                    versions.push((new, None));
                    response(StatusCode::NO_CONTENT, "")
                }
            },
            _ => match versions.last() {
                Some((_, Some(_))) if self.archived && *method == Method::GET => {
                    error(StatusCode::FORBIDDEN, "InvalidObjectState")
                }
                Some((_, Some(bytes))) if has_range && bytes.is_empty() => {
                    error(StatusCode::RANGE_NOT_SATISFIABLE, "InvalidRange")
                }
                Some((number, Some(bytes))) => {
                    let mut found = response(StatusCode::OK, bytes.clone());
                    let version = format!("{OPAQUE}{number}").parse().expect("a header");
                    found.headers_mut().insert("x-amz-version-id", version);
                    found
                }
                _ => error(StatusCode::NOT_FOUND, "NoSuchKey"),
            },
        }
    }

    /// Returns a page of the list. Every other one is empty.
    fn list(&mut self, query: &Query) -> String {
        let token = query.get("continuation-token");
        let after = token.map_or("", |token| token.strip_prefix(OPAQUE).expect("a token of this server"));
        let prefix = query.get("prefix").map_or("", String::as_str);
        let next = self.versions.iter().find_map(|(key, versions)| {
            let size = versions.last()?.1.as_ref()?.len();
            (key.starts_with(prefix) && key.as_str() > after).then(|| (key.clone(), size))
        });
        self.had_object = !self.had_object;
        let truncated = |last: &str| {
            format!(
                "<IsTruncated>true</IsTruncated><NextContinuationToken>{OPAQUE}{last}</NextContinuationToken>"
            )
        };
        let content = match next {
            None => "<IsTruncated>false</IsTruncated>".to_owned(),
            Some(_) if !self.had_object => truncated(after),
            Some((key, size)) => {
                if self.vanishing.as_ref() == Some(&key) {
                    self.versions.remove(&key);
                }
                format!("{}<Contents><Key>{key}</Key><Size>{size}</Size></Contents>", truncated(&key))
            }
        };
        format!(
            "<?xml version='1.0' encoding='UTF-8'?><ListBucketResult xmlns='http://doc.s3.amazonaws.com/2006-03-01'>\
             {content}</ListBucketResult>"
        )
    }
}
