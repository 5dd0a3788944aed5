//! Settings of a certificate authority.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Der, Key, Secret, Settings,
    invalid::{Checked, refused},
};
use crate::{
    model::{
        certificates::{ExternalAccount, Issuer, Rates, check_issuer},
        record::Sealed,
    },
    values::Slug,
};

/// A public certificate authority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct IssuerSpec {
    /// Position among the issuers. The preferred one has 0.
    #[serde(default)]
    #[schemars(extend("x-restore" = "earlier", "x-writer" = "cert issuer"))]
    pub position: usize,
    /// URL of its directory. The part after a `#` is not sent: it distinguishes several accounts at one directory.
    #[schemars(extend("x-restore" = "earlier", "x-writer" = "cert issuer"))]
    pub directory: String,
    /// Trusted root certificates for its HTTPS server, in addition to those of the system.
    #[serde(default)]
    #[schemars(extend("x-restore" = "earlier", "x-writer" = "cert issuer"))]
    pub roots: Vec<Der>,
    /// Contacts for messages of the issuer, as `mailto:` URLs.
    #[serde(default)]
    #[schemars(extend("x-restore" = "earlier", "x-option" = "contact"))]
    pub contacts: Vec<String>,
    /// Profile of its certificates. Null: the issuer's default.
    #[serde(default)]
    #[schemars(extend("x-restore" = "earlier"))]
    pub profile: Option<String>,
    /// External account to which the ACME account is bound.
    #[serde(default)]
    #[schemars(extend("x-restore" = "earlier", "x-writer" = "cert issuer"))]
    pub external_account: Option<ExternalAccountSpec>,
    /// Names of the authority for CAA records. Empty: the names in its directory.
    #[serde(default)]
    #[schemars(title = "Names for CAA records", extend("x-restore" = "earlier"))]
    pub caa: Vec<String>,
    /// Rate limits.
    #[serde(default)]
    #[schemars(extend("x-restore" = "earlier", "x-writer" = "cert issuer"))]
    pub rates: Rates,
}

/// An account that was created at the authority by other means than ACME.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ExternalAccountSpec {
    /// Key ID.
    pub key_id: String,
    /// Encrypted MAC key.
    pub key: Secret<Sealed>,
}

impl IssuerSpec {
    /// Returns the settings of an issuer.
    #[must_use]
    pub fn of(position: usize, issuer: &Issuer) -> Self {
        let Issuer { name: _, directory, roots, contacts, profile, external, caa, rates } = issuer.clone();
        let external_account =
            external.map(|ExternalAccount { key_id, key }| ExternalAccountSpec { key_id, key: Secret(key) });
        let roots = roots.into_iter().map(Der).collect();
        Self { position, directory, roots, contacts, profile, external_account, caa, rates }
    }

    /// Returns the issuer for orders.
    #[must_use]
    pub fn issuer(&self, name: Slug) -> Issuer {
        let Self { directory, roots, contacts, profile, external_account, caa, rates, .. } = self.clone();
        let external =
            external_account.map(|account| ExternalAccount { key_id: account.key_id, key: account.key.0 });
        let roots = roots.into_iter().map(|root| root.0).collect();
        Issuer { name, directory, roots, contacts, profile, external, caa, rates }
    }
}

impl Settings for IssuerSpec {
    fn prepare(&mut self, key: &Key, _: Option<&Self>) -> Checked {
        let Key::Issuer(name) = key else { return Ok(()) };
        check_issuer(&self.issuer(name.clone())).map_err(refused(""))
    }
}
