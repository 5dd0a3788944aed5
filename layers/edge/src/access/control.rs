//! Access settings of a resource, prepared for checks.

use std::{
    net::IpAddr,
    sync::{Arc, OnceLock},
};

use aws_lc_rs::{
    constant_time::verify_slices_are_equal,
    digest::{SHA256, digest},
};
use http::{HeaderMap, HeaderValue, header::AUTHORIZATION};
use pangolin_core::{
    ResourceId, SiteId,
    access::{AccessPolicy, Pass, PlannedAccess, sites::AtSites},
    model::{
        access::{AccessKeyKind, read_access_key},
        record::Digest,
    },
};

use super::{client::BasicCredentials, device::DeviceControl};
use crate::gate::{Gate, OWN_PATHS, PlaceQuery, Visit};

/// Access settings, prepared for checks. Resources with equal settings share them.
#[derive(Debug)]
pub(crate) struct AccessControl {
    pub(super) planned: PlannedAccess,
    /// None if a rule is invalid. Then access is denied to everyone.
    pub(super) policy: Option<AccessPolicy>,
    /// The policies for public and private ports, once one is needed.
    port_policies: OnceLock<Box<[AccessPolicy; 2]>>,
    open_port_policy: OnceLock<Option<Box<AccessPolicy>>>,
    has_tokens: bool,
    pub(super) place: PlaceQuery,
    /// The sites that its rules name.
    sites: Vec<SiteId>,
    /// None if no request needs a device.
    pub(crate) devices: Option<DeviceControl>,
}

/// The ID of the access token of a request. None if the token is unknown, or its secret is wrong.
#[derive(Debug)]
pub(super) struct Token(pub(super) Option<String>);

// All other fields follow from the settings.
impl PartialEq for AccessControl {
    fn eq(&self, other: &Self) -> bool {
        self.planned == other.planned
    }
}

impl AccessControl {
    /// Returns `former` if the settings are the same.
    pub(crate) fn build(
        resource: ResourceId,
        planned: &PlannedAccess,
        former: Option<&Arc<Self>>,
    ) -> Arc<Self> {
        if let Some(former) = former.filter(|former| former.planned == *planned) {
            return Arc::clone(former);
        }
        let has_tokens = planned.keys.values().any(|key| key.kind.is_token());
        let policy = match planned.policy() {
            // Programs can send a token as the Basic password.
            Ok(policy) => Some(AccessPolicy { basic: policy.basic || has_tokens, ..policy }),
            Err(error) => {
                tracing::warn!(%resource, error = error.to_string(), "nobody has access to this resource: a rule is invalid");
                None
            }
        };
        let place = policy.as_ref().map(AccessPolicy::uses_location).unwrap_or_default();
        let sites = policy.as_ref().map(AccessPolicy::sites).unwrap_or_default();
        let uses_device = policy.as_ref().is_some_and(AccessPolicy::uses_device);
        let devices = uses_device.then(|| DeviceControl::new(&planned.devices.authorities));
        Arc::new(Self {
            planned: planned.clone(),
            policy,
            port_policies: OnceLock::new(),
            open_port_policy: OnceLock::new(),
            has_tokens,
            place,
            sites,
            devices,
        })
    }

    /// Returns at which of the sites in the rules a client is.
    pub(super) fn at_sites(&self, gate: &dyn Gate, resource: ResourceId, client: IpAddr) -> AtSites {
        if self.sites.is_empty() { AtSites::new() } else { gate.at_sites(resource, &self.sites, client) }
    }

    pub(super) fn port_policy(&self, is_private: bool) -> Option<&AccessPolicy> {
        let policy = self.policy.as_ref()?;
        let [public, private] =
            &**self.port_policies.get_or_init(|| Box::new([policy.for_ports(false), policy.for_ports(true)]));
        Some(if is_private { private } else { public })
    }

    /// Returns the rules for clients of a public port that need no credential, if there are any.
    pub(super) fn open_port_policy(&self) -> Option<&AccessPolicy> {
        self.open_port_policy.get_or_init(|| self.policy.as_ref()?.for_open_ports().map(Box::new)).as_deref()
    }

    /// Checks an access token, `ID.SECRET`.
    pub(super) fn token(&self, text: &str) -> Token {
        let is_correct = |(id, secret): &(&str, Digest)| {
            let token = self.planned.keys.get(*id).filter(|key| key.kind.is_token());
            token.is_some_and(|key| verify_slices_are_equal(&key.secret.0, &secret.0).is_ok())
        };
        Token(read_access_key(text).filter(is_correct).map(|(id, _)| id.to_owned()))
    }

