//! The connection to the Local API of CrowdSec, whose decisions the nodes enforce.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{
    Der, InvalidSetting, Key, Secret, Settings,
    invalid::{Checked, text},
};
use crate::model::record::{Digest, Sealed};

/// The Local API of CrowdSec, from which the nodes read bans.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-level" = 6, "x-writer" = "ban source crowdsec"))]
pub struct CrowdSecSpec {
    /// URL of the Local API.
    #[schemars(extend("x-restore" = "current"))]
    pub url: String,
    /// Encrypted key of a bouncer.
    #[serde(default)]
    #[schemars(extend("x-restore" = "current"))]
    pub key: Option<Secret<Sealed>>,
    /// Certificates of authorities that are trusted for the Local API, in addition to those of the system.
    #[serde(default)]
    #[schemars(extend("x-restore" = "current"))]
    pub roots: Vec<Der>,
}

impl CrowdSecSpec {
    /// Returns a value that changes each time the connection is set, but not with a rotation of the keyring.
    #[must_use]
    pub fn id(&self) -> Digest {
        let encrypted = self.key.as_ref().map(|key| key.0.content.as_slice());
        Digest(Sha256::digest(encrypted.unwrap_or_default()).into())
    }
}

impl Settings for CrowdSecSpec {
    fn prepare(&mut self, _: &Key, _: Option<&Self>) -> Checked {
        text("url", &self.url)?;
        if self.key.is_none() {
            return Err(InvalidSetting::new("key", "CrowdSec needs the key of a bouncer"));
        }
        if !self.roots.is_empty() && !self.url.starts_with("https:") {
            return Err(InvalidSetting::new("roots", "roots apply only to an https:// URL"));
        }
        Ok(())
    }
}
