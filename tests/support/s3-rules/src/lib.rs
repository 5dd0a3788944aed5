//! The requests that Amazon S3, Cloudflare R2, Backblaze B2 or Hetzner refuse. The store and `tests/bucket/provider.rs`
//! both refuse them, and each of the two lists its further rules.
//!
//! | Rule | Source |
//! |---|---|
//! | The signature has version 4, and covers method, path, sorted and encoded query, and the named headers | Ceph, `src/rgw/rgw_auth_s3.cc`; Backblaze, "S3 Compatible API" |
//! | `Host`, `Content-MD5` and `x-amz-*` are signed if they are present | Amazon's responses in aws/aws-sdk-ruby#543, dandi/dandi-archive#1494, aws/aws-sdk-java#1680 and odysseyscience/react-s3-uploader#110 |
//! | A signature is valid for 1 s to 7 days | documentation of `rusty-s3`, `S3Action::sign` |
//! | The signature names the region of the bucket | Amazon's response in ai-dock/comfyui#34 |
//! | Names of buckets have 3 to 63 lower-case letters, digits and hyphens; keys have at most 1024 bytes | R2, "Error codes" |
//! | An upload has `Content-Length` | R2, "Error codes"; botocore's model of S3, `MissingContentLength` |
//! | An upload has a correct `Content-MD5`, as with Object Lock | botocore's model of S3, `PutObject` and `BadDigest` |
//! | Listing, reading, writing, deleting and deleting versions are separate rights, see [`KEYS`] | botocore's model of S3, `HeadObject` and `DeleteObject` |
//! | A second upload to a key within a second gets 429 | R2, "Error codes" |
//! | Any request can get 500 or 503, or 429 without XML. Here, every tenth one does | B2 in mastodon/mastodon#30030; Hetzner in risingwavelabs/risingwave#22590 |
//!
//! Not enforced: limits of size and rate that backups are far from, and buckets in host names.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use aws_lc_rs::{digest, hmac};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http::{Method, Response, StatusCode, request::Parts};
use md5::{Digest as _, Md5};

const REGION: &str = "us-east-1";
const VALIDITY_MAX_SECONDS: u32 = 7 * 24 * 3600;
const KEY_MAX: usize = 1024;
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
const BUSY_EVERY: usize = 10;

/// What an access key can do.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Right {
    List,
    Read,
    Write,
    Delete,
    DeleteVersions,
}

/// What follows the ID of the access key, and the rights that such a key lacks. All have the same secret.
pub const KEYS: [(&str, &[Right]); 6] = [
    ("", &[]),
    ("-read-only", &[Right::Write, Right::Delete, Right::DeleteVersions]),
    ("-no-list", &[Right::List]),
    ("-no-read", &[Right::Read]),
    ("-no-delete", &[Right::Delete, Right::DeleteVersions]),
    ("-no-versions", &[Right::DeleteVersions]),
];

/// The decoded parameters of a request.
pub type Query = BTreeMap<String, String>;

/// The status and the code of an error response.
pub struct Refusal(pub StatusCode, pub &'static str);

impl Refusal {
    pub fn response<B: From<Bytes>>(&self) -> Response<B> {
        let body = match self.1 {
            "" => "<html><body>Too many requests</body></html>".to_owned(),
            code => {
                let message = match code {
                    "AuthorizationQueryParametersError" => "The region or the validity is wrong",
                    _ => "The test store refuses this",
                };
                // AWS can repeat the whole request in hexadecimal.
                let request = "41 ".repeat(2000);
                format!(
                    "<?xml version=\"1.0\"?><Error><Code>{code}</Code><Message>{message}</Message>\
                     <Region>{REGION}</Region><CanonicalRequestBytes>{request}</CanonicalRequestBytes></Error>"
                )
            }
        };
        let mut response = Response::new(Bytes::from(body).into());
        *response.status_mut() = self.0;
        response
    }
}

/// Checks the requests to one store.
pub struct Rules {
    key_id: String,
    secret: String,
    requests: usize,
    /// The time of the last upload to each path.
    uploads: BTreeMap<String, Instant>,
}

fn require(condition: bool, status: StatusCode, code: &'static str) -> Result<(), Refusal> {
    if condition { Ok(()) } else { Err(Refusal(status, code)) }
}

fn header<'a>(head: &'a Parts, name: &str) -> Option<&'a str> {
    head.headers.get(name)?.to_str().ok()
}

fn encode(text: &str) -> String {
    let encode_byte = |byte: u8| match byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(encode_byte).collect()
}

impl Rules {
    pub fn new(key_id: &str, secret: &str) -> Self {
        Self { key_id: key_id.to_owned(), secret: secret.to_owned(), requests: 0, uploads: BTreeMap::new() }
    }

