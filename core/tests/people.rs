//! The life cycle of accounts at feature level 3: what a credential, a link to a provider or a grant ends with.

use pangolin_core::model::legacy::RetiredIdentity;
use pangolin_core::{
    Actor, Body, Cause, ClusterState, Command, Fence, Refusal, ResourceId, RoleId, SiteId, Timestamp, UserId,
    edit::revert::{restore, undo},
    model::{
        Batch, Key,
        access::{
            AccessChange, AccessKey, AccessKeyKind, AccountChange, AccountLink, AccountRefusal, Confirmation,
            CredentialId, IdentityChange, IdentityProvider, Passkey, PeopleChange, PersonalToken, Profile,
            ProviderAnswer, SecondFactor, Session, SessionCheck, sessions_of,
        },
        cluster::tunnels::TunnelsChange,
        record::Digest,
    },
    state::{
        USER_SESSIONS_MAX,
        credential_list::{MissingProof, RECENT_SIGN_IN},
    },
    values::{SessionId, feature},
};
use serde_json::{Value, json};

use crate::facts::{
    self, command,
    full::{commit, put, small_cluster},
    sealed, slug,
};

mod connectors;
mod creators;
mod deadlines;
mod memberships;
mod networks;
pub(crate) mod vpn;

const NOW: u64 = 1_000_000;
const DAY: u64 = 86_400_000;
const ADA: UserId = UserId(100);
const EDITORS: RoleId = RoleId(101);
const HASH: &str = "$argon2id$hash";

/// Ada has a password, and is a member of `acme`. The provider `corp` creates accounts in `acme`, and gives a role of `lab`.
#[derive(Clone)]
struct Lab {
    state: ClusterState,
    /// The last number for an ID.
    count: u8,
}

fn corp() -> Key {
    Key::Provider(slug("corp"))
}

impl Lab {
    fn new() -> Self {
        Self::in_cluster(small_cluster())
    }

    fn in_cluster(state: ClusterState) -> Self {
        let mut lab = Self { state, count: 0 };
        lab.set(&Key::Org(slug("lab")), json!({ "name": "Lab" }));
        lab.set(
            &Key::User(ADA),
            json!({ "email": "ada@corp.test", "name": "Ada", "memberships": { "acme": [] } }),
        );
        lab.set(&Key::Role(EDITORS), json!({ "orgId": "lab", "name": "editors" }));
        let roles = json!([{ "claim": "groups", "value": "wiki", "role": EDITORS }]);
        let provider = json!({
            "name": "Corp", "issuer": "https://sso.test", "clientId": "a", "domains": ["corp.test"], "orgId": "acme",
            "roles": roles,
        });
        lab.set(&corp(), provider);
        lab.set_password(ADA, HASH).expect("a password");
        lab
    }

    fn try_set(&mut self, key: &Key, change: Value) -> Result<(), Refusal> {
        let mut batch = Batch::default();
        match self.state.spec(key) {
            _ if change.is_null() => batch.delete(&self.state, key.clone()),
            Some(spec) => put(&mut batch, &self.state, key, &spec.merged(&change).expect("valid").to_json()),
            None => put(&mut batch, &self.state, key, &change),
        }
        commit(&mut self.state, batch).map(drop)
    }

    fn set(&mut self, key: &Key, change: Value) {
        self.try_set(key, change).expect("accepted");
    }

    fn run(&mut self, command: &Command) -> Result<(), Refusal> {
        let outcome = self.state.apply(self.state.revision().index + 1, command).into_result();
        let decoded = ClusterState::decode(&self.state.encode().expect("encoded")).expect("decoded");
        assert_eq!(decoded, self.state, "a node that starts from a snapshot has the same state");
        outcome.map(drop)
    }

    fn apply(&mut self, body: Body) -> Result<(), Refusal> {
        self.run(&command(NOW, body))
    }

    fn apply_as(&mut self, actor: Actor, body: Body) {
        self.run(&Command { cause: Cause::new(actor, ""), ..command(NOW, body) }).expect("accepted");
    }

    fn id(&mut self) -> String {
        self.count += 1;
        format!("{:015}", self.count)
    }

