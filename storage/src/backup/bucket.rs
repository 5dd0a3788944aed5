//! Copies of backups in a bucket of an S3-compatible store.
//!
//! Requests are signed with AWS Signature Version 4 in the query. Every compatible store supports this. Backups are
//! already encrypted; TLS protects the signatures.

use std::{
    io::Read as _,
    path::PathBuf,
    sync::{Arc, Once},
    time::Duration,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use md5::{Digest as _, Md5};
use pangolin_core::values::pem;
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};
use serde::Deserialize;
use tracing::warn;
use ureq::{
    Agent, Body,
    http::{Response, StatusCode},
    tls::{Certificate, RootCerts, TlsConfig},
};

use super::{
    Header, HeaderError,
    file::{PEEK_LEN, peek},
    folder::{Copies, Listed, SUFFIX},
};
use crate::{StorageError, secret::read_secret};

/// Validity of a signature.
const SIGNATURE_VALIDITY: Duration = Duration::from_secs(300);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// For one request. A state of 1 GB over 20 Mbit/s exceeds this limit and is not copied.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum length of a page of the file list, which has at most 1000 keys.
const LIST_MAX: u64 = 4 << 20;
/// How much of an error response is read, in bytes. Its code and message come first; AWS then repeats the whole request.
const ERROR_BODY_MAX: u64 = 4096;
/// Most characters of a store's error that are repeated in our own.
const ERROR_TEXT_MAX: usize = 300;
/// Error code for objects that a lifecycle rule has moved to an archive.
const ARCHIVED: &str = "InvalidObjectState";
/// Most versions of one file that are deleted. A file is written once, and again only after a failure.
const VERSIONS_MAX: usize = 100;

/// A bucket and its access key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketConfig {
    /// URL of the store: `https://host[:port]`.
    pub endpoint: String,
    /// Name of the bucket.
    pub bucket: String,
    /// Whether the name of the bucket is part of the host name (`https://BUCKET.HOST`). Otherwise, it is part of the path.
    pub virtual_hosted: bool,
    /// Region of the bucket. Stores without regions accept any value.
    pub region: String,
    /// Prefix of all object keys, without a slash at either end.
    pub prefix: String,
    /// ID of the access key.
    pub key_id: String,
    /// File that contains the secret of the access key.
    pub secret_file: PathBuf,
    /// File with trusted CA certificates for the store, in PEM.
    pub authorities: PathBuf,
}

/// Backups in a bucket, with a common prefix.
pub struct BucketPlace {
    bucket: Bucket,
    credentials: Credentials,
    /// Prefix of the keys, with a slash at the end.
    prefix: String,
    agent: Agent,
    place: String,
    /// Logs only once that old versions remain.
    versions_remain: Once,
}

impl BucketPlace {
    /// Creates a client for the folder `dir` below the configured prefix. Reads the configured files, but sends no
    /// request yet. Blocks.
    ///
    /// # Errors
    /// The endpoint is not a URL, or a file can't be read.
    pub fn new(config: &BucketConfig, dir: &str) -> Result<Self, StorageError> {
        let prefix = match config.prefix.as_str() {
            "" => format!("{dir}/"),
            prefix => format!("{prefix}/{dir}/"),
        };
        let place = format!("s3://{}/{prefix}", config.bucket);
        let wrong = |found: String| StorageError::Outside { place: place.clone(), found };
        let endpoint = config
            .endpoint
            .parse()
            .map_err(|error| wrong(format!("invalid endpoint {:?}: {error}", config.endpoint)))?;
        let style = if config.virtual_hosted { UrlStyle::VirtualHost } else { UrlStyle::Path };
        let bucket = Bucket::new(endpoint, style, config.bucket.clone(), config.region.clone())
            .map_err(|error| wrong(format!("invalid endpoint {:?}: {error}", config.endpoint)))?;
        let mut agent = Agent::config_builder()
            .http_status_as_error(false)
            .max_redirects(0)
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .timeout_global(Some(REQUEST_TIMEOUT));
        if config.endpoint.starts_with("https:") {
            let authorities = std::fs::read(&config.authorities)
                .map_err(|error| StorageError::io("read", &config.authorities, &error))?;
            let certificates = pem::certificates(&authorities)
                .map_err(|error| wrong(format!("{}: {error}", config.authorities.display())))?;
            let certificates: Vec<_> =
                certificates.iter().map(|der| Certificate::from_der(der).to_owned()).collect();
            let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
            let tls = TlsConfig::builder()
                .root_certs(RootCerts::from(certificates))
                .unversioned_rustls_crypto_provider(provider);
            agent = agent.tls_config(tls.build());
        }
        let secret = read_secret(&config.secret_file)?;
        let credentials = Credentials::new(config.key_id.clone(), secret.trim());
        let agent = agent.build().into();
        Ok(Self { bucket, credentials, prefix, agent, place, versions_remain: Once::new() })
    }