    /// Returns the parameters of a request that all services accept.
    pub fn check(&mut self, head: &Parts, body: &[u8]) -> Result<Query, Refusal> {
        self.requests += 1;
        if self.requests.is_multiple_of(BUSY_EVERY) {
            return Err(match self.requests / BUSY_EVERY % 3 {
                0 => Refusal(StatusCode::INTERNAL_SERVER_ERROR, "InternalError"),
                1 => Refusal(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable"),
                _ => Refusal(StatusCode::TOO_MANY_REQUESTS, ""),
            });
        }
        let query = head.uri.query().unwrap_or_default();
        let query: Query = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        let lacking = self.authenticate(head, &query)?;

        let path = head.uri.path().trim_start_matches('/');
        let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        let is_name = (3..=63).contains(&bucket.len()) && bucket.chars().all(is_allowed);
        require(is_name, StatusCode::BAD_REQUEST, "InvalidBucketName")?;
        require(key.len() <= KEY_MAX, StatusCode::BAD_REQUEST, "InvalidObjectName")?;

        let right = match head.method {
            Method::GET if key.is_empty() => Right::List,
            Method::GET | Method::HEAD => Right::Read,
            Method::DELETE if query.contains_key("versionId") => Right::DeleteVersions,
            Method::DELETE => Right::Delete,
            _ => Right::Write,
        };
        require(!lacking.contains(&right), StatusCode::FORBIDDEN, "AccessDenied")?;
        if right == Right::Write {
            self.check_upload(head, body)?;
        }
        Ok(query)
    }

    /// Returns the rights that the access key lacks.
    fn authenticate(&self, head: &Parts, query: &Query) -> Result<&'static [Right], Refusal> {
        let parameter = |name: &str| query.get(name).map_or("", String::as_str);
        require(parameter("X-Amz-Algorithm") == "AWS4-HMAC-SHA256", StatusCode::FORBIDDEN, "AccessDenied")?;
        let time = parameter("X-Amz-Date");
        let scope = format!("{}/{REGION}/s3/aws4_request", time.get(..8).unwrap_or_default());
        let (key_id, named_scope) = parameter("X-Amz-Credential").split_once('/').unwrap_or_default();
        let seconds = parameter("X-Amz-Expires").parse().unwrap_or(0);
        let is_valid = named_scope == scope && (1..=VALIDITY_MAX_SECONDS).contains(&seconds);
        require(is_valid, StatusCode::BAD_REQUEST, "AuthorizationQueryParametersError")?;
        let known = KEYS.iter().find(|(suffix, _)| key_id == format!("{}{suffix}", self.key_id));
        let (_, lacking) = known.ok_or(Refusal(StatusCode::FORBIDDEN, "InvalidAccessKeyId"))?;

        let signed: Vec<&str> = parameter("X-Amz-SignedHeaders").split(';').collect();
        let needs_signature =
            |name: &&str| ["host", "content-md5"].contains(name) || name.starts_with("x-amz-");
        let mut required = head.headers.keys().map(|name| name.as_str()).filter(needs_signature);
        require(required.all(|name| signed.contains(&name)), StatusCode::FORBIDDEN, "AccessDenied")?;

        let request = canonical_request(head, query, &signed);
        let hash = hex::encode(digest::digest(&digest::SHA256, request.as_bytes()));
        let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{hash}");
        // Each part of the scope derives the next key, and the last key signs the text.
        let mut signature = format!("AWS4{}", self.secret).into_bytes();
        for part in scope.split('/').chain([text.as_str()]) {
            let key = hmac::Key::new(hmac::HMAC_SHA256, &signature);
            signature = hmac::sign(&key, part.as_bytes()).as_ref().to_vec();
        }
        let is_correct = hex::encode(signature) == parameter("X-Amz-Signature");
        require(is_correct, StatusCode::FORBIDDEN, "SignatureDoesNotMatch")?;
        Ok(lacking)
    }

    fn check_upload(&mut self, head: &Parts, body: &[u8]) -> Result<(), Refusal> {
        let has_length = head.headers.contains_key("content-length");
        require(has_length, StatusCode::LENGTH_REQUIRED, "MissingContentLength")?;
        let checksum =
            header(head, "content-md5").ok_or(Refusal(StatusCode::BAD_REQUEST, "InvalidRequest"))?;
        require(checksum == BASE64_STANDARD.encode(Md5::digest(body)), StatusCode::BAD_REQUEST, "BadDigest")?;
        let path = head.uri.path();
        let has_waited = self.uploads.get(path).is_none_or(|last| last.elapsed() >= WRITE_INTERVAL);
        require(has_waited, StatusCode::TOO_MANY_REQUESTS, "TooManyRequests")?;
        self.uploads.insert(path.to_owned(), Instant::now());
        Ok(())
    }
}

fn canonical_request(head: &Parts, query: &Query, signed: &[&str]) -> String {
    let parameters = query.iter().filter(|(name, _)| *name != "X-Amz-Signature");
    let parameters: Vec<_> =
        parameters.map(|(name, value)| format!("{}={}", encode(name), encode(value))).collect();
    let line = |name: &&str| format!("{name}:{}\n", header(head, name).unwrap_or_default().trim());
    let headers: String = signed.iter().map(line).collect();
    let names = signed.join(";");
    format!(
        "{}\n{}\n{}\n{headers}\n{names}\nUNSIGNED-PAYLOAD",
        head.method,
        head.uri.path(),
        parameters.join("&")
    )
}
