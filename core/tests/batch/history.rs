//! What decisions store about a change: whole values, its message, and the people who got or lost access.

use pangolin_core::{
    Body, ClusterState, Decision, NodeId, Object, ResourceId, RoleId, UserId,
    edit::openings::judge,
    model::{
        Key, Kind,
        decision::{Change, ChangeKind, Edit, MESSAGE_MAX, REASON_MAX, WHOLE_BYTES_MAX},
        record::AdminState,
    },
    values::{codec, cut},
};
use serde_json::{Value, json};

use super::{edit, last_decision};
use crate::facts::{
    applied, beginning, command,
    full::{commit, find, full_cluster, small_cluster},
};

fn changed(state: &ClusterState, changes: &[(&Key, Value)]) -> ClusterState {
    let mut after = state.clone();
    commit(&mut after, edit(state, changes)).expect("accepted");
    after
}

fn last(state: &ClusterState) -> &Decision {
    state.decisions().all().pop().expect("a decision")
}

fn edits_of(change: &Change) -> &[Edit] {
    let ChangeKind::Edited(edits) = &change.what else { panic!("{change:?}") };
    edits
}

#[test]
fn each_entry_of_a_long_list_is_in_the_decision_and_in_the_warning() {
    let state = full_cluster();
    let wiki = find(&state, Kind::Resource, "wiki");
    let mut added: Vec<String> = (1..=30).map(|number| format!("198.51.100.{}/32", 2 * number)).collect();
    added.push("203.0.113.0/24".to_owned());
    let allow = [vec!["192.0.2.0/24".to_owned()], added.clone()].concat();
    let after = changed(&state, &[(&wiki, json!({ "ports": { "2053/udp": { "allow": allow } } }))]);

    let edits = edits_of(&last(&after).changes[0]);
    let entries = edits.iter().filter(|edit| edit.list() == Some("ports.2053/udp.allow"));
    assert_eq!(entries.map(|edit| edit.after.clone()).collect::<Vec<_>>(), added);
    let text = last_decision(&after);
    assert!(text.contains("203.0.113.0/24 added") && !text.contains('…'), "{text}");

    let enabled = |state: &ClusterState| changed(state, &[(&wiki, json!({ "enabled": true }))]);
    let openings = judge(&enabled(&state), &enabled(&after)).openings;
    let warnings = openings.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n");
    assert!(warnings.contains("203.0.113.0/24") && !warnings.contains('…'), "{warnings}");
}

