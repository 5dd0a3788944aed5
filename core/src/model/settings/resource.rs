//! Settings of a resource.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    AccessSpec, Icon, InvalidSetting, Key, MaintenanceSpec, Origin, PortName, PortSpec, SentValues, Settings,
    dns::AnswerPolicy,
    invalid::{Checked, at_most, fixed, in_field, refused, title},
    routing::{HeaderField, PATHS_MAX, PathMatch, PathRule, Redirect, header_fields},
    traffic::{Balancing, PORTS_MAX, PortKind},
};
use crate::values::{DomainId, HostName, Slug, typed::check_short_name};

/// Most aliases of one resource. Each has its own route on every node, and might need its own certificate.
const ALIASES_MAX: usize = 16;
/// Most middlewares of one resource.
const MIDDLEWARES_MAX: usize = 16;
/// Longest name of a middleware, provider or entry point of Traefik, in bytes.
const TRAEFIK_NAME_MAX: usize = 100;

/// Returns whether a text can name a middleware, provider or entry point. It then has no characters with a meaning in
/// Traefik's files, which are Go templates.
#[must_use]
pub fn is_traefik_name(name: &str) -> bool {
    (1..=TRAEFIK_NAME_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

// Large settings that few resources use are boxed, because each node has this value for all resources.
/// A service that is published under a host name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ResourceSpec {
    /// Owner.
    #[schemars(extend("x-restore" = "earlier", "x-writer" = "creation"))]
    pub org_id: Slug,
    /// Short name, unique in the organisation. Null: derive it from the display name.
    #[serde(default)]
    #[schemars(extend("x-restore" = "earlier"))]
    #[schemars(title = "Short name", extend("x-group" = "names", "x-sign-in" = true, "x-value" = "NAME"))]
    pub nice_id: Option<Slug>,
    /// Display name, for lists and the pages of visitors with access. The host name stays the same.
    #[schemars(extend("x-restore" = "earlier"))]
    pub name: String,
    /// The picture in the dashboard and in people's list of applications. `auto`: its own icon, or one that fits the display name.
    #[serde(default)]
    #[schemars(extend("x-level" = 5, "x-restore" = "earlier"))]
    pub icon: Icon,
    /// Anyone can see its display name, state and uptime at `/status/ORG` of the control host.
    #[serde(default)]
    #[schemars(title = "Show on the status page", extend("x-level" = 5, "x-restore" = "stricter", "x-stricter" = "off"))]
    pub status_page: bool,
    /// The domain that contains the host name.
    #[schemars(extend("x-restore" = "earlier", "x-writer" = "resource rename"))]
    pub domain_id: DomainId,
    /// Host name, unique in the cluster. A wildcard matches one label.
    #[schemars(extend("x-restore" = "earlier", "x-writer" = "resource rename"))]
    pub full_domain: HostName,
    /// Further host names, each in a domain of the organisation. All names share the targets and the access settings.
    #[serde(default)]
    #[schemars(length(max = ALIASES_MAX), extend("x-level" = 6, "x-restore" = "earlier"))]
    #[schemars(title = "Other host names", extend("x-option" = "alias", "x-label" = "aliases", "x-value" = "HOST"))]
    pub aliases: BTreeSet<HostName>,
    /// Whether the resource is in DNS, and is routed.
    #[serde(default = "super::enabled")]
    #[schemars(extend("x-restore" = "stricter", "x-stricter" = "off"))]
    pub enabled: bool,
    /// Which nodes are in DNS answers. The home node has the tunnel to the site.
    #[serde(default)]
    #[schemars(extend("x-restore" = "earlier", "x-label" = "DNS answers"))]
    pub answers: AnswerPolicy,
    /// How one of several healthy targets is chosen.
    #[serde(default)]
    #[schemars(extend("x-restore" = "earlier"))]
    pub balancing: Balancing,
    /// Who has access. By default, nobody.
    #[serde(default)]
    #[schemars(extend("x-restore" = "stricter", "x-group" = "access", "x-sign-in" = true))]
    pub access: AccessSpec,
    /// The short name of the identity provider to which visitors go to sign in. This restricts nobody. A number from
    /// Pangolin's API selects the cluster's provider, if it has only one. Null: visitors choose.
    #[serde(default)]
    #[schemars(extend("x-level" = 5, "x-restore" = "earlier"))]
    #[schemars(title = "Sign in directly at", extend("x-label" = "sign-in provider"))]
    pub sign_in_provider: Option<Slug>,
    /// The `ruleId` of each access rule by its number, if the two differ. The cluster maintains it: an empty map changes nothing,
    /// and entries without a rule or with a repeated ID are dropped.
    #[serde(default)]
    #[schemars(extend("x-level" = 4, "x-restore" = "earlier", "x-writer" = "cluster"))]
    pub rule_ids: BTreeMap<u32, u32>,
    /// Open ports other than HTTPS, such as `25565/tcp`, `53/udp` or `tls`.
    #[serde(default)]
    #[schemars(extend("x-restore" = "stricter", "x-group" = "ports"))]
    pub ports: BTreeMap<PortName, PortSpec>,
    /// Ports that only people with access reach, through the VPN, such as `22/tcp`.
    #[serde(default)]
    #[schemars(extend("x-level" = 5, "x-restore" = "stricter", "x-group" = "ports"))]
    pub private_ports: BTreeMap<PortName, PortSpec>,
    /// A network of a site that people with access reach through the VPN.
    #[serde(default)]
    #[schemars(extend("x-level" = 6, "x-restore" = "stricter", "x-writer" = "publish"))]
    pub network: Option<Box<super::NetworkSpec>>,
    /// Header fields that the edge sets in requests to targets.
    #[serde(default)]
    #[schemars(extend("x-restore" = "earlier", "x-group" = "headers"))]
    pub request_headers: Vec<HeaderField>,
    /// Header fields that the edge sets in responses to visitors.
    #[serde(default)]
    #[schemars(extend("x-restore" = "earlier", "x-group" = "headers"))]
    pub response_headers: Vec<HeaderField>,
    /// Redirects, at most one for each path.
    #[serde(default)]
    #[schemars(extend("x-restore" = "earlier", "x-group" = "redirects"))]
    pub redirects: Vec<RedirectSpec>,
    /// Nodes log each request. Usage is counted in any case.
    #[serde(default = "super::enabled")]
    #[schemars(title = "Record its requests in the request log", extend("x-level" = 3, "x-restore" = "earlier"))]
    pub request_log: bool,
    /// Nodes compress responses with zstd or gzip. Leave it off if pages show secrets together with input from the request.
    #[serde(default)]
    #[schemars(title = "Compress its responses", extend("x-level" = 3, "x-restore" = "earlier"))]
    pub compression: bool,
    /// Nodes answer `/robots.txt` themselves, and ask search engines not to list any page. This protects nothing.
    #[serde(default)]
    #[schemars(title = "Hide it from search engines", extend("x-level" = 5, "x-restore" = "earlier"))]
    pub hide_from_search: bool,
    /// When visitors get a maintenance page.
    #[serde(default)]
    #[schemars(extend("x-level" = 3, "x-restore" = "earlier", "x-group" = "maintenance"))]
    pub maintenance: MaintenanceSpec,
    /// The Traefik beside each node applies these middlewares in this order, such as `crowdsec@file`. Nodes without Traefik
    /// then refuse the requests.
    #[serde(default)]
    #[schemars(extend("x-level" = 3, "x-restore" = "stricter"))]
    #[schemars(title = "Middlewares of Traefik", extend("x-option" = "middleware", "x-writer" = "administrator"))]
    pub middlewares: Vec<String>,
    /// The site that has created the resource with a blueprint or labels. Null: no site can change it.
    #[serde(default)]
    #[schemars(extend("x-level" = 3, "x-restore" = "stricter", "x-writer" = "cluster"))]
    pub origin: Option<Box<Origin>>,
    /// The manifest to which the resource and its targets belong.
    #[serde(default)]
    #[schemars(extend("x-level" = 3, "x-restore" = "earlier", "x-writer" = "apply"))]
    pub manifest: Option<Slug>,
    /// What clients of Pangolin's API have sent, where it differs from these settings. The cluster maintains it.
    #[serde(default)]
    #[schemars(extend("x-level" = 5, "x-confidential" = true, "x-restore" = "earlier", "x-writer" = "cluster"))]
    pub sent_values: SentValues,
}

/// A redirect of a resource, or of some of its paths.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RedirectSpec {
    /// Path of the requests.
    #[serde(default = "root")]
    pub path: String,
    /// Whether the paths below it are included.
    #[serde(default)]
    pub path_match_type: PathMatch,
    /// New address: a URL with `http://` or `https://`, or a path on the same host.
    pub to: String,
    /// Status code: 301, 302, 307 or 308.
    #[serde(default = "found")]
    pub status: u16,
    /// Whether to append the query, and the rest of the path.
    #[serde(default)]
    pub keep_path: bool,
}

