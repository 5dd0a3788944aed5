//! The cases in which a published name can have no address, because the provider makes one change at a time.

use std::fmt;

use super::{SetChange, wanted::LASTING_NAMES_MAX};
use crate::{
    model::{DnsApi, record::RecordKind},
    state::Connection,
    values::HostName,
};

/// A moment in which a name can have no address. Resolvers that ask then keep this answer for the negative TTL of the zone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Gap {
    /// An alias excludes other records, so it is deleted before the addresses are created.
    Alias(HostName),
    /// The zone and names below it are published, and have no records of their own yet.
    NewZone(HostName),
    /// A webhook program must update a whole set to change its TTL.
    Ttl(HostName),
    /// The proof for a domain below the zone needs addresses for the domain and its wildcard.
    FirstProof,
    /// The A and AAAA records of a name are separate sets.
    Ipv6,
    /// A webhook program is not known to change single values.
    WholeSets,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Alias(name) => write!(f, "{name}, while its alias or proxy is replaced"),
            Self::NewZone(zone) => {
                write!(f, "{zone} itself, if a wildcard above it gives it an address now")
            }
            Self::Ttl(name) => write!(
                f,
                "{name}, while its TTL changes. To avoid this, change it at the provider first, or keep the TTL with --ttl"
            ),
            Self::FirstProof => write!(
                f,
                "a domain below the zone that is published itself and has published names below it, once, at its next wildcard \
                 certificate. With more than {LASTING_NAMES_MAX} such domains, also at renewals"
            ),
            Self::Ipv6 => f.write_str(
                "for visitors without IPv4: a name that gets or loses its own records, because its A records come first and go last",
            ),
            Self::WholeSets => f.write_str(
                "all names at each failover, if the webhook program can't change single values and deletes before it creates",
            ),
        }
    }
}

impl Connection<'_> {
    /// Returns the gaps that these changes and later ones can cause.
    #[must_use]
    pub fn gaps(&self, changes: &[SetChange]) -> Vec<Gap> {
        if self.spec.provider.is_atomic() {
            return Vec::new();
        }
        let is_webhook = self.spec.provider == DnsApi::Webhook;
        let mut gaps = Vec::new();
        for SetChange { name, kind, before, after } in changes {
            let is_new_set = before.values.is_empty();
            if *kind == RecordKind::Cname || before.is_indirect {
                gaps.push(Gap::Alias(name.clone()));
            } else if is_webhook && !is_new_set && !after.values.is_empty() && before.ttl != after.ttl {
                gaps.push(Gap::Ttl(name.clone()));
            }
        }
        let is_created = |name: &HostName| {
            let mut own = changes.iter().filter(|change| change.name == *name).peekable();
            own.peek().is_some() && own.all(|change| change.before.values.is_empty())
        };
        if is_created(self.zone)
            && self.zone.wildcard().is_ok_and(|wildcard| is_created(&wildcard))
            && self.has_no_safe_order(self.zone)
        {
            gaps.push(Gap::NewZone(self.zone.clone()));
        }
        if !self.spec.keep.iter().any(HostName::is_wildcard) {
            gaps.push(Gap::FirstProof);
        }
        if self.progress.wanted().any(|(_, kind, _)| *kind == RecordKind::Aaaa) {
            gaps.push(Gap::Ipv6);
        }
        if is_webhook && !self.spec.changes_single_values() {
            gaps.push(Gap::WholeSets);
        }
        gaps.sort();
        gaps.dedup();
        gaps
    }
}
