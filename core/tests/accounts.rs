//! Accounts in the state: one-time links, passwords, second factors, sessions, and the resources that users can access.

use std::collections::BTreeSet;

use pangolin_core::{
    Body, ClusterState, Outcome, ResourceId, Revision, RoleId, Slug, Timestamp, UserId,
    access::sign_in::{PlannedSignIn, roles_in},
    model::{
        LineageBegun,
        access::{
            AccessSettings, AccountChange, AccountLink, Confirmation, IdentityChange, IdentityProvider,
            Passkey, SecondFactor, Session, SignIn, SignInRules, Totp,
        },
        legacy::{CatalogChange, RetiredAccount, RetiredBody, RetiredIdentity},
        record::Digest,
    },
    state::USER_SESSIONS_MAX,
    values::{SessionId, feature},
};

use crate::facts::{self, applied, beginning, command, sealed};

const RESOURCE: ResourceId = ResourceId(4);
const NOW: u64 = 1_000_000;
const HASH: &str = "$argon2id$hash";
const ADA: &str = "ada@example.com";

struct TestCluster {
    state: ClusterState,
    ada: UserId,
}

impl TestCluster {
    /// Creates a cluster with the administrator Ada, who has a password.
    fn new() -> Self {
        let mut state = applied(&beginning());
        facts::upgrade(&mut state, feature::SECOND);
        let mut cluster = Self { state, ada: UserId(0) };
        cluster.link("aaaaaaaaaaaaaaa", None);
        assert_eq!(cluster.use_link("aaaaaaaaaaaaaaa", Some(ADA)), "done");
        cluster.ada = cluster.state.user_with_email(" ADA@example.com").expect("a user").id;
        cluster
    }

    fn apply(&mut self, at: u64, body: Body) -> String {
        match self.state.apply(self.state.revision().index + 1, &command(at, body)) {
            Outcome::Done(_) => "done".to_owned(),
            Outcome::Refused(refusal) => refusal.to_string(),
        }
    }

    fn change(&mut self, change: AccountChange) -> String {
        self.apply(NOW, Body::Account(Box::new(change)))
    }

    fn link(&mut self, id: &str, user: Option<UserId>) -> String {
        let link = AccountLink { user, secret: Digest([1; 32]), until: Timestamp(NOW + 1000) };
        self.change(AccountChange::LinkCreated { id: id.to_owned(), link })
    }

    fn use_link(&mut self, id: &str, email: Option<&str>) -> String {
        let administrator = email.map(|email| (email.to_owned(), "Ada".to_owned()));
        self.change(AccountChange::LinkUsed { id: id.to_owned(), administrator, password: HASH.to_owned() })
    }

    fn open_session(&mut self, id: u8, until: u64, second_factor: Option<SecondFactor>) -> String {
        let user = self.ada;
        let id = SessionId([id; 16]);
        self.change(AccountChange::SessionOpened {
            user,
            id,
            session: session(id.0[0], until),
            second_factor,
        })
    }

    fn sessions(&self) -> Vec<u8> {
        self.state.accounts().sessions.keys().map(|(_, id)| id.0[0]).collect()
    }

    fn require_second_factor(&mut self) {
        let totp = Totp { secret: sealed(), last_step: 10 };
        let factor = Some((totp, BTreeSet::from([Digest([7; 32])])));
        let change = AccountChange::SecondFactorSet { user: self.ada, factor, session: None };
        assert_eq!(self.change(change), "done");
    }
}

fn session(n: u8, until: u64) -> Session {
    let created = Timestamp(NOW + u64::from(n));
    Session { secret: Digest([n; 32]), created, until: Timestamp(until), factors: 9, device: String::new() }
}

