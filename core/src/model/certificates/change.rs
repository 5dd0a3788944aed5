//! Commands that change certificates, orders, issuers and accounts.

use serde::{Deserialize, Serialize};

use super::{Challenge, OrderProblem, Window};
use crate::{
    model::{CertificateIssued, record::Sealed},
    values::{CertificateId, HostName, Revision, Timestamp},
};

/// See [`Body::Certificates`](crate::Body::Certificates). Variants are only appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub enum CertificatesChange {
    /// The key of a new account was created. The account is not registered yet.
    AccountKeyMade {
        /// Directory URL of the issuer.
        directory: String,
        /// PKCS #8 private key.
        key: Sealed,
    },
    /// The issuer has registered the account.
    AccountRegistered {
        /// Directory URL of the issuer.
        directory: String,
        /// URL of the account.
        url: String,
        /// Names of the authority for CAA records.
        caa: Vec<String>,
    },
    /// The issuer no longer knows the account.
    AccountLost {
        /// Directory URL of the issuer.
        directory: String,
        /// Previous URL of the account.
        url: String,
    },
    /// An order has reached its next step.
    OrderMoved {
        /// The certificate.
        id: CertificateId,
        /// Generation of the new certificate.
        generation: u64,
        /// ID of the attempt, see [`Order::attempt`](super::Order::attempt).
        attempt: Revision,
        /// The step.
        step: OrderStep,
    },
    /// An operator has requested a renewal.
    RenewalWanted(CertificateId),
    /// The issuer has changed the renewal window of a certificate.
    WindowLearned {
        /// The certificate.
        id: CertificateId,
        /// Current generation.
        generation: u64,
        /// New window. `None`: the issuer no longer provides one.
        window: Option<Window>,
    },
    /// An operator has imported a certificate.
    Imported(CertificateIssued),
    /// An operator has requested the revocation of the current certificate, and a new one.
    RevocationWanted {
        /// The certificate.
        id: CertificateId,
        /// Reason code (RFC 5280 §5.3.1).
        reason: u8,
    },
    /// The issuer has revoked a certificate.
    Revoked {
        /// The certificate.
        id: CertificateId,
        /// Its generation.
        generation: u64,
    },
    /// An operator has requested another account key. It was created, but the issuer does not use it yet.
    NextAccountKeyMade {
        /// Directory URL of the issuer.
        directory: String,
        /// PKCS #8 private key.
        key: Sealed,
    },
    /// The issuer has accepted the new account key (RFC 8555 §7.3.5). The previous key is invalid.
    AccountKeyChanged {
        /// Directory URL of the issuer.
        directory: String,
    },
    /// The issuer has rejected the new account key. The previous key stays valid.
    AccountKeyKept {
        /// Directory URL of the issuer.
        directory: String,
    },
    /// A new order is planned. Replaces `OrderPlanned`, for which the state itself chooses the rate limits.
    OrderPlannedIn {
        /// Names for the certificate.
        names: Vec<HostName>,
        /// Generation of the new certificate.
        generation: u64,
        /// Directory URL of the issuer.
        directory: String,
        /// Whether the order tells the issuer which certificate it replaces.
        replaces: bool,
        /// Registered domains for which the order counts as a new certificate. Empty for a renewal. The leader finds
        /// them, because the public suffix list differs between versions.
        domains: Vec<HostName>,
    },
    /// Changes [`ClusterState::direct_names`](crate::ClusterState::direct_names).
    DirectNames {
        /// Names that lead to the nodes without a delegation, and the wildcards of their domains.
        added: Vec<HostName>,
        /// Names that no longer need this.
        removed: Vec<HostName>,
    },
    /// A command of an earlier release, which is only replayed. New variants go before this one.
    #[serde(skip)]
    Retired(crate::model::legacy::RetiredCertificates),
}

/// A step of an order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OrderStep {
    /// The key of the certificate was created.
    KeyReady {
        /// PKCS #8 private key, encrypted.
        key: Sealed,
        /// Certificate signing request, DER.
        csr: Vec<u8>,
    },
    /// The issuer has accepted the order.
    Ordered {
        /// URL of the order.
        url: String,
        /// Time at which the order expires.
        expires: Option<Timestamp>,
        /// Whether the issuer has accepted the information which certificate this one replaces.
        replaces: bool,
    },
    /// The nodes must serve the proofs of these challenges.
    TxtPublished(Vec<Challenge>),
    /// All name servers serve the records, so the issuer is asked to validate them.
    Triggered,
    /// The issuer has validated all names, and is asked to issue the certificate.
    Finalizing,
    /// The certificate was issued and checked.
    Issued {
        /// Certificate chain, leaf first, DER.
        chain: Vec<Vec<u8>>,
        /// Start of validity.
        not_before: Timestamp,
        /// End of validity.
        not_after: Timestamp,
    },
    /// The attempt has failed.
    Failed {
        /// The problem.
        problem: OrderProblem,
        /// Earliest time of the next attempt.
        again_at: Timestamp,
        /// The issuer gets no requests before this time, for any certificate.
        hold_until: Option<Timestamp>,
        /// Whether the order is dropped. Otherwise, the next attempt continues it.
        give_up: bool,
        /// Whether all attempts stop until an operator changes something.
        park: bool,
    },
}
