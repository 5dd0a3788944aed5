//! Replacement of zone keys and of account keys at issuers.
//!
//! Zone keys use the double-signature method (RFC 6781 §4.1.2, §4.1.3): both keys are in the zone and sign everything,
//! until the parent zone has the DS record of the next key, and all data that depends only on the previous one has
//! expired from caches.

use std::time::Duration;

use imbl::OrdMap;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    model::{dns::ZoneKey, record::Sealed},
    values::{HostName, Timestamp},
};

/// Assumed TTL of DS records in a parent zone that had none so far, in seconds. This is the maximum of the largest
/// registries.
pub const PARENT_TTL: u32 = 86_400;
/// Maximum TTL that is accepted from a parent zone, in seconds.
pub const PARENT_TTL_MAX: u32 = 7 * 86_400;

/// DS records in the parent zone of a signed zone, as queried by one of the nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParentRecords {
    /// Whether each server of the parent zone has a DS record of the current key.
    pub current: bool,
    /// Whether each server of the parent zone has a DS record of the next key.
    pub next: bool,
    /// Whether any server of the parent zone has a DS record, of any key.
    pub any: bool,
    /// TTL of the DS records in seconds. `None` if there are none.
    pub ttl: Option<u32>,
}

/// Last known DS records in the parent zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownParentRecords {
    /// The DS records.
    pub found: ParentRecords,
    /// Time of the first query with this result.
    pub since: Timestamp,
    /// TTL of the previous DS records, in seconds.
    pub keep: u32,
}

impl KnownParentRecords {
    /// Returns the new value after another query.
    #[must_use]
    pub fn after(before: Option<&Self>, found: ParentRecords, now: Timestamp) -> Self {
        let same =
            |a: &ParentRecords, b: &ParentRecords| (a.current, a.next, a.any) == (b.current, b.next, b.any);
        if let Some(known) = before.filter(|known| same(&known.found, &found)) {
            return Self { found, ..*known };
        }
        let ttls = [before.and_then(|known| known.found.ttl), found.ttl];
        let keep = ttls.into_iter().flatten().max().unwrap_or(PARENT_TTL).min(PARENT_TTL_MAX);
        Self { found, since: now, keep }
    }

    /// Returns the time at which the previous DS records have expired from all caches.
    #[must_use]
    pub fn settled_at(&self) -> Timestamp {
        self.since + Duration::from_secs(self.keep.into())
    }
}

/// The key that remains after a rollover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum KeptKey {
    /// The next key: the rollover is complete.
    Next,
    /// The current key: the rollover was cancelled.
    Current,
}

/// The state of key rollovers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollovers {
    /// Next keys, by zone. They sign in addition to the current ones.
    pub zone_keys: OrdMap<HostName, ZoneKey>,
    /// DS records in the parent zones, by zone.
    pub parents: OrdMap<HostName, KnownParentRecords>,
    /// Next account keys by directory URL, PKCS #8, encrypted. The issuer has not accepted them yet.
    pub account_keys: OrdMap<String, Sealed>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_ds_records_expire_after_their_previous_ttl() {
        let found = |current, next, ttl| ParentRecords { current, next, any: current || next, ttl };
        let at = |seconds: u64| Timestamp(seconds * 1000);
        let mut seen: Option<KnownParentRecords> = None;
        // (time of the query, DS records, expected time at which the previous ones have expired)
        let cases = [
            (100, found(true, false, Some(600)), 700),
            (200, found(true, false, Some(500)), 700),
            // The previous records can be cached for the longer one of both TTLs.
            (300, found(true, true, Some(60)), 300 + 500),
            (400, found(false, true, Some(60)), 400 + 60),
            (500, found(false, false, None), 500 + 60),
            (600, found(false, false, None), 500 + 60),
            (700, found(true, false, Some(u32::MAX)), 700 + u64::from(PARENT_TTL_MAX)),
        ];
        for (when, what, settled) in cases {
            let now = KnownParentRecords::after(seen.as_ref(), what, at(when));
            assert_eq!((now.found, now.settled_at()), (what, at(settled)), "{when}");
            seen = Some(now);
        }
        let never = KnownParentRecords::after(None, found(false, false, None), at(0));
        assert_eq!(never.settled_at(), at(PARENT_TTL.into()), "the parent zone never had DS records");
    }
}
