//! Issuers, accounts, orders and renewals, as the cluster stores them.

mod change;
mod checks;
mod rate;

pub use self::{change::*, rate::*};

use imbl::OrdMap;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    model::record::{Digest, Sealed},
    values::{CertificateId, HostName, Revision, Slug, Timestamp, codec},
};
pub(crate) use checks::{DER_MAX, check_issuer, check_sealed, check_texts, check_url, invalid};

/// Maximum number of issuers: a preferred one, a fallback, and their test environments.
pub const ISSUERS_MAX: usize = 8;
/// Maximum length of a URL at an issuer, in bytes.
pub const URL_MAX: usize = 2048;
/// Maximum length of a stored problem, in bytes. The text can come from the issuer.
pub const DETAIL_MAX: usize = 512;
/// The same for a rate limit, from feature level 5 on. The text can end with a long link that ends the limit.
pub const LIMIT_DETAIL_MAX: usize = 1024;

/// A public certificate authority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issuer {
    /// Name that operators use.
    pub name: Slug,
    /// URL of its directory (RFC 8555 §7.1.1), https. An authority has one for each of its environments. The part after
    /// a `#` is not sent: it distinguishes several accounts at one directory.
    pub directory: String,
    /// Trusted root certificates for its HTTPS server, in addition to those of the system, DER.
    pub roots: Vec<Vec<u8>>,
    /// Contacts for messages of the issuer, as `mailto:` URLs.
    pub contacts: Vec<String>,
    /// Profile of its certificates (draft-ietf-acme-profiles). `None`: the issuer's default.
    pub profile: Option<String>,
    /// External account to which the ACME account is bound (RFC 8555 §7.3.4).
    pub external: Option<ExternalAccount>,
    /// Names of the authority for CAA records (RFC 8659). Empty: the names in its directory.
    pub caa: Vec<String>,
    /// Rate limits.
    pub rates: Rates,
}

impl Issuer {
    /// Returns the SHA-256 of the encoded issuer, to detect changes.
    #[must_use]
    pub fn digest(&self) -> Digest {
        use sha2::Digest as _;
        // Checked and decoded issuers can always be encoded.
        let bytes = codec::encode(self).unwrap_or_default();
        Digest(sha2::Sha256::digest(bytes).into())
    }
}

/// An account that was created at the authority by other means than ACME.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalAccount {
    /// Key ID.
    pub key_id: String,
    /// MAC key, encrypted.
    pub key: Sealed,
}

/// The cluster's account at an issuer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// PKCS #8 private key, encrypted.
    pub key: Sealed,
    /// URL of the account. `None` before the registration, and if the issuer no longer knows the account.
    pub url: Option<String>,
    /// Names of the authority for CAA records.
    pub caa: Vec<String>,
}

/// Progress of an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// Planned. The issuer has not received a request.
    Planned,
    /// The key of the certificate is in the log, so every leader can continue.
    KeyReady,
    /// The issuer has accepted the order.
    Ordered,
    /// The nodes must serve the proofs of the challenges.
    TxtPublished,
    /// The issuer was asked to validate the names, or is about to be.
    Triggered,
    /// The issuer was asked to issue the certificate, or is about to be. This happens only once per generation.
    Finalizing,
}

impl Phase {
    /// Returns a text that follows "the order is". Stored decisions contain it, so it can't change.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Self::Planned => "planned",
            Self::KeyReady => "ready to be placed: its key is made",
            Self::Ordered => "placed",
            Self::TxtPublished => "waiting for every name server to show its TXT records",
            Self::Triggered => "being validated by the issuer",
            Self::Finalizing => "being issued",
        }
    }
}

/// The challenge of one name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Challenge {
    /// The name, without the first label of a wildcard.
    pub name: HostName,
    /// URL of the authorization.
    pub authorization: String,
    /// URL of the challenge.
    pub url: String,
    /// Value of the TXT record at `_acme-challenge.NAME` (RFC 8555 §8.4). For HTTP-01 and TLS-ALPN-01, the key
    /// authorization (§8.1).
    pub value: String,
}

impl Challenge {
    /// Returns whether the edge serves the proof, and not DNS. Only a key authorization contains a dot.
    #[must_use]
    pub fn is_for_edge(&self) -> bool {
        self.value.contains('.')
    }
}

/// An order for a certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// Revision at which it was planned. Identifies this attempt.
    pub attempt: Revision,
    /// Directory URL of the issuer.
    pub directory: String,
    /// Time at which it was planned.
    pub since: Timestamp,
    /// Progress.
    pub phase: Phase,
    /// Whether the issuer knows which certificate this one replaces (RFC 9773 §5).
    pub replaces: bool,
    /// PKCS #8 private key of the certificate, encrypted.
    pub key: Option<Sealed>,
    /// Certificate signing request, DER.
    pub csr: Vec<u8>,
    /// URL of the order.
    pub url: Option<String>,
    /// Time at which the order expires.
    pub expires: Option<Timestamp>,
    /// Challenges of the issuer. Names that are already validated have none.
    pub challenges: Vec<Challenge>,
}