#[test]
fn a_link_works_once_until_it_expires() {
    let mut cluster = TestCluster::new();
    assert!(cluster.state.users()[&cluster.ada].administrator);
    let ada = cluster.ada;
    assert_eq!(cluster.link("bbbbbbbbbbbbbbb", Some(ada)), "done");
    assert_eq!(cluster.link("ccccccccccccccc", Some(ada)), "done");
    assert!(cluster.use_link("bbbbbbbbbbbbbbb", None).contains("already used"), "a newer link replaces it");
    cluster.open_session(1, NOW + 500, None);
    assert_eq!(cluster.use_link("ccccccccccccccc", None), "done");
    assert!(cluster.sessions().is_empty(), "a new password ends all sessions");
    assert!(cluster.use_link("ccccccccccccccc", None).contains("already used"));
    assert!(cluster.link("ddddddddddddddd", Some(UserId(999))).contains("999"));
    assert_eq!(cluster.link("eeeeeeeeeeeeeee", None), "done");
    assert!(
        cluster.use_link("eeeeeeeeeeeeeee", None).contains("email address"),
        "a new administrator needs an email address"
    );
    assert!(cluster.use_link("eeeeeeeeeeeeeee", Some(ADA)).contains(ADA), "the address is in use");
    let late =
        AccountChange::LinkUsed { id: "eeeeeeeeeeeeeee".into(), administrator: None, password: HASH.into() };
    assert!(cluster.apply(NOW + 1000, Body::Account(Box::new(late))).contains("expired"));
}

#[test]
fn each_code_opens_one_session() {
    let mut cluster = TestCluster::new();
    assert_eq!(cluster.open_session(1, NOW + 500, None), "done");
    cluster.require_second_factor();
    assert!(cluster.sessions().is_empty(), "sessions with one factor end");
    let code = Digest([7; 32]);
    for (id, proof, expected) in [
        (2, None, "missing"),
        (2, Some(SecondFactor::Totp(10)), "already used"),
        (2, Some(SecondFactor::Totp(11)), "done"),
        (3, Some(SecondFactor::Totp(11)), "already used"),
        (3, Some(SecondFactor::RecoveryCode(Digest([8; 32]))), "unknown"),
        (3, Some(SecondFactor::RecoveryCode(code)), "done"),
        (4, Some(SecondFactor::RecoveryCode(code)), "already used"),
        (2, Some(SecondFactor::Totp(12)), "already exists"),
    ] {
        let result = cluster.open_session(id, NOW + 500, proof.clone());
        assert!(result.contains(expected), "{id} {proof:?}: {result}");
    }
    assert_eq!(cluster.sessions(), [2, 3]);
    assert!(cluster.state.accounts().sessions.values().all(|session| session.factors == 2));
    assert_eq!(
        cluster.open_session(5, NOW + 500, Some(SecondFactor::Totp(12))),
        "done",
        "a refused command uses no code"
    );
}

#[test]
fn sessions_end_if_they_expire_or_if_the_password_changes_or_the_user_is_removed() {
    let mut cluster = TestCluster::new();
    let ada = cluster.ada;
    for id in 1..=3 {
        assert_eq!(cluster.open_session(id, NOW + 500, None), "done");
    }
    assert!(cluster.open_session(4, NOW, None).contains("expire in the future"));
    let keep = Some(SessionId([2; 16]));
    cluster.change(AccountChange::PasswordSet { user: ada, password: HASH.into(), keep });
    assert_eq!(cluster.sessions(), [2]);
    assert!(
        cluster
            .change(AccountChange::PasswordSet { user: ada, password: "secret".into(), keep })
            .contains("Argon2id")
    );
    for id in 3..200 {
        assert_eq!(cluster.open_session(id, NOW + 500, None), "done");
    }
    assert_eq!(cluster.sessions().len(), USER_SESSIONS_MAX);
    assert!(cluster.sessions().contains(&199) && !cluster.sessions().contains(&2), "the oldest sessions end");
    let opened = AccountChange::SessionOpened {
        user: ada,
        id: SessionId([200; 16]),
        session: session(200, NOW + 9000),
        second_factor: None,
    };
    cluster.apply(NOW + 600, Body::Account(Box::new(opened)));
    assert!(cluster.sessions().len() < USER_SESSIONS_MAX, "expired sessions are removed");
    cluster.apply(NOW + 600, Body::Retired(RetiredBody::Catalog(Box::new(CatalogChange::UserRemoved(ada)))));
    assert!(cluster.sessions().is_empty() && cluster.state.accounts().credentials.is_empty());
}

