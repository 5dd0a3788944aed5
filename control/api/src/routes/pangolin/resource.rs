//! Pangolin's requests that create and change a resource.

use pangolin_core::{
    ClusterState, DomainId, ResourceId, Slug,
    model::{
        PortName, ProxyVersion, ResourceSpec,
        routing::HeaderField,
        traffic::{Balancing, PortKind},
    },
    record::Method,
};
use serde_json::{Value, json};

use super::{
    fields::{Fields, unsupported},
    methods, rules,
};
use crate::{failure::ApiFailure, routes::resource::domain_and_host, settings::assign, view::View};

/// Fields without a setting here: the name, the value that describes what the cluster does, and why others are refused.
const FIXED: [(&str, Option<bool>, &str); 12] = [
    ("ssl", Some(true), "resources are only served over HTTPS"),
    ("blockAccess", Some(false), "set enabled to false instead"),
    ("matchBaseDomain", Some(false), "create a second resource for the base domain"),
    ("forwardIdentityHeaders", Some(true), "applications always receive the identity of a user"),
    ("mtlsEnabled", Some(false), "set device in /resource/ID/access instead"),
    ("tlsServerName", None, "set tlsServerName for each target instead"),
    ("setHostHeader", None, "set hostHeader for each target instead"),
    ("skipToIdpId", None, "visitors choose the identity provider on the sign-in page"),
    ("postAuthPath", None, "after the sign-in, visitors return to the page that they have requested"),
    ("resourcePolicyId", None, "there are no shared policies: set the access of each resource"),
    ("maintenanceTitle", None, "the page has one text: use maintenanceMessage"),
    ("maintenanceEstimatedTime", None, "set end in /resource/ID/maintenance instead"),
];

/// The settings that only Pangolin's fields change.
#[derive(Default)]
pub(crate) struct ResourceChange {
    nice_id: Option<Slug>,
    domain: Option<DomainId>,
    subdomain: Option<Option<String>>,
    sso: Option<bool>,
    guests: Option<bool>,
    rules: Option<bool>,
    sticky: Option<bool>,
    request_headers: Option<Vec<HeaderField>>,
    response_headers: Option<Vec<HeaderField>>,
    maintenance: Option<bool>,
    /// Whether the maintenance page is only shown if no target works.
    automatic: Option<bool>,
    maintenance_text: Option<String>,
    /// The port of a new resource.
    new_port: Option<PortKind>,
    /// Another number for the existing port.
    port: Option<u16>,
    proxy_protocol: Option<bool>,
    proxy_version: Option<ProxyVersion>,
}

/// Returns the port of a resource that Pangolin would call raw: it has one TCP or UDP port, and no HTTP targets.
pub(super) fn raw_port(state: &ClusterState, id: ResourceId) -> Option<(&'static str, u16)> {
    let ports = &state.resource_spec(id)?.ports;
    let is_raw = ports.len() == 1
        && state.targets_of(id).all(|target| matches!(target.method, Method::Tcp | Method::Udp));
    match ports.keys().next().filter(|_| is_raw)?.0 {
        PortKind::Tcp(number) => Some(("tcp", number)),
        PortKind::Udp(number) => Some(("udp", number)),
        PortKind::Tls => None,
    }
}

