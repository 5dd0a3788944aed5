//! Rollovers of zone keys, which depend on the parent zone, and of account keys, which depend on the issuer.

use std::time::Duration;

use pangolin_core::model::legacy::{RetiredCertificates, RetiredDns};
use pangolin_core::{
    Body, ClusterState, HostName, NodeId, Outcome, Timestamp,
    decide::certificates::{Step, account_keys_due, tasks},
    model::{
        certificates::{CertificatesChange as C, Issuer, OrderProblem, OrderStep, ProblemKind},
        cluster::rollover::{KeptKey, ParentRecords, Rollovers},
        dns::{DnsChange as D, KEY_TTL},
        record::Sealed,
    },
    plan,
};

use crate::facts::{self, DIRECTORY, beginning, command, host, issuer, sealed, slug};

const ZONE: &str = "demo.test";
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(86_400);

struct TestCluster {
    state: ClusterState,
    now: Timestamp,
}

impl TestCluster {
    fn new() -> Self {
        Self { state: facts::applied(&beginning()), now: Timestamp(1_800_000_000_000) }
    }

    fn apply(&mut self, body: Body) -> Outcome {
        let index = self.state.revision().index + 1;
        self.state.apply(index, &command(self.now.0, body))
    }

    fn dns(&mut self, change: D) {
        let outcome = self.apply(Body::Dns(Box::new(change)));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }

    fn certificates(&mut self, change: C) -> Outcome {
        self.apply(Body::Certificates(Box::new(change)))
    }

    fn signed(key: u8) -> Self {
        let mut cluster = Self::new();
        cluster.dns(D::SigningStarted { zone: zone(), public: vec![key; 64], private: sealed() });
        cluster
    }

    fn start(&mut self, key: u8) {
        self.dns(D::RolloverStarted { zone: zone(), public: vec![key; 64], private: sealed() });
    }

    /// Records the DS records of the parent zone, to remove all keys except `kept`. Returns the reason if none was removed.
    fn query_parent(&mut self, [current, next]: [bool; 2], kept: Option<KeptKey>) -> Option<String> {
        let any = current || next;
        let found = ParentRecords { current, next, any, ttl: any.then_some(600) };
        let before = self.keys();
        self.dns(D::ParentAsked { zone: zone(), found, kept });
        if self.keys() == before { self.state.key_needed(&zone(), kept) } else { None }
    }

    /// Returns the first byte of each signing key.
    fn keys(&self) -> Vec<u8> {
        let plan = plan(&self.state, NodeId(1));
        let planned = plan.dns.zones.iter().find(|planned| planned.apex == zone()).expect("the zone");
        planned.keys().map(|key| key.public[0]).collect()
    }
}

fn zone() -> HostName {
    host(ZONE)
}

#[test]
fn a_key_is_removed_after_the_parent_has_the_next_one_and_caches_have_expired() {
    let mut cluster = TestCluster::signed(1);
    cluster.start(2);
    assert_eq!(cluster.keys(), [1, 2], "both keys sign the zone");
    let finish = Some(KeptKey::Next);
    assert!(
        cluster
            .query_parent([true, false], finish)
            .expect("not yet")
            .contains("no DS record of the next key")
    );
    cluster.now = cluster.now + HOUR * 5;
    assert!(
        cluster
            .query_parent([true, true], finish)
            .expect("not yet")
            .contains("may keep what was there before")
    );
    cluster.now = cluster.now + Duration::from_secs(599);
    assert!(cluster.query_parent([false, true], finish).is_some(), "the DS records have changed again");
    cluster.now = cluster.now + Duration::from_secs(600);
    assert_eq!(cluster.query_parent([false, true], finish), None);
    assert_eq!(cluster.keys(), [2]);
    assert_eq!(cluster.state.rollovers(), &Rollovers::default());
}

#[test]
fn signatures_must_expire_even_if_the_parent_changes_quickly() {
    let mut cluster = TestCluster::signed(1);
    let ttl = Some(KEY_TTL * 2);
    cluster.dns(D::Retired(RetiredDns::RecordAdded {
        name: zone().into(),
        ttl,
        data: pangolin_core::model::record::RecordData::NullMx,
    }));
    cluster.start(2);
    let start = cluster.now;
    assert!(cluster.query_parent([true, true], Some(KeptKey::Next)).is_some());
    cluster.now = start + HOUR;
    assert!(
        cluster.query_parent([true, true], Some(KeptKey::Next)).is_some(),
        "caches can keep a record for two hours"
    );
    cluster.now = start + HOUR * 2;
    assert_eq!(cluster.query_parent([true, true], Some(KeptKey::Next)), None);
}

#[test]
fn a_rollover_is_cancelled_if_the_parent_still_has_the_key() {
    let mut cluster = TestCluster::signed(1);
    cluster.start(2);
    let cancel = Some(KeptKey::Current);
    assert!(
        cluster.query_parent([false, true], cancel).expect("not yet").contains("the key that is to stay")
    );
    cluster.query_parent([true, false], cancel).expect("caches can have the other DS record");
    cluster.now = cluster.now + HOUR;
    assert_eq!(cluster.query_parent([true, false], cancel), None);
    assert_eq!(cluster.keys(), [1]);
    // An operator can override the check.
    cluster.start(3);
    cluster.dns(D::RolloverEnded { zone: zone(), kept: KeptKey::Next });
    assert_eq!(cluster.keys(), [3]);
}

