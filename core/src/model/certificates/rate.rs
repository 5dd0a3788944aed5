//! Rate limits for requests to an issuer, below those of the issuer itself.
//!
//! They are token buckets, stored as one number (GCRA): the time at which the bucket is full again.

use imbl::OrdMap;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::values::{CertificateId, HostName, Slug, Timestamp};

/// Maximum number of stored buckets. Above it, full buckets are dropped.
const BUCKETS_MAX: usize = 4096;
const HOUR_MS: u64 = 3_600_000;

/// A rate limit: a burst, and one more request per interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Rate {
    /// Number of requests that are possible at once.
    pub burst: u32,
    /// Interval in milliseconds.
    pub every_ms: u64,
}

/// Rate limits of an issuer. `None`: unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Rates {
    /// Orders of the account.
    pub orders: Option<Rate>,
    /// New certificates for names in the same registered domain.
    pub zone: Option<Rate>,
    /// Orders for exactly the same names.
    pub set: Option<Rate>,
    /// Failed validations of a name.
    pub failures: Option<Rate>,
}

impl Rates {
    /// Let's Encrypt's production environment (letsencrypt.org/docs/rate-limits, 2026): 300 orders in 3 hours, 50
    /// certificates of a domain in 7 days, 5 of the same names in 7 days, 5 failures of a name in an hour.
    pub const LETS_ENCRYPT: Self = Self {
        orders: Some(Rate { burst: 300, every_ms: 36_000 }),
        zone: Some(Rate { burst: 50, every_ms: 202 * 60_000 }),
        set: Some(Rate { burst: 5, every_ms: 34 * HOUR_MS }),
        failures: Some(Rate { burst: 5, every_ms: 12 * 60_000 }),
    };
    /// Let's Encrypt's staging environment: 1500 orders in 3 hours, 200 failures in an hour.
    pub const LETS_ENCRYPT_STAGING: Self = Self {
        orders: Some(Rate { burst: 1500, every_ms: 7_200 }),
        zone: None,
        set: None,
        failures: Some(Rate { burst: 200, every_ms: 18_000 }),
    };

    /// Returns limits with half of each burst, for orders that must leave room for later ones.
    pub(crate) fn halved(self) -> Self {
        let half = |rate: Option<Rate>| rate.map(|rate| Rate { burst: (rate.burst / 2).max(1), ..rate });
        Self {
            orders: half(self.orders),
            zone: half(self.zone),
            set: half(self.set),
            failures: half(self.failures),
        }
    }

    fn of(&self, bucket: &Bucket) -> Option<Rate> {
        match bucket {
            Bucket::Orders => self.orders,
            Bucket::Zone(_) => self.zone,
            Bucket::Set(_) => self.set,
            Bucket::Failures(_) => self.failures,
            // Half of the account's limit, so one organisation can't block the others.
            Bucket::Org(_) => self
                .orders
                .map(|all| Rate { burst: all.burst.div_ceil(2), every_ms: all.every_ms.saturating_mul(2) }),
        }
    }
}

/// Requests with a common limit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Bucket {
    /// Orders of the account.
    Orders,
    /// New certificates for names in a registered domain. At the first feature level, a zone of the cluster.
    Zone(HostName),
    /// Orders for the names of a certificate.
    Set(CertificateId),
    /// Failed validations of a name.
    Failures(HostName),
    /// Orders of the account for one organisation.
    Org(Slug),
}

type Spent = OrdMap<(String, Bucket), Timestamp>;

/// Returns when the next request is possible. `None`: now.
pub(crate) fn free_at(
    spent: &Spent,
    rates: &Rates,
    directory: &str,
    bucket: &Bucket,
    now: Timestamp,
) -> Option<Timestamp> {
    let rate = rates.of(bucket)?;
    let until = *spent.get(&(directory.to_owned(), bucket.clone()))?;
    let room = rate.every_ms.saturating_mul(u64::from(rate.burst.saturating_sub(1)));
    let at = Timestamp(until.0.saturating_sub(room));
    (at > now).then_some(at)
}

