//! Sends the request of `publish`. Nodes of 0.3 and 0.4 need one for each object: if one is refused, the others are reverted.

use pangolin_core::{
    DomainId, ResourceId, SiteId, Slug, TargetId,
    model::{ResourceSpec, TargetSpec},
};
use pangolin_wire::{
    AccessMode, ClientResponse, CreateApplication, CreateDomain, CreateOrg, CreateResource, CreateSite,
    Resource, ResourceAccess, SetAccess, SetLocal, SetSignIn, SettingsChange, Site,
    endpoints::{
        DeleteDomain, DeleteOrg, DeleteResource, DeleteSite, DeleteTarget, Endpoint, GetResource,
        GetResourceSettings, GetSite, GetTargetSettings, PostAccess, PostResourceSettings, PostSiteLocal,
        PostTargetSettings, PutApplication, PutDomain, PutOrg, PutResource, PutSite, PutTarget,
    },
    random_id, random_secret,
};
use serde_json::{Value, json};

use super::{Wanted, create::allow_here};
use crate::{failure::Failure, session::Session, target::creation};

/// The request that reverts a change.
enum Undo {
    DeleteOrg(Slug),
    DeleteDomain(DomainId),
    DeleteSite(SiteId),
    DeleteResource(ResourceId),
    DeleteTarget(TargetId),
    SetLocal(SiteId, SetLocal),
    SetResource(ResourceId, SettingsChange<ResourceSpec>),
    SetTarget(TargetId, SettingsChange<TargetSpec>),
}

impl Undo {
    async fn send(&self, session: &Session) -> Result<ClientResponse, Failure> {
        match self {
            Self::DeleteOrg(id) => session.call(DeleteOrg(id.clone())).await,
            Self::DeleteDomain(id) => session.call(DeleteDomain(*id)).await,
            Self::DeleteSite(id) => session.call(DeleteSite(*id)).await,
            Self::DeleteResource(id) => session.call(DeleteResource(*id)).await,
            Self::DeleteTarget(id) => session.call(DeleteTarget(*id)).await,
            Self::SetLocal(id, request) => session.send(PostSiteLocal(*id), request).await,
            Self::SetResource(id, request) => session.send(PostResourceSettings(*id), request).await,
            Self::SetTarget(id, request) => session.send(PostTargetSettings(*id), request).await,
        }
    }
}

pub(super) async fn send(
    session: &Session,
    wanted: &Wanted<'_>,
    org: &Slug,
    request: &CreateApplication,
) -> Result<Resource, Failure> {
    let mut changes = Changes { session, log: Vec::new() };
    match Box::pin(changes.publish(wanted, org, request.clone())).await {
        Ok(resource) => Ok(resource),
        Err(failure) => Err(changes.revert(failure).await),
    }
}

/// The changes so far.
struct Changes<'a> {
    session: &'a Session,
    /// The description of each change, and how to revert it.
    log: Vec<(String, Undo)>,
}

