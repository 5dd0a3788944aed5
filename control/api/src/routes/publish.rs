//! Publishes a name with one batch, so that an error leaves nothing behind, and one `undo` reverts it.

use pangolin_core::{
    ClusterState, DomainId, ResourceId, SiteId, Slug, TargetId,
    model::{
        Batch, DomainSpec, Key, NetworkSpec, OrgSpec, ResourceSpec, Secret, SiteSpec, Spec, TargetSpec,
        UsersSpec,
        problems::{Page, Remedy},
    },
};
use pangolin_wire::{ApplicationTarget, Code, CreateApplication, endpoints::PutApplication};

use super::{
    access, access_warnings::unprotected_ports, credentials::Credential, network, pangolin, resource, target,
};
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    view::View,
    warning::{self},
};

/// Most targets that one request creates or changes. This is the longest range of ports in `pangolinctl publish`.
const TARGETS_MAX: usize = 100;

pub(super) async fn publish(call: CallTo<PutApplication>) -> Reply<PutApplication> {
    let PutApplication(org) = call.path();
    let wanted = call.body()?;
    if !wanted.new_org {
        call.view().org(&org)?;
    }
    check(&wanted)?;

    let pin = match &wanted.pin {
        Some(pin) => Some(Secret(access::hash(&org, pin).await?)),
        None => None,
    };
    let edit = |state: &ClusterState| {
        let view = View { state, ..call.view() };
        Publication { call: &call, view, org: &org, wanted: &wanted, batch: Batch::default() }
            .finish(pin.clone())
    };
    let changed = call.propose_from_latest(&Key::Org(org.clone()), edit).await?;
    let host = &wanted.full_domain;
    let found = changed.state.resource_at(host).filter(|resource| resource.org == org);
    let found = found.ok_or_else(|| {
        ApiFailure::new(Code::NotFound, format!("{host} was published, but no longer exists"))
    })?;
    let done = if wanted.resource_id.is_some() {
        "updated".to_owned()
    } else {
        format!("created with id {}", found.id)
    };
    let response = ApiResponse::new(
        changed.revision,
        format!("resource {host} {done}"),
        resource::render(&changed.state, found),
    );
    let warnings = match (&wanted.settings, pin) {
        (Some(_), _) => warning::plain(unprotected_ports(&changed.state, found, |port| {
            call.state.port_spec(found.id, port) != changed.state.port_spec(found.id, port)
        }))
        .collect(),
        (None, Some(_)) => access::warnings(&changed.state, found),
        (None, None) => Vec::new(),
    };
    let records = wanted.new_domain.as_ref().and_then(|name| super::domain::known_records(&call.state, name));
    Ok(response
        .with_warnings(warnings.into_iter().chain(records).chain(network::warnings(&changed.state, found))))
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
struct Publication<'a> {
    call: &'a Call,
    view: View<'a>,
    org: &'a Slug,
    wanted: &'a CreateApplication,
    batch: Batch,
}

impl Publication<'_> {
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
            resource.network = Some(self.network(addresses, resource.network.as_ref())?);
        }
        wanted.settings.iter().try_for_each(|patch| self.call.patch_spec(&mut resource, &patch.to_json()))?;
        self.put(Key::Resource(id), resource.into())?;
        if wanted.new_org && !self.view.state.orgs().contains_key(self.org) {
            self.put(
                Key::Org(self.org.clone()),
                OrgSpec { name: self.org.to_string(), ..OrgSpec::default() }.into(),
            )?;
        }
        if let Some(new) = &wanted.target {
            let (key, usual) = self.new_target(id, self.view.site(new.site_id)?.id);
            self.put(key, target::merged(&usual.into(), new)?)?;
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
                let Credential { id, secret } = Credential::given_or_new(None, None, "newSite")?;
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
        self.put(
            key,
            self.call.patched(&TargetSpec { site_id, ..before }.into(), &wanted.settings.to_json())?,
        )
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