/// Counts a request.
pub(crate) fn take(spent: &mut Spent, rates: &Rates, directory: &str, bucket: Bucket, now: Timestamp) {
    let Some(rate) = rates.of(&bucket) else { return };
    if spent.len() >= BUCKETS_MAX {
        let live = spent.iter().filter(|(_, until)| **until > now);
        *spent = live.map(|(key, until)| (key.clone(), *until)).collect();
    }
    let until = spent.entry((directory.to_owned(), bucket)).or_default();
    *until = Timestamp((*until).max(now).0.saturating_add(rate.every_ms));
}

/// Stops counting a new certificate, for its name and for the registered domain.
pub(crate) fn give_back(
    spent: &mut Spent,
    rates: &Rates,
    directory: &str,
    id: CertificateId,
    name: &HostName,
) {
    let mut domains = std::iter::successors(Some(name.clone()), HostName::parent).map(Bucket::Zone);
    let domain = domains.find(|bucket| spent.contains_key(&(directory.to_owned(), bucket.clone())));
    for bucket in domain.into_iter().chain([Bucket::Set(id)]) {
        if let (Some(rate), Some(until)) = (rates.of(&bucket), spent.get_mut(&(directory.to_owned(), bucket)))
        {
            until.0 = until.0.saturating_sub(rate.every_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_allows_a_burst_and_then_one_request_per_interval() {
        let rates = Rates { set: Some(Rate { burst: 3, every_ms: 100 }), ..Rates::default() };
        let mut spent = Spent::default();
        let bucket = Bucket::Set(CertificateId(1));
        let mut at = |now: u64| {
            let free = free_at(&spent, &rates, "d", &bucket, Timestamp(now)).map(|at| at.0);
            if free.is_none() {
                take(&mut spent, &rates, "d", bucket.clone(), Timestamp(now));
            }
            free
        };
        // (now, time of the next request, or none if it was accepted)
        let cases = [
            (1000, None),
            (1000, None),
            (1001, None),
            (1001, Some(1100)),
            (1099, Some(1100)),
            (1100, None),
            (1100, Some(1200)),
            (5000, None),
        ];
        for (now, free) in cases {
            assert_eq!(at(now), free, "{now}");
        }
    }

    #[test]
    fn each_rate_limit_is_counted_separately() {
        let mut spent = Spent::default();
        take(&mut spent, &Rates::default(), "d", Bucket::Orders, Timestamp(0));
        assert!(spent.is_empty());
        let rates = Rates { orders: Some(Rate { burst: 1, every_ms: 100 }), ..Rates::default() };
        take(&mut spent, &rates, "d", Bucket::Orders, Timestamp(0));
        let free = |directory: &str| free_at(&spent, &rates, directory, &Bucket::Orders, Timestamp(50));
        assert_eq!((free("d"), free("other")), (Some(Timestamp(100)), None));
    }
    #[test]
    fn an_organisation_can_use_half_of_the_orders() {
        let rates = Rates { orders: Some(Rate { burst: 5, every_ms: 100 }), ..Rates::default() };
        let org = |name: &str| Bucket::Org(name.parse().expect("a name"));
        let mut spent = Spent::default();
        let now = Timestamp(1000);
        let mut orders = |name: &str, at| {
            let buckets = [Bucket::Orders, org(name)];
            let free = buckets.iter().filter_map(|bucket| free_at(&spent, &rates, "d", bucket, at)).max();
            if free.is_none() {
                buckets.into_iter().for_each(|bucket| take(&mut spent, &rates, "d", bucket, at));
            }
            free.map(|free| free.0)
        };
        // Three of five are possible at once, and then one per double interval.
        assert_eq!([0; 4].map(|_| orders("busy", now)), [None, None, None, Some(1200)]);
        assert_eq!([0; 3].map(|_| orders("other", now)), [None, None, Some(1100)], "the account has five");
        assert_eq!(orders("busy", Timestamp(1199)), Some(1200));
        assert_eq!(orders("busy", Timestamp(1200)), None);
    }
}