    fn set_password(&mut self, user: UserId, hash: &str) -> Result<(), Refusal> {
        self.apply(account(AccountChange::PasswordSet { user, password: hash.to_owned(), keep: None }))
    }

    fn opening(&mut self, user: UserId, second_factor: Option<SecondFactor>) -> Body {
        self.count += 1;
        opening(user, SessionId([self.count; 16]), second_factor)
    }

    fn sign_in(&mut self, user: UserId) -> Result<(), Refusal> {
        let body = self.opening(user, None);
        self.apply(body)
    }

    /// Signs in at the provider. Returns the user.
    fn at_provider(&mut self, subject: &str, email: &str, roles: &[RoleId]) -> Result<UserId, Refusal> {
        self.confirm((subject, email, roles), true, None)
    }

    fn confirm(
        &mut self,
        (subject, email, roles): (&str, &str, &[RoleId]),
        has_token: bool,
        link_to: Option<UserId>,
    ) -> Result<UserId, Refusal> {
        self.count += 1;
        let id = SessionId([self.count; 16]);
        let confirmation = Confirmation {
            provider: slug("corp"),
            subject: subject.to_owned(),
            email: Some(email.to_owned()),
            name: format!("Person\u{7} {subject}"),
            roles: roles.iter().copied().collect(),
            id,
            session: None,
        };
        self.apply(people(PeopleChange::Confirmed {
            confirmation,
            refresh_token: has_token.then(sealed),
            link_to,
        }))?;
        let user = self.state.sign_in_methods().subjects[&(slug("corp"), subject.to_owned())].user;
        self.apply(opening(user, id, None)).map(|()| user)
    }

    fn add_passkey(&mut self, user: UserId) -> Result<(), Refusal> {
        let device = "phone".to_owned();
        let created = Timestamp(NOW);
        let passkey = Passkey { user, algorithm: -7, public_key: vec![1], signatures: 0, device, created };
        self.apply(Body::Identity(Box::new(IdentityChange::PasskeyAdded { id: vec![user.0 as u8], passkey })))
    }

    fn add_token(&mut self, user: UserId, by_administrator: bool) -> Result<(), Refusal> {
        let name = self.id();
        let secret = Digest([1; 32]);
        let created = Timestamp(NOW);
        let token = PersonalToken {
            user,
            name,
            secret,
            created,
            until: None,
            resource: None,
            factors: 1,
            by_administrator,
        };
        let id = self.id();
        self.apply(people(PeopleChange::TokenCreated { id, token }))
    }

    fn link(&mut self, user: Option<UserId>) -> Body {
        let link = AccountLink { user, secret: Digest([1; 32]), until: Timestamp(NOW + DAY) };
        account(AccountChange::LinkCreated { id: self.id(), link })
    }

    fn add_key(&mut self, user: Option<UserId>) -> Result<Actor, Refusal> {
        let id = self.id();
        self.try_set(
            &Key::ApiKey(id.clone()),
            json!({ "name": "key", "secret": Digest([1; 32]), "userId": user }),
        )?;
        Ok(Actor::ApiKey(id))
    }

    fn sessions(&self, user: UserId) -> usize {
        self.state.accounts().sessions.range(sessions_of(user)).count()
    }

    fn kinds(&self, user: UserId) -> Vec<&'static str> {
        self.state.credentials_of(user).iter().map(|credential| credential.id.kind()).collect()
    }

    fn memberships(&self, user: UserId) -> Value {
        json!(self.state.user_spec(user).expect("a user").memberships)
    }

    fn restore(&mut self, then: &Self) {
        for body in restore(&self.state, &then.state, None, &|_| None).expect("prepared").bodies {
            self.apply(body).expect("restored");
        }
    }
}

fn account(change: AccountChange) -> Body {
    Body::Account(Box::new(change))
}

fn people(change: PeopleChange) -> Body {
    Body::People(Box::new(change))
}

fn opening(user: UserId, id: SessionId, second_factor: Option<SecondFactor>) -> Body {
    let created = Timestamp(NOW);
    let until = Timestamp(NOW + 30 * DAY);
    let session = Session { secret: Digest([1; 32]), created, until, factors: 1, device: String::new() };
    account(AccountChange::SessionOpened { user, id, session, second_factor })
}