    /// Returns the ID of the share link that a path opens, if its secret is correct.
    pub(super) fn link_in<'a>(&self, path: &'a str) -> Option<&'a str> {
        let (id, secret) = read_access_key(path.strip_prefix(OWN_PATHS)?.strip_prefix("link/")?)?;
        let link = self.planned.keys.get(id).filter(|key| key.kind == AccessKeyKind::Link)?;
        verify_slices_are_equal(&link.secret.0, &secret.0).is_ok().then_some(id)
    }

    /// Checks an access token in the address. Only some can be used there, because addresses end up in logs and histories.
    pub(super) fn token_in_address(&self, text: &str) -> Token {
        let key = text.split_once('.').and_then(|(id, _)| self.planned.keys.get(id));
        match key.is_some_and(|key| key.kind == AccessKeyKind::Address) {
            true => self.token(text),
            false => Token(None),
        }
    }

    /// Checks for an access token in Basic credentials: as the password, or as user name and password.
    pub(super) fn token_in(&self, basic: &BasicCredentials) -> Option<Token> {
        let BasicCredentials { user, password } = basic;
        let texts = [password.clone(), format!("{user}.{password}")];
        texts.iter().filter(|_| self.has_tokens).map(|text| self.token(text)).find(|token| token.0.is_some())
    }

    /// Removes the `Authorization` fields whose bearer token has the ID of an access token of this resource, and checks the first one.
    /// Other bearer tokens belong to the service.
    pub(super) fn take_bearer_token(&self, headers: &mut HeaderMap) -> Option<Token> {
        if !self.has_tokens {
            return None;
        }
        let own_token = |field: &HeaderValue| {
            let (scheme, text) = field.to_str().ok()?.trim().split_once(' ')?;
            let (id, _) = text.trim_start().split_once('.')?;
            let is_own = self.planned.keys.get(id).is_some_and(|key| key.kind.is_token());
            (is_own && scheme.eq_ignore_ascii_case("bearer")).then(|| self.token(text))
        };
        let fields = headers.get_all(AUTHORIZATION);
        let token = fields.iter().find_map(own_token)?;
        let others: Vec<HeaderValue> =
            fields.iter().filter(|field| own_token(field).is_none()).cloned().collect();
        headers.remove(AUTHORIZATION);
        headers.extend(others.into_iter().map(|field| (AUTHORIZATION, field)));
        Some(token)
    }

    /// Returns what a cookie for the Basic credentials of a user proves. Each new password has another salt, and so ends the cookie.
    pub(super) fn basic_visit(&self, user: &str) -> Option<Visit> {
        let hash = digest(&SHA256, self.planned.settings.basic.get(user)?.as_bytes());
        Some(Visit::Basic {
            user: user.to_owned(),
            password: u64::from_be_bytes(*hash.as_ref().first_chunk()?),
        })
    }

    /// Returns the state of a token that was checked with these or earlier settings.
    pub(super) fn pass(&self, Token(id): &Token) -> Pass {
        let key = id.as_ref().and_then(|id| self.planned.keys.get(id));
        key.map_or(Pass::Unknown, |key| Pass::Known { until: key.until, has_uses: true })
    }
}

#[cfg(test)]
mod tests {
    use pangolin_core::model::access::AccessSettings;

    use super::*;

    fn planned(rules: &[&str]) -> PlannedAccess {
        let rules = rules.iter().map(|rule| (*rule).to_owned()).collect();
        let settings = AccessSettings { public: true, rules, ..AccessSettings::default() };
        PlannedAccess {
            settings: Arc::new(settings),
            keys: Arc::default(),
            sign_in: None,
            guests: Arc::default(),
            vpn: Default::default(),
            admits_networks: false,
            is_before_eighth: false,
            rule_limits: Vec::new(),
            org_rules: None,
            cluster_requests_per_minute: None,
            devices: Default::default(),
        }
    }

    #[test]
    fn access_controls_are_reused_until_the_settings_change() {
        let first = AccessControl::build(ResourceId(1), &planned(&["1 deny asn 64496"]), None);
        assert!(first.policy.is_some());
        assert_eq!(first.place, PlaceQuery { country: false, asn: true });
        let same = AccessControl::build(ResourceId(1), &planned(&["1 deny asn 64496"]), Some(&first));
        assert!(Arc::ptr_eq(&first, &same));
        let other = AccessControl::build(ResourceId(1), &planned(&["1 deny asn 64497"]), Some(&first));
        assert!(!Arc::ptr_eq(&first, &other));
    }

    #[test]
    fn an_invalid_rule_denies_access_to_a_public_resource() {
        assert!(AccessControl::build(ResourceId(1), &planned(&["1 deny"]), None).policy.is_some());
        assert!(AccessControl::build(ResourceId(1), &planned(&["1 refuse"]), None).policy.is_none());
    }
}
