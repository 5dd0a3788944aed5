//! One organisation sends random requests with its own key, also with the IDs of another one. The people of that one can do and see
//! what they could before.

use std::collections::BTreeSet;

use pangolin_core::{
    Actor, ClusterState, ResourceId, SiteId, TargetId, UserId,
    access::sign_in::{applications_of, session_end},
    model::{Kind, access::sessions_of},
    state::rights::Rights,
};
use serde_json::{Value, json};

use super::{Chosen, Dice, Lab, requests::REQUESTS, sequence_count};
use crate::{callers::TestCaller, catalog::create_objects};

const SEQUENCES: u64 = 3;
const STEPS: usize = 250;

/// Requests about people, in addition to [`REQUESTS`]. `$EMAIL` is the address of a random user.
const ABOUT_PEOPLE: &[(&str, &str)] = &[
    ("PutMember", r#"{"email": "$EMAIL", "noLink": $BOOL}"#),
    ("PutMember", r#"{"email": "$EMAIL", "name": "Chosen", "roleIds": [$ROLE]}"#),
    ("DeleteMember", ""),
    ("PostRole", r#"{"viewers": $BOOL}"#),
    ("PutRole", r#"{"name": "readers", "viewers": true}"#),
    ("PostOrgSignIn", r#"{"sessionLimitSeconds": 1}"#),
    ("PostAccess", r#"{"signIn": {"members": true, "users": ["$EMAIL"]}}"#),
    ("PostResourceSettings", r#"{"access": {"public": false, "signIn": {"users": [$USER]}}}"#),
    ("PutUserLink", "{}"),
    ("DeleteUserSessions", ""),
    ("PutApiKey", r#"{"name": "theirs", "scope": {"org": "lab"}, "userId": $USER}"#),
];
/// The lists that an administrator of the other organisation reads.
const LISTS: &str = "/org/other /org/other/users /org/other/pending-members /org/other/roles /org/other/sites /org/other/domains \
    /org/other/resources /org/other/connectors /org/other/sign-in /org/other/limits /api-keys /orgs /whoami";

struct Others {
    /// Members of only the other organisation, and a person without any.
    people: Vec<UserId>,
    /// A member of both.
    shared: UserId,
    administrator: TestCaller,
}

/// Returns what a person can do. `only_other` omits what `lab` decides about its own member.
fn abilities(state: &ClusterState, id: UserId, only_other: bool) -> Value {
    let other = "other".parse().expect("a name");
    let mut spec = state.user_spec(id).expect("the account exists").clone();
    spec.memberships.retain(|org, _| !only_other || *org == other);
    let applications =
        applications_of(state, &state.users()[&id]).filter(|app| !only_other || app.org == other);
    let sessions = state.accounts().sessions.range(sessions_of(id));
    json!({
        "settings": spec,
        "applications": applications.map(|app| &app.host).collect::<Vec<_>>(),
        "rights": format!("{:?}", Rights::of(state, &Actor::User(id))),
        "credentials": format!("{:?}", state.credentials_of(id)),
        "sessions": sessions.map(|(_, session)| session_end(state, session, &other)).collect::<Vec<_>>(),
        "resetByMail": state.allows_reset_by_mail(id),
        "links": state.accounts().links.values().filter(|link| link.user == Some(id)).count(),
    })
}

impl Others {
    async fn create(lab: &Lab) -> Self {
        let server = &lab.server;
        server.ok("POST /settings/cluster", json!({ "orgInvitations": true })).await;
        let resource = create_objects(server, "other").await.resource.resource_id;
        server
            .ok(&format!("PUT /resource/{resource}/access"), json!({ "signIn": { "members": true } }))
            .await;
        let administrators = server.administrators_of("other").await;
        let wes = server.user("wes", json!({ "memberships": { "other": [administrators] } })).await;
        let vic = server.user("vic", json!({ "memberships": { "other": [] } })).await;
        let loner = server.user("lou", json!({})).await;
        let shared = server.user("sam", json!({ "memberships": { "other": [], "lab": [] } })).await;
        for user in [vic, shared] {
            server.sign_in(user, 1, 0).await;
        }
        Self { people: vec![wes, vic, loner], shared, administrator: server.sign_in(wes, 2, 0).await }
    }

    async fn view(&self, lab: &Lab) -> Vec<Value> {
        let state = lab.server.cluster.state();
        let mut view: Vec<Value> = self.people.iter().map(|id| abilities(&state, *id, false)).collect();
        view.push(abilities(&state, self.shared, true));
        let objects = state
            .specs()
            .iter()
            .filter(|(key, _)| state.owner(key).is_some_and(|org| org.as_str() == "other"));
        view.extend(objects.map(|(_, spec)| spec.to_json()));
        for path in LISTS.split_whitespace() {
            view.push(self.administrator.ok(&lab.server, &format!("GET {path}"), Value::Null).await);
        }
        view
    }
}

#[tokio::test]
async fn an_organisation_changes_nothing_for_the_people_of_another_one() {
    let seed: u64 = std::env::var("PROPTEST_RNG_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1);
    let mut succeeded = BTreeSet::<&str>::new();
    let mut has_invited = false;
    let expected_routes = ["DeleteMember", "PostRole", "PostAccess"];
    for sequence in 0..SEQUENCES {
        let is_complete = has_invited && expected_routes.iter().all(|route| succeeded.contains(route));
        if sequence >= sequence_count(SEQUENCES) && is_complete {
            break;
        }
        let mut dice = Dice(seed.wrapping_mul(SEQUENCES).wrapping_add(sequence));
        let mut lab = Lab::start().await;
        let others = Others::create(&lab).await;
        let key = lab.server.key(json!({ "scope": { "org": "lab" } })).await;
        let expected = others.view(&lab).await;
        for _ in 0..STEPS {
            let before = lab.server.cluster.state();
            let chosen = Chosen {
                resource: ResourceId(dice.id(&before, Kind::Resource)),
                target: TargetId(dice.id(&before, Kind::Target)),
                site: SiteId(dice.id(&before, Kind::Site)),
                user: UserId(dice.id(&before, Kind::User)),
            };
            let (route, body, _) = *dice.pick(REQUESTS);
            let (route, body) = if dice.below(2) == 0 { *dice.pick(ABOUT_PEOPLE) } else { (route, body) };
            let body = body.replace("$EMAIL", &before.users()[&chosen.user].email);
            let (line, body) = lab.request((route, &body), &chosen, &mut dice);
            let response = key.call(&lab.server, &line, body.clone()).await;
            assert!(!response.status.is_server_error(), "{line} {body}: {}", response.body);
            lab.log.push(format!("{line} {body}: {}", response.status));
            if lab.server.cluster.state().specs() != before.specs() || response.status.is_success() {
                for (now, expected) in others.view(&lab).await.iter().zip(&expected) {
                    assert_eq!(now, expected, "after\n{}", lab.log.join("\n"));
                }
                succeeded.insert(route);
                has_invited |= response.body["data"]["pending"] == true;
            }
        }
        // The organisation has also learnt nothing about them.
        for path in ["/org/lab/users", "/org/lab/pending-members", "/events?limit=200"] {
            let text = key.ok(&lab.server, &format!("GET {path}"), Value::Null).await.to_string();
            assert!(
                ["\"wes\"", "\"vic\"", "\"lou\""].iter().all(|name| !text.contains(name)),
                "{path}: {text}"
            );
        }
    }
    assert!(has_invited && expected_routes.iter().all(|route| succeeded.contains(route)));
}