fn root() -> String {
    "/".to_owned()
}

fn found() -> u16 {
    302
}

impl RedirectSpec {
    /// Returns the settings of a redirect.
    #[must_use]
    pub fn of(rule: &PathRule, redirect: &Redirect) -> Self {
        let Redirect { to, status, keep_path } = redirect.clone();
        Self { path: rule.path.clone(), path_match_type: rule.kind, to, status, keep_path }
    }

    /// Returns the paths of the requests.
    #[must_use]
    pub fn rule(&self) -> PathRule {
        PathRule { kind: self.path_match_type, path: self.path.clone() }
    }

    /// Returns the response to these requests.
    #[must_use]
    pub fn redirect(&self) -> Redirect {
        Redirect { to: self.to.clone(), status: self.status, keep_path: self.keep_path }
    }
}

impl ResourceSpec {
    /// Returns a resource with the defaults, to which nobody has access.
    #[must_use]
    pub fn new(org_id: Slug, domain_id: DomainId, full_domain: HostName) -> Self {
        Self {
            org_id,
            nice_id: None,
            name: full_domain.to_string(),
            icon: Icon::Auto,
            status_page: false,
            domain_id,
            full_domain,
            aliases: BTreeSet::new(),
            enabled: true,
            answers: AnswerPolicy::default(),
            balancing: Balancing::default(),
            access: AccessSpec::default(),
            rule_ids: BTreeMap::new(),
            ports: BTreeMap::new(),
            private_ports: BTreeMap::new(),
            network: None,
            request_headers: Vec::new(),
            response_headers: Vec::new(),
            redirects: Vec::new(),
            request_log: true,
            compression: false,
            hide_from_search: false,
            maintenance: MaintenanceSpec::default(),
            middlewares: Vec::new(),
            origin: None,
            manifest: None,
            sign_in_provider: None,
            sent_values: SentValues::default(),
        }
    }