/// Converts a new resource. As in Pangolin, only administrators have access to it, and its rules are not applied.
pub(crate) fn new_resource(
    fields: &mut Fields,
    state: &ClusterState,
    org: &Slug,
) -> Result<ResourceChange, ApiFailure> {
    let (mode, protocol) = (fields.take::<String>("mode")?, fields.take::<String>("protocol")?);
    let (number, sticky) = (fields.take::<u16>("proxyPort")?, fields.take("stickySession")?);
    check_fixed(fields)?;
    let mut change = ResourceChange { sticky, ..ResourceChange::default() };
    if !fields.is_pangolin {
        return Ok(change);
    }
    if let Some(domain) = domain(fields)? {
        fields.set("domainId", domain.0);
    }
    let http = fields.take::<bool>("http")?;
    let mode = match (mode.as_deref(), http, protocol.as_deref()) {
        (Some(mode), ..) | (None, Some(false), Some(mode)) => mode,
        (None, Some(true) | None, Some("tcp") | None) => "http",
        _ => return Err(unsupported("protocol", "use tcp, or set http to false and use tcp or udp")),
    };
    match (mode, number) {
        ("http", None) => (change.sso, change.rules) = (Some(true), Some(false)),
        ("tcp" | "udp", Some(number)) => {
            change.new_port = Some(if mode == "tcp" { PortKind::Tcp(number) } else { PortKind::Udp(number) });
            // Every resource has a host name.
            if fields.get("domainId").is_none() && fields.get("fullDomain").is_none() {
                let first = state.domains().values().find(|domain| domain.org == *org);
                let missing =
                    || ApiFailure::invalid(format!("org {org} has no domain: add one, also for a port"));
                fields.set("domainId", first.ok_or_else(missing)?.id.0);
                fields.rest.entry("subdomain").or_insert_with(|| format!("{mode}-{number}").into());
            }
        }
        ("http" | "tcp" | "udp", _) => {
            return Err(unsupported("proxyPort", "tcp and udp resources need one, and others have none"));
        }
        _ => return Err(unsupported("mode", "use http, tcp or udp")),
    }
    Ok(change)
}

fn check_fixed(fields: &mut Fields) -> Result<(), ApiFailure> {
    FIXED.iter().try_for_each(|(name, allowed, reason)| {
        fields.only(name, &[allowed.map_or_else(|| json!(""), Value::Bool)], reason)
    })
}

/// Removes the ID of the domain, which is a text in Pangolin.
fn domain(fields: &mut Fields) -> Result<Option<DomainId>, ApiFailure> {
    let Some(value) = fields.take::<Value>("domainId")? else { return Ok(None) };
    let id = value.as_u64().or_else(|| value.as_str()?.parse().ok());
    id.map(|id| Some(DomainId(id))).ok_or_else(|| unsupported("domainId", "use an ID from /org/ORG/domains"))
}

impl ResourceChange {
    /// Converts a change of a resource.
    pub(crate) fn read(fields: &mut Fields) -> Result<Self, ApiFailure> {
        check_fixed(fields)?;
        fields.only("loadBalancingStrategy", &[json!("wrr")], "use /resource/ID/balancing instead")?;
        let mut headers = |name| fields.take_nullable(name).map(|list| list.map(Option::unwrap_or_default));
        let request_headers: Option<Vec<HeaderField>> =
            match (headers("requestHeaders")?, headers("headers")?) {
                (Some(_), Some(_)) => {
                    return Err(unsupported("headers", "use either headers or requestHeaders"));
                }
                (new, old) => new.or(old),
            };
        let response_headers = headers("responseHeaders")?;
        Ok(Self {
            nice_id: fields.take("niceId")?,
            domain: domain(fields)?,
            subdomain: fields.take_nullable("subdomain")?,
            sso: fields.take("sso")?,
            guests: fields.take("emailWhitelistEnabled")?,
            rules: fields.take("applyRules")?,
            sticky: fields.take("stickySession")?,
            request_headers,
            response_headers,
            maintenance: fields.take("maintenanceModeEnabled")?,
            automatic: match fields.take::<String>("maintenanceModeType")?.as_deref() {
                None => None,
                Some("forced") => Some(false),
                Some("automatic") => Some(true),
                Some(_) => return Err(unsupported("maintenanceModeType", "use forced or automatic")),
            },
            maintenance_text: fields.take_nullable("maintenanceMessage")?.map(Option::unwrap_or_default),
            new_port: None,
            port: fields.take("proxyPort")?,
            proxy_protocol: fields.take("proxyProtocol")?,
            proxy_version: match fields.take::<u8>("proxyProtocolVersion")? {
                None => None,
                Some(1) => Some(ProxyVersion::V1),
                Some(2) => Some(ProxyVersion::V2),
                Some(_) => return Err(unsupported("proxyProtocolVersion", "use 1 or 2")),
            },
        })
    }

