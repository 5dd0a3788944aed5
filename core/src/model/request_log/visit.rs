//! Visits: the requests of one visitor to one application, without a long pause.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use serde::{Deserialize, Serialize};

use super::{CredentialKind, LoggedRequest};
use crate::values::{ResourceId, Timestamp};

/// A longer pause ends a visit.
const PAUSE_MAX: Duration = Duration::from_secs(30 * 60);
/// Endings of files that browsers also fetch without a person.
const ASSETS: [&str; 8] = ["ico", "css", "js", "map", "svg", "woff", "woff2", "webmanifest"];

/// Who has sent a request, as far as the edge knows.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Visitor {
    /// A user, a guest, or the name in Basic credentials.
    User(Box<str>),
    /// Anyone with the share link or access token that has this ID.
    Key(Box<str>),
    /// Anyone at this address.
    Address(IpAddr),
}

impl LoggedRequest {
    /// Returns who has sent it.
    #[must_use]
    pub fn visitor(&self) -> Visitor {
        let kinds = [CredentialKind::ShareLink, CredentialKind::AccessToken];
        let key = self.named_credentials.iter().find(|named| kinds.contains(&named.kind));
        let known =
            self.user.clone().map(Visitor::User).or_else(|| key.map(|key| Visitor::Key(key.id.clone())));
        known.unwrap_or(Visitor::Address(self.client))
    }

    /// Returns when it began.
    #[must_use]
    pub fn start(&self) -> Timestamp {
        self.at - Duration::from_micros(self.duration_us)
    }
}

/// A visit, or a part of one. Nodes store it with bincode, so a change needs a new kind of file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Visit {
    /// The application.
    pub resource: ResourceId,
    /// The visitor.
    pub visitor: Visitor,
    /// The address of the last request.
    pub client: IpAddr,
    /// The start of the first request.
    pub from: Timestamp,
    /// The end of the last request.
    pub until: Timestamp,
    /// Number of requests.
    pub requests: u64,
}

impl Visit {
    /// Returns the part that one request or sign-in adds. `None` for assets, and for requests that were not passed to a target.
    #[must_use]
    pub fn of(request: &LoggedRequest) -> Option<Self> {
        let is_asset = request.path.rsplit_once('.').is_some_and(|(_, ending)| ASSETS.contains(&ending))
            || ["/favicon", "/apple-touch-icon"].iter().any(|name| request.path.contains(name));
        let is_use = request.is_oidc_sign_in() || (request.target.is_some() && !is_asset);
        let resource = request.resource.filter(|_| is_use)?;
        let visitor = request.visitor();
        let client = request.client;
        Some(Self { resource, visitor, client, from: request.start(), until: request.at, requests: 1 })
    }
}

/// Joins parts of visits, in any order.
#[derive(Debug, Default)]
pub struct Visits {
    by_visitor: BTreeMap<(ResourceId, Visitor), Vec<Visit>>,
    count: usize,
}

impl Visits {
    /// Adds a part.
    pub fn add(&mut self, mut part: Visit) {
        let visits = self.by_visitor.entry((part.resource, part.visitor.clone())).or_default();
        let from = part.from;
        let until = part.until;
        let is_near = |other: &mut Visit| from.since(other.until).max(other.from.since(until)) <= PAUSE_MAX;
        for other in visits.extract_if(.., is_near) {
            (part.until, part.client) = (part.until, part.client).max((other.until, other.client));
            part.from = part.from.min(other.from);
            part.requests = part.requests.saturating_add(other.requests);
            self.count -= 1;
        }
        visits.push(part);
        self.count += 1;
    }

    /// Returns the number of visits.
    #[must_use]
    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns the visits, sorted by their end, the newest first.
    #[must_use]
    pub fn newest_first(self) -> Vec<Visit> {
        let mut all: Vec<Visit> = self.by_visitor.into_values().flatten().collect();
        all.sort_by_key(|visit| std::cmp::Reverse(visit.until));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{model::request_log::Protocol, values::EdgeRequestId};

    #[test]
    fn a_sign_in_with_openid_connect_is_a_visit_of_its_user() {
        let client = IpAddr::from([192, 0, 2, 1]);
        let entry = LoggedRequest::oidc_sign_in(EdgeRequestId([0; 16]), ResourceId(1), "kim@a.test", client);
        let visit = Visit::of(&entry).expect("a visit");
        assert_eq!(visit.visitor, Visitor::User("kim@a.test".into()));
        assert_eq!((visit.resource, visit.client), (ResourceId(1), client));
        assert_eq!(Visit::of(&LoggedRequest { reason: None, ..entry }), None);
    }

    #[test]
    fn requests_of_one_visitor_are_joined_in_any_order() {
        let mut visits = Visits::default();
        for (minute, user, path) in [
            (50, "kim", "/"),
            (0, "kim", "/a.jpg"),
            (25, "kim", "/"),
            (70, "kim", "/favicon.png"),
            (81, "kim", "/"),
            (9, "sam", "/"),
        ] {
            let request = LoggedRequest {
                at: Timestamp(minute * 60_000),
                user: Some(user.into()),
                path: path.into(),
                target: Some(Default::default()),
                ..LoggedRequest::new(
                    EdgeRequestId([0; 16]),
                    Some(ResourceId(1)),
                    Protocol::Http,
                    [192, 0, 2, 1].into(),
                )
            };
            Visit::of(&request).into_iter().for_each(|part| visits.add(part));
            assert_eq!(Visit::of(&LoggedRequest { target: None, ..request }), None);
        }
        assert_eq!(visits.count(), 3);
        let found = visits
            .newest_first()
            .into_iter()
            .map(|visit| (visit.from.0 / 60_000, visit.until.0 / 60_000, visit.requests));
        assert_eq!(found.collect::<Vec<_>>(), [(81, 81, 1), (0, 50, 3), (9, 9, 1)]);
    }
}
