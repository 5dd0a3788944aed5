//! Publishes a name as a request describes each change. This is one batch, so that an error leaves nothing behind, and one `undo` reverts it.

use pangolin_core::{
    ClusterState, DomainId, HostName, ResourceId, SiteId, Slug, TargetId,
    model::{
        Batch, DomainSpec, Key, NetworkSpec, OrgSpec, PortSpec, ResourceSpec, Secret, SiteSpec, Spec,
        TargetSpec, UsersSpec,
        problems::{Page, Remedy},
        record::Resource,
    },
};
use pangolin_wire::{ApplicationTarget, Code, CreateApplication, endpoints::PutApplication};
use serde_json::Value;

use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    routes::{
        access, access_warnings::unprotected_ports, credentials::Credential, domain, network, pangolin,
        resource, target,
    },
    view::View,
    warning::{self, Warning},
    write::AppliedChange,
    write::Generated,
};

/// Most targets that one request creates or changes. This is the longest range of ports in `pangolinctl publish`.
const TARGETS_MAX: usize = 100;

pub(in crate::routes) async fn put_application(call: CallTo<PutApplication>) -> Reply<PutApplication> {
    let PutApplication(org) = call.path();
    let wanted = call.body()?;
    if !wanted.new_org {
        call.view().org(&org)?;
    }
    let (changed, warnings) = write(&call, &org, &wanted).await?;
    let found = published(&changed.state, &org, &wanted.full_domain)?;
    let done = match wanted.resource_id {
        Some(_) => "updated".to_owned(),
        None => format!("created with id {}", found.id),
    };
    let message = format!("resource {} {done}", found.host);
    Ok(ApiResponse::new(changed.revision, message, resource::render(&changed.state, found))
        .with_warnings(warnings))
}

/// Makes the change, and returns it with its warnings.
pub(super) async fn write(
    call: &Call,
    org: &Slug,
    wanted: &CreateApplication,
) -> Result<(AppliedChange, Vec<Warning>), ApiFailure> {
    check(wanted)?;
    let pin = match &wanted.pin {
        Some(pin) => Some(Secret(access::hash(org, pin).await?)),
        None => None,
    };
    let edit = |state: &ClusterState| Draft::new(call, state, org, wanted).finish(pin.clone());
    let changed = call.write(&Key::Org(org.clone()), edit).await?;
    let found = published(&changed.state, org, &wanted.full_domain)?;
    let mut warnings = match (&wanted.settings, pin) {
        (Some(_), _) => warning::plain(unprotected_ports(&changed.state, found, |port| {
            call.state.port_spec(found.id, port) != changed.state.port_spec(found.id, port)
        }))
        .collect(),
        (None, Some(_)) => access::warnings(&changed.state, found),
        (None, None) => Vec::new(),
    };
    warnings.extend(wanted.new_domain.as_ref().and_then(|name| domain::known_records(&call.state, name)));
    warnings.extend(network::warnings(&changed.state, found));
    Ok((changed, warnings))
}

/// Fails as [`write()`] would, and changes nothing.
pub(super) async fn rehearse(call: &Call, org: &Slug, wanted: &CreateApplication) -> Result<(), ApiFailure> {
    check(wanted)?;
    call.rehearse(Draft::new(call, &call.state, org, wanted).finish(None)?).await
}

/// Creates only the new site of a request, and its new organisation.
pub(super) async fn create_site(
    call: &Call,
    org: &Slug,
    wanted: &CreateApplication,
) -> Result<SiteId, ApiFailure> {
    let edit = |state: &ClusterState| {
        let mut draft = Draft::new(call, state, org, wanted);
        draft.org()?;
        draft.site()?;
        Ok(draft.batch)
    };
    let changed = call.write(&Key::Org(org.clone()), edit).await?;
    let sites = changed
        .state
        .sites()
        .values()
        .filter(|site| site.org == *org && !call.state.sites().contains_key(&site.id));
    let newest = sites.filter(|site| Some(&site.name) == wanted.new_site.as_ref()).map(|site| site.id).max();
    newest.ok_or_else(|| ApiFailure::new(Code::NotFound, "the site was created, but no longer exists"))
}

pub(super) fn published<'a>(
    state: &'a ClusterState,
    org: &Slug,
    host: &HostName,
) -> Result<&'a Resource, ApiFailure> {
    let found = state.resource_at(host).filter(|resource| resource.org == *org);
    found
        .ok_or_else(|| ApiFailure::new(Code::NotFound, format!("{host} was published, but no longer exists")))
}