    /// Changes the settings of a resource.
    pub(crate) fn apply(&self, view: View<'_>, spec: &mut ResourceSpec) -> Result<(), ApiFailure> {
        assign(&mut spec.nice_id, &self.nice_id.clone().map(Some));
        if self.domain.is_some() || self.subdomain.is_some() {
            let domain = self.domain.unwrap_or(spec.domain_id);
            let subdomain = self.subdomain.as_ref().and_then(Option::as_deref);
            (spec.domain_id, spec.full_domain) =
                domain_and_host(view, &spec.org_id, None, Some(domain), subdomain)?;
        }
        methods::switch(&mut spec.access, self.sso, self.guests);
        if let Some(applies) = self.rules {
            rules::switch(&mut spec.access, applies)?;
        }
        assign(&mut spec.request_headers, &self.request_headers);
        assign(&mut spec.response_headers, &self.response_headers);
        self.apply_maintenance(spec)?;
        self.apply_port(spec)?;
        match self.sticky {
            Some(true) if spec.ports.is_empty() => spec.balancing = Balancing::Cookie,
            Some(true) => spec.balancing = Balancing::Address,
            Some(false) if is_sticky(spec) => spec.balancing = Balancing::RoundRobin,
            _ => {}
        }
        Ok(())
    }

    fn apply_maintenance(&self, spec: &mut ResourceSpec) -> Result<(), ApiFailure> {
        let page = &mut spec.maintenance;
        assign(&mut page.text, &self.maintenance_text);
        if self.maintenance.is_none() && self.automatic.is_none() {
            return Ok(());
        }
        if self.maintenance.is_none() && !page.is_set() {
            return Err(unsupported("maintenanceModeType", "send it together with maintenanceModeEnabled"));
        }
        let (is_on, automatic) = (self.maintenance.unwrap_or(true), self.automatic.unwrap_or(page.automatic));
        (page.enabled, page.automatic, page.start, page.end) =
            (is_on && !automatic, is_on && automatic, None, None);
        Ok(())
    }

    fn apply_port(&self, spec: &mut ResourceSpec) -> Result<(), ApiFailure> {
        spec.ports.extend(self.new_port.map(|kind| (PortName(kind), Default::default())));
        if self.port.is_none() && self.proxy_protocol != Some(true) && spec.ports.is_empty() {
            return Ok(());
        }
        if self.port.is_none() && self.proxy_protocol.is_none() && self.proxy_version.is_none() {
            return Ok(());
        }
        let no_port = || unsupported("proxyPort", "the resource must have exactly one TCP or UDP port");
        let (name, mut port) =
            spec.ports.pop_first().filter(|_| spec.ports.is_empty()).ok_or_else(no_port)?;
        let kind = match name.0 {
            PortKind::Tcp(number) => PortKind::Tcp(self.port.unwrap_or(number)),
            PortKind::Udp(number) => PortKind::Udp(self.port.unwrap_or(number)),
            PortKind::Tls => return Err(no_port()),
        };
        if self.proxy_protocol.is_none() && self.proxy_version.is_some() && port.proxy_protocol.is_none() {
            return Err(unsupported("proxyProtocolVersion", "send it together with proxyProtocol"));
        }
        let version = self.proxy_version.or(port.proxy_protocol).unwrap_or(ProxyVersion::V1);
        port.proxy_protocol = self.proxy_protocol.unwrap_or(port.proxy_protocol.is_some()).then_some(version);
        spec.ports.insert(PortName(kind), port);
        Ok(())
    }
}

/// Returns whether a visitor always gets the same target.
pub(super) fn is_sticky(spec: &ResourceSpec) -> bool {
    matches!(spec.balancing, Balancing::Cookie | Balancing::Address)
}
