//! Entries for sign-ins. They happen at the control host, but are logged for their application.

use std::net::IpAddr;

use super::{LoggedRequest, Protocol, RequestOutcome};
use crate::values::{EdgeRequestId, ResourceId};

/// Marks a sign-in with OpenID Connect. Stored entries have no other field for this, so the text must not change.
const OIDC_SIGN_IN_REASON: &str = "signed in with OpenID Connect";
/// Marks the refusal of a person who has signed in. It must not change either.
const NO_ACCESS_REASON: &str = "signed in, but has no access";

impl LoggedRequest {
    /// Returns the entry for a sign-in with OpenID Connect. It tells who uses an application, even a public one.
    #[must_use]
    pub fn oidc_sign_in(id: EdgeRequestId, resource: ResourceId, email: &str, client: IpAddr) -> Self {
        Self {
            user: Some(email.into()),
            outcome: RequestOutcome::Answered,
            reason: Some(OIDC_SIGN_IN_REASON.into()),
            ..Self::new(id, Some(resource), Protocol::Http, client.to_canonical())
        }
    }

    /// Returns the entry for a person who has signed in, but has no access to the application.
    ///
    /// It has no path, because anyone who sends the person a link to the sign-in page could choose it.
    #[must_use]
    pub fn refused_sign_in(
        id: EdgeRequestId,
        resource: ResourceId,
        email: Option<&str>,
        client: IpAddr,
    ) -> Self {
        Self {
            user: email.map(Into::into),
            status: Some(403),
            outcome: RequestOutcome::Refused,
            reason: Some(NO_ACCESS_REASON.into()),
            ..Self::new(id, Some(resource), Protocol::Http, client.to_canonical())
        }
    }

    /// Returns whether it is a [sign-in with OpenID Connect](Self::oidc_sign_in), which is part of a visit.
    #[must_use]
    pub fn is_oidc_sign_in(&self) -> bool {
        self.outcome == RequestOutcome::Answered && self.reason.as_deref() == Some(OIDC_SIGN_IN_REASON)
    }

    /// Returns whether it is an accepted or a refused sign-in. Neither is part of the usage.
    #[must_use]
    pub fn is_sign_in(&self) -> bool {
        self.is_oidc_sign_in()
            || (self.outcome == RequestOutcome::Refused && self.reason.as_deref() == Some(NO_ACCESS_REASON))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::request_log::Visit;

    #[test]
    fn a_refused_sign_in_is_no_visit_and_causes_no_ban() {
        for email in [Some("kim@a.test"), None] {
            let client = IpAddr::from([192, 0, 2, 1]);
            let entry = LoggedRequest::refused_sign_in(EdgeRequestId([0; 16]), ResourceId(1), email, client);
            assert!(entry.is_sign_in() && !entry.can_cause_ban());
            assert_eq!(Visit::of(&entry), None);
        }
    }
}
