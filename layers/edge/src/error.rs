//! Errors of the edge.

use std::{io, net::SocketAddr};

use pangolin_core::CertificateId;

/// Why an edge did not start, or why it ended.
#[derive(Debug, thiserror::Error)]
pub enum EdgeError {
    /// Another program, or another node on this host, uses the address.
    #[error(
        "the edge cannot listen on {address}: the address is in use. Stop what listens there \
         (ss -ltunp shows it) or configure another address"
    )]
    InUse {
        /// The address.
        address: SocketAddr,
    },
    /// The program lacks the permission for a port below 1024.
    #[error(
        "the edge cannot listen on {address}: permission denied. Give the program CAP_NET_BIND_SERVICE \
         (systemd: AmbientCapabilities=CAP_NET_BIND_SERVICE) or configure a port above 1023"
    )]
    Denied {
        /// The address.
        address: SocketAddr,
    },
    /// The host does not have this address.
    #[error(
        "the edge cannot listen on {address}: this host has no such address. Configure one that \
         `ip address` shows, or 0.0.0.0 and [::] for all"
    )]
    NoSuchAddress {
        /// The address.
        address: SocketAddr,
    },
    /// Another error.
    #[error("the edge cannot listen on {address}: {source}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// Error of the operating system.
        source: io::Error,
    },
    /// The name of the node contains characters that are invalid in a header field.
    #[error("the node name {name:?} is not valid in an HTTP header: use letters, digits and hyphens")]
    NodeName {
        /// The name.
        name: String,
    },
    /// The TLS library rejected its default settings.
    #[error("TLS cannot be set up: {0}")]
    Tls(#[from] rustls::Error),
    /// The certificates for the connections of Traefik can't be created.
    #[error("failed to create the certificates for Traefik: {0}")]
    Traefik(String),
    /// The operating system returned no random bytes.
    #[error("failed to get random bytes for session ticket keys")]
    Random,
    /// A listener ended. Only a panic causes this.
    #[error("the listener on {address} ended: {reason}")]
    ListenerEnded {
        /// The address.
        address: SocketAddr,
        /// The reason.
        reason: String,
    },
}

/// A part of a plan that the edge could not apply. The previous version stays in use.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EdgeProblem {
    /// The key could not be decrypted.
    #[error("the key of certificate {certificate} generation {generation} cannot be opened: {reason}")]
    KeyNotOpened {
        /// The certificate.
        certificate: CertificateId,
        /// Its generation.
        generation: u64,
        /// The reason.
        reason: String,
    },
    /// The key or chain is invalid.
    #[error("certificate {certificate} generation {generation} cannot be served: {reason}")]
    NotUsable {
        /// The certificate.
        certificate: CertificateId,
        /// Its generation.
        generation: u64,
        /// The reason.
        reason: String,
    },
}

/// Why a certificate and its key can't be served.
#[derive(Debug, thiserror::Error)]
pub enum KeyPairError {
    /// The private key can't be read.
    #[error("the private key is not PKCS #8 of a supported type: {0}")]
    UnsupportedKey(#[source] rustls::Error),
    /// The certificate is invalid, or has another key.
    #[error("certificate and key do not belong together: {0}")]
    Mismatch(#[source] rustls::Error),
}
