//! What the connections to Postgres and Valkey have in common: passwords, trusted authorities, and results of tests.

use std::{
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use pangolin_core::{
    model::{Der, Secret},
    values::{error_text::error_text, pem},
};
use pangolin_http::tls::{SYSTEM_CA_FILES, system_certificates};
use serde::{Deserialize, Serialize};

use crate::{StorageError, secret::read_secret};

/// Where a connection gets its password and the authorities that it trusts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Credentials {
    /// From files, which are read for each new connection.
    Files { password: Option<PathBuf>, authorities: PathBuf },
    /// From the settings of the cluster. The authorities of the system are trusted, too.
    Stored { password: Option<Secret<String>>, roots: Vec<Der> },
}

impl Credentials {
    pub(crate) fn stored(password: Option<&str>, roots: &[Der]) -> Self {
        Self::Stored { password: password.map(|password| Secret(password.to_owned())), roots: roots.to_vec() }
    }

    /// Logs a warning if every user of the host can read the password file.
    pub(crate) fn warn_if_public(&self) {
        if let Self::Files { password: Some(file), .. } = self
            && std::fs::metadata(file).is_ok_and(|found| found.mode() & 0o004 != 0)
        {
            tracing::warn!(file = %file.display(), "every user of this host can read this password file: use chmod 600");
        }
    }

    pub(crate) fn password(&self) -> Result<Option<String>, StorageError> {
        match self {
            Self::Files { password, .. } => password.as_deref().map(read_secret).transpose(),
            Self::Stored { password, .. } => Ok(password.clone().map(|password| password.0)),
        }
    }

    /// Returns the certificates of the trusted authorities.
    pub(crate) fn authorities(&self) -> Result<Vec<Vec<u8>>, String> {
        match self {
            Self::Files { authorities, .. } => {
                let file = std::fs::read(authorities).map_err(|error| error.to_string());
                let found = file.and_then(|file| pem::certificates(&file).map_err(|error| error.to_string()));
                found.map_err(|error| format!("{}: {error}", authorities.display()))
            }
            Self::Stored { roots, .. } => {
                let system = system_certificates().into_iter().map(|der| der.to_vec());
                Ok(roots.iter().map(|root| root.0.clone()).chain(system).collect())
            }
        }
    }

    /// Returns those of them that the operator has provided.
    pub(crate) fn own_authorities(&self) -> Result<Vec<Vec<u8>>, String> {
        match self {
            Self::Files { authorities, .. }
                if SYSTEM_CA_FILES.iter().any(|file| authorities == Path::new(file)) =>
            {
                Ok(Vec::new())
            }
            Self::Files { .. } => self.authorities(),
            Self::Stored { roots, .. } => Ok(roots.iter().map(|root| root.0.clone()).collect()),
        }
    }

    /// Returns the error for a URL with a password. `section` is that of the configuration file.
    pub(crate) fn password_in_url(&self, section: &'static str) -> UrlError {
        match self {
            Self::Files { .. } => UrlError::PasswordInConfig { section },
            Self::Stored { .. } => UrlError::PasswordInSetting,
        }
    }
}

/// Why the URL of Postgres or Valkey can't be used.
#[derive(Debug, thiserror::Error)]
pub enum UrlError {
    /// It is not a connection string of libpq.
    #[error("{}", error_text(.0))]
    Postgres(#[source] tokio_postgres::Error),
    /// It is not a URL of Valkey.
    #[error("{0}: use valkey://HOST[:PORT], or valkeys:// for TLS")]
    Valkey(#[source] redis::RedisError),
    /// A URL in the configuration file contains a password.
    #[error(
        "it contains a password: save the password in a file that only the node's user can read, and set \
         {section}.password_file"
    )]
    PasswordInConfig {
        /// The section of the file.
        section: &'static str,
    },
    /// A URL for the settings of the cluster contains a password.
    #[error(
        "it contains a password: remove it from the URL, and enter it at the prompt or use a password file"
    )]
    PasswordInSetting,
    /// It names no user.
    #[error("it has no user: use postgres://USER@HOST/DATABASE")]
    NoUser,
    /// It names no host.
    #[error("it has no host")]
    NoHost,
    /// It both disables and requires TLS.
    #[error("it has sslmode=disable, and an option that needs TLS: remove one of them")]
    TlsConflict,
    /// It names a file with authorities.
    #[error(
        "sslrootcert can only be `system`: remove it, and provide the file with --roots, --postgres-ca-file or \
         postgres.ca_file"
    )]
    RootCertificate,
}

/// Why the test of a connection has failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestFailure {
    /// What is wrong.
    pub reason: String,
    /// What the operator can do, such as SQL statements.
    pub remedy: Option<String>,
    /// The server has asked for a password, and the connection has none.
    pub needs_password: bool,
}

impl TestFailure {
    /// Creates a failure. If the reason is the server's certificate, it has a remedy.
    pub fn new(reason: impl ToString) -> Self {
        let reason = reason.to_string();
        let remedy = reason.contains("invalid peer certificate").then(|| {
            "Use a host name of the server's certificate, and provide the certificate of its authority."
                .to_owned()
        });
        Self { reason, remedy, needs_password: false }
    }

    pub(crate) fn remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: Some(remedy.into()), ..self }
    }

    pub(crate) fn without_password() -> Self {
        let failure = Self { needs_password: true, ..Self::new("the server requires a password") };
        failure.remedy("Enter the password at the prompt, or use a password file.")
    }
}

impl std::fmt::Display for TestFailure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.reason)?;
        self.remedy.iter().try_for_each(|remedy| write!(f, "\n  {remedy}"))
    }
}