#[test]
fn selected_users_members_and_administrators_have_access() {
    let mut cluster = TestCluster::new();
    let org: Slug = cluster.state.resources()[&RESOURCE].org.clone();
    let create = CatalogChange::UserCreated {
        id: None,
        email: "bob@example.com".into(),
        name: "Bob".into(),
        administrator: false,
    };
    cluster.apply(NOW, Body::Retired(RetiredBody::Catalog(Box::new(create))));
    let bob = cluster.state.user_with_email("bob@example.com").expect("a user").id;
    let allows = |cluster: &TestCluster, user: UserId| {
        let resource = &cluster.state.resources()[&RESOURCE];
        let user = &cluster.state.users()[&user];
        let sign_in = PlannedSignIn::of(&cluster.state, resource)?;
        Some(sign_in.allows(&user.email, &roles_in(&cluster.state, user, &resource.org)))
    };
    let set = |settings: Option<AccessSettings>, sign_in: Option<SignIn>| {
        AccountChange::Retired(RetiredAccount::AccessSet {
            resource: RESOURCE,
            settings: settings.map(Box::new),
            sign_in,
        })
    };
    let protected = || Some(AccessSettings::default());
    assert_eq!(allows(&cluster, bob), None, "accounts give no access to a public resource");
    assert!(cluster.change(set(None, Some(SignIn::default()))).contains("public"));
    assert_eq!(cluster.change(set(protected(), Some(SignIn::default()))), "done");
    assert_eq!((allows(&cluster, bob), allows(&cluster, cluster.ada)), (Some(false), Some(true)));
    let users = SignIn { users: [bob].into(), ..SignIn::default() };
    assert_eq!(cluster.change(set(protected(), Some(users))), "done");
    assert_eq!(allows(&cluster, bob), Some(true));
    let members = SignIn { members: true, ..SignIn::default() };
    assert_eq!(cluster.change(set(protected(), Some(members))), "done");
    assert_eq!(allows(&cluster, bob), Some(false));
    let member = CatalogChange::MembershipSet { user: bob, org: org.clone(), roles: Some(Vec::new()) };
    cluster.apply(NOW, Body::Retired(RetiredBody::Catalog(Box::new(member))));
    assert_eq!(allows(&cluster, bob), Some(true));
    let rules = SignInRules { second_factor: true, session_limit: None };
    cluster.change(AccountChange::Retired(RetiredAccount::RulesSet { org, rules }));
    let planned = PlannedSignIn::of(&cluster.state, &cluster.state.resources()[&RESOURCE]);
    assert!(planned.is_some_and(|planned| planned.second_factor), "the organisation requires it");
    assert_eq!(cluster.change(set(None, None)), "done");
    assert!(cluster.state.access_of(RESOURCE).sign_in.is_none());
}

#[test]
fn a_recovery_ends_sessions_but_keeps_passwords() {
    let mut cluster = TestCluster::new();
    cluster.open_session(1, NOW + 500, None);
    cluster.link("bbbbbbbbbbbbbbb", None);
    let node = *cluster.state.nodes().keys().next().expect("a node");
    let begun = LineageBegun { lineage: 2, node, spec: None, from: Revision::default() };
    assert_eq!(cluster.apply(NOW, Body::LineageBegun(Box::new(begun))), "done");
    let accounts = cluster.state.accounts();
    assert!(accounts.sessions.is_empty() && accounts.links.is_empty());
    assert!(accounts.credentials.contains_key(&cluster.ada));
}

