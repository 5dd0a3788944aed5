//! Turns a plan into the request that names each change.

use pangolin_core::{
    ClusterState, HostName,
    model::{NetworkSpec, PortName, PortSpec},
};
use pangolin_wire::{Address, ApplicationTarget, CreateApplication, PublicPorts, SettingsChange};
use serde_json::{Value, json};

use super::{
    find::{Plan, Planned},
    targets::{Step, address_of},
    wanted::Wanted,
};

impl Plan<'_> {
    pub(super) fn request(&self, state: &ClusterState, wanted: &Wanted<'_>) -> CreateApplication {
        let body = wanted.body;
        // Someone has closed an application that is published already, and to which nobody has access.
        let is_repeated = self.resource.is_some_and(|(id, _)| state.has_web_target(id))
            && body.pin.is_none()
            && !body.private
            && body.admit_seconds.is_none();
        let protects = !is_repeated
            && (wanted.ports.is_none() || body.private || body.admit_seconds.is_some())
            && !body.public
            && !wanted.keeps_access()
            && !self.is_protected(state, body.pin.is_some());
        let network = self.resource.and_then(|(_, known)| known.network.as_deref());
        let settings = self.settings(wanted);
        CreateApplication {
            full_domain: wanted.host.clone(),
            target: None,
            public: body.public && self.resource.is_none(),
            members: protects && body.pin.is_none(),
            pin: body.pin.clone().filter(|_| protects),
            resource_id: self.resource.map(|(id, _)| id),
            settings: (settings != json!({})).then(|| SettingsChange::new(settings)),
            new_org: self.is_new_org,
            new_domain: self.new_domain.clone(),
            site_id: self.site_id(),
            new_site: if let Planned::New(name) = &self.site { Some(name.clone()) } else { None },
            local_node_id: None,
            targets: self.steps.iter().filter_map(|step| self.target(wanted, step)).collect(),
            delete_targets: self.steps.iter().flat_map(|step| step.obsolete.clone()).collect(),
            network: body.network.clone(),
            network_ports: body.network_ports.clone().unwrap_or_else(|| {
                network.iter().flat_map(|known| &known.ports).map(ToString::to_string).collect()
            }),
            included_targets: body
                .included_targets
                .clone()
                .unwrap_or_else(|| self.kept_targets(wanted, network)),
        }
    }

    /// Returns the included targets of a network that its new addresses still contain. In another site, they are other hosts.
    fn kept_targets(&self, wanted: &Wanted<'_>, network: Option<&NetworkSpec>) -> Vec<String> {
        let addresses = wanted.body.network.as_deref();
        let addresses =
            addresses.and_then(|text| crate::routes::network::parse_addresses(text, "network").ok());
        let known = network.filter(|known| Some(known.site_id) == self.site_id());
        let targets = known.iter().flat_map(|known| &known.included_targets);
        targets
            .filter(|target| addresses.is_some_and(|new| new.contains(target.ip())))
            .map(ToString::to_string)
            .collect()
    }

    /// Returns the changes of the resource's settings.
    fn settings(&self, wanted: &Wanted<'_>) -> Value {
        let body = wanted.body;
        let mut settings = json!({});
        let named = [
            ("allow", (!body.allow.is_empty()).then(|| json!(body.allow))),
            ("proxyProtocol", wanted.proxy_protocol.map(|version| json!(version))),
            ("admitSeconds", body.admit_seconds.map(Value::from)),
        ];
        let rules = Value::from_iter(named.into_iter().filter_map(|(name, value)| Some((name, value?))));
        if let Some(ports) =
            wanted.ports.filter(|ports| rules != json!({}) || self.has_closed(wanted, *ports))
        {
            let port = |kind| {
                let mut rules = rules.clone();
                // An open port keeps its networks.
                if body.public
                    && self.resource.is_none_or(|(_, known)| !known.ports.contains_key(&PortName(kind)))
                {
                    rules[PortSpec::PUBLIC] = true.into();
                }
                (kind.to_string(), rules)
            };
            settings[if body.private { "privatePorts" } else { "ports" }] =
                Value::from_iter(ports.kinds().map(port));
        }
        if body.private && wanted.ports.is_none() && wanted.to.is_some() {
            settings["access"] = json!({ "vpn": "only" });
        }
        if self.new_aliases(wanted).next().is_some() {
            let known = self.resource.iter().flat_map(|(_, known)| &known.aliases);
            settings["aliases"] = json!(Vec::from_iter(known.chain(&body.aliases)));
        }
        if let Some(name) = &body.name {
            settings["name"] = json!(name);
        }
        settings
    }

    /// Returns the aliases that the resource does not have yet.
    pub(super) fn new_aliases<'a>(&'a self, wanted: &'a Wanted<'_>) -> impl Iterator<Item = &'a HostName> {
        let is_known = move |alias| self.resource.is_some_and(|(_, known)| known.aliases.contains(alias));
        wanted.body.aliases.iter().filter(move |alias| *alias != wanted.host && !is_known(*alias))
    }

    /// Returns whether one of the ports is not open yet.
    pub(super) fn has_closed(&self, wanted: &Wanted<'_>, ports: PublicPorts) -> bool {
        self.resource.is_none_or(|(_, known)| {
            let open = if wanted.body.private { &known.private_ports } else { &known.ports };
            ports.kinds().any(|kind| !open.contains_key(&PortName(kind)))
        })
    }

    /// Returns the new target of a step, or the change of the existing one if it differs.
    pub(super) fn target(&self, wanted: &Wanted<'_>, step: &Step<'_>) -> Option<ApplicationTarget> {
        let mut settings = wanted.target_settings.clone();
        match step.existing {
            Some((_, known)) => {
                if settings.get("hostHeader") == Some(&json!(known.host_header)) {
                    settings.as_object_mut()?.remove("hostHeader");
                }
                if Some(known.site_id) == self.site_id()
                    && address_of(known) == step.to
                    && settings == json!({})
                {
                    return None;
                }
            }
            None => {
                settings["publicPort"] = step.public_port.into();
                if let Some(path) = wanted.path {
                    settings["path"] = path.into();
                }
            }
        }
        let Address { method, host, port } = &step.to;
        (settings["method"], settings["ip"], settings["port"]) = (json!(method), json!(host), json!(port));
        Some(ApplicationTarget {
            target_id: step.existing.map(|(id, _)| id),
            settings: SettingsChange::new(settings),
        })
    }

    /// Returns whether an existing resource has access settings that must stay.
    fn is_protected(&self, state: &ClusterState, adds_pin: bool) -> bool {
        let Some((id, known)) = self.resource else { return false };
        let access = &known.access;
        // The users of a public resource only get its tokens.
        let has_users = access.sign_in.is_some() && !access.public;
        let has_method =
            access.pin.is_some() || access.password.is_some() || has_users || !access.basic.is_empty();
        if has_method || adds_pin {
            return has_method;
        }
        // The request does not name the members, so they must not get access to a resource that is meant for others.
        !access.guests.is_empty() || state.accesses().keys.values().any(|key| key.resource == id)
    }
}

pub(super) fn has_changes(request: &CreateApplication) -> bool {
    let CreateApplication { members, pin, settings, local_node_id, targets, delete_targets, network, .. } =
        request;
    *members
        || pin.is_some()
        || settings.is_some()
        || local_node_id.is_some()
        || network.is_some()
        || targets.len() + delete_targets.len() > 0
}
