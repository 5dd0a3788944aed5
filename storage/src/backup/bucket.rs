//! Copies of backups in a bucket of an S3-compatible store.
//!
//! Requests are signed with AWS Signature Version 4 in the query. Every compatible store supports this. Backups are
//! already encrypted; TLS protects the signatures. `tests/support/s3-rules` lists what the stores require.

mod deletion;
mod error;
mod listing;
mod retry;
mod trial;

use std::{
    collections::BTreeSet,
    io::Read as _,
    path::PathBuf,
    sync::{Arc, Once},
    time::Duration,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
pub use deletion::OldVersions;
pub use error::{BucketError, BucketFault};
use listing::{parse_page, split_key};
use md5::{Digest as _, Md5};
use pangolin_core::{
    model::BackupBucketSpec,
    values::{codec::DECODE_MAX, pem},
};
use pangolin_http::tls::system_certificates;
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};
use tracing::warn;
use ureq::{
    Agent, Body,
    http::{Response, StatusCode},
    tls::{Certificate, RootCerts, TlsConfig},
};

use super::{
    Header, HeaderError,
    file::{PEEK_LEN, peek},
    folder::{Copies, Listed},
};
use crate::{StorageError, secret::read_secret};

/// Validity of a signature.
const SIGNATURE_VALIDITY: Duration = Duration::from_secs(300);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// For one request. A state of 1 GB over 20 Mbit/s exceeds this limit and is not copied.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum length of a page of the file list, which has at most 1000 keys.
const LIST_MAX: u64 = 4 << 20;
/// Most pages of a list. A node has about a hundred files, so this is enough for the largest cluster.
const PAGES_MAX: usize = 200;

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
#[derive(Clone)]
pub struct BucketPlace {
    bucket: Bucket,
    credentials: Credentials,
    /// Prefix of the keys: empty, or with a slash at the end.
    prefix: String,
    agent: Agent,
    /// For one request. No further attempt starts after it.
    timeout: Duration,
    /// Logs only once that old versions remain.
    versions_remain: Arc<Once>,
}

impl std::fmt::Debug for BucketPlace {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.url())
    }
}

/// Returns the response if it was successful.
fn checked(what: &'static str, response: Response<Body>) -> Result<Response<Body>, BucketError> {
    if response.status().is_success() { Ok(response) } else { Err(BucketError::of_response(what, response)) }
}

/// Returns the certificate authorities of the system and of the settings.
fn trusted_authorities(spec: &BackupBucketSpec) -> Vec<Vec<u8>> {
    let system = system_certificates().into_iter().map(|der| der.to_vec());
    system.chain(spec.roots.iter().map(|root| root.0.clone())).collect()
}

impl BucketPlace {
    /// Creates a client for the folder `dir` below the configured prefix. Reads the configured files, but sends no
    /// request yet. Blocks.
    ///
    /// # Errors
    /// The endpoint is not a URL, or a file can't be read.
    pub fn new(config: &BucketConfig, dir: &str) -> Result<Self, StorageError> {
        let place = format!("s3://{}", config.bucket);
        let mut authorities = Vec::new();
        if config.endpoint.starts_with("https:") {
            let file = &config.authorities;
            let text = std::fs::read(file).map_err(|error| StorageError::io("read", file, &error))?;
            authorities = pem::certificates(&text).map_err(|error| StorageError::Outside {
                place: place.clone(),
                found: format!("{}: {error}", file.display()),
            })?;
        }
        let spec = BackupBucketSpec {
            endpoint: config.endpoint.clone(),
            bucket: config.bucket.clone(),
            region: config.region.clone(),
            prefix: config.prefix.clone(),
            virtual_hosted: config.virtual_hosted,
            key_id: config.key_id.clone(),
            ..BackupBucketSpec::default()
        };
        let opened = Self::open(&spec, &read_secret(&config.secret_file)?, &authorities, REQUEST_TIMEOUT);
        Ok(opened.map_err(|error| error.at(&place))?.folder(dir))
    }

    /// Like [`Self::new`], for the settings of a cluster and their decrypted secret. `dir` can be empty.
    ///
    /// # Errors
    /// The endpoint and the name of the bucket form no URL.
    pub fn from_spec(spec: &BackupBucketSpec, secret: &str, dir: &str) -> Result<Self, StorageError> {
        let opened = Self::open(spec, secret, &trusted_authorities(spec), REQUEST_TIMEOUT);
        Ok(opened.map_err(|error| error.at(&format!("s3://{}", spec.bucket)))?.folder(dir))
    }

