//! Setting the cluster's time back: which credentials end, and what works again.

use std::collections::BTreeSet;

use pangolin_core::{
    Body, ClusterState, Command, NodeId, Object, Outcome, RequestId, ResourceId, SiteId, Timestamp, TokenId,
    UserId,
    model::{
        access::{
            AccessChange, AccessKey, AccessKeyKind, AccountChange, AccountLink, Device, DeviceChange,
            PeopleChange, PersonalToken, SecondFactor, Session, Totp,
        },
        cluster::tunnels::TunnelsChange,
        legacy::{CatalogChange, RetiredBody},
        record::Digest,
    },
    values::{ClientId, SessionId, feature},
};

use crate::facts::{self, applied, beginning, command, sealed, slug};

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
/// The true time of the reset.
const NOW: u64 = 100 * DAY;
const YEAR_AHEAD: u64 = NOW + 365 * DAY;
const SITE: SiteId = SiteId(2);
const ID: &str = "aaaaaaaaaaaaaaa";
const SECRET: Digest = Digest([7; 32]);

/// A cluster with the user Ada, who has a password.
struct Lab {
    state: ClusterState,
    ada: UserId,
    requests: u64,
}

impl Lab {
    fn new() -> Self {
        let mut state = applied(&beginning());
        facts::upgrade(&mut state, feature::FIFTH);
        let mut lab = Self { state, ada: UserId(0), requests: 0 };
        let email = "ada@example.com".to_owned();
        let name = "Ada".to_owned();
        let user = CatalogChange::UserCreated { id: None, email, name, administrator: true };
        let Some(Object::User(user)) = lab.apply(0, Body::Retired(RetiredBody::Catalog(Box::new(user))))
        else {
            panic!("no user")
        };
        lab.ada = user;
        lab.apply(
            0,
            account(AccountChange::PasswordSet { user, password: "$argon2id$hash".into(), keep: None }),
        );
        lab
    }

    fn request(serial: u64) -> RequestId {
        RequestId { client: ClientId([1; 16]), serial }
    }

    fn try_apply(&mut self, at: u64, body: Body) -> Outcome {
        self.requests += 1;
        let command = Command { request: Some(Self::request(self.requests)), ..command(at, body) };
        self.state.apply(self.state.revision().index + 1, &command)
    }

    fn apply(&mut self, at: u64, body: Body) -> Option<Object> {
        self.try_apply(at, body).into_result().expect("accepted")
    }

    /// Starts a leader at this time.
    fn start(&mut self, at: u64) {
        self.apply(at, Body::LeaderStarted { term: self.requests + 1, node: NodeId(1) });
    }

    fn reset(&mut self) {
        self.apply(NOW, Body::TimeReset { to: Timestamp(NOW) });
        assert_eq!(self.state.time(), Timestamp(NOW));
        assert_eq!(
            ClusterState::decode(&self.state.encode().expect("encoded")).expect("decoded"),
            self.state
        );
    }
}

fn account(change: AccountChange) -> Body {
    Body::Account(Box::new(change))
}

fn sign_in(user: UserId, created: u64, until: u64, second_factor: Option<SecondFactor>) -> Body {
    let id = SessionId(u128::from(created).to_be_bytes());
    let created = Timestamp(created);
    let until = Timestamp(until);
    let session = Session { secret: SECRET, created, until, factors: 1, device: String::new() };
    account(AccountChange::SessionOpened { user, id, session, second_factor })
}

fn share_link(until: Option<Timestamp>) -> Body {
    let resource = ResourceId(4);
    let kind = AccessKeyKind::Link;
    let name = "link".to_owned();
    let created = Timestamp(0);
    let key = AccessKey { resource, kind, name, secret: SECRET, created, until, uses_left: None };
    Body::Access(Box::new(AccessChange::KeyCreated { id: ID.to_owned(), key: Box::new(key) }))
}

