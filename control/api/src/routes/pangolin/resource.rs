//! Pangolin's requests that create and change a resource.

use pangolin_core::{
    ClusterState, DomainId, ResourceId, SiteId, Slug, TargetId,
    edit::pangolin::{
        Converted, Difference, Row, TargetNames, convert_resource, is_sticky, refuse_hidden_user,
    },
    model::{
        Batch, Key, PortName, ProxyVersion, ResourceSpec, SentValues, Settings as _, TargetSpec,
        record::Method,
        routing::HeaderField,
        traffic::{Balancing, PortKind},
    },
};
use serde_json::{Value, json};

use super::{
    fields::{Fields, unsupported},
    methods, rules,
    sent::{ObjectChange, PangolinObject},
};
use crate::{call::Call, failure::ApiFailure, routes::resource::domain_and_host, settings::assign};

/// A sent value that is null while a port has the host name that the cluster has given it. In Pangolin, it has none.
pub(super) const CHOSEN_NAME: &str = "chosen name";
const MAINTENANCE_TEXTS: [&str; 3] = ["maintenanceTitle", "maintenanceMessage", "maintenanceEstimatedTime"];

/// The settings that only Pangolin's fields change.
#[derive(Default)]
pub(crate) struct ResourceChange {
    nice_id: Option<Slug>,
    domain: Option<DomainId>,
    subdomain: Option<Option<String>>,
    sso: Option<bool>,
    guests: Option<bool>,
    rules: Option<bool>,
    /// The fields for the converter.
    common: ObjectChange,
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
    let mode = fields.take::<String>("mode")?;
    let protocol = fields.take::<String>("protocol")?;
    let number = fields.take::<u16>("proxyPort")?;
    let mut change = ResourceChange { common: common(fields)?, ..ResourceChange::default() };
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
                change.common.row.set(CHOSEN_NAME, fields.get("subdomain").is_none().then_some(Value::Null));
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

fn common(fields: &mut Fields) -> Result<ObjectChange, ApiFailure> {
    let mut row = Row::default();
    fields.only(
        "resourcePolicyId",
        &[json!("")],
        "there are no shared policies: set the access of each resource",
    )?;
    fields.copy_to(&mut row, &["proxyProtocolVersion"]);
    fields.move_to::<bool>(
        &mut row,
        &[
            "ssl",
            "blockAccess",
            "mtlsEnabled",
            "matchBaseDomain",
            "forwardIdentityHeaders",
            "stickySession",
            "maintenanceModeEnabled",
        ],
    )?;
    fields.move_to::<String>(&mut row, &["loadBalancingStrategy", "maintenanceModeType"])?;
    // Null only resets the following ones.
    row.0.retain(|_, value| !value.is_null());
    fields.move_to::<String>(&mut row, &["setHostHeader", "tlsServerName", "postAuthPath"])?;
    fields.move_to::<String>(&mut row, &MAINTENANCE_TEXTS)?;
    fields.move_to::<Value>(&mut row, &["skipToIdpId"])?;
    fields.move_to::<Vec<HeaderField>>(&mut row, &["headers", "requestHeaders", "responseHeaders"])?;
    match row.0.remove("headers").and_then(|list| row.0.insert("requestHeaders".to_owned(), list)) {
        Some(_) => Err(unsupported("headers", "use either headers or requestHeaders")),
        None => Ok(ObjectChange::new(row)),
    }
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
        Ok(Self {
            common: common(fields)?,
            nice_id: fields.take("niceId")?,
            domain: domain(fields)?,
            subdomain: fields.take_nullable("subdomain")?,
            sso: fields.take("sso")?,
            guests: fields.take("emailWhitelistEnabled")?,
            rules: fields.take("applyRules")?,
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
    pub(crate) fn apply(&self, call: &Call, key: &Key, spec: &mut ResourceSpec) -> Result<(), ApiFailure> {
        assign(&mut spec.nice_id, &self.nice_id.clone().map(Some));
        if self.domain.is_some() || self.subdomain.is_some() {
            let domain = self.domain.unwrap_or(spec.domain_id);
            let subdomain = self.subdomain.as_ref().and_then(Option::as_deref);
            (spec.domain_id, spec.full_domain) =
                domain_and_host(call.view(), &spec.org_id, None, Some(domain), subdomain)?;
        }
        methods::switch(&mut spec.access, self.sso, self.guests);
        if let Some(applies) = self.rules {
            rules::switch(&mut spec.access, applies)?;
        }
        self.apply_port(spec)?;

        self.common.apply(call, key, spec)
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
        let version = self.proxy_version.or(port.proxy_protocol).unwrap_or(ProxyVersion::V1);
        port.proxy_protocol = self.proxy_protocol.unwrap_or(port.proxy_protocol.is_some()).then_some(version);
        spec.ports.insert(PortName(kind), port);
        Ok(())
    }

    /// Adds the targets to a batch that changes `setHostHeader` or `tlsServerName` of their resource.
    pub(crate) fn pass_on_names(
        &self,
        state: &ClusterState,
        id: ResourceId,
        after: &ResourceSpec,
        batch: &mut Batch,
    ) -> Result<(), ApiFailure> {
        let old = state.resource_spec(id).map(|spec| TargetNames::of(&spec.shown())).unwrap_or_default();
        let new = TargetNames::of(&after.shown());
        let has_names = TargetNames::of(&self.common.row) != TargetNames::default();
        for target in state.targets_of(id).filter(|_| has_names || old != new) {
            let (key, Some(before)) = (Key::Target(target.id), state.target_spec(target.id)) else {
                continue;
            };
            let mut spec = before.clone();
            new.apply(&old, &mut spec);
            spec.prepare(&key, Some(before))?;
            batch.put(state, key, &spec.into());
        }
        Ok(())
    }
}

impl PangolinObject for ResourceSpec {
    fn describe(&self) -> Value {
        let page = &self.maintenance;
        let proxy = self.ports.values().find_map(|port| port.proxy_protocol);
        let strategy = match self.balancing {
            Balancing::LeastConnections => "p2c",
            Balancing::Address if self.ports.is_empty() => "hrw",
            _ => "wrr",
        };
        json!({
            "ssl": null, "matchBaseDomain": false, "forwardIdentityHeaders": true, "postAuthPath": null,
            (CHOSEN_NAME): self.full_domain, "setHostHeader": null, "tlsServerName": null,
            "requestHeaders": self.request_headers, "responseHeaders": self.response_headers,
            "stickySession": is_sticky(self), "loadBalancingStrategy": strategy,
            "skipToIdpId": self.sign_in_provider.as_ref().and_then(|name| name.as_str().parse::<u64>().ok()),
            "proxyProtocol": proxy.is_some(), "proxyProtocolVersion": if proxy == Some(ProxyVersion::V2) { 2 } else { 1 },
            "maintenanceModeEnabled": page.enabled || page.automatic,
            "maintenanceModeType": if page.automatic && !page.enabled { "automatic" } else { "forced" },
            "maintenanceMessage": Some(&page.text).filter(|text| !text.is_empty()),
            "maintenanceTitle": null, "maintenanceEstimatedTime": null,
        })
    }

    fn sent_values(&mut self) -> &mut SentValues {
        &mut self.sent_values
    }

    fn convert(&mut self, request: &mut Row) -> Converted {
        let mut earlier = self.shown();
        // A client that sends back what it has read must not cancel a schedule.
        let switches = ["maintenanceModeEnabled", "maintenanceModeType"];
        if switches.iter().all(|name| request.0.get(*name) == earlier.0.get(*name)) {
            request.0.retain(|name, _| !switches.contains(&name.as_str()));
        }
        let has_text = MAINTENANCE_TEXTS.iter().any(|name| request.has(name));
        let kind = request.has("maintenanceModeEnabled").then_some("maintenanceModeType");
        for name in MAINTENANCE_TEXTS.into_iter().filter(|_| has_text).chain(kind) {
            request.0.entry(name).or_insert_with(|| earlier.0.remove(name).unwrap_or_default());
        }
        // Clients send back what they have read, and can't read the name of a provider.
        if earlier.0.get("skipToIdpId") == request.0.get("skipToIdpId") {
            request.0.remove("skipToIdpId");
        }
        // A resource without targets must not store names that none can have.
        let mut target = TargetSpec::new(ResourceId(0), SiteId(0), "localhost".to_owned(), 80);
        TargetNames::of(request).apply(&TargetNames::default(), &mut target);
        target.prepare(&Key::Target(TargetId(0)), None).map_err(|error| Difference {
            field: if error.field == "hostHeader" { "setHostHeader" } else { "tlsServerName" },
            text: error.reason,
        })?;
        convert_resource(request, self).and_then(refuse_hidden_user)
    }
}