#[test]
fn a_header_has_its_name_and_only_a_public_value() {
    let state = full_cluster();
    let wiki = find(&state, Kind::Resource, "wiki");
    let headers = |frames: &str, token: &str| {
        let fields =
            json!([{ "name": "x-frame-options", "value": frames }, { "name": "x-token", "value": token }]);
        json!({ "responseHeaders": fields })
    };
    let state = changed(&state, &[(&wiki, headers("DENY", "first secret"))]);
    let text = last_decision(&changed(&state, &[(&wiki, headers("ALLOWALL", "second secret"))]));
    for part in
        [r#""DENY"} removed"#, r#""ALLOWALL"} added"#, r#"{"name":"x-token","value":"stored"} replaced"#]
    {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(!text.contains(" secret"), "{text}");
}

#[test]
fn a_huge_change_is_limited_in_the_state_and_whole_after_a_replay() {
    const BANS: usize = 800;
    let state = small_cluster();
    let bans: Value = (1..=BANS).map(|number| (format!("2001:db8:{number:x}::/48"), json!({}))).collect();
    let after = changed(&state, &[(&Key::Cluster, json!({ "bans": bans }))]);
    let decision = last(&after);
    assert!(decision.is_shortened() && decision.changes[0].size() < WHOLE_BYTES_MAX + 1024);
    let (count, listed) = edits_of(&decision.changes[0]).split_last().expect("edits");
    assert_eq!((&*count.field, count.after.clone()), (Edit::OMITTED, (BANS - listed.len()).to_string()));
    assert_eq!(edits_of(&state.all_changes_of(decision, &after)[0]).len(), BANS);
}

#[test]
fn a_message_is_stored_beside_the_reason() {
    let drain = Body::NodeAdmin { node: NodeId(1), admin: AdminState::Drained };
    let mut command = command(200, drain);
    command.cause.reason = "r".repeat(2 * REASON_MAX);
    command.cause.message = Some("m\0\n".repeat(MESSAGE_MAX / 3));
    let bytes = codec::encode(&command).expect("encoded");
    assert_eq!(codec::decode::<pangolin_core::Command>(&bytes, bytes.len()).expect("decoded"), command);

    let mut state = small_cluster();
    state.apply(state.revision().index + 1, &command).into_result().expect("accepted");
    assert_eq!(last(&state).cause.message, command.cause.message);
    assert_eq!(ClusterState::decode(&state.encode().expect("encoded")).expect("decoded"), state);

    // An earlier version reads one long reason.
    let mut earlier = applied(&beginning());
    earlier.apply(earlier.revision().index + 1, &command).into_result().expect("accepted");
    let cause = &last(&earlier).cause;
    assert_eq!((&cause.reason, &cause.message), (&cut(&command.cause.reason, REASON_MAX), &None));
}

#[test]
fn an_application_has_the_changes_of_the_people_whom_it_accepted_at_that_time() {
    let hr = Key::Role(RoleId(900));
    let other = Key::Role(RoleId(901));
    let sam = Key::User(UserId(902));
    let payroll = Key::Resource(ResourceId(903));
    let roles = |ids: &[u64]| json!({ "memberships": { "acme": ids } });
    let accepts = |ids: &[u64]| json!({ "access": { "signIn": { "roles": ids } } });
    let application = json!({
        "orgId": "acme", "niceId": "payroll", "name": "Payroll", "domainId": 3, "fullDomain": "payroll.demo.test",
        "access": { "signIn": { "members": false, "roles": [900] } },
    });
    let mut state = changed(
        &small_cluster(),
        &[
            (&hr, json!({ "orgId": "acme", "name": "hr" })),
            (&other, json!({ "orgId": "acme", "name": "other" })),
            (&sam, json!({ "email": "sam@example.com", "name": "Sam", "memberships": { "acme": [] } })),
            (&payroll, application),
        ],
    );
    let suspended = |is_suspended: bool| json!({ "suspended": is_suspended });
    for (changes, expected) in [
        (vec![(&sam, roles(&[901]))], ""),
        (vec![(&sam, roles(&[900, 901]))], "gets access by the role hr"),
        (vec![(&sam, suspended(true))], "loses access by the role hr (suspended)"),
        (vec![(&sam, suspended(false))], "gets access by the role hr (no longer suspended)"),
        (vec![(&sam, roles(&[901]))], "loses access by the role hr"),
        (vec![(&sam, roles(&[900]))], "gets access by the role hr"),
        (
            vec![(&sam, roles(&[])), (&payroll, accepts(&[901])), (&hr, Value::Null)],
            "loses access by the role hr (role deleted)",
        ),
        (vec![(&sam, roles(&[901]))], "gets access by the role other"),
        (vec![(&sam, Value::Null)], "loses access by the role other (account deleted)"),
    ] {
        state = changed(&state, &changes);
        let people = last(&state).changes.iter().flat_map(|change| match &change.what {
            ChangeKind::Access(people) if change.subject.object == Object::Resource(ResourceId(903)) => {
                &people[..]
            }
            _ => &[],
        });
        let text: String = people.map(ToString::to_string).collect();
        assert_eq!(text.trim_start_matches("sam@example.com "), expected, "{changes:?}");
        assert!(!last_decision(&state).contains("access by"), "the change of the person says the same");
    }
    assert_eq!(ClusterState::decode(&state.encode().expect("encoded")).expect("decoded"), state);
}