fn check(wanted: &CreateApplication) -> Result<(), ApiFailure> {
    let has_targets = wanted.target.is_some() || !wanted.targets.is_empty();
    let is_network = wanted.network.is_some();
    let (field, reason) = if wanted.public && (wanted.members || wanted.pin.is_some()) {
        ("public", "public contradicts members and a PIN: use one of them".to_owned())
    } else if wanted.public && wanted.resource_id.is_some() {
        (
            "public",
            "public applies only to a new application: change the access of this one instead".to_owned(),
        )
    } else if wanted.new_domain.is_some() && wanted.resource_id.is_some() {
        ("newDomain", "the application has a domain already: omit newDomain".to_owned())
    } else if wanted.new_site.is_some() && wanted.site_id.is_some() {
        ("newSite", "siteId and newSite exclude each other: use one of them".to_owned())
    } else if is_network && (has_targets || wanted.local_node_id.is_some()) {
        (
            "network",
            "a network needs a connector, and has no targets: omit target, targets and localNodeId"
                .to_owned(),
        )
    } else if is_network && (wanted.public || wanted.pin.is_some()) {
        ("network", "a network is only for people with an account: omit public and pin".to_owned())
    } else if !is_network && wanted.network_ports.len() + wanted.included_targets.len() > 0 {
        ("network", "missing field `network`: networkPorts and includedTargets need it".to_owned())
    } else if wanted.resource_id.is_none() && !has_targets && !is_network {
        ("target", "missing field `target`: a new application needs target or targets".to_owned())
    } else if wanted.targets.len() > TARGETS_MAX {
        ("targets", format!("too many targets: the limit is {TARGETS_MAX}"))
    } else if let Some(Err(reason)) = wanted.pin.as_deref().map(access::check_pin) {
        ("pin", reason.to_string())
    } else {
        return Ok(());
    };
    Err(ApiFailure::invalid(reason).field(field))
}

/// The batch for a request, while it is built.
struct Draft<'a> {
    call: &'a Call,
    view: View<'a>,
    org: &'a Slug,
    wanted: &'a CreateApplication,
    batch: Batch,
}

impl<'a> Draft<'a> {
    fn new(call: &'a Call, state: &'a ClusterState, org: &'a Slug, wanted: &'a CreateApplication) -> Self {
        Self { call, view: View { state, ..call.view() }, org, wanted, batch: Batch::default() }
    }

    fn org(&mut self) -> Result<(), ApiFailure> {
        if !self.wanted.new_org || self.view.state.orgs().contains_key(self.org) {
            return Ok(());
        }
        self.put(
            Key::Org(self.org.clone()),
            OrgSpec { name: self.org.to_string(), ..OrgSpec::default() }.into(),
        )
    }

    fn finish(mut self, pin: Option<Secret<String>>) -> Result<Batch, ApiFailure> {
        let wanted = self.wanted;
        let (id, mut resource) = self.resource()?;
        if resource.access.public && (wanted.members || pin.is_some()) {
            return Err(ApiFailure::new(
                Code::Conflict,
                format!("{} exists already, and is public", wanted.full_domain),
            )
            .remedy(Remedy::new(
                "protect it",
                format!("access set {} --pin", wanted.full_domain),
                Page::Access { resource: id },
            )));
        }
        resource.access.public |= wanted.public;
        resource.access.pin = pin.or(resource.access.pin);
        if wanted.members {
            resource.access.sign_in.get_or_insert_with(UsersSpec::default).members = true;
        }
        if let Some(addresses) = &wanted.network {
            resource.network = Some(Box::new(self.network(addresses, resource.network.as_deref())?));
        }
        if let Some(patch) = &wanted.settings {
            let mut patch = patch.to_json();
            // `public` also counts for the new ports that name no networks.
            let ports = patch.get_mut("ports").and_then(Value::as_object_mut).into_iter().flatten();
            for (name, port) in ports {
                let is_open = resource.ports.keys().any(|known| known.to_string() == *name);
                let names_audience =
                    ["allow", "admitSeconds", PortSpec::PUBLIC].iter().any(|field| port.get(field).is_some());
                if wanted.public && port.is_object() && !is_open && !names_audience {
                    port[PortSpec::PUBLIC] = true.into();
                }
            }
            self.call.patch_spec(&mut resource, &patch)?;
        }
        // A target that is published together with its port must not also get the clients of later ports.
        let ports = resource.ports.keys().chain(resource.private_ports.keys());
        let only_port = match (&wanted.target, &ports.collect::<Vec<_>>()[..]) {
            (Some(new), [only])
                if wanted.resource_id.is_none() && new.method == Some(only.0.target_method()) =>
            {
                only.0.number()
            }
            _ => None,
        };
        self.put(Key::Resource(id), resource.into())?;
        self.org()?;
        if let Some(new) = &wanted.target {
            let (key, mut usual) = self.new_target(id, self.view.site(new.site_id)?.id);
            usual.public_port = only_port;
            self.put(key, target::created(usual, new)?)?;
        }
        let needs_site =
            !wanted.targets.is_empty() || wanted.new_site.is_some() || wanted.local_node_id.is_some();
        if needs_site && wanted.network.is_none() {
            let site = self.site()?;
            wanted.targets.iter().try_for_each(|target| self.put_target(id, site, target))?;
        }
        for target in &wanted.delete_targets {
            self.batch.delete(self.view.state, self.known_target(id, *target)?.0);
        }
        Ok(self.batch)
    }

