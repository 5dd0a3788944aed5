//! The settings with which an application signs people in at the cluster, as a client of OpenID Connect.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use super::{
    InvalidSetting, ResourceSpec, Secret,
    invalid::{Checked, at_most, in_field},
};
use crate::{
    model::{
        access::{REDIRECT_ADDRESS_MAX, REDIRECT_ADDRESSES_MAX, RedirectAddress},
        record::Digest,
    },
    values::{HostName, Slug, cut},
};

/// Number of bytes that follow the organisation in a client ID, as hexadecimal digits.
const CLIENT_ID_BYTES: usize = 8;

/// An application that signs people in with OpenID Connect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct OidcSpec {
    /// The client ID: the organisation, a hyphen and 16 hexadecimal digits. Empty: keep the current one, or derive one.
    #[schemars(extend("x-restore" = "current"))]
    pub client_id: String,
    /// SHA-256 of the client secret. Without it, only a public client gets tokens.
    #[schemars(extend("x-restore" = "current"))]
    pub secret: Option<Secret<Digest>>,
    /// Whether the client has no secret, because it runs on the devices of people. It must use PKCE.
    #[schemars(extend("x-restore" = "current", "x-stricter" = "off"))]
    pub public_client: bool,
    /// The addresses to which browsers can return with a code.
    #[schemars(length(max = REDIRECT_ADDRESSES_MAX), extend("x-restore" = "stricter", "x-stricter" = "common"))]
    pub redirects: BTreeSet<String>,
    /// The addresses to which browsers can return after signing out.
    #[schemars(length(max = REDIRECT_ADDRESSES_MAX), extend("x-restore" = "earlier"))]
    pub logout_redirects: BTreeSet<String>,
    /// The path at which the application receives back-channel logouts. Null: it gets none.
    #[schemars(extend("x-restore" = "earlier"))]
    pub backchannel_logout: Option<String>,
    /// Whether the application gets only the claims of the scopes that it requests. Otherwise, it gets all.
    #[schemars(extend("x-level" = 7, "x-restore" = "stricter", "x-stricter" = "on"))]
    pub limit_claims: bool,
}

impl OidcSpec {
    /// Returns a client ID of an organisation. No other organisation can have it.
    #[must_use]
    pub fn client_id_for(org: &Slug, random: [u8; CLIENT_ID_BYTES]) -> String {
        format!("{org}-{}", hex::encode(random))
    }

    /// Returns whether a client that sends this secret is this one.
    #[must_use]
    pub fn accepts_secret(&self, secret: &str) -> bool {
        let digest = Sha256::digest(secret);
        self.public_client || self.secret.as_ref().is_some_and(|own| own.0.0[..].ct_eq(&digest[..]).into())
    }

    /// Returns the address of a request for a code, if it is registered.
    #[must_use]
    pub fn redirect(&self, requested: &str) -> Option<RedirectAddress> {
        registered(&self.redirects, requested)
    }

    /// Returns the address of a request to sign out, if it is registered.
    #[must_use]
    pub fn logout_redirect(&self, requested: &str) -> Option<RedirectAddress> {
        registered(&self.logout_redirects, requested)
    }

    /// Moves the addresses at a former name of the resource to its new one, unless that is a wildcard. Otherwise, the next
    /// owner of the former name would receive the codes.
    pub fn move_addresses(&mut self, old: &HostName, new: &HostName) {
        let origin = format!("https://{old}");
        let moved =
            |address: &String| match address.strip_prefix(origin.as_str()).filter(|_| !new.is_wildcard()) {
                Some(rest) if rest.is_empty() || rest.starts_with(['/', ':', '?']) => {
                    format!("https://{new}{rest}")
                }
                _ => address.clone(),
            };
        self.redirects = self.redirects.iter().map(moved).collect();
        self.logout_redirects = self.logout_redirects.iter().map(moved).collect();
    }