/// Kinds of problems.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProblemKind {
    /// The issuer can't be reached, does not answer in time, or has an internal error.
    Unreachable,
    /// A rate limit of the issuer is exceeded.
    RateLimited,
    /// The issuer could not validate a name.
    Unproved,
    /// The issuer has rejected the request. Something must be changed before the next attempt.
    Refused,
    /// The issuer no longer knows the account or the order.
    Forgotten,
    /// Not every name server served the records in time, so the issuer was not asked to validate them.
    NotPublished,
    /// The certificate from the issuer does not match the order.
    Unusable,
    /// Another problem.
    Other,
}

/// The last problem of a certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderProblem {
    /// Kind of problem.
    pub kind: ProblemKind,
    /// Description, from the issuer if it sent one.
    pub detail: String,
    /// Time of the problem.
    pub at: Timestamp,
}

/// Time window in which the issuer wants a certificate to be renewed (RFC 9773).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    /// Start of the window.
    pub start: Timestamp,
    /// End of the window.
    pub end: Timestamp,
    /// Random time within the window. It is stored, so that all leaders use the same one.
    pub selected: Timestamp,
    /// URL with the issuer's explanation.
    pub explanation: Option<String>,
}

impl Window {
    /// Returns whether the selected time is also right for the issuer's new window. Then the log needs no entry: some
    /// issuers move their windows a little with each response.
    #[must_use]
    pub fn fits(&self, new: &Self, now: Timestamp) -> bool {
        let both_are_due = self.selected <= now && new.selected <= now;
        let is_within = (new.start..=new.end).contains(&self.selected);
        self.explanation == new.explanation && (both_are_due || is_within)
    }
}

/// State of the renewals of one certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewalState {
    /// Certificate ID. It exists before the certificate.
    pub id: CertificateId,
    /// Names in the certificate, sorted.
    pub names: Vec<HostName>,
    /// Generation of the current or next order. If an order fails after it was finalised, its generation is skipped.
    pub generation: u64,
    /// The current order.
    pub order: Option<Order>,
    /// Number of consecutive failed attempts.
    pub failures: u32,
    /// Earliest time of the next attempt.
    pub not_before: Timestamp,
    /// Last problem. `None` after a certificate was issued.
    pub problem: Option<OrderProblem>,
    /// Whether all attempts stop until an operator changes something.
    pub parked: bool,
    /// Whether an operator has requested a new certificate.
    pub wanted: bool,
    /// Renewal window of the issuer.
    pub window: Option<Window>,
    /// Number of orders that the issuer accepted, but that were dropped.
    pub surplus: u32,
}

/// Source of the current certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// Imported by an operator.
    Imported,
    /// Issued by the issuer with this directory URL.
    Issuer(String),
}

/// A time during which an issuer gets no requests, because it asked for a pause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// End of the pause.
    pub until: Timestamp,
    /// Message of the issuer.
    pub detail: String,
}

/// A pending revocation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    /// Directory URL of the issuer.
    pub directory: String,
    /// The certificate, DER.
    pub certificate: Vec<u8>,
    /// Reason code (RFC 5280 §5.3.1).
    pub reason: u8,
}

/// The state of public certificates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issuance {
    /// Issuers, sorted by preference. Empty: the internal issuer creates all certificates.
    pub issuers: Vec<Issuer>,
    /// Accounts by directory URL. They are kept after the issuer is removed, because revocations need them.
    pub accounts: OrdMap<String, Account>,
    /// Renewals by certificate.
    pub renewals: OrdMap<CertificateId, RenewalState>,
    /// Sources of certificates. Those of the internal issuer have none.
    pub sources: OrdMap<CertificateId, Source>,
    /// Paused issuers by directory URL.
    pub held: OrdMap<String, Hold>,
    /// Use of the rate limits, by directory URL.
    pub spent: OrdMap<(String, Bucket), Timestamp>,
    /// Pending revocations, by certificate and generation.
    pub revocations: OrdMap<(CertificateId, u64), Revocation>,
}

impl Issuance {
    /// Returns the configured issuer with this directory URL.
    #[must_use]
    pub fn issuer(&self, directory: &str) -> Option<&Issuer> {
        self.issuers.iter().find(|issuer| issuer.directory == directory)
    }

    /// Returns whether the cluster has a registered account at this directory URL.
    #[must_use]
    pub fn has_account(&self, directory: &str) -> bool {
        self.accounts.get(directory).is_some_and(|account| account.url.is_some())
    }

    /// Returns the name of the issuer with this directory URL.
    #[must_use]
    pub fn name_of<'a>(&'a self, directory: &'a str) -> &'a str {
        self.issuer(directory).map_or(directory, |issuer| issuer.name.as_str())
    }

    /// Returns the renewal state of the certificate with exactly these names, which must be sorted.
    #[must_use]
    pub fn renewal_of(&self, names: &[HostName]) -> Option<&RenewalState> {
        self.renewals.values().find(|renewal| renewal.names == names)
    }
}

impl RenewalState {
    /// Creates the renewal state of a certificate without any attempts.
    #[must_use]
    pub fn new(id: CertificateId, names: Vec<HostName>, generation: u64) -> Self {
        Self {
            id,
            names,
            generation,
            order: None,
            failures: 0,
            not_before: Timestamp::default(),
            problem: None,
            parked: false,
            wanted: false,
            window: None,
            surplus: 0,
        }
    }
}
