//! The part of the state to which a caller has access. For all other objects, the response is the same as if they did
//! not exist.

use pangolin_core::{
    ClusterState, DomainId, Object, Refusal, ResourceId, RoleId, SiteId, Slug, TargetId, UserId,
    access::principal::Principal,
    model::{
        Key, ZoneSpec,
        access::AccessKey,
        cluster::tunnels::ProvisioningKey,
        record::{ApiKey, Domain, KeyScope, Org, Resource, Role, Site, Target, User},
    },
    state::{rights::Right, zones::apexes},
};
use pangolin_wire::{Code, SettingsOf};

use crate::failure::ApiFailure;

/// A state with the access rights of a caller.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) state: &'a ClusterState,
    pub(crate) principal: &'a Principal,
}

impl<'a> View<'a> {
    /// Whether the caller has access to objects of this organisation.
    pub(crate) fn can_access(&self, org: &Slug) -> bool {
        self.principal.can_read(org)
    }

    /// Whether the caller can change an object. Only then it can read the confidential settings of the object.
    pub(crate) fn can_change(&self, key: &Key) -> bool {
        self.principal.rights.within(self.state.owner(key)) == Some(Right::Administer)
    }

    /// The settings of an object to which the caller has access, without those that it must not read.
    pub(crate) fn settings<T>(&self, key: &Key) -> Result<SettingsOf<T>, ApiFailure> {
        // A zone with default settings is not stored.
        let is_zone = matches!(key, Key::Zone(zone) if apexes(self.state).contains(&zone));
        let spec = self.state.spec(key).cloned().or_else(|| is_zone.then(|| ZoneSpec::default().into()));
        let mut settings = spec.ok_or_else(|| ApiFailure::missing(key))?.without_secrets();
        if !self.can_change(key) {
            key.kind().shape().hide_confidential(&mut settings);
        }
        Ok(SettingsOf::new(settings))
    }

    /// Whether the caller has access to keys with this scope. Nobody can create keys with more rights than their own.
    pub(crate) fn can_access_scope(&self, scope: &KeyScope) -> bool {
        match scope {
            KeyScope::Cluster => self.principal.can_read_cluster(),
            KeyScope::Org(org) => self.can_access(org),
        }
    }

    /// Returns the text for an object in a message, such as `site home`. It has an ID instead of the name if the object does not
    /// exist, or if the caller has no access to it.
    pub(crate) fn name(&self, key: &Key) -> String {
        self.name_of(key).map_or_else(|| key.to_string(), |name| format!("{} {name}", key.kind().as_str()))
    }

    fn name_of(&self, key: &Key) -> Option<String> {
        let host = |id| Some(self.resource(id).ok()?.host.to_string());
        let has_access = match *key {
            Key::Resource(id) => return host(id),
            Key::Target(id) => {
                let host = host(self.target(id).ok()?.resource)?;
                return Some(format!("{} of {host}", self.state.name_of(key)?));
            }
            Key::Site(id) => self.site(id).is_ok(),
            Key::Domain(id) => self.domain(id).is_ok(),
            Key::Role(id) => self.role(id).is_ok(),
            Key::User(_) | Key::Node(_) => self.principal.can_read_cluster(),
            _ => false,
        };
        self.state.name_of(key).filter(|_| has_access)
    }

    /// Returns the error for a refusal, with the names of its objects.
    pub(crate) fn refused(&self, refusal: &Refusal) -> ApiFailure {
        ApiFailure::of_refusal(refusal, |key| match key {
            Key::Resource(id) if self.state.resources().contains_key(id) && self.resource(*id).is_err() => {
                "a resource of another organisation".to_owned()
            }
            _ => self.name(key),
        })
    }

    fn check_access<T>(
        &self,
        found: Option<&'a T>,
        org: impl FnOnce(&'a T) -> &'a Slug,
        object: impl FnOnce() -> Object,
    ) -> Result<&'a T, ApiFailure> {
        found.filter(|found| self.can_access(org(found))).ok_or_else(|| ApiFailure::not_found(&object()))
    }

    pub(crate) fn org(&self, id: &Slug) -> Result<&'a Org, ApiFailure> {
        self.check_access(self.state.orgs().get(id), |org| &org.id, || Object::Org(id.clone()))
    }

    pub(crate) fn role(&self, id: RoleId) -> Result<&'a Role, ApiFailure> {
        self.check_access(self.state.roles().get(&id), |role| &role.org, || Object::Role(id))
    }

    pub(crate) fn site(&self, id: SiteId) -> Result<&'a Site, ApiFailure> {
        self.check_access(self.state.sites().get(&id), |site| &site.org, || Object::Site(id))
    }

    pub(crate) fn domain(&self, id: DomainId) -> Result<&'a Domain, ApiFailure> {
        self.check_access(self.state.domains().get(&id), |domain| &domain.org, || Object::Domain(id))
    }

    pub(crate) fn resource(&self, id: ResourceId) -> Result<&'a Resource, ApiFailure> {
        self.check_access(self.state.resources().get(&id), |resource| &resource.org, || Object::Resource(id))
    }

    pub(crate) fn target(&self, id: TargetId) -> Result<&'a Target, ApiFailure> {
        let target = self.state.targets().get(&id);
        let seen = target.filter(|target| self.resource(target.resource).is_ok());
        seen.ok_or_else(|| ApiFailure::not_found(&Object::Target(id)))
    }

    /// Users belong to the cluster, so they need rights for it.
    pub(crate) fn user(&self, id: UserId) -> Result<&'a User, ApiFailure> {
        let user = self.state.users().get(&id).filter(|_| self.principal.can_read_cluster());
        user.ok_or_else(|| ApiFailure::not_found(&Object::User(id)))
    }

    pub(crate) fn api_key(&self, id: &str) -> Result<&'a ApiKey, ApiFailure> {
        let key = self.state.api_keys().get(id).filter(|key| self.can_access_scope(&key.scope));
        key.ok_or_else(|| ApiFailure::not_found(&Object::ApiKey(id.to_owned())))
    }

    /// A share link or access token.
    pub(crate) fn access_key(&self, id: &str) -> Result<&'a AccessKey, ApiFailure> {
        let key = self.state.accesses().keys.get(id).filter(|key| self.resource(key.resource).is_ok());
        let missing = || format!("there is no share link or access token {id}");
        key.ok_or_else(|| ApiFailure::new(Code::NotFound, missing()))
    }

    pub(crate) fn provisioning_key(&self, id: &str) -> Result<&'a ProvisioningKey, ApiFailure> {
        let object = || Object::ProvisioningKey(id.to_owned());
        self.check_access(self.state.tunnels().provisioning_keys.get(id), |key| &key.org, object)
    }
}