/// Name, the command that creates one for a user from a time until another one, and whether it exists.
type Kind = (&'static str, fn(UserId, u64, u64) -> Body, fn(&ClusterState) -> bool);

const KINDS: [Kind; 8] = [
    (
        "session",
        |user, at, until| sign_in(user, at, until, None),
        |state| !state.accounts().sessions.is_empty(),
    ),
    (
        "share link",
        |_, _, until| share_link(Some(Timestamp(until))),
        |state| !state.accesses().keys.is_empty(),
    ),
    (
        "one-time link",
        |user, _, until| {
            let link = AccountLink { user: Some(user), secret: SECRET, until: Timestamp(until) };
            account(AccountChange::LinkCreated { id: ID.to_owned(), link })
        },
        |state| !state.accounts().links.is_empty(),
    ),
    (
        "personal token",
        |user, at, until| {
            let token = PersonalToken {
                user,
                name: "ci".to_owned(),
                secret: SECRET,
                created: Timestamp(at),
                until: Some(Timestamp(until)),
                resource: None,
                factors: 2,
                by_administrator: true,
            };
            Body::People(Box::new(PeopleChange::TokenCreated { id: ID.to_owned(), token }))
        },
        |state| !state.grants().tokens.is_empty(),
    ),
    (
        "device",
        |user, at, until| {
            let device =
                Device { user, name: "phone".to_owned(), created: Timestamp(at), until: Timestamp(until) };
            Body::Devices(Box::new(DeviceChange::Added { key: SECRET, device }))
        },
        |state| !state.devices().issued.is_empty(),
    ),
    (
        "join token",
        |_, _, until| Body::TokenCreated(Box::new(facts::token(9, Timestamp(until)))),
        |state| state.join_tokens().contains_key(&TokenId([9; 8])),
    ),
    (
        "invitation",
        |_, at, until| {
            let lifetime_s = (until - at) / 1000;
            Body::Tunnels(Box::new(TunnelsChange::ConnectorInvited {
                site: SITE,
                secret: SECRET,
                lifetime_s,
            }))
        },
        |state| state.invitations().contains_key(&SITE),
    ),
    (
        "provisioning key",
        |_, at, until| {
            Body::Tunnels(Box::new(TunnelsChange::ProvisioningKeyCreated {
                id: ID.to_owned(),
                org: slug("acme"),
                name: "shops".to_owned(),
                secret: SECRET,
                uses: None,
                lifetime_s: Some((until - at) / 1000),
            }))
        },
        |state| !state.tunnels().provisioning_keys.is_empty(),
    ),
];

#[test]
fn only_credentials_that_are_valid_at_the_right_time_work_after_a_reset() {
    // (case, time of the creation, expiry, times of later commands, whether it works)
    let cases: [(&str, u64, u64, &[u64], bool); 7] = [
        ("valid before the wrong date", NOW - DAY, NOW + DAY, &[YEAR_AHEAD], true),
        ("really expired", NOW - 2 * DAY, NOW - DAY, &[YEAR_AHEAD], false),
        ("created under the wrong date", YEAR_AHEAD, YEAR_AHEAD + DAY, &[], false),
        ("expired before the next decision", YEAR_AHEAD, YEAR_AHEAD + HOUR, &[YEAR_AHEAD + 2 * HOUR], false),
        ("valid before an error of two hours", NOW - HOUR, NOW + HOUR, &[NOW + 2 * HOUR], true),
        ("created two hours ahead", NOW + 2 * HOUR, NOW + DAY, &[], false),
        // The clock was two hours ahead for a long time, or it is behind now.
        ("its lifetime has passed", NOW - HOUR, NOW + HOUR, &[NOW + 1000, NOW + 2 * HOUR], false),
    ];
    for (kind, create, exists) in KINDS {
        for (case, created, until, later, works) in cases {
            let mut lab = Lab::new();
            lab.apply(created, create(lab.ada, created, until));
            later.iter().for_each(|at| lab.start(*at));
            assert!(exists(&lab.state), "{kind}: {case}");
            lab.reset();
            assert_eq!(exists(&lab.state) && Timestamp(until) > lab.state.time(), works, "{kind}: {case}");
        }
    }
}

#[test]
fn a_credential_without_an_expiry_stays_and_a_withdrawn_one_does_not_return() {
    let mut lab = Lab::new();
    lab.apply(NOW - DAY, sign_in(lab.ada, NOW - DAY, NOW + DAY, None));
    lab.apply(YEAR_AHEAD, account(AccountChange::SessionsEnded { user: lab.ada, id: None }));
    lab.apply(YEAR_AHEAD, share_link(None));
    lab.reset();
    assert!(lab.state.accounts().sessions.is_empty());
    assert!(lab.state.accesses().keys.contains_key(ID));
}

#[test]
fn people_sign_in_again_also_with_a_second_factor() {
    let mut lab = Lab::new();
    let factor = Some((Totp { secret: sealed(), last_step: YEAR_AHEAD / 30_000 }, BTreeSet::new()));
    lab.apply(YEAR_AHEAD, account(AccountChange::SecondFactorSet { user: lab.ada, factor, session: None }));
    let attempt = sign_in(lab.ada, NOW, NOW + DAY, Some(SecondFactor::Totp(NOW / 30_000 + 2)));
    assert!(matches!(lab.try_apply(NOW, attempt.clone()), Outcome::Refused(_)));
    lab.reset();
    lab.apply(NOW, attempt);
}

#[test]
fn a_reset_is_one_event_and_leaves_no_delay_in_the_future() {
    let mut lab = Lab::new();
    lab.start(YEAR_AHEAD);
    lab.apply(YEAR_AHEAD, Body::SitePlaced { site: SITE, home: NodeId(1), standbys: Vec::new() });
    lab.apply(YEAR_AHEAD, share_link(Some(Timestamp(YEAR_AHEAD + DAY))));
    lab.reset();
    assert_eq!(lab.state.placements()[&SITE].since, Timestamp(NOW));
    assert_eq!(lab.state.leadership().expect("a leader").since, Timestamp(NOW));
    assert_eq!(
        lab.state.decisions().all().last().expect("a decision").text(),
        "the cluster: time 1971-04-11T00:00:00.000Z -> 1970-04-11T00:00:00.000Z; \
         resource hello.demo.test (id 4): share link link (aaaaaaaaaaaaaaa) yes -> no"
    );
}

#[test]
fn requests_are_remembered_across_a_wrong_date_and_its_reset() {
    let mut lab = Lab::new();
    lab.start(NOW);
    let before = Lab::request(lab.requests);
    lab.start(YEAR_AHEAD);
    let ahead = Lab::request(lab.requests);
    lab.reset();
    assert!([before, ahead].iter().all(|request| lab.state.history().outcome_of(*request).is_some()));
}

#[test]
fn a_reset_of_the_right_time_ends_only_sessions_from_a_wrong_clock() {
    let mut lab = Lab::new();
    lab.apply(NOW, sign_in(lab.ada, NOW, NOW + DAY, None));
    lab.apply(NOW, sign_in(lab.ada, YEAR_AHEAD, YEAR_AHEAD + DAY, None));
    lab.apply(NOW, share_link(Some(Timestamp(NOW + DAY))));
    lab.apply(NOW, Body::TimeReset { to: Timestamp(NOW - 1000) });
    assert_eq!(lab.state.time(), Timestamp(NOW));
    let created: Vec<_> = lab.state.accounts().sessions.values().map(|session| session.created).collect();
    assert_eq!(created, [Timestamp(NOW)]);
    assert!(lab.state.accesses().keys.contains_key(ID));
}