    fn prepare(&mut self, resource: &ResourceSpec, before: Option<&Self>) -> Checked {
        self.prepare_client_id(resource, before)?;
        if self.public_client {
            self.secret = None;
        }
        self.redirects = prepare_addresses("redirects", &self.redirects)?;
        // The last address can have ended with a name of the resource.
        if self.redirects.is_empty() && before.is_none_or(|old| !old.redirects.is_empty()) {
            let reason = format!(
                "OpenID Connect needs a redirect address, such as https://{}/auth/callback: the documentation of the \
                 application names it",
                resource.full_domain
            );
            return Err(InvalidSetting::new("redirects", reason));
        }
        self.logout_redirects = prepare_addresses("logoutRedirects", &self.logout_redirects)?;
        let address = self.backchannel_logout.as_deref().map(str::trim).filter(|address| !address.is_empty());
        self.backchannel_logout = address.map(|address| logout_path(address, resource)).transpose()?;
        Ok(())
    }

    fn prepare_client_id(&mut self, resource: &ResourceSpec, before: Option<&Self>) -> Checked {
        let org = &resource.org_id;
        if self.client_id.is_empty() {
            let mut derived = [0; CLIENT_ID_BYTES];
            derived.copy_from_slice(&Sha256::digest(resource.full_domain.as_str())[..CLIENT_ID_BYTES]);
            self.client_id =
                before.map_or_else(|| Self::client_id_for(org, derived), |old| old.client_id.clone());
        }
        let digits = self.client_id.strip_prefix(org.as_str()).and_then(|rest| rest.strip_prefix('-'));
        let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        if digits.is_some_and(|digits| digits.len() == 2 * CLIENT_ID_BYTES && digits.bytes().all(is_digit)) {
            return Ok(());
        }
        let reason = format!(
            "invalid client ID {:?}: omit it, or use {org}- and 16 hexadecimal digits",
            cut(&self.client_id, 100)
        );
        Err(InvalidSetting::new("clientId", reason))
    }
}

fn registered(list: &BTreeSet<String>, requested: &str) -> Option<RedirectAddress> {
    let requested = RedirectAddress::parse(requested).ok()?;
    let mut known = list.iter().filter_map(|text| RedirectAddress::parse(text).ok());
    known.any(|address| address.admits(&requested)).then_some(requested)
}

fn prepare_addresses(field: &str, addresses: &BTreeSet<String>) -> Result<BTreeSet<String>, InvalidSetting> {
    at_most(field, "redirect addresses", addresses.len(), REDIRECT_ADDRESSES_MAX)?;
    let prepare = |text: &String| RedirectAddress::parse(text.trim()).map(|address| address.to_string());
    addresses.iter().map(prepare).collect::<Result<_, _>>().map_err(in_field(field))
}

/// Returns the path of an address for logouts. They pass the tunnel of the resource, so they can't reach another host.
fn logout_path(address: &str, resource: &ResourceSpec) -> Result<String, InvalidSetting> {
    let is_path = address.starts_with('/');
    let complete = if is_path { format!("https://a{address}") } else { address.to_owned() };
    let is_own = |host: &str| {
        host.parse::<HostName>()
            .is_ok_and(|host| resource.names().any(|own| *own == host || own.covers(&host)))
    };
    match RedirectAddress::parse(&complete) {
        Ok(parsed) if parsed.path().starts_with('/') && (is_path || parsed.host().is_some_and(is_own)) => {
            Ok(parsed.path().to_owned())
        }
        _ => {
            let reason = format!(
                "invalid address for back-channel logouts {:?}: use a path of {}, such as /oidc/logout, with at most \
                 {REDIRECT_ADDRESS_MAX} bytes",
                cut(address, 200),
                resource.full_domain
            );
            Err(InvalidSetting::new("backchannelLogout", reason))
        }
    }
}

impl ResourceSpec {
    pub(super) fn prepare_oidc(&mut self, before: Option<&Self>) -> Checked {
        let before = before.and_then(|before| before.access.oidc.as_deref());
        let Some(mut oidc) = self.access.oidc.clone().filter(|oidc| Some(&**oidc) != before) else {
            return Ok(());
        };
        oidc.prepare(self, before).map_err(|error| error.within("access.oidc"))?;
        self.access.oidc = Some(oidc);
        Ok(())
    }
}
