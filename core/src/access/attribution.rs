//! Decides which requests a detector such as CrowdSec can hold against the address of their client.

use super::bans::BanSource;
use crate::model::request_log::{LoggedCredentials, LoggedRequest, Protocol, RequestOutcome};

impl LoggedRequest {
    /// Returns whether it can count towards a ban of its client: an anonymous HTTP request that the client has started itself.
    ///
    /// A page of another origin could otherwise get its readers banned, and a VPN device can forge its address. The refusals of
    /// a banned client would prolong the ban. Without the input of the access check, none of this is known.
    #[must_use]
    pub fn can_cause_ban(&self) -> bool {
        // Stored entries have no other field for a ban than the beginning of their reason.
        let reason = self.reason.as_deref().unwrap_or_default();
        let sources = [BanSource::Operator, BanSource::Scanner, BanSource::CrowdSec];
        let is_banned = self.outcome == RequestOutcome::Refused
            && sources.iter().any(|source| reason.starts_with(source.refusal()));
        self.protocol == Protocol::Http
            && self.user.is_none()
            && !is_banned
            && self.credentials.is_some_and(LoggedCredentials::is_stranger)
    }
}

impl LoggedCredentials {
    /// Marks a request that must not count towards a ban, for a reason that only its header fields show.
    ///
    /// The released encoding can't gain a field. So the mark is `is_embedded` without `is_cross_origin`, which no request has
    /// otherwise. It changes no preview, because the access check reads `is_embedded` only for another origin.
    #[must_use]
    pub fn excused(self) -> Self {
        Self { is_embedded: self.is_embedded || !self.is_cross_origin, ..self }
    }

    fn is_stranger(self) -> bool {
        let is_identified = [self.session_factors, self.token_factors, self.profile_factors] != [0; 3]
            || self.has_pin
            || self.has_password
            || self.is_guest
            || self.has_link
            || self.has_token
            || self.has_basic == Some(true)
            || self.has_device == Some(true)
            || self.is_admitted;
        !(is_identified || self.is_cross_origin || self.is_embedded || self.is_preflight)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::{EdgeRequestId, ResourceId};

    #[test]
    fn only_own_requests_of_strangers_can_cause_a_ban() {
        let none = LoggedCredentials::default();
        let request = |credentials| LoggedRequest {
            credentials,
            ..LoggedRequest::new(
                EdgeRequestId([0; 16]),
                Some(ResourceId(1)),
                Protocol::Http,
                [192, 0, 2, 1].into(),
            )
        };
        let refused = |reason: &str| LoggedRequest {
            outcome: RequestOutcome::Refused,
            reason: Some(reason.into()),
            ..request(Some(none))
        };
        for (request, expected) in [
            (request(Some(none)), true),
            (refused("rule 10"), true),
            (refused("banned by CrowdSec: 192.0.2.1/32"), false),
            (request(None), false),
            (request(Some(none.excused())), false),
            (request(Some(LoggedCredentials { is_cross_origin: true, ..none })), false),
            (request(Some(LoggedCredentials { profile_factors: 1, ..none })), false),
            (request(Some(LoggedCredentials { has_pin: true, ..none })), false),
            (LoggedRequest { user: Some("kim@a.test".into()), ..request(Some(none)) }, false),
            (LoggedRequest { protocol: Protocol::Tcp, ..request(Some(none)) }, false),
        ] {
            assert_eq!(request.can_cause_ban(), expected, "{request:?}");
        }
    }

    #[test]
    fn a_link_from_another_origin_does_not_become_embedded() {
        let link = LoggedCredentials { is_cross_origin: true, ..LoggedCredentials::default() };
        assert_eq!(link.excused(), link);
    }
}