#[test]
fn a_zone_stays_signed_while_ds_records_exist() {
    let mut cluster = TestCluster::signed(1);
    assert!(cluster.query_parent([true, false], None).expect("not yet").contains("remove it there"));
    cluster.now = cluster.now + HOUR;
    assert!(cluster.query_parent([false, false], None).expect("not yet").contains("may keep"));
    cluster.now = cluster.now + Duration::from_secs(600);
    assert_eq!(cluster.query_parent([false, false], None), None);
    assert!(cluster.keys().is_empty());
    // Without a previous DS record, its TTL is unknown.
    let mut cluster = TestCluster::signed(1);
    assert!(cluster.query_parent([false, false], None).is_some());
    cluster.now = cluster.now + DAY;
    assert_eq!(cluster.query_parent([false, false], None), None);
}

#[test]
fn keys_of_a_rollover_are_encrypted_with_the_new_kek_too() {
    let mut cluster = TestCluster::signed(1);
    cluster.start(2);
    cluster.certificates(C::Retired(RetiredCertificates::IssuersSet(vec![issuer()])));
    cluster.certificates(C::AccountKeyMade { directory: DIRECTORY.to_owned(), key: sealed() });
    cluster.certificates(C::NextAccountKeyMade { directory: DIRECTORY.to_owned(), key: sealed() });
    let places = cluster.state.sealed();
    assert_eq!(places.iter().filter(|(place, _)| format!("{place:?}").starts_with("Next")).count(), 2);
}

#[test]
fn an_account_key_is_replaced_between_orders() {
    let mut cluster = TestCluster::new();
    cluster.certificates(C::Retired(RetiredCertificates::IssuersSet(vec![issuer()])));
    let directory = DIRECTORY.to_owned();
    cluster.certificates(C::AccountKeyMade { directory: directory.clone(), key: sealed() });
    let url = "https://ca.test/account".to_owned();
    cluster.certificates(C::AccountRegistered { directory: directory.clone(), url, caa: vec![] });
    let task = tasks(&cluster.state, None, cluster.now).pop().expect("an order is due");
    let Step::Plan { .. } = task.step else { panic!("{task:?}") };
    cluster.certificates(C::Retired(RetiredCertificates::OrderPlanned {
        names: task.names,
        generation: task.generation,
        directory: directory.clone(),
        replaces: false,
    }));
    let next = Sealed { content: vec![9], ..sealed() };
    cluster.certificates(C::NextAccountKeyMade { directory: directory.clone(), key: next.clone() });
    assert!(account_keys_due(&cluster.state).is_empty(), "the proofs of the order need the current key");
    let order = tasks(&cluster.state, None, cluster.now).pop().expect("the order continues").step;
    assert_eq!(order, Step::MakeKey);
    let id = cluster.state.issuance().renewals.values().next().expect("a renewal state").id;
    let attempt = cluster.state.issuance().renewals[&id].order.as_ref().expect("an order").attempt;
    let step = OrderStep::Failed {
        problem: OrderProblem { kind: ProblemKind::Other, detail: "test error".to_owned(), at: cluster.now },
        again_at: cluster.now,
        hold_until: None,
        give_up: true,
        park: false,
    };
    let failed = cluster.certificates(C::OrderMoved { id, generation: task.generation, attempt, step });
    assert!(matches!(failed, Outcome::Done(_)), "{failed:?}");
    cluster.now = cluster.now + DAY * 2;
    assert_eq!(tasks(&cluster.state, None, cluster.now), [], "the next order waits for the new key");
    assert_eq!(account_keys_due(&cluster.state), [DIRECTORY]);
    cluster.certificates(C::AccountKeyChanged { directory: directory.clone() });
    assert_eq!(cluster.state.issuance().accounts[&directory].key, next);
    assert!(account_keys_due(&cluster.state).is_empty());
}

#[test]
fn concurrent_changes_of_issuers_are_detected() {
    let mut cluster = TestCluster::new();
    let named = |name: &str, profile: &str| Issuer {
        name: slug(name),
        directory: format!("https://{name}.test/"),
        profile: Some(profile.to_owned()),
        ..issuer()
    };
    let set = |issuer: Issuer, before: Option<&Issuer>, first| {
        C::Retired(RetiredCertificates::IssuerSet {
            issuer: Box::new(issuer),
            first,
            before: before.map(Issuer::digest),
        })
    };
    let names = |cluster: &TestCluster| -> Vec<String> {
        cluster.state.issuance().issuers.iter().map(|issuer| issuer.name.to_string()).collect()
    };
    // Both administrators add an issuer. Both issuers are kept.
    cluster.certificates(set(named("one", "a"), None, false));
    cluster.certificates(set(named("two", "a"), None, false));
    assert_eq!(names(&cluster), ["one", "two"]);
    // Both change the same issuer. The second change is refused.
    let original = named("one", "a");
    assert!(matches!(cluster.certificates(set(named("one", "b"), Some(&original), false)), Outcome::Done(_)));
    let second = cluster.certificates(set(named("one", "c"), Some(&original), false));
    let Outcome::Refused(refusal) = second else { panic!("{second:?}") };
    assert!(refusal.to_string().contains("issuer one was changed at the same time"), "{refusal}");
    cluster.certificates(set(named("two", "a"), Some(&named("two", "a")), true));
    assert_eq!(names(&cluster), ["two", "one"]);
    // The part after `#` distinguishes several accounts at one directory.
    let other_account = Issuer { directory: "https://one.test/#shop".to_owned(), ..named("shop", "a") };
    assert!(matches!(cluster.certificates(set(other_account, None, false)), Outcome::Done(_)));
    let same_account = Issuer { directory: "https://one.test/#shop".to_owned(), ..named("other", "a") };
    assert!(matches!(cluster.certificates(set(same_account, None, false)), Outcome::Refused(_)));
    cluster.certificates(C::Retired(RetiredCertificates::IssuerRemoved(slug("two"))));
    assert_eq!(names(&cluster), ["one", "shop"]);
}