fn refused<T>(refusal: AccountRefusal) -> Result<T, Refusal> {
    Err(refusal.into())
}

#[test]
fn a_suspended_user_has_no_way_back() {
    let mut lab = Lab::new();
    let before_provider = lab.clone();
    let eve = lab.at_provider("1", "eve@corp.test", &[EDITORS]).expect("a new user");
    lab.set(&Key::User(eve), json!({ "administrator": true, "localCredentials": true }));
    lab.set_password(eve, HASH)
        .and(lab.add_passkey(eve))
        .and(lab.add_token(eve, false))
        .expect("credentials");
    let key = lab.add_key(Some(eve)).expect("a key");
    let other_key = lab.add_key(None).expect("a key");
    for actor in [key, other_key] {
        let name = "link".to_owned();
        let secret = Digest([1; 32]);
        let created = Timestamp(NOW);
        let resource = ResourceId(4);
        let kind = AccessKeyKind::Link;
        let key = Box::new(AccessKey { resource, kind, name, secret, created, until: None, uses_left: None });
        for body in [Body::Access(Box::new(AccessChange::KeyCreated { id: lab.id(), key })), lab.link(None)] {
            lab.apply_as(actor.clone(), body);
        }
    }
    let invited =
        TunnelsChange::ConnectorInvited { site: SiteId(2), secret: Digest([2; 32]), lifetime_s: 60 };
    lab.apply_as(Actor::User(eve), Body::Tunnels(Box::new(invited)));
    let name = "for Ada".to_owned();
    let secret = Digest([1; 32]);
    let created = Timestamp(NOW);
    let token = PersonalToken {
        user: ADA,
        name,
        secret,
        created,
        until: None,
        resource: None,
        factors: 2,
        by_administrator: true,
    };
    let for_other = people(PeopleChange::TokenCreated { id: lab.id(), token });
    lab.apply_as(Actor::User(eve), for_other);
    let invitation = lab.link(Some(eve));
    lab.apply(invitation).and(lab.sign_in(eve)).expect("accepted");
    let before = lab.clone();
    lab.set(&Key::User(eve), json!({ "suspended": true }));
    let suspended = lab.clone();

    let undone = undo(&lab.state, &before.state, &suspended.state, &|_| None).expect("prepared");
    assert!(undone.after.is_suspended(eve) && undone.after.api_keys().len() == 1);
    for backup in [&suspended, &before, &before_provider, &before] {
        lab.restore(backup);
        let state = &lab.state;
        // Only what belongs to the other key is left.
        let left = [state.api_keys().len(), state.accesses().keys.len(), state.accounts().links.len()];
        assert_eq!((left, lab.sessions(eve), state.grants().tokens.len()), ([1, 1, 1], 0, 0));
        assert!(state.invitations().is_empty() && state.grants().origins.len() == 2);
        assert!(!state.allows_reset_by_mail(eve) && state.grants().refresh_tokens.is_empty());
        let passkey = lab.opening(eve, Some(SecondFactor::Passkey { id: vec![eve.0 as u8], signatures: 0 }));
        let link = lab.link(Some(eve));
        for attempt in [
            lab.sign_in(eve),
            lab.apply(passkey),
            lab.apply(link),
            lab.at_provider("1", "eve@corp.test", &[EDITORS]).map(drop),
            lab.at_provider("1", "new@corp.test", &[]).map(drop),
            lab.at_provider("2", "eve@corp.test", &[]).map(drop),
            lab.set_password(eve, HASH),
            lab.add_token(eve, true),
            lab.add_key(Some(eve)).map(drop),
        ] {
            assert_eq!(attempt, refused(AccountRefusal::Suspended));
        }
    }
    lab.set(&Key::User(eve), json!({ "suspended": false }));
    assert_eq!((lab.sessions(eve), lab.kinds(eve)), (0, vec!["password", "passkey", "provider"]));
    assert_eq!((lab.sign_in(eve), lab.at_provider("1", "eve@corp.test", &[])), (Ok(()), Ok(eve)));
}