    /// `limit` is the timeout for each request.
    fn open(
        spec: &BackupBucketSpec,
        secret: &str,
        authorities: &[Vec<u8>],
        limit: Duration,
    ) -> Result<Self, BucketError> {
        let invalid = |detail: String| BucketError::new("use the endpoint", BucketFault::Other, detail);
        pangolin_http::outside::check().map_err(|refusal| invalid(refusal.to_string()))?;
        let endpoint =
            spec.endpoint.parse().map_err(|error| invalid(format!("{:?}: {error}", spec.endpoint)))?;
        let style = if spec.virtual_hosted { UrlStyle::VirtualHost } else { UrlStyle::Path };
        let bucket = Bucket::new(endpoint, style, spec.bucket.clone(), spec.region.clone())
            .map_err(|error| invalid(format!("no URL with the bucket {:?}: {error}", spec.bucket)))?;
        let certificates: Vec<_> =
            authorities.iter().map(|der| Certificate::from_der(der).to_owned()).collect();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let tls = TlsConfig::builder()
            .root_certs(RootCerts::from(certificates))
            .unversioned_rustls_crypto_provider(provider);
        let agent = Agent::config_builder()
            .http_status_as_error(false)
            .max_redirects(0)
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .timeout_global(Some(limit))
            .tls_config(tls.build());
        let whole = Self {
            bucket,
            credentials: Credentials::new(spec.key_id.clone(), secret.trim()),
            prefix: String::new(),
            agent: agent.build().into(),
            timeout: limit,
            versions_remain: Arc::new(Once::new()),
        };
        Ok(whole.folder(&spec.prefix))
    }

    /// Returns a client for a folder below this one. An empty name means this folder.
    #[must_use]
    pub fn folder(&self, dir: &str) -> Self {
        let slash = if dir.is_empty() { "" } else { "/" };
        Self { prefix: format!("{}{dir}{slash}", self.prefix), ..self.clone() }
    }

