//! Adds sign-ins to the request log of their application.

use pangolin_core::{
    ClusterState, ResourceId,
    access::sign_in::roles_in,
    model::{record::Resource, request_log::LoggedRequest},
    values::EdgeRequestId,
};

use super::{
    AccountPages,
    request::{Login, PageRequest},
};

/// Adds an entry to the request log, with the current time and the host of its application.
pub type RecordSignIn = Box<dyn Fn(LoggedRequest) + Send + Sync>;

fn new_id() -> EdgeRequestId {
    EdgeRequestId(uuid::Uuid::new_v4().into_bytes())
}

impl AccountPages {
    /// Logs that a person has signed in to an application with OpenID Connect.
    pub(super) fn log_oidc_sign_in(&self, request: &PageRequest, login: &Login, resource: ResourceId) {
        (self.record_sign_in)(LoggedRequest::oidc_sign_in(
            new_id(),
            resource,
            &login.user.email,
            request.peer,
        ));
    }

    /// Logs that a person has no access to an application.
    pub(super) fn log_no_access(
        &self,
        state: &ClusterState,
        request: &PageRequest,
        login: &Login,
        resource: &Resource,
    ) {
        // Otherwise, an organisation could learn the address of anyone who follows a link to its application.
        let is_member = !roles_in(state, &login.user, &resource.org).is_empty();
        let email = is_member.then_some(login.user.email.as_str());
        (self.record_sign_in)(LoggedRequest::refused_sign_in(new_id(), resource.id, email, request.peer));
    }
}
