//! Errors of the connector's options.

use std::{io, path::PathBuf};

use pangolin_core::model::cluster::invitation::InvitationError;
use pangolin_tunnel::network::ALLOWED_NETWORKS_MAX;

use super::TUNNELS_MAX;
use crate::{dial::TrustError, endpoint::EndpointError, key::SecretFileError};

/// The options are invalid.
#[derive(Debug, thiserror::Error)]
pub enum OptionsError {
    /// A required option is missing.
    #[error("{what} is missing: use {how}")]
    Missing {
        /// The missing value.
        what: &'static str,
        /// The options that set it.
        how: &'static str,
    },
    /// An endpoint is invalid.
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    /// The file can't be read.
    #[error("{path}: {source}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The file contains an error.
    #[error("{path}: {reason}")]
    Parse {
        /// The file.
        path: PathBuf,
        /// The error.
        reason: String,
    },
    /// Certificate verification is disabled. An attacker between the connector and the cluster could then read the
    /// secret.
    #[error(
        "SKIP_TLS_VERIFY is not supported, because certificates are always verified: remove it, and set the trusted certificates with --ca-file or PANGOLIN_CA_FILE (`pangolinctl ca` prints the cluster's internal one)"
    )]
    Unverified,
    /// The secret or the key can't be read.
    #[error(transparent)]
    Secret(#[from] SecretFileError),
    /// The trusted certificates can't be read.
    #[error(transparent)]
    Trust(#[from] TrustError),
    /// `status` needs a status file.
    #[error(
        "not connected yet: run `sudo pangolin-connector install INVITATION`. For a connector without the service, use --status-file or PANGOLIN_STATUS_FILE"
    )]
    NoStatusFile,
    /// The log level does not exist.
    #[error("invalid log level {0:?}: use error, warn, info, debug or trace")]
    LogLevel(String),
    /// The text after `run` or `install` is not an invitation.
    #[error(transparent)]
    Invitation(#[from] InvitationError),
    /// A number is out of range.
    #[error("invalid number of tunnels {0}: use 1 to {TUNNELS_MAX}")]
    Tunnels(usize),
    /// An allowed network is invalid.
    #[error("invalid network {text:?} in --allow-network: {remedy}")]
    Network {
        /// The value.
        text: String,
        /// What is wrong, or what to write.
        remedy: String,
    },
    /// There are too many allowed networks.
    #[error("--allow-network has {0} networks: use at most {ALLOWED_NETWORKS_MAX}, for example larger ones")]
    Networks(usize),
}