/// A provider that confirms addresses of `example.com`, and assigns a role to editors.
fn provider(org: Option<&str>) -> IdentityProvider {
    IdentityProvider {
        name: "Example login".to_owned(),
        issuer: "https://login.example.com".to_owned(),
        client_id: "pangolin".to_owned(),
        client_secret: Some(sealed()),
        roots: vec![],
        domains: BTreeSet::from(["example.com".to_owned()]),
        org: org.map(|org| org.parse().expect("a name")),
        emails_verified: false,
        second_factor: false,
        roles: vec![],
    }
}

impl TestCluster {
    fn identity(&mut self, change: IdentityChange) -> String {
        self.apply(NOW, Body::Identity(Box::new(change)))
    }

    fn set_provider(&mut self, org: Option<&str>) {
        let id = "example".parse().expect("a name");
        assert_eq!(
            self.identity(IdentityChange::Retired(RetiredIdentity::ProviderSet {
                id,
                provider: Box::new(provider(org))
            })),
            "done"
        );
    }

    fn confirm_sign_in(&mut self, subject: &str, email: Option<&str>, roles: &[u64], session: u8) -> String {
        self.identity(IdentityChange::Retired(RetiredIdentity::Confirmed(Confirmation {
            provider: "example".parse().expect("a name"),
            subject: subject.to_owned(),
            email: email.map(str::to_owned),
            name: "Eve".to_owned(),
            roles: roles.iter().copied().map(RoleId).collect(),
            id: SessionId([session; 16]),
            session: Some(format!("at the provider {session}")),
        })))
    }

    fn create_role(&mut self, id: u64) {
        let created = CatalogChange::RoleCreated {
            id: Some(RoleId(id)),
            org: "acme".parse().expect("a name"),
            name: format!("role {id}"),
        };
        assert_eq!(self.apply(NOW, Body::Retired(RetiredBody::Catalog(Box::new(created)))), "done");
    }
}

#[test]
fn providers_sign_in_people_whose_address_they_can_confirm() {
    let mut cluster = TestCluster::new();
    assert!(cluster.confirm_sign_in("1", Some(ADA), &[], 1).contains("no identity provider"));
    cluster.set_provider(None);
    for (email, expected) in [
        (Some(ADA), "done"),
        (Some("eve@example.com"), "no account"),
        (Some("ada@other.example"), "other.example"),
        (None, "not confirmed"),
    ] {
        let result = cluster.confirm_sign_in(email.unwrap_or("nobody"), email, &[], 1);
        assert!(result.contains(expected), "{email:?}: {result}");
    }
    assert_eq!(cluster.confirm_sign_in(ADA, None, &[], 2), "done", "the subject is known now");
    cluster.set_provider(Some("acme"));
    assert_eq!(cluster.confirm_sign_in("eve", Some("eve@example.com"), &[], 3), "done");
    let eve = cluster.state.user_with_email("eve@example.com").expect("a user").clone();
    assert!(eve.memberships.contains_key(&"acme".parse::<Slug>().expect("a name")) && !eve.administrator);

    // Eve has no password, but a session of the provider.
    cluster.ada = eve.id;
    assert!(cluster.open_session(4, NOW + 500, None).contains("no password"));
    assert_eq!(cluster.open_session(3, NOW + 500, Some(SecondFactor::Provider)), "done");
    assert_eq!(cluster.state.accounts().sessions[&(eve.id, SessionId([3; 16]))].factors, 2);
    cluster.require_second_factor();
    assert_eq!(cluster.confirm_sign_in("eve", None, &[], 5), "done");
    assert!(
        cluster.open_session(5, NOW + 500, None).contains("missing"),
        "the second factor of the account is required"
    );
    assert_eq!(cluster.open_session(5, NOW + 500, Some(SecondFactor::Totp(11))), "done");
}

