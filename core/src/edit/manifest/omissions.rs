//! Names what an export leaves out. Every kind and every setting is named, unless documents can contain it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{
    export::has_roles,
    fields::{BY_POSITION, derived_from, file_name},
    inventory::{Inventory, manifest_of},
};
use crate::{
    access::principal::Principal,
    model::{Key, Kind, OfKind as _, ResourceSpec, RoleSpec, Spec, certificates::Source},
    state::ClusterState,
    values::{CollectMap, Slug, counted},
};

/// Fields that no operator has set, so none needs to set them again.
const MAINTAINED_BY_CLUSTER: [&str; 4] =
    ["defaultsLevel", "sentValues", "blueprintWarnings", "blueprintRefusals"];

/// Returns warnings about everything that the [export](super::export()) of an organisation or a manifest does not contain, as far
/// as the caller can read it.
#[must_use]
pub fn omissions(
    state: &ClusterState,
    org: &Slug,
    manifest: Option<&Slug>,
    principal: &Principal,
) -> Vec<String> {
    let inventory = Inventory::of(state, org);
    let is_selected = |spec: &Spec| manifest.is_none_or(|name| manifest_of(spec) == Some(name));
    let exported: BTreeMap<&Key, bool> =
        inventory.objects.iter().map(|(key, spec)| (*key, is_selected(spec))).collect_map();
    let is_exported = |key: &Key| exported.get(key) == Some(&true);
    let mut own = Omitted { has_org_rules: manifest.is_none(), ..Omitted::default() };
    let mut of_cluster = Omitted::default();
    let mut secrets = 0;
    let mut clients = 0;
    let mut headers = 0;
    for (key, spec) in state.specs() {
        let is_in_file = match spec {
            Spec::Target(target) => is_exported(&Key::Resource(target.resource_id)),
            // Other manifests, or the files of other organisations, contain them.
            Spec::Domain(_) | Spec::RecordSet(_) | Spec::Site(_) | Spec::Resource(_) => is_exported(key),
            // They are counted below, also at earlier feature levels.
            Spec::Restriction(_) => false,
            // `apply` creates it with the organisation.
            Spec::Role(role) if role.administrators && role.name == RoleSpec::ADMINISTRATORS => false,
            // The document has all its settings.
            Spec::Role(_) if has_roles(state) && is_exported(key) => false,
            _ => {
                let is_member = matches!(spec, Spec::User(user) if user.memberships.contains_key(org));
                own.count("member", usize::from(is_member));
                match state.owner(key) {
                    Some(owner) if owner == org => own.add(key, spec),
                    None if principal.can_read_cluster() => of_cluster.add(key, spec),
                    _ => {}
                }
                false
            }
        };
        if is_in_file {
            let mut settings = spec.without_defaults();
            own.add_settings(key.kind(), &settings, |name| {
                derived_from(key.kind(), name) == Some("") && !BY_POSITION.contains(&name)
            });
            clients += usize::from(settings.pointer_mut("/access/oidc/secret").map(Value::take).is_some());
            headers +=
                ResourceSpec::of(spec).map_or(0, |resource| super::headers::credentials(resource).count());
            let mut hidden = settings.clone();
            key.kind().shape().hide_secrets(&mut hidden);
            secrets += usize::from(hidden != settings);
        }
    }
    // These have no settings.
    let imported = state.issuance().sources.iter().filter(|(_, source)| **source == Source::Imported);
    let names = imported.filter_map(|(id, _)| state.certificates().get(id)).map(|known| &known.names);
    own.count(
        "imported certificate",
        names.filter(|all| all.iter().any(|name| state.name_service.owner_of(name) == Some(org))).count(),
    );
    for key in state.accesses().keys.values().filter(|key| is_exported(&Key::Resource(key.resource))) {
        own.count(if key.kind.is_token() { "access token" } else { "share link" }, 1);
    }
    own.count("restriction", state.restricted_names(org).count());
    own.count(
        "provisioning key",
        state.tunnels().provisioning_keys.values().filter(|key| key.org == *org).count(),
    );
    let secrets = (secrets > 0).then(|| {
        format!("not exported: the PINs, passwords and connector secrets of {}", counted(secrets, "object"))
    });
    let clients = (clients > 0).then(|| {
        format!(
            "not exported: the secrets of {}. To create one on a new cluster, run `pangolinctl access oidc NAME \
             --new-secret`",
            counted(clients, "OpenID Connect client")
        )
    });
    let headers = (headers > 0).then(|| {
        format!("not exported: the values of {}, which might be credentials", counted(headers, "header"))
    });
    let texts = [own.text(&format!("org {org}")), of_cluster.text("the cluster"), secrets, headers, clients];
    texts.into_iter().flatten().collect()
}

/// What is left out of one owner.
#[derive(Default)]
struct Omitted {
    /// The names of settings, by the kind of their object.
    settings: BTreeMap<Kind, BTreeSet<String>>,
    /// The number of whole objects, by their noun.
    objects: BTreeMap<&'static str, usize>,
    /// Whether the document has the rules of the organisation.
    has_org_rules: bool,
}

impl Omitted {
    fn count(&mut self, noun: &'static str, count: usize) {
        if count > 0 {
            *self.objects.entry(noun).or_default() += count;
        }
    }

    /// Adds an object of a kind that documents don't have.
    fn add(&mut self, key: &Key, spec: &Spec) {
        match (key, spec) {
            // These also exist in a new cluster, but with the defaults.
            (Key::Org(id), Spec::Org(org)) => {
                let has_rules = self.has_org_rules;
                self.add_settings(Kind::Org, &spec.without_defaults(), |name| match name {
                    "name" => org.name != id.as_str(),
                    "rules" => !has_rules,
                    _ => true,
                });
            }
            (Key::Cluster | Key::Node(_) | Key::Zone(_), _) => {
                self.add_settings(key.kind(), &spec.without_defaults(), |_| true)
            }
            _ => self.count(key.kind().as_str(), 1),
        }
    }

    fn add_settings(&mut self, kind: Kind, settings: &Value, is_omitted: impl Fn(&str) -> bool) {
        for name in settings
            .as_object()
            .into_iter()
            .flat_map(|fields| fields.keys())
            .filter(|name| !MAINTAINED_BY_CLUSTER.contains(&name.as_str()) && is_omitted(name))
        {
            self.settings.entry(kind).or_default().insert(file_name(name, kind.shape()));
        }
    }

    fn text(self, owner: &str) -> Option<String> {
        let settings = self.settings.into_iter();
        let settings = settings.map(|(kind, names)| {
            format!("{} settings ({})", kind.as_str(), Vec::from_iter(names).join(", "))
        });
        let parts: Vec<String> =
            settings.chain(self.objects.into_iter().map(|(noun, count)| counted(count, noun))).collect();
        (!parts.is_empty()).then(|| format!("not exported from {owner}: {}", parts.join(", ")))
    }
}