    fn wrong(&self, found: impl Into<String>) -> StorageError {
        StorageError::Outside { place: self.place.clone(), found: found.into() }
    }

    /// Returns the response if it was successful.
    fn check_response(
        &self,
        what: &str,
        answer: Result<Response<Body>, ureq::Error>,
    ) -> Result<Response<Body>, StorageError> {
        let mut answer = answer.map_err(|error| self.wrong(format!("can't {what}: {error}")))?;
        if answer.status().is_success() {
            return Ok(answer);
        }
        let body = read_error_body(&mut answer);
        Err(self.rejected(what, answer.status(), &body))
    }

    /// Returns the error for a response that was not successful.
    fn rejected(&self, what: &str, status: StatusCode, body: &str) -> StorageError {
        self.wrong(format!("can't {what}: {status} {}", describe_error(body)).trim_end())
    }

    /// Reads the header of a backup, or the reason why it is invalid.
    fn read_header(&self, name: &str) -> Result<Result<Header, HeaderError>, StorageError> {
        let url = self.bucket.get_object(Some(&self.credentials), &self.key(name)).sign(SIGNATURE_VALIDITY);
        let request = self.agent.get(url.as_str()).header("range", format!("bytes=0-{}", PEEK_LEN - 1));
        let what = "read the start of a file";
        let mut answer = request.call().map_err(|error| self.wrong(format!("can't {what}: {error}")))?;
        if !answer.status().is_success() {
            let body = read_error_body(&mut answer);
            return match element(&body, "Code").as_deref() {
                // The other files must still be copied.
                Some(ARCHIVED) => Ok(Err(HeaderError::Archived)),
                _ => Err(self.rejected(what, answer.status(), &body)),
            };
        }
        // Some stores ignore the range and send the whole file.
        let mut bytes = Vec::new();
        let begin = answer.body_mut().as_reader().take(PEEK_LEN).read_to_end(&mut bytes);
        begin.map_err(|error| self.wrong(format!("can't read {name}: {error}")))?;
        Ok(peek(&bytes))
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Deletes all versions of a file, if the bucket has versions. Returns whether anything is left to delete.
    fn remove_versions(&self, key: &str) -> bool {
        for _ in 0..VERSIONS_MAX {
            let url = self.bucket.head_object(Some(&self.credentials), key).sign(SIGNATURE_VALIDITY);
            let Ok(found) = self.agent.head(url.as_str()).call() else { return true };
            if found.status() == StatusCode::NOT_FOUND {
                return false;
            }
            let version = found.headers().get("x-amz-version-id").and_then(|version| version.to_str().ok());
            // The bucket has no versions.
            let Some(version) = version else { return true };
            let mut delete = self.bucket.delete_object(Some(&self.credentials), key);
            delete.query_mut().insert("versionId", version);
            let deleted = self.agent.delete(delete.sign(SIGNATURE_VALIDITY).as_str()).call();
            if let Err(error) = self.check_response("delete an old version", deleted) {
                self.versions_remain.call_once(|| {
                    warn!(
                        %error,
                        "deleted backups remain in the bucket as old versions: permit the access key to delete \
                         versions, or add a lifecycle rule that does"
                    );
                });
                return true;
            }
        }
        true
    }
}

impl Copies for BucketPlace {
    fn list(&self, known: &[Listed]) -> Result<Vec<Listed>, StorageError> {
        let mut found = Vec::new();
        let mut token = None::<String>;
        loop {
            // With an empty key, it is a request for the bucket. The library's own request expects the XML namespace of AWS.
            let mut list = self.bucket.get_object(Some(&self.credentials), "");
            list.query_mut().insert("list-type", "2");
            list.query_mut().insert("prefix", self.prefix.as_str());
            if let Some(token) = token.take() {
                list.query_mut().insert("continuation-token", token);
            }
            let mut answer = self
                .check_response("list it", self.agent.get(list.sign(SIGNATURE_VALIDITY).as_str()).call())?;
            let text = answer.body_mut().with_config().limit(LIST_MAX).read_to_string();
            let text = text.map_err(|error| self.wrong(format!("can't list it: {error}")))?;
            let page = parse_page(&text, &self.prefix)
                .map_err(|error| self.wrong(format!("invalid file list: {error}")))?;
            for (name, size) in page.files {
                let same = known.iter().find(|other| other.name == name && other.size == size);
                let header = match same {
                    Some(same) => same.header.clone(),
                    None => self.read_header(&name)?,
                };
                found.push(Listed { name, size, header });
            }
            token = page.next;
            if token.is_none() {
                return Ok(found);
            }
        }
    }