    fn put(&mut self, key: Key, mut spec: Spec) -> Result<(), ApiFailure> {
        spec.prepare(&key, self.view.state.spec(&key))?;
        self.batch.put(self.view.state, key, &spec);
        Ok(())
    }

    /// Returns the existing resource, or a new one to which nobody has access.
    fn resource(&mut self) -> Result<(ResourceId, ResourceSpec), ApiFailure> {
        let org = self.org;
        let host = &self.wanted.full_domain;
        if let Some(id) = self.wanted.resource_id {
            let known = self
                .view
                .state
                .resource_spec(id)
                .filter(|spec| spec.org_id == *org && spec.full_domain == *host);
            return Ok((id, known.ok_or_else(|| ApiFailure::missing(&Key::Resource(id)))?.clone()));
        }
        let domain = match &self.wanted.new_domain {
            Some(name) => {
                let id = DomainId(self.batch.new_id());
                self.put(Key::Domain(id), DomainSpec::new(org.clone(), name.clone()).into()).map(|()| id)?
            }
            None => resource::domain_and_host(self.view, org, Some(host.clone()), None, None)?.0,
        };
        Ok((ResourceId(self.batch.new_id()), ResourceSpec::new(org.clone(), domain, host.clone())))
    }

    /// Returns the network in the request. Without a site, it stays in that of `before`.
    fn network(&mut self, addresses: &str, before: Option<&NetworkSpec>) -> Result<NetworkSpec, ApiFailure> {
        let wanted = self.wanted;
        let site_id = match before.filter(|_| wanted.site_id.is_none() && wanted.new_site.is_none()) {
            Some(known) => known.site_id,
            None => self.site()?,
        };
        network::check_connector(self.view.state, site_id, before)?;
        Ok(NetworkSpec {
            site_id,
            addresses: network::parse_addresses(addresses, "network")?,
            ports: network::parse_ports(&wanted.network_ports, "networkPorts")?,
            included_targets: network::parse_targets(&wanted.included_targets)?,
        })
    }

    fn site(&mut self) -> Result<SiteId, ApiFailure> {
        let (id, mut site) = match (&self.wanted.new_site, self.wanted.site_id) {
            (Some(name), _) => {
                // Nobody gets this secret: the connector exchanges an invitation for other credentials.
                let Credential { id, secret } = Generated::random().into();
                let usual = SiteSpec::new(self.org.clone(), name.clone(), id);
                (
                    SiteId(self.batch.new_id()),
                    SiteSpec { connector_secret: Some(Secret(secret.digest())), ..usual },
                )
            }
            (None, Some(id)) => {
                let known = self.view.state.site_spec(self.view.site(id)?.id);
                (id, known.ok_or_else(|| ApiFailure::missing(&Key::Site(id)))?.clone())
            }
            (None, None) => {
                return Err(ApiFailure::invalid("missing site: set siteId or newSite").field("siteId"));
            }
        };
        if let Some(node) = self.wanted.local_node_id {
            self.call.require_administrator()?;
            site.local = Some([node].into());
        }
        self.put(Key::Site(id), site.into()).map(|()| id)
    }

    fn put_target(
        &mut self,
        resource: ResourceId,
        site_id: SiteId,
        wanted: &ApplicationTarget,
    ) -> Result<(), ApiFailure> {
        let (key, before) = match wanted.target_id {
            Some(id) => self.known_target(resource, id)?,
            None => self.new_target(resource, site_id),
        };
        let mut patch = wanted.settings.to_json();
        // An address that replaces another one is a new target for the operator.
        let is_replaced = site_id != before.site_id
            || patch.get("ip").is_some_and(|ip| *ip != before.ip)
            || patch.get("port").is_some_and(|port| *port != before.port);
        if is_replaced && patch["method"] == "https" && patch.get("tlsVerify").is_none() {
            patch["tlsVerify"] = true.into();
        }
        self.put(key, self.call.patched(&TargetSpec { site_id, ..before }.into(), &patch)?)
    }

    fn new_target(&mut self, resource: ResourceId, site: SiteId) -> (Key, TargetSpec) {
        let mut usual = TargetSpec::new(resource, site, String::new(), 0);
        pangolin::inherit_names(self.view.state, &mut usual);
        (Key::Target(TargetId(self.batch.new_id())), usual)
    }

    fn known_target(&self, resource: ResourceId, id: TargetId) -> Result<(Key, TargetSpec), ApiFailure> {
        let known = self.view.state.target_spec(id).filter(|spec| spec.resource_id == resource);
        Ok((Key::Target(id), known.ok_or_else(|| ApiFailure::missing(&Key::Target(id)))?.clone()))
    }
}