    /// Returns its host names: the first one, and then the aliases.
    pub fn names(&self) -> impl Iterator<Item = &HostName> {
        std::iter::once(&self.full_domain).chain(&self.aliases)
    }

    /// Returns whether this is exactly one of its host names.
    #[must_use]
    pub fn has_name(&self, host: &HostName) -> bool {
        self.full_domain == *host || self.aliases.contains(host)
    }

    /// Checks its ports with [`PortSpec::check_audience`]. `public` is the result of [`PortSpec::take_public`].
    ///
    /// # Errors
    /// One of them fails this check.
    pub fn check_audiences(&self, before: Option<&Self>, public: &BTreeMap<String, bool>) -> Checked {
        self.ports.iter().try_for_each(|(name, port)| {
            let choice = public.get(&name.to_string()).copied();
            // An explicit `false` ends an earlier choice.
            let earlier = before
                .and_then(|old| old.ports.get(name))
                .filter(|old| choice != Some(false) || old.is_limited());
            let checked = port.check_audience(earlier, choice == Some(true));
            checked.map_err(|error| error.within(&format!("ports.{name}")))
        })
    }

    /// Returns the field that contains one of its host names.
    pub(crate) fn field_of(&self, host: &HostName) -> &'static str {
        if self.full_domain == *host { "fullDomain" } else { "aliases" }
    }

    /// Enables or disables the resource for a request that names this setting. Disabling also counts as the operator's
    /// decision if the site has disabled the resource already.
    pub fn set_enabled(&mut self, enabled: bool) {
        self.enabled = enabled;
        self.origin.iter_mut().for_each(|origin| origin.disabled_by_site &= enabled);
    }

    pub(crate) fn is_disabled_by_site(&self) -> bool {
        self.origin.as_ref().is_some_and(|origin| origin.disabled_by_site)
    }

    /// Returns the key of the restrictions of its name.
    pub(crate) fn restriction_key(&self) -> Key {
        Key::Restriction(self.org_id.clone(), self.full_domain.clone())
    }

    /// Returns a public resource with the same host name, and no other settings.
    pub(crate) fn unrestricted(&self) -> Self {
        let new = Self::new(self.org_id.clone(), DomainId(0), self.full_domain.clone());
        Self { access: AccessSpec::public(), ..new }
    }

    fn check_middlewares(&self) -> Checked {
        const FIELD: &str = "middlewares";
        at_most(FIELD, "middlewares", self.middlewares.len(), MIDDLEWARES_MAX)?;
        for (position, name) in self.middlewares.iter().enumerate() {
            if !name.splitn(2, '@').all(is_traefik_name) {
                let reason = format!(
                    "invalid middleware {name:?}: use NAME or NAME@PROVIDER, each with 1 to {TRAEFIK_NAME_MAX} letters, \
                     digits, - _ ."
                );
                return Err(InvalidSetting::new(FIELD, reason));
            }
            if self.middlewares[..position].contains(name) {
                return Err(InvalidSetting::new(FIELD, format!("the middleware {name} is named twice")));
            }
        }
        if !self.middlewares.is_empty() && self.ports.contains_key(&PortName(PortKind::Tls)) {
            let reason = "middlewares can't apply to the port tls, whose connections stay encrypted: use only one of them";
            return Err(InvalidSetting::new(FIELD, reason));
        }
        Ok(())
    }

    fn prepare_redirects(&mut self) -> Checked {
        at_most("redirects", "paths of a resource", self.redirects.len(), PATHS_MAX)?;
        for (position, redirect) in self.redirects.iter_mut().enumerate() {
            let field = format!("redirects[{position}]");
            redirect.path =
                PathRule::new(redirect.path_match_type, &redirect.path).map_err(refused(&field))?.path;
            redirect.rule().check().map_err(refused(&field))?;
            redirect.redirect().check().map_err(refused(&field))?;
        }
        self.redirects.sort_by_cached_key(RedirectSpec::rule);
        match self.redirects.windows(2).find(|pair| pair[0].rule() == pair[1].rule()) {
            Some(pair) => {
                Err(InvalidSetting::new("redirects", format!("{} has two redirects", pair[0].rule())))
            }
            None => Ok(()),
        }
    }
}