#[test]
fn providers_replace_only_the_roles_that_they_have_assigned() {
    let mut cluster = TestCluster::new();
    cluster.set_provider(None);
    for role in [101, 102, 103] {
        cluster.create_role(role);
    }
    let org: Slug = "acme".parse().expect("a name");
    let set_by_operator =
        CatalogChange::MembershipSet { user: cluster.ada, org: org.clone(), roles: Some(vec![RoleId(101)]) };
    assert_eq!(cluster.apply(NOW, Body::Retired(RetiredBody::Catalog(Box::new(set_by_operator)))), "done");
    for (claimed, expected) in
        [(&[101, 102][..], &[101, 102][..]), (&[102, 103], &[101, 102, 103]), (&[999], &[101]), (&[], &[101])]
    {
        assert_eq!(cluster.confirm_sign_in("ada", Some(ADA), claimed, 1), "done");
        let roles: Vec<u64> =
            cluster.state.users()[&cluster.ada].memberships[&org].iter().map(|role| role.0).collect();
        assert_eq!(roles, expected, "{claimed:?}");
    }
}

#[test]
fn a_provider_ends_its_sessions() {
    let mut cluster = TestCluster::new();
    cluster.set_provider(None);
    for id in 1..=4 {
        assert_eq!(cluster.confirm_sign_in("ada", Some(ADA), &[], id), "done");
        assert_eq!(cluster.open_session(id, NOW + 500, None), "done");
    }
    assert_eq!(cluster.open_session(9, NOW + 500, None), "done", "a session with a password");
    let end = |cluster: &mut TestCluster, subject: Option<&str>, session: Option<u8>| {
        let provider = "example".parse().expect("a name");
        let session = session.map(|session| format!("at the provider {session}"));
        let change = IdentityChange::SessionsEnded { provider, subject: subject.map(str::to_owned), session };
        assert_eq!(cluster.identity(change), "done");
        cluster.sessions()
    };
    assert_eq!(end(&mut cluster, None, Some(2)), [1, 3, 4, 9]);
    assert_eq!(end(&mut cluster, Some("eve"), None), [1, 3, 4, 9]);
    assert_eq!(end(&mut cluster, Some("ada"), Some(1)), [3, 4, 9]);
    assert_eq!(end(&mut cluster, Some("ada"), None), [9]);
    assert_eq!(cluster.confirm_sign_in("ada", None, &[], 5), "done");
    assert_eq!(cluster.open_session(5, NOW + 500, None), "done");
    assert_eq!(
        cluster.identity(IdentityChange::Retired(RetiredIdentity::ProviderRemoved(
            "example".parse().expect("a name")
        ))),
        "done"
    );
    assert_eq!(cluster.sessions(), [9]);
    assert!(cluster.confirm_sign_in("ada", None, &[], 6).contains("no identity provider"));
}

#[test]
fn guests_belong_to_a_protected_resource() {
    let mut cluster = TestCluster::new();
    let set = |cluster: &mut TestCluster, settings: AccessSettings, guests: &[&str]| {
        let guests = guests.iter().map(ToString::to_string).collect();
        let settings = Some(Box::new(settings));
        let resource = RESOURCE;
        cluster.identity(IdentityChange::Retired(RetiredIdentity::AccessSet {
            resource,
            settings,
            sign_in: None,
            guests,
        }))
    };
    let protected = AccessSettings::default;
    for (settings, guests, expected) in [
        (protected(), &["joe@example.org", "*@partner.example"][..], "done"),
        (protected(), &["Joe@example.org"], "lower case"),
        (protected(), &["example.org"], "invalid guest"),
        (protected(), &["*joe@example.org"], "invalid guest"),
        (protected(), &["joe @example.org"], "invalid guest"),
        (AccessSettings::public(), &["joe@example.org"], "needs no guests"),
    ] {
        let result = set(&mut cluster, settings, guests);
        assert!(result.contains(expected), "{guests:?}: {result}");
    }
    assert_eq!(cluster.state.access_of(RESOURCE).guests.len(), 2, "refused changes have no effect");
    assert_eq!(set(&mut cluster, AccessSettings::public(), &[]), "done");
    assert!(cluster.state.access_of(RESOURCE).guests.is_empty());
}