#[test]
fn links_and_proofs_end_with_every_change_of_credentials() {
    let mut lab = Lab::new();
    lab.add_passkey(ADA).and(lab.sign_in(ADA)).expect("a passkey and a session");
    let invitation = lab.link(Some(ADA));
    let first = SessionId([1; 16]);
    lab.apply(invitation).expect("a link");
    fn removed(credential: CredentialId) -> Body {
        people(PeopleChange::CredentialRemoved { user: ADA, credential, keep: None })
    }
    type Change<'a> = &'a dyn Fn(&mut Lab) -> Result<(), Refusal>;
    let reset = AccountChange::SecondFactorSet { user: ADA, factor: None, session: None };
    // Whether the link, and whether an earlier proof, still works.
    let cases: [(&str, Change<'_>, (bool, bool)); 10] = [
        ("another sign-in", &|lab| lab.sign_in(ADA), (true, true)),
        ("a new token", &|lab| lab.add_token(ADA, false), (true, true)),
        ("a new name", &|lab| lab.try_set(&Key::User(ADA), json!({ "name": "A" })), (true, true)),
        (
            "one session ends",
            &|lab| lab.apply(account(AccountChange::SessionsEnded { user: ADA, id: Some(first) })),
            (true, false),
        ),
        (
            "all sessions end",
            &|lab| lab.apply(account(AccountChange::SessionsEnded { user: ADA, id: None })),
            (false, false),
        ),
        ("a new password", &|lab| lab.set_password(ADA, "$argon2id$new"), (false, false)),
        (
            "a new address",
            &|lab| lab.try_set(&Key::User(ADA), json!({ "email": "a@corp.test" })),
            (false, false),
        ),
        ("a link to a provider", &|lab| lab.at_provider("1", "ada@corp.test", &[]).map(drop), (false, false)),
        ("no passkey", &|lab| lab.apply(removed(CredentialId::Passkey(vec![ADA.0 as u8]))), (false, false)),
        ("a reset", &|lab| lab.apply(account(reset.clone())), (false, false)),
    ];
    for (name, change, expected) in cases {
        let mut lab = lab.clone();
        let fence = lab.state.account_fence(ADA, lab.state.revision());
        change(&mut lab).expect(name);
        let has_link = !lab.state.accounts().links.is_empty();
        let body = lab.opening(ADA, None);
        let by_proof = lab.run(&Command { fence, ..command(NOW, body.clone()) });
        assert_eq!((has_link, by_proof.is_ok()), expected, "{name}");
        if by_proof.is_err() {
            let fence = Fence::Account { user: ADA, proved: lab.state.revision() };
            assert_eq!(
                lab.run(&Command { fence, ..command(NOW, body) }),
                Ok(()),
                "{name}: a new proof works"
            );
        }
    }
    lab.apply(account(reset)).expect("reset");
    assert_eq!((lab.kinds(ADA), lab.sessions(ADA)), (vec!["password"], 0));
    assert_eq!(lab.apply(removed(CredentialId::Authenticator)), refused(AccountRefusal::NoCredential));
    lab.apply(removed(CredentialId::Password)).expect("removed");
    assert!(lab.kinds(ADA).is_empty() && lab.sign_in(ADA).is_err());
}

#[test]
fn a_session_that_makes_room_ends_no_other_sign_in() {
    let passkey = SecondFactor::Passkey { id: vec![ADA.0 as u8], signatures: 0 };
    // The second factor of the oldest session, its age, and whether two simultaneous sign-ins succeed.
    for (level, factor, age, succeed) in [
        (feature::SEVENTH, None, 0, false),
        (feature::EIGHTH, None, 0, true),
        (feature::EIGHTH, Some(passkey.clone()), DAY, true),
        // Its signature could open it again.
        (feature::EIGHTH, Some(passkey), 0, false),
    ] {
        let mut state = facts::applied(&facts::beginning());
        facts::upgrade(&mut state, level);
        let mut lab = Lab::in_cluster(state);
        lab.add_passkey(ADA).expect("a passkey");
        let oldest = lab.opening(ADA, factor.clone());
        lab.apply(oldest).expect("a session");
        for _ in 1..USER_SESSIONS_MAX {
            lab.sign_in(ADA).expect("a session");
        }
        let fence = lab.state.account_fence(ADA, lab.state.revision());
        let results = [(); 2].map(|()| {
            let body = lab.opening(ADA, None);
            lab.run(&Command { fence, ..command(NOW + age, body) })
        });
        let second = if succeed { Ok(()) } else { refused(AccountRefusal::Changed) };
        assert_eq!(results, [Ok(()), second], "{level} {factor:?} {age}");
        assert_eq!(lab.sessions(ADA), USER_SESSIONS_MAX);
    }
}

#[test]
fn a_new_credential_needs_a_recent_sign_in_with_the_strongest_factor() {
    let mut lab = Lab::new();
    let missing = |lab: &Lab, factors, age| {
        let created = Timestamp(NOW);
        let device = String::new();
        let session = Session { secret: Digest([1; 32]), created, until: created, factors, device };
        lab.state.missing_proof(ADA, &session, created + RECENT_SIGN_IN * age)
    };
    assert_eq!([missing(&lab, 1, 0), missing(&lab, 1, 1)], [None, Some(MissingProof::RecentSignIn)]);
    lab.add_passkey(ADA).expect("a passkey");
    assert_eq!(
        [missing(&lab, 1, 0), missing(&lab, 2, 0), missing(&lab, 2, 1)],
        [Some(MissingProof::SecondFactor), None, Some(MissingProof::RecentSignIn)]
    );
}

#[test]
fn accounts_of_a_provider_get_local_credentials_only_with_permission() {
    let mut lab = Lab::new();
    lab.set(&Key::User(UserId(200)), json!({ "email": "planned@corp.test", "name": "Planned" }));
    lab.set(&Key::User(UserId(201)), json!({ "email": "local@other.test", "name": "Local" }));
    let eve = lab.at_provider("1", "eve@corp.test", &[]).expect("a new user");
    let by_mail = [ADA, UserId(200), UserId(201), eve].map(|user| lab.state.allows_reset_by_mail(user));
    assert_eq!(by_mail, [true, false, true, false]);
    for attempt in [lab.add_passkey(eve), lab.add_token(eve, false), lab.set_password(eve, HASH)] {
        assert_eq!(attempt, refused(AccountRefusal::NoLocalCredentials));
    }
    lab.set(&Key::User(eve), json!({ "administrator": true }));
    let mut own_key = Batch::default();
    let key = json!({ "name": "key", "secret": Digest([1; 32]), "userId": eve });
    put(&mut own_key, &lab.state, &Key::ApiKey("a".repeat(15)), &key);
    assert_eq!(
        lab.state.preview(&own_key, Actor::User(eve)).map(drop),
        refused(AccountRefusal::NoLocalCredentials)
    );
    lab.set(&Key::User(eve), json!({ "localCredentials": true }));
    assert!(lab.state.preview(&own_key, Actor::User(eve)).is_ok());
    lab.add_passkey(eve).and(lab.add_token(eve, false)).and(lab.add_token(eve, true)).expect("allowed");
    let allowed = lab.clone();
    lab.set(&Key::User(eve), json!({ "localCredentials": false }));
    lab.restore(&allowed);
    assert_eq!(lab.kinds(eve), ["provider", "token"], "only the administrator's token stays");
    lab.set(&corp(), Value::Null);
    assert!(!lab.state.allows_reset_by_mail(eve), "the account stays closed without its provider");
}

#[test]
fn an_account_has_one_subject_and_follows_its_address() {
    let mut lab = Lab::new();
    let name = || "Corp".to_owned();
    let eve = lab.at_provider("1", "eve@corp.test", &[]).expect("a new user");
    assert_eq!(lab.state.users()[&eve].name, "Person 1");
    assert_eq!(lab.at_provider("2", "eve@corp.test", &[]), refused(AccountRefusal::OtherSubject(name())));
    for (sent, expected) in [
        ("ada@corp.test", "eve@corp.test"),
        ("eve@other.test", "eve@corp.test"),
        ("New@corp.test", "new@corp.test"),
    ] {
        assert_eq!(lab.at_provider("1", sent, &[]), Ok(eve));
        assert_eq!(lab.state.users()[&eve].email, expected);
    }
    assert!(lab.at_provider("2", "eve@corp.test", &[]).is_ok_and(|newcomer| newcomer != eve));
    lab.set(&Key::User(eve), json!({ "name": "Eve" }));
    lab.at_provider("1", "new@corp.test", &[]).expect("signed in");
    assert_eq!(lab.state.users()[&eve].name, "Eve", "an administrator's change stays");

    lab.set(&Key::User(ADA), json!({ "administrator": true, "email": "kate@corp.test" }));
    assert_eq!(
        lab.at_provider("3", "\u{212a}ate@corp.test", &[]),
        refused(AccountRefusal::NoAddress(name()))
    );
    assert_eq!(lab.at_provider("3", "kate@corp.test", &[]), refused(AccountRefusal::Administrator(name())));
    assert_eq!(
        lab.confirm(("1", "new@corp.test", &[]), true, Some(ADA)),
        refused(AccountRefusal::OtherUser(name()))
    );
    assert_eq!(lab.confirm(("3", "k@corp.test", &[]), true, Some(ADA)), Ok(ADA));
    assert_eq!(lab.state.users()[&ADA].email, "kate@corp.test");
}

#[test]
fn what_a_provider_has_given_ends_with_its_reason() {
    let mut lab = Lab::new();
    let eve = lab.at_provider("1", "eve@corp.test", &[EDITORS]).expect("a new user");
    lab.at_provider("2", "ada@corp.test", &[EDITORS]).expect("linked");
    let all = json!({ "acme": [], "lab": [EDITORS] });
    let home = json!({ "acme": [] });
    let none = json!({});
    let link = CredentialId::Provider(slug("corp"), "1".to_owned());
    let unlink = people(PeopleChange::CredentialRemoved { user: eve, credential: link, keep: None });
    type Change<'a> = &'a dyn Fn(&mut Lab);
    // The memberships of Eve and of Ada, and the number of Eve's sessions.
    let cases: [(&str, Change<'_>, [&Value; 2], usize); 8] = [
        ("a slash", &|lab| lab.set(&corp(), json!({ "issuer": "https://sso.test/" })), [&all, &all], 1),
        ("no group", &|lab| drop(lab.at_provider("1", "eve@corp.test", &[])), [&home, &all], 2),
        ("no mapping", &|lab| lab.set(&corp(), json!({ "roles": [] })), [&home, &home], 1),
        ("no role", &|lab| lab.set(&Key::Role(EDITORS), Value::Null), [&home, &home], 1),
        ("no link", &|lab| lab.apply(unlink.clone()).expect("removed"), [&none, &all], 0),
        ("other domains", &|lab| lab.set(&corp(), json!({ "domains": ["other.test"] })), [&none, &home], 0),
        (
            "another issuer",
            &|lab| lab.set(&corp(), json!({ "issuer": "https://new.test" })),
            [&none, &home],
            0,
        ),
        ("no provider", &|lab| lab.set(&corp(), Value::Null), [&none, &home], 0),
    ];
    for (name, change, memberships, sessions) in cases {
        let mut lab = lab.clone();
        change(&mut lab);
        assert_eq!(
            ([&lab.memberships(eve), &lab.memberships(ADA)], lab.sessions(eve)),
            (memberships, sessions),
            "{name}"
        );
        assert_eq!(lab.state.grants().refresh_tokens.range(sessions_of(eve)).count(), sessions, "{name}");
    }
    lab.set(&Key::User(eve), json!({ "memberships": { "lab": [] } }));
    lab.set(&corp(), Value::Null);
    assert_eq!(lab.memberships(eve), json!({ "lab": [] }), "an administrator has taken over this membership");
}

#[test]
fn sessions_are_checked_with_the_provider_or_are_short() {
    let mut lab = Lab::new();
    let eve = lab.confirm(("1", "eve@corp.test", &[EDITORS]), false, None).expect("a new user");
    lab.at_provider("1", "eve@corp.test", &[EDITORS]).expect("with a refresh token");
    let own: Vec<_> =
        lab.state.accounts().sessions.iter().map(|(key, session)| (*key, session.until.0 - NOW)).collect();
    assert_eq!([own[0].1, own[1].1], [DAY / 2, 30 * DAY]);
    let session = own[1].0;
    let previous = Timestamp(NOW);
    let check = |previous, answer| {
        people(PeopleChange::SessionsChecked(vec![SessionCheck { session, previous, answer }]))
    };
    let profile =
        Profile { email: Some("new@corp.test".to_owned()), name: String::new(), roles: Some([].into()) };
    lab.apply(check(previous, ProviderAnswer::Confirmed { token: None, profile: Some(profile) }))
        .expect("recorded");
    assert_eq!(
        (lab.state.users()[&eve].email.as_str(), lab.memberships(eve)),
        ("new@corp.test", json!({ "acme": [] }))
    );
    lab.apply(check(previous, ProviderAnswer::Refused)).expect("ignored");
    assert_eq!(lab.sessions(eve), 2, "a former leader has used a replaced token");
    let previous = lab.state.grants().refresh_tokens[&session].checked;
    lab.apply(check(previous, ProviderAnswer::Refused)).expect("recorded");
    assert!(lab.sessions(eve) == 1 && lab.state.grants().refresh_tokens.is_empty());
}

#[test]
fn links_end_with_the_key_or_the_rights_of_their_creator() {
    let mut lab = Lab::new();
    lab.set(&Key::User(ADA), json!({ "administrator": true }));
    let key = lab.add_key(None).expect("a key");
    for actor in [key.clone(), Actor::User(ADA), Actor::Operator("root".to_owned())] {
        let link = lab.link(None);
        lab.apply_as(actor, link);
    }
    let Actor::ApiKey(id) = key else { unreachable!() };
    lab.set(&Key::ApiKey(id), Value::Null);
    assert_eq!(lab.state.accounts().links.len(), 2);
    lab.set(&Key::User(ADA), json!({ "administrator": false }));
    assert!(lab.state.accounts().links.len() == 1 && lab.state.grants().origins.is_empty());
}

#[test]
fn a_restore_keeps_the_users_of_a_provider_with_their_links() {
    let mut lab = Lab::new();
    let earlier = lab.clone();
    let eve = lab.at_provider("1", "eve@corp.test", &[EDITORS]).expect("a new user");
    let later = lab.clone();
    lab.restore(&earlier);
    lab.restore(&later);
    assert_eq!(
        lab.at_provider("2", "eve@corp.test", &[]),
        refused(AccountRefusal::OtherSubject("Corp".to_owned()))
    );
    assert_eq!(lab.at_provider("1", "eve@corp.test", &[]), Ok(eve));
    assert_eq!(lab.memberships(eve), json!({ "acme": [] }));
}

#[test]
fn accounts_of_a_provider_from_level_2_get_the_same_rules() {
    let mut lab = Lab { state: facts::applied(&facts::beginning()), count: 0 };
    facts::upgrade(&mut lab.state, feature::SECOND);
    let provider = Lab::new().state.sign_in_methods().providers[&slug("corp")].clone();
    let provider = Box::new(IdentityProvider { roles: Vec::new(), ..provider });
    let email = Some("eve@corp.test".to_owned());
    let id = SessionId([99; 16]);
    let subject = "1".to_owned();
    let name = String::new();
    let roles = [].into();
    let confirmation =
        Confirmation { provider: slug("corp"), subject, email, name, roles, id, session: None };
    for change in [
        IdentityChange::Retired(RetiredIdentity::ProviderSet { id: slug("corp"), provider }),
        IdentityChange::Retired(RetiredIdentity::Confirmed(confirmation)),
    ] {
        lab.apply(Body::Identity(Box::new(change))).expect("accepted");
    }
    let eve = lab.state.user_with_email("eve@corp.test").expect("a user").id;
    lab.apply(opening(eve, id, None)).and(lab.add_passkey(eve)).expect("version 0.2 allows this");
    assert_eq!(*lab.state.grants(), Default::default(), "nodes of version 0.2 have the same state");

    facts::upgrade(&mut lab.state, feature::THIRD);
    assert_eq!(lab.state.accounts().sessions[&(eve, id)].until, Timestamp(NOW + DAY / 2));
    let passkey = lab.opening(eve, Some(SecondFactor::Passkey { id: vec![eve.0 as u8], signatures: 0 }));
    assert_eq!(lab.apply(passkey), refused(AccountRefusal::NoLocalCredentials));
    assert_eq!(
        lab.at_provider("2", "eve@corp.test", &[]),
        refused(AccountRefusal::OtherSubject("Corp".to_owned()))
    );
}