impl Settings for ResourceSpec {
    fn prepare(&mut self, _: &Key, before: Option<&Self>) -> Checked {
        fixed("orgId", &self.org_id, before.map(|before| &before.org_id))?;
        if let Some(name) =
            self.nice_id.as_ref().filter(|_| before.is_none_or(|old| old.nice_id != self.nice_id))
        {
            check_short_name("resource", name).map_err(in_field("niceId"))?;
        }
        title(&mut self.name, before.map(|before| &before.name))?;
        // An alias can become the first name.
        self.aliases.remove(&self.full_domain);
        at_most("aliases", "aliases", self.aliases.len(), ALIASES_MAX)?;
        self.access.prepare(before.map(|before| &before.access)).map_err(|error| error.within("access"))?;
        self.prepare_oidc(before)?;
        self.prepare_rule_ids(before);
        at_most("ports", "open ports", self.ports.len(), PORTS_MAX)?;
        for (name, port) in &mut self.ports {
            let before = before.and_then(|before| before.ports.get(name));
            port.prepare(name.0, before).map_err(|error| error.within(&format!("ports.{name}")))?;
        }
        self.request_headers = header_fields(&self.request_headers).map_err(refused("requestHeaders"))?;
        self.response_headers = header_fields(&self.response_headers).map_err(refused("responseHeaders"))?;
        self.sent_values.forget_outdated("requestHeaders", &self.request_headers);
        self.sent_values.forget_outdated("responseHeaders", &self.response_headers);
        self.maintenance.prepare().map_err(|error| error.within("maintenance"))?;
        self.check_middlewares()?;
        self.prepare_private_access(before)?;
        if self.compression && self.ports.contains_key(&PortName(PortKind::Tls)) {
            let reason = "compression can't apply to the port tls, whose connections stay encrypted: use only one of them";
            return Err(InvalidSetting::new("compression", reason));
        }
        self.prepare_redirects()
    }
}
