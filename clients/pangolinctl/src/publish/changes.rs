//! Sends the request of `publish`. With `--here`, the site is created before it, and is deleted again if the request is refused.

use pangolin_core::{SiteId, Slug};
use pangolin_wire::{
    ClientResponse, CreateApplication, CreateOrg, CreateSite, CreatedSite, Resource,
    endpoints::{DeleteOrg, DeleteSite, PutApplication, PutOrg, PutSite},
    random_id, random_secret,
};

use super::{Wanted, create::allow_here};
use crate::{failure::Failure, session::Session};

/// The request that reverts a change.
enum Undo {
    DeleteOrg(Slug),
    DeleteSite(SiteId),
}

impl Undo {
    async fn send(&self, session: &Session) -> Result<ClientResponse, Failure> {
        match self {
            Self::DeleteOrg(id) => session.call(DeleteOrg(id.clone())).await,
            Self::DeleteSite(id) => session.call(DeleteSite(*id)).await,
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
        self.session.parse(&self.session.send(PutApplication(org.clone()), &request).await?)
    }

    /// Creates the organisation and the site if they are new, and lets the request refer to them.
    async fn create_site(&mut self, org: &Slug, request: &mut CreateApplication) -> Result<SiteId, Failure> {
        if std::mem::take(&mut request.new_org) {
            let answer = self.session.send(PutOrg, &CreateOrg { org_id: org.clone(), name: None }).await?;
            self.log.push((answer.message, Undo::DeleteOrg(org.clone())));
        }
        if let Some(name) = request.new_site.take() {
            let new = CreateSite {
                name,
                newt_id: Some(random_id()),
                secret: Some(random_secret()),
                ..CreateSite::default()
            };
            let answer = self.session.send(PutSite(org.clone()), &new).await?;
            let site_id = self.session.parse::<CreatedSite>(&answer)?.site.site_id;
            self.log.push((answer.message, Undo::DeleteSite(site_id)));
            request.site_id = Some(site_id);
        }
        request.site_id.ok_or_else(|| Failure::usage("missing site: use --site"))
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