impl Changes<'_> {
    async fn send<E: Endpoint<Query: Default>>(
        &mut self,
        endpoint: E,
        request: &E::Body,
        undo: impl FnOnce(&E::Response) -> Undo,
    ) -> Result<E::Response, Failure> {
        let answer = self.session.send(endpoint, request).await?;
        let result = self.session.parse(&answer)?;
        self.log.push((answer.message, undo(&result)));
        Ok(result)
    }

    async fn publish(
        &mut self,
        wanted: &Wanted<'_>,
        org: &Slug,
        mut request: CreateApplication,
    ) -> Result<Resource, Failure> {
        // The host must limit a site to the service before the site has a target.
        if wanted.here.is_some() {
            let site_id = self.create_site(org, &mut request).await?;
            allow_here(self.session, wanted, site_id).await?;
        }
        let is_earlier_version = |failure: &Failure| {
            crate::legacy::names_unknown_field(failure.message())
                || (request.new_org && failure.is("not_found"))
        };
        let answer = match self.session.send(PutApplication(org.clone()), &request).await {
            // The change and its deadline must be one request.
            Err(failure) if self.session.revert_after().is_some() => return Err(failure),
            Err(failure) if is_earlier_version(&failure) && wanted.private => {
                return Err(Failure::usage(
                    "--private needs version 0.5 on all nodes: see `pangolinctl upgrade status`",
                ));
            }
            Err(failure) if is_earlier_version(&failure) && !wanted.aliases.is_empty() => {
                return Err(Failure::usage(
                    "--alias needs version 0.6 on all nodes: see `pangolinctl upgrade status`",
                ));
            }
            Err(failure) if is_earlier_version(&failure) => {
                let id = self.publish_in_steps(wanted, org, request).await?;
                self.session.call(GetResource(id)).await?
            }
            answer => answer?,
        };
        self.session.parse(&answer)
    }

    async fn publish_in_steps(
        &mut self,
        wanted: &Wanted<'_>,
        org: &Slug,
        mut request: CreateApplication,
    ) -> Result<ResourceId, Failure> {
        let session = self.session;
        let site = self.create_site(org, &mut request).await?;
        if let Some(new) = request.new_domain.clone().map(|base_domain| CreateDomain { base_domain }) {
            self.send(PutDomain(org.clone()), &new, |new| Undo::DeleteDomain(new.domain_id)).await?;
        }
        if let Some(node) = request.local_node_id {
            let nodes = session.parse::<Site>(&session.call(GetSite(site)).await?)?.local;
            let undo = Undo::SetLocal(site, SetLocal { nodes });
            self.send(PostSiteLocal(site), &SetLocal { nodes: Some(vec![node]) }, |_| undo).await?;
        }
        let id = match request.resource_id {
            Some(id) => self.restrict(wanted, id).await.map(|()| id)?,
            None => {
                let full_domain = Some(wanted.host.clone());
                let access = (!request.public).then_some(AccessMode::Protected);
                let new = CreateResource { full_domain, access, ..CreateResource::default() };
                self.send(PutResource(org.clone()), &new, |new| Undo::DeleteResource(new.resource_id))
                    .await?
                    .resource_id
            }
        };
        for target in &request.targets {
            let mut settings = target.settings.to_json();
            settings["siteId"] = site.0.into();
            if let Some(known) = target.target_id {
                let undo = Undo::SetTarget(
                    known,
                    session.parse_exact(&session.call(GetTargetSettings(known)).await?)?,
                );
                self.send(PostTargetSettings(known), &SettingsChange::new(settings), |_| undo).await?;
            } else {
                self.send(PutTarget(id), &creation(settings)?, |new| Undo::DeleteTarget(new.target_id))
                    .await?;
            }
        }
        // This gives visitors access, and is the last step that can be refused.
        if let Some(ports) = &request.settings {
            session.send(PostResourceSettings(id), ports).await?;
        } else if request.members || request.pin.is_some() {
            let sign_in = request.members.then(|| Some(SetSignIn { members: true, ..SetSignIn::default() }));
            let access = SetAccess { sign_in, pin: request.pin.clone().map(Some), ..SetAccess::default() };
            session.warn(
                &session.parse::<ResourceAccess>(&session.send(PostAccess(id), &access).await?)?.warnings,
            );
        }
        // Deletions can't be reverted, so they come last.
        self.log.clear();
        for target in request.delete_targets {
            let deleted = session.call(DeleteTarget(target)).await;
            deleted
                .map_err(|failure| failure.and_hint("The new address is published: repeat the command."))?;
        }
        Ok(id)
    }

    /// Creates the organisation and the site if they are new, and lets the request refer to them.
    async fn create_site(&mut self, org: &Slug, request: &mut CreateApplication) -> Result<SiteId, Failure> {
        if std::mem::take(&mut request.new_org) {
            self.send(PutOrg, &CreateOrg { org_id: org.clone(), name: None }, |_| {
                Undo::DeleteOrg(org.clone())
            })
            .await?;
        }
        if let Some(name) = request.new_site.take() {
            let new = CreateSite {
                name,
                newt_id: Some(random_id()),
                secret: Some(random_secret()),
                ..CreateSite::default()
            };
            let created =
                self.send(PutSite(org.clone()), &new, |new| Undo::DeleteSite(new.site.site_id)).await?;
            request.site_id = Some(created.site.site_id);
        }
        request.site_id.ok_or_else(|| Failure::usage("missing site: use --site"))
    }

    /// Applies `--allow` to the ports that are open already, so that no other client reaches their new targets.
    async fn restrict(&mut self, wanted: &Wanted<'_>, id: ResourceId) -> Result<(), Failure> {
        let Some(ports) = wanted.ports.filter(|_| !wanted.allow.is_empty()) else { return Ok(()) };
        let open = self.session.call(GetResourceSettings(id)).await?.data["ports"].take();
        let mut patch = Value::Null;
        let mut earlier = Value::Null;
        for name in ports.kinds().map(|kind| kind.to_string()).filter(|name| !open[name].is_null()) {
            patch["ports"][&name]["allow"] = json!(wanted.allow);
            earlier["ports"][&name]["allow"] = open[&name]["allow"].clone();
        }
        if !patch.is_null() {
            let undo = Undo::SetResource(id, SettingsChange::new(earlier));
            self.send(PostResourceSettings(id), &SettingsChange::new(patch), |_| undo).await?;
        }
        Ok(())
    }

    /// Reverts the changes, the last one first, if a step was refused. Returns the failure with a note about the result.
    async fn revert(mut self, failure: Failure) -> Failure {
        // The last step might have succeeded, or still succeed. It must not apply to the earlier settings.
        if failure.is_temporary() {
            let repeat = "Nothing was reverted. To complete the changes, repeat the command.";
            return if failure.is("outcome_unknown") {
                failure.hint(repeat)
            } else {
                failure.and_hint(repeat)
            };
        }
        if self.log.is_empty() {
            return failure;
        }
        while let Some((_, undo)) = self.log.last() {
            // Earlier objects are still in use, or the cluster is not available.
            if let Err(other) = undo.send(self.session).await {
                let left: Vec<&str> = self.log.iter().map(|(description, _)| description.as_str()).collect();
                let reason = other.message();
                let left = left.join(", ");
                return failure.and_hint(&format!("These changes could not be reverted ({reason}): {left}."));
            }
            self.log.pop();
        }
        failure.and_hint("The earlier changes of this command were reverted.")
    }
}