    /// Returns the folder as `s3://BUCKET/PREFIX/`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("s3://{}/{}", self.bucket.name(), self.prefix)
    }

    /// Returns the folders with backups, at any depth below this one. An empty name means this folder. Blocks.
    ///
    /// # Errors
    /// The bucket can't be listed.
    pub fn folders(&self) -> Result<BTreeSet<String>, BucketError> {
        let objects = self.objects()?;
        Ok(objects
            .iter()
            .filter_map(|(key, _)| split_key(key))
            .map(|(folder, _)| folder.to_owned())
            .collect())
    }

    /// Reads a file. Blocks.
    ///
    /// # Errors
    /// The file does not exist, can't be read, or is larger than any backup.
    pub fn read(&self, name: &str) -> Result<Vec<u8>, BucketError> {
        let what = "read a file";
        let key = self.key(name);
        let get = self.bucket.get_object(Some(&self.credentials), &key);
        let response = self.send(what, || self.agent.get(get.sign(SIGNATURE_VALIDITY).as_str()).call())?;
        let mut answer = checked(what, response)?;
        let bytes = answer.body_mut().with_config().limit(DECODE_MAX as u64).read_to_vec();
        bytes.map_err(|error| BucketError::new(what, BucketFault::Other, error))
    }

    /// Reads the header of a backup, or the reason why it is invalid. None: the file no longer exists.
    fn read_header(&self, name: &str) -> Result<Option<Result<Header, HeaderError>>, BucketError> {
        let what = "read the start of a file";
        let key = self.key(name);
        let get = self.bucket.get_object(Some(&self.credentials), &key);
        // No store requires a signature for this header, and a proxy in front of one can remove it.
        let range = format!("bytes=0-{}", PEEK_LEN - 1);
        let response = self.send(what, || {
            self.agent.get(get.sign(SIGNATURE_VALIDITY).as_str()).header("range", &range).call()
        })?;
        // One unusable file must not prevent copies or a restore.
        match response.status() {
            StatusCode::NOT_FOUND => return Ok(None),
            // An empty file has no range.
            StatusCode::RANGE_NOT_SATISFIABLE => return Ok(Some(peek(&[]))),
            _ => {}
        }
        let mut answer = match checked(what, response) {
            Err(error) if error.fault == BucketFault::Archived => {
                return Ok(Some(Err(HeaderError::Archived)));
            }
            other => other?,
        };
        // Some stores ignore the range and send the whole file.
        let mut bytes = Vec::new();
        let begin = answer.body_mut().as_reader().take(PEEK_LEN).read_to_end(&mut bytes);
        begin.map_err(|error| BucketError::new(what, BucketFault::Other, error))?;
        Ok(Some(peek(&bytes)))
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Returns the keys after the prefix, and the sizes, of all objects below this folder.
    fn objects(&self) -> Result<Vec<(String, u64)>, BucketError> {
        let what = "list the bucket";
        let mut found = Vec::new();
        let mut token = None::<String>;
        for _ in 0..PAGES_MAX {
            // With an empty key, it is a request for the bucket. The library's own request expects the XML namespace of AWS.
            let mut list = self.bucket.get_object(Some(&self.credentials), "");
            list.query_mut().insert("list-type", "2");
            if !self.prefix.is_empty() {
                list.query_mut().insert("prefix", self.prefix.as_str());
            }
            if let Some(token) = token.take() {
                list.query_mut().insert("continuation-token", token);
            }
            let response =
                self.send(what, || self.agent.get(list.sign(SIGNATURE_VALIDITY).as_str()).call())?;
            let mut answer = checked(what, response)?;
            let text = answer.body_mut().with_config().limit(LIST_MAX).read_to_string();
            let text = text.map_err(|error| BucketError::new(what, BucketFault::Other, error))?;
            let page = parse_page(&text, &self.prefix).map_err(|error| {
                BucketError::new(what, BucketFault::NoStore, format!("invalid file list: {error}"))
            })?;
            found.extend(page.files);
            token = page.next;
            if token.is_none() {
                return Ok(found);
            }
        }
        let detail = format!("the list has more than {PAGES_MAX} pages: name a folder with fewer objects");
        Err(BucketError::new(what, BucketFault::Other, detail))
    }

    fn put(&self, name: &str, bytes: &[u8]) -> Result<(), BucketError> {
        let what = "write a file";
        let key = self.key(name);
        // Buckets with Object Lock require a checksum. This is the one that every store supports.
        let checksum = BASE64_STANDARD.encode(Md5::digest(bytes));
        let mut put = self.bucket.put_object(Some(&self.credentials), &key);
        // Amazon refuses this header unless the signature covers it.
        put.headers_mut().insert("content-md5", checksum.as_str());
        let attempt = || {
            let url = put.sign(SIGNATURE_VALIDITY);
            self.agent.put(url.as_str()).header("content-md5", &checksum).send(bytes)
        };
        checked(what, self.send(what, attempt)?).map(drop)
    }
}

impl Copies for BucketPlace {
    fn list(&self, known: &[Listed]) -> Result<Vec<Listed>, StorageError> {
        let mut found = Vec::new();
        for (name, size) in self.objects().map_err(|error| error.at(&self.url()))? {
            if split_key(&name).is_none_or(|(folder, _)| !folder.is_empty()) {
                continue;
            }
            let header = match known.iter().find(|other| other.name == name && other.size == size) {
                Some(same) => Some(same.header.clone()),
                None => self.read_header(&name).map_err(|error| error.at(&self.url()))?,
            };
            found.extend(header.map(|header| Listed { name, size, header }));
        }
        Ok(found)
    }

    fn write(&self, name: &str, bytes: &[u8]) -> Result<(), StorageError> {
        self.put(name, bytes).map_err(|error| error.at(&self.url()))
    }

    fn remove(&self, name: &str) -> Result<(), StorageError> {
        if let OldVersions::Remain(error) = self.delete(name).map_err(|error| error.at(&self.url()))? {
            self.versions_remain.call_once(|| {
                warn!(
                    %error,
                    "deleted backups remain in the bucket as old versions: permit the access key to delete \
                     versions, or add a lifecycle rule that does"
                );
            });
        }
        Ok(())
    }
}

/// See [`crate::fuzz`]: the response to a list request, and an error response.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    error::fuzz(text);
    if let Ok(page) = parse_page(text, "lab/") {
        for (folder, name) in page.files.iter().filter_map(|(key, _)| split_key(key)) {
            assert!(!name.contains('/') && !folder.split('/').any(|part| part == ".."), "{folder} {name}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
