//! The file with the name and the addresses that the cluster has sent last.
//!
//! They are not in the credentials, because earlier versions refuse unknown fields there.

use std::{fs, io, path::PathBuf};

use pangolin_tunnel::control::ClusterAddresses;
use serde::{Deserialize, Serialize};

use crate::{key::write_secret, options::Options};

/// Appended to the name of the credentials file or the key file.
pub(crate) const SUFFIX: &str = "cluster";
/// Maximum length of the file, in bytes. Enough for thousands of nodes.
const FILE_MAX: u64 = 1 << 20;

#[derive(Serialize, Deserialize)]
pub(crate) struct Stored {
    settings: Vec<String>,
    addresses: ClusterAddresses,
}

/// The file of one connector.
pub(crate) struct LearnedFile {
    path: PathBuf,
    /// The ID and the configured servers. With others, the operator might have chosen another cluster.
    settings: Vec<String>,
}

impl LearnedFile {
    pub(crate) fn of(options: &Options) -> Option<Self> {
        let settings = options.servers.iter().map(ToString::to_string).chain([options.id.clone()]).collect();
        Some(Self { path: options.network.learned_file.clone()?, settings })
    }

    /// Returns nothing if the file is missing or damaged. The cluster sends the addresses again.
    pub(crate) fn read(&self) -> Option<ClusterAddresses> {
        fs::metadata(&self.path).ok().filter(|file| file.len() <= FILE_MAX)?;
        let stored: Stored = pangolin_host::read_optional_file(
            &self.path,
            "the connector starts with the configured servers",
            |text| serde_json::from_str(text),
        )?;
        (stored.settings == self.settings).then_some(stored.addresses)
    }

    pub(crate) fn write(&self, addresses: ClusterAddresses) {
        let text = serde_json::to_string(&Stored { settings: self.settings.clone(), addresses });
        if let Err(error) = text.map_err(io::Error::from).and_then(|text| write_secret(&self.path, &text)) {
            let path = self.path.display();
            tracing::warn!(%path, %error, "failed to store the addresses of the cluster; the next start uses earlier ones");
        }
    }
}