#[test]
fn a_passkey_counts_as_two_factors_and_copies_are_detected() {
    let mut cluster = TestCluster::new();
    let ada = cluster.ada;
    let passkey = |user| Passkey {
        user,
        algorithm: -7,
        public_key: vec![1],
        signatures: 0,
        device: String::new(),
        created: Timestamp(NOW),
    };
    let add = |cluster: &mut TestCluster, id: u8, user| {
        cluster.identity(IdentityChange::PasskeyAdded { id: vec![id], passkey: passkey(user) })
    };
    let open = |cluster: &mut TestCluster, session: u8, id: u8, signatures| {
        cluster.open_session(session, NOW + 500, Some(SecondFactor::Passkey { id: vec![id], signatures }))
    };
    assert!(add(&mut cluster, 1, UserId(999)).contains("999"));
    assert_eq!(add(&mut cluster, 1, ada), "done");
    assert!(add(&mut cluster, 1, ada).contains("already"));
    cluster.require_second_factor();
    for (session, id, signatures, expected) in [
        (1, 1, 0, "done"),
        (2, 1, 0, "done"),
        (3, 1, 5, "done"),
        (4, 1, 5, "copied"),
        (4, 1, 0, "copied"),
        (4, 1, 6, "done"),
        (5, 2, 0, "unknown"),
    ] {
        let result = open(&mut cluster, session, id, signatures);
        assert!(result.contains(expected), "{session} {id} {signatures}: {result}");
    }
    assert!(cluster.state.accounts().sessions.values().all(|session| session.factors == 2));
    let remove = |cluster: &mut TestCluster, user| {
        cluster.identity(IdentityChange::Retired(RetiredIdentity::PasskeyRemoved { user, id: vec![1] }))
    };
    assert!(remove(&mut cluster, UserId(999)).contains("no such passkey"));
    assert_eq!(remove(&mut cluster, ada), "done");
    assert!(open(&mut cluster, 6, 1, 9).contains("unknown"));
    for id in 0..20 {
        assert_eq!(add(&mut cluster, id, ada), "done");
    }
    assert!(add(&mut cluster, 20, ada).contains("20"));
}

#[test]
fn accounts_at_a_provider_count_as_objects_from_level_3_on() {
    use pangolin_core::model::legacy::LimitsSet;
    use pangolin_core::{model::Limits, state::tenancy::usage};

    let org: Slug = "acme".parse().expect("a name");
    for (level, expected) in [(feature::SECOND, "done"), (feature::THIRD, "objects of org acme")] {
        let mut cluster = TestCluster::new();
        if level > cluster.state.feature_level() {
            facts::upgrade(&mut cluster.state, level);
        }
        cluster.set_provider(Some("acme"));
        let objects = u32::try_from(usage(&cluster.state, &org).objects).expect("few") + 1;
        let limits = LimitsSet { org: org.clone(), limits: Limits { objects, ..Limits::default() } };
        assert_eq!(cluster.apply(NOW, Body::Retired(RetiredBody::LimitsSet(limits.into()))), "done");
        assert_eq!(cluster.confirm_sign_in("eve", Some("eve@example.com"), &[], 1), "done");
        cluster.apply(
            NOW,
            Body::Retired(RetiredBody::Catalog(Box::new(CatalogChange::UserCreated {
                id: None,
                email: "bob@example.com".to_owned(),
                name: "Bob".to_owned(),
                administrator: false,
            }))),
        );
        for (subject, email) in [("joe", "joe@example.com"), ("bob", "bob@example.com")] {
            let result = cluster.confirm_sign_in(subject, Some(email), &[], 2);
            assert!(result.contains(expected), "level {level}, {subject}: {result}");
        }
        assert_eq!(cluster.state.user_with_email("joe@example.com").is_some(), level == feature::SECOND);
        assert_eq!(cluster.confirm_sign_in("eve", None, &[], 3), "done", "known people still sign in");
    }
}