    fn write(&self, name: &str, bytes: &[u8]) -> Result<(), StorageError> {
        let url = self.bucket.put_object(Some(&self.credentials), &self.key(name)).sign(SIGNATURE_VALIDITY);
        // Buckets with Object Lock require a checksum. This is the one that every store supports.
        let request =
            self.agent.put(url.as_str()).header("content-md5", BASE64_STANDARD.encode(Md5::digest(bytes)));
        self.check_response("write a file", request.send(bytes)).map(drop)
    }

    fn remove(&self, name: &str) -> Result<(), StorageError> {
        let key = self.key(name);
        if !self.remove_versions(&key) {
            return Ok(());
        }
        let url = self.bucket.delete_object(Some(&self.credentials), &key).sign(SIGNATURE_VALIDITY);
        self.check_response("remove a file", self.agent.delete(url.as_str()).call()).map(drop)
    }
}

/// Returns the start of an error response.
fn read_error_body(answer: &mut Response<Body>) -> String {
    let mut beginning = Vec::new();
    // After a failure, the status and the bytes so far still describe the error.
    let _ = answer.body_mut().as_reader().take(ERROR_BODY_MAX).read_to_end(&mut beginning);
    String::from_utf8_lossy(&beginning).into_owned()
}

/// Returns the text of the first element with this name. The XML can be incomplete.
fn element(body: &str, name: &str) -> Option<String> {
    let text = body.split_once(&format!("<{name}>"))?.1.split('<').next()?;
    Some(quick_xml::escape::unescape(text).map_or_else(|_| text.to_owned(), |text| text.into_owned()))
}

/// Returns the code and the message of an error response, or else its first words. The XML can be incomplete.
fn describe_error(body: &str) -> String {
    let text = match (element(body, "Code"), element(body, "Message")) {
        (Some(code), Some(message)) => format!("({code}: {message})"),
        (Some(one), None) | (None, Some(one)) => format!("({one})"),
        (None, None) => body.to_owned(),
    };
    let words = text.split(|c: char| c.is_whitespace() || c.is_control()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join(" ").chars().take(ERROR_TEXT_MAX).collect()
}

/// A page of the file list.
struct Page {
    /// Names and sizes of backups.
    files: Vec<(String, u64)>,
    /// Token for the next page.
    next: Option<String>,
}

/// The response to a list request. Its XML namespace depends on the store and is ignored.
#[derive(Deserialize)]
enum ListResponse {
    ListBucketResult(ObjectList),
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ObjectList {
    #[serde(default)]
    contents: Vec<Object>,
    #[serde(default)]
    is_truncated: bool,
    next_continuation_token: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Object {
    key: String,
    size: u64,
}

fn parse_page(text: &str, prefix: &str) -> Result<Page, String> {
    let ListResponse::ListBucketResult(list) =
        quick_xml::de::from_str(text).map_err(|error| error.to_string())?;
    let next = list.next_continuation_token.filter(|token| list.is_truncated && !token.is_empty());
    if list.is_truncated && next.is_none() {
        return Err("it is incomplete and has no token for the next page".to_owned());
    }
    let backup = |name: &str| !name.contains('/') && name.ends_with(SUFFIX);
    let files = list.contents.into_iter().filter_map(|object| {
        let name = object.key.strip_prefix(prefix).filter(|name| backup(name))?;
        Some((name.to_owned(), object.size))
    });
    Ok(Page { files: files.collect(), next })
}

/// See [`crate::fuzz`]: the response to a list request, and an error response.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    assert!(!describe_error(text).contains(char::is_control));
    if let Ok(page) = parse_page(text, "lab/") {
        assert!(page.files.iter().all(|(name, _)| !name.contains('/')), "{:?}", page.files);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_described_by_their_code_and_message() {
        for (body, expected) in [
            ("<Error><Code>A</Code><Message>b &amp;\n c</Message><StringToSignBytes>41 5", "(A: b & c)"),
            ("<Error><Code>SlowDown</Code></Error>", "(SlowDown)"),
            ("Bad\x1b gateway\n", "Bad gateway"),
            ("", ""),
        ] {
            assert_eq!(describe_error(body), expected);
        }
    }

    #[test]
    fn lists_are_read_in_every_namespace() {
        for (prefix, declaration) in [
            ("", "xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\""),
            ("", "xmlns='http://doc.s3.amazonaws.com/2006-03-01'"),
            ("", ""),
            ("s3:", "xmlns:s3=\"http://s3.amazonaws.com/doc/2006-03-01/\""),
        ] {
            let text = format!(
                "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<{prefix}ListBucketResult {declaration}>\
                 <{prefix}Prefix>lab/</{prefix}Prefix><{prefix}KeyCount>1</{prefix}KeyCount>\
                 <{prefix}IsTruncated>true</{prefix}IsTruncated><{prefix}Contents><{prefix}Key>lab/a.pgb</{prefix}Key>\
                 <{prefix}Size>7</{prefix}Size><{prefix}Owner/></{prefix}Contents>\
                 <{prefix}NextContinuationToken>a&amp;b=</{prefix}NextContinuationToken></{prefix}ListBucketResult>"
            );
            let page = parse_page(&text, "lab/").expect(&text);
            assert_eq!((page.files, page.next), (vec![("a.pgb".to_owned(), 7)], Some("a&b=".to_owned())));
        }
        for wrong in ["<html><body/></html>", "<Error><Code>SlowDown</Code></Error>", "", "no XML"] {
            assert!(parse_page(wrong, "lab/").is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_name_of_the_bucket_is_in_the_path_or_in_the_host_name() {
        let dir = tempfile::tempdir().expect("a directory");
        let secret_file = dir.path().join("secret");
        std::fs::write(&secret_file, "secret").expect("written");
        for (virtual_hosted, url) in [
            (false, "http://s3.example.com/copies/lab/demo/node-1/a.pgb"),
            (true, "http://copies.s3.example.com/lab/demo/node-1/a.pgb"),
        ] {
            let config = BucketConfig {
                endpoint: "http://s3.example.com".to_owned(),
                bucket: "copies".to_owned(),
                virtual_hosted,
                region: "us-east-1".to_owned(),
                prefix: "lab".to_owned(),
                key_id: "pangolin".to_owned(),
                secret_file: secret_file.clone(),
                authorities: PathBuf::new(),
            };
            let place = BucketPlace::new(&config, "demo/node-1").expect("a place");
            assert_eq!(place.bucket.object_url(&place.key("a.pgb")).as_str(), url);
        }
    }
}
