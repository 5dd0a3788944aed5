//! Temporary changes: what their reverts close, what they keep, and who can set and change a deadline.

mod commands;
pub(crate) mod edits;
mod fields;
pub(crate) mod lab;
mod manifests;
mod random;
mod targets;
mod visitors;

use pangolin_core::{
    Body, ClusterState, DeadlineId, Refusal, Timestamp,
    edit::revert::{
        deadline::{DeadlineError, closed_at, permanent, revert},
        restore, undo,
    },
    model::{
        Batch, Key, Kind,
        deadline::{DEADLINES_MAX, DeadlineChange, Resolution},
    },
};
use serde_json::json;

use self::{
    edits::{
        Edit::{self, Off, On},
        Grant::*,
    },
    lab::{HOUR, Lab, PORT, email, full_name, hash, root},
    visitors::{admitted, visitors_of},
};
use crate::{
    blueprints::PIN,
    facts::{
        full::{add_key, put},
        slug,
    },
};

const FIRST_NETWORK: &str = "192.0.2.0/24";
const SECOND_NETWORK: &str = "198.51.100.0/24";
/// The visitors of `wiki` in a new [`Lab`].
const USUAL: &str = "alice pin1 192.0.2.1";

#[derive(Clone, Copy, Debug)]
enum Step {
    Temporary(Edit),
    Permanent(Edit),
    /// The deadline of the temporary change with this number passes.
    End(u64),
}

fn lab_after(steps: &[Step]) -> Lab {
    let mut lab = Lab::new();
    for step in steps {
        match *step {
            Step::Temporary(edit) => {
                lab.temporarily(edit.batch(&lab).expect("a change"));
            }
            Step::Permanent(edit) => lab.edit(edit),
            Step::End(number) => drop(lab.end(DeadlineId(number))),
        }
    }
    lab
}

#[test]
fn a_revert_ends_its_own_change_and_keeps_the_others() {
    use Step::{End, Permanent, Temporary};
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|person| User("wiki", person));
    let [first, second] = [FIRST_NETWORK, SECOND_NETWORK].map(Network);
    let public = Temporary(On(Public("wiki")));
    let reopened = Permanent(On(Public("wiki")));
    let mut wrong = Vec::new();
    for (steps, expected) in [
        (vec![], USUAL),
        (vec![public], "anyone 192.0.2.1"),
        (vec![public, End(1)], USUAL),
        (vec![Temporary(On(bob)), Temporary(On(carol)), End(1)], "alice carol pin1 192.0.2.1"),
        (vec![Temporary(On(bob)), Temporary(On(carol)), End(2)], "alice bob pin1 192.0.2.1"),
        (vec![Temporary(On(bob)), Temporary(On(carol)), End(1), End(2)], USUAL),
        (vec![Temporary(On(bob)), Temporary(Off(bob)), End(1), End(2)], USUAL),
        (vec![Temporary(On(bob)), Temporary(Off(bob)), End(2)], "alice bob pin1 192.0.2.1"),
        (vec![Temporary(On(bob)), Temporary(Off(bob)), End(2), End(1)], USUAL),
        (vec![Temporary(Off(alice)), Permanent(On(bob)), End(1)], "alice bob pin1 192.0.2.1"),
        (vec![Temporary(Off(alice)), Permanent(On(alice)), Permanent(Off(alice)), End(1)], "pin1 192.0.2.1"),
        (vec![Temporary(Off(alice)), Temporary(On(alice)), End(2), End(1)], USUAL),
        (vec![Temporary(On(Pin("2"))), End(1)], USUAL),
        (vec![Temporary(On(Pin("2"))), Permanent(On(Pin("3"))), End(1)], "alice pin3 192.0.2.1"),
        (vec![Temporary(On(Pin("2"))), Permanent(Off(Pin("2"))), End(1)], "alice 192.0.2.1"),
        (vec![Temporary(On(Pin("2"))), Temporary(On(Pin("3"))), End(1), End(2)], USUAL),
        (vec![public, Temporary(On(Pin("2"))), End(1), End(2)], USUAL),
        (vec![public, Temporary(On(bob)), Permanent(On(carol)), End(2), End(1)], "carol pin1 192.0.2.1"),
        // Permanent changes have replaced alice, while two temporary ones have hidden her.
        (vec![public, Temporary(On(bob)), reopened, Permanent(On(bob)), End(1), End(2)], "192.0.2.1"),
        (vec![public, Temporary(On(bob)), reopened, Permanent(On(carol)), End(1), End(2)], "carol 192.0.2.1"),
        (vec![public, Temporary(On(bob)), End(1), reopened, Permanent(On(carol)), End(2)], "carol 192.0.2.1"),
        (vec![Temporary(Off(alice)), Permanent(Off(Membership("alice"))), End(1)], "pin1 192.0.2.1"),
        (
            vec![
                Permanent(Off(alice)),
                Permanent(On(Staff)),
                Temporary(Off(Role("alice"))),
                Permanent(Off(Membership("alice"))),
                Permanent(On(Membership("alice"))),
                End(1),
            ],
            "pin1 192.0.2.1",
        ),
        // An empty list would allow all networks.
        (vec![Temporary(On(second)), Permanent(Off(first)), End(1)], "alice pin1"),
        (vec![Temporary(On(AnyNetwork)), Temporary(On(second)), Permanent(On(first)), End(2), End(1)], USUAL),
    ] {
        let found = visitors_of(&lab_after(&steps).state, "wiki");
        if found != expected {
            wrong.push(format!("{steps:?}: {found}, expected {expected}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn without_a_quorum_openings_end_and_restrictions_stay() {
    let mut base = Lab::new();
    base.edit(Off(NoRule));
    let carol = base.user("carol").id();
    for changes in [
        json!({ "access": { "public": true, "signIn": null } }),
        json!({ "access": { "device": true } }),
        json!({ "access": { "signIn": { "users": [carol] } } }),
        json!({ "access": { "pin": hash("2") } }),
        json!({ "access": { "rules": ["20 deny path /a"] } }),
        json!({ "ports": { PORT: { "allow": [SECOND_NETWORK] } } }),
        json!({ "aliases": [full_name("alias")] }),
    ] {
        let mut lab = base.clone();
        let id = lab.temporarily(lab.resource_update("wiki", &changes));
        let until = lab.until(id);
        assert_eq!(closed_at(&lab.state, Timestamp(until.0 - 1)).specs(), lab.state.specs());
        let both = &admitted(&base.state) & &admitted(&lab.state);
        assert_eq!(admitted(&closed_at(&lab.state, until)), both, "{changes}");
    }
}

#[test]
fn without_a_quorum_a_temporary_pin_ends_behind_a_temporary_opening() {
    let lab = lab_after(&[Step::Temporary(On(Pin("2"))), Step::Temporary(On(Public("wiki")))]);
    assert_eq!(visitors_of(&closed_at(&lab.state, Timestamp(100 * HOUR)), "wiki"), "alice 192.0.2.1");
}

#[test]
fn a_conflict_names_the_later_rule_that_it_removes() {
    let mut lab = Lab::new();
    let rule = |text: &str| json!({ "access": { "rules": [text] } });
    let first = lab.temporarily(lab.resource_update("wiki", &rule("10 allow path /a")));
    lab.temporarily(lab.resource_update("wiki", &rule("10 allow path /b")));
    let conflicts = revert(&lab.state, &lab.state.deadlines().pending[&first]).conflicts;
    assert!(conflicts.iter().any(|one| one.to_string().contains("allow path /b")), "{conflicts:?}");
}

#[test]
fn the_return_of_a_pin_to_a_public_resource_is_no_opening() {
    let mut lab = Lab::new();
    let public = json!({ "access": { "public": true, "pin": null, "signIn": null } });
    let change = lab.try_temporarily(lab.resource_update("wiki", &public), &root(), 1).expect("accepted");
    assert_eq!(change.later_openings, []);
}

#[test]
fn an_earlier_pin_does_not_return_to_a_resource_that_has_other_methods_now() {
    let mut lab = Lab::new();
    let public = json!({ "access": { "public": true, "pin": null, "signIn": null } });
    let id = lab.temporarily(lab.resource_update("wiki", &public));
    lab.edit(On(User("wiki", "bob")));
    lab.end(id);
    assert_eq!(visitors_of(&lab.state, "wiki"), "bob 192.0.2.1");
}

#[test]
fn a_revert_gives_no_access_that_its_author_was_not_warned_about() {
    // The PIN of a public resource has no effect, so its return opens nothing at first.
    let mut lab = lab_after(&[Step::Temporary(On(Public("wiki")))]);
    let batch = Off(Pin("1")).batch(&lab).expect("a change");
    let change = lab.try_temporarily(batch, &root(), 1).expect("accepted");
    lab.edit(On(User("wiki", "bob")));
    lab.end(lab.latest());
    let expected = if change.later_openings.is_empty() { "bob 192.0.2.1" } else { "bob pin1 192.0.2.1" };
    assert_eq!(visitors_of(&lab.state, "wiki"), expected);
}

#[test]
fn the_author_is_warned_about_an_exception_that_returns_after_a_temporary_opening() {
    let mut lab = lab_after(&[Step::Temporary(On(Public("wiki"))), Step::Permanent(On(Exception))]);
    let batch = Off(Exception).batch(&lab).expect("a change");
    assert_ne!(lab.try_temporarily(batch, &root(), 3).expect("accepted").later_openings, []);
}

#[test]
fn a_deleted_person_does_not_return() {
    let mut lab =
        lab_after(&[Step::Temporary(Off(User("wiki", "alice"))), Step::Temporary(Off(Role("alice")))]);
    lab.commit(lab.deletion(lab.user("alice")));
    lab.commit(lab.creation(Kind::User, &json!({ "email": email("alice"), "name": "Another Alice" })));
    let before = lab.clone();
    lab.end(DeadlineId(1));
    lab.end(DeadlineId(2));
    assert_eq!(lab.state.specs(), before.state.specs());
    assert_eq!(visitors_of(&lab.state, "wiki"), "pin1 192.0.2.1");
}

#[test]
fn an_opening_ends_although_the_earlier_port_or_name_is_taken() {
    let mut base = Lab::new();
    base.edit(On(Alias));
    for (given_up, taken, name, expected, resolution) in [
        (
            json!({ "ports": { PORT: null } }),
            json!({ "ports": { PORT: {} } }),
            "wiki",
            "alice pin1",
            Resolution::Stricter,
        ),
        (
            json!({ "aliases": [] }),
            json!({ "aliases": [full_name("alias")] }),
            "wiki",
            USUAL,
            Resolution::Stricter,
        ),
        (
            json!({ "fullDomain": full_name("moved") }),
            json!({ "aliases": [full_name("wiki")] }),
            "moved",
            "not served",
            Resolution::Disabled,
        ),
    ] {
        let mut lab = base.clone();
        let mut changes = given_up;
        changes["access"] = json!({ "guests": ["guest@example.org"] });
        let id = lab.temporarily(lab.resource_update("wiki", &changes));
        lab.commit(lab.resource_update("blog", &taken));
        let blog = lab.resource("blog").expect("a resource");
        let other = lab.settings(&blog);
        assert_eq!(lab.end(id), [resolution], "{changes}");
        assert_eq!(visitors_of(&lab.state, name), expected, "{changes}");
        assert_eq!(lab.settings(&blog), other);
    }
}

#[test]
fn a_new_resource_is_deleted_or_disabled_if_it_was_edited_since() {
    let mut lab = lab_after(&[Step::Temporary(On(Demo))]);
    let mut unedited = lab.clone();
    assert_eq!(unedited.end(DeadlineId(1)), []);
    assert_eq!(unedited.state.specs(), Lab::new().state.specs());

    lab.edit(On(User("demo", "bob")));
    assert_eq!(lab.end(DeadlineId(1)), [Resolution::Disabled]);
    assert_eq!(visitors_of(&lab.state, "demo"), "not served");
    lab.edit(On(Enabled("demo")));
    assert_eq!(visitors_of(&lab.state, "demo"), "bob");
}

#[test]
fn a_rule_that_locks_everyone_out_ends_although_other_rules_were_added() {
    let mut lab = Lab::new();
    let rules = |rules: &[&str]| json!({ "access": { "rules": rules } });
    let batch = lab.resource_update("wiki", &rules(&["10 deny"]));
    let change = lab.try_temporarily(batch, &root(), 1).expect("accepted");
    assert!(!change.later_openings.is_empty());
    lab.commit(lab.resource_update("wiki", &rules(&["10 deny", "20 deny path /b"])));
    assert_eq!(visitors_of(&lab.state, "wiki"), "192.0.2.1");
    assert_eq!(lab.end(lab.latest()), []);
    assert_eq!(admitted(&lab.state), admitted(&lab_after(&[Step::Permanent(Off(NoRule))]).state));
}

#[test]
fn a_change_ends_although_the_site_has_declared_or_created_its_resource_again() {
    let successor = format!("{PIN} full-domain={}", full_name("shop"));
    for edit in [On(Public("shop")), On(User("shop", "bob")), Off(NoDevice("shop"))] {
        for (key, labels, gone, expected) in [
            ("shop", PIN, vec![], "pin012345"),
            ("shop", "auth.pincode=654321", vec![], "pin654321"),
            ("store", successor.as_str(), vec!["shop"], "pin012345"),
        ] {
            let mut lab = lab_after(&[Step::Temporary(edit)]);
            lab.declare(&[(key, labels)], &gone);
            assert!(lab.resource(key).is_some());
            lab.end(DeadlineId(1));
            assert_eq!(visitors_of(&lab.state, "shop"), expected, "{edit:?}, then {labels}");
            // The next declaration must not find the change among the restrictions.
            lab.declare(&[(key, labels)], &[]);
            assert_eq!(visitors_of(&lab.state, "shop"), expected, "{edit:?}, then {labels} twice");
        }
    }
}

#[test]
fn a_new_organisation_with_the_same_name_neither_sees_nor_gets_the_revert() {
    let mut lab = Lab::new();
    let org = Key::Org(slug("other"));
    lab.commit(lab.replacement(&org, &json!({ "name": "First", "secondFactor": true })));
    let id = lab.temporarily(lab.update(&org, &json!({ "secondFactor": false })));
    assert_eq!(lab.state.deadlines().pending[&id].org, Some(slug("other")));
    lab.commit(lab.deletion(org.clone()));
    lab.commit(lab.replacement(&org, &json!({ "name": "First" })));
    assert_eq!(lab.state.deadlines().pending[&id].org, None);
    let before = lab.clone();
    lab.end(id);
    assert_eq!(lab.state.specs(), before.state.specs());
}

#[test]
fn changes_that_cannot_be_reverted_are_refused() {
    let mut lab = Lab::new();
    let outdated = lab.resource_update("wiki", &json!({ "name": "Outdated" }));
    lab.edit(On(Guest));
    let refusal = |batch: Batch| lab.clone().try_temporarily(batch, &root(), 1).expect_err("refused");
    let role = json!({ "orgId": "acme", "name": "guests" });
    for batch in [lab.resource_update("wiki", &json!({})), lab.creation(Kind::Role, &role)] {
        assert!(matches!(refusal(batch), DeadlineError::Unchanged));
    }
    for (batch, expected) in [
        (lab.deletion(lab.resource("wiki").expect("a resource")), "deletion"),
        (lab.deletion(lab.user("bob")), "deletion"),
        (lab.creation(Kind::User, &json!({ "email": email("dave"), "name": "Dave" })), "creation"),
    ] {
        let error = refusal(batch);
        assert!(matches!(&error, DeadlineError::Irreversible(part, _) if part == expected), "{error}");
    }
    assert!(matches!(refusal(outdated), DeadlineError::Refused(Refusal::Batch(_))));
}

#[test]
fn an_organisation_changes_only_the_deadlines_that_it_has_set() {
    let mut lab = Lab::new();
    lab.commit(lab.replacement(&Key::Org(slug("other")), &json!({ "name": "Other" })));
    let own = add_key(&mut lab.state, "ACMEACMEACMEKEY", &json!({ "orgId": "acme" }));
    let other = add_key(&mut lab.state, "OTHEROTHERORKEY", &json!({ "orgId": "other" }));
    let batch = On(Guest).batch(&lab).expect("a change");
    let change = lab.clone().try_temporarily(batch.clone(), &own, 1).expect("accepted");
    lab.apply(&other, change.bodies).expect_err("the resource of another organisation");
    lab.try_temporarily(batch, &own, 1).expect("accepted");
    let of_org = lab.latest();
    let of_cluster = lab.temporarily(On(Pin("2")).batch(&lab).expect("a change"));
    for (actor, id, is_allowed) in
        [(&own, of_org, true), (&root(), of_org, true), (&other, of_org, false), (&own, of_cluster, false)]
    {
        let reverted =
            revert(&lab.state, &lab.state.deadlines().pending[&id]).into_bodies().expect("encoded");
        let moved = DeadlineChange::Moved { id, until: Timestamp(9 * HOUR) };
        for bodies in [vec![DeadlineChange::Kept(id).into()], vec![moved.into()], reverted] {
            let mut after = lab.clone();
            assert_eq!(after.apply(actor, bodies.clone()).is_ok(), is_allowed, "{actor}: {bodies:?}");
            assert_eq!(after.state.deadlines() != lab.state.deadlines(), is_allowed);
        }
    }
}

#[test]
fn a_revert_gives_an_organisation_no_port_beyond_its_limits() {
    let org = Key::Org(slug("acme"));
    for (limits, expected) in [
        (json!({ "ports": 50 }), USUAL),
        (json!({ "ports": 0 }), "alice pin1"),
        (json!({ "firstPort": 2002 }), "alice pin1"),
    ] {
        let mut lab = Lab::new();
        lab.commit(lab.update(&org, &json!({ "limits": { "firstPort": 2000, "lastPort": 3000 } })));
        let own = add_key(&mut lab.state, "ACMEACMEACMEKEY", &json!({ "orgId": "acme" }));
        let changes = json!({ "ports": { PORT: null }, "access": { "guests": ["guest@example.org"] } });
        lab.try_temporarily(lab.resource_update("wiki", &changes), &own, 1).expect("accepted");
        lab.commit(lab.update(&org, &json!({ "limits": limits })));
        assert_eq!(lab.end(lab.latest()).is_empty(), expected == USUAL, "{limits}");
        assert_eq!(visitors_of(&lab.state, "wiki"), expected, "{limits}");
    }
}

#[test]
fn a_deadline_stores_no_departure_of_a_later_user() {
    let mut lab = lab_after(&[Step::Temporary(On(Guest))]);
    let dave = json!({ "email": email("dave"), "name": "Dave", "memberships": { "acme": [] } });
    lab.commit(lab.creation(Kind::User, &dave));
    lab.commit(lab.deletion(lab.user("dave")));
    assert!(lab.state.deadlines().pending[&lab.latest()].departures.is_empty());
}

#[test]
fn a_prepared_revert_is_refused_after_its_change_was_kept_moved_or_edited() {
    let lab = lab_after(&[Step::Temporary(On(Guest))]);
    let id = lab.latest();
    let bodies = revert(&lab.state, &lab.state.deadlines().pending[&id]).into_bodies().expect("encoded");
    for first in [
        vec![DeadlineChange::Kept(id).into()],
        vec![DeadlineChange::Moved { id, until: Timestamp(9 * HOUR) }.into()],
        On(Pin("2")).batch(&lab).expect("a change").into_bodies().expect("encoded"),
    ] {
        let mut lab = lab.clone();
        lab.apply(&root(), first).expect("accepted");
        lab.apply(&root(), bodies.clone()).expect_err("outdated");
        assert!(Guest.is_on(&lab));
    }
}

#[test]
fn the_number_of_pending_changes_is_limited() {
    let mut lab = Lab::new();
    let rename = |lab: &Lab, n: usize| lab.resource_update("wiki", &json!({ "name": format!("Wiki {n}") }));
    for n in 0..DEADLINES_MAX {
        lab.temporarily(rename(&lab, n));
    }
    let error = lab.try_temporarily(rename(&lab, DEADLINES_MAX), &root(), 1).expect_err("too many");
    assert!(matches!(error, DeadlineError::Refused(Refusal::Limit { .. })), "{error}");
    lab.end(lab.latest());
    lab.temporarily(rename(&lab, DEADLINES_MAX));
}

#[test]
fn a_deadline_that_was_set_with_a_wrong_clock_keeps_its_remaining_time() {
    let mut lab = lab_after(&[Step::Temporary(On(Guest))]);
    let right = lab.latest();
    let until = lab.until(right);
    let bodies = On(Alias).batch(&lab).expect("a change").into_bodies().expect("encoded");
    lab.apply_at(1000 * HOUR, &root(), bodies).expect("accepted");
    let wrong = lab.temporarily(On(Pin("2")).batch(&lab).expect("a change"));
    let remaining = lab.until(wrong).0 - lab.state.time().0;
    let to = Timestamp(HOUR / 2);
    lab.apply_at(to.0, &root(), vec![Body::TimeReset { to }]).expect("accepted");
    assert_eq!([lab.until(right), lab.until(wrong)], [until, Timestamp(to.0 + remaining)]);
}

#[test]
fn a_large_change_and_its_revert_are_staged() {
    let mut lab = Lab::new();
    let names: Vec<String> = (0..20).map(|n| format!("app{n}")).collect();
    let with_guests = |lab: &Lab, first: usize| {
        let guests: Vec<String> = (first..first + 200).map(|n| format!("{n:0>50}@example.org")).collect();
        let mut batch = Batch::default();
        for name in &names {
            let key = lab.resource(name).or_else(|| Kind::Resource.key(batch.new_id())).expect("a key");
            let mut settings = lab.public_resource(name);
            settings["access"] = json!({ "guests": guests });
            put(&mut batch, &lab.state, &key, &settings);
        }
        batch
    };
    lab.commit(with_guests(&lab, 0));
    let before = lab.clone();
    let change = lab.try_temporarily(with_guests(&lab, 200), &root(), 1).expect("accepted");
    let id = lab.latest();
    let reverted = revert(&lab.state, &lab.state.deadlines().pending[&id]).into_bodies().expect("encoded");
    assert!(change.bodies.len() > 1 && reverted.len() > 1);
    assert_ne!(lab.state.specs(), before.state.specs());
    assert_eq!(lab.end(id), []);
    assert_eq!(lab.state.specs(), before.state.specs());
}

#[test]
fn deadlines_survive_a_restart() {
    let bob = User("wiki", "bob");
    let mut lab = lab_after(&[Step::Temporary(On(bob)), Step::Temporary(Off(bob)), Step::End(1)]);
    let decoded = ClusterState::decode(&lab.state.encode().expect("encoded")).expect("decoded");
    assert_eq!(decoded, lab.state);
    lab.state = decoded;
    lab.end(DeadlineId(2));
    assert_eq!(visitors_of(&lab.state, "wiki"), USUAL);
}

#[test]
fn the_permanent_settings_contain_no_temporary_change() {
    let carol = Step::Permanent(On(User("wiki", "carol")));
    let temporary = [On(User("wiki", "bob")), On(Demo), Off(NoOrgRule)].map(Step::Temporary);
    let lab = lab_after(&[&temporary[..], &[carol, Step::Temporary(On(Public("wiki")))]].concat());
    assert_eq!(permanent(&lab.state).specs(), lab_after(&[carol]).state.specs());
}

#[test]
fn an_undo_and_a_restore_return_an_opening_only_if_it_was_kept() {
    let window = lab_after(&[Step::Temporary(On(Demo))]);
    let id = window.latest();
    let mut reverted = window.clone();
    reverted.end(id);
    let mut kept = window.clone();
    kept.apply(&root(), vec![DeadlineChange::Kept(id).into()]).expect("accepted");
    kept.edit(Off(Demo));
    for (lab, expected) in [(reverted, "not served"), (kept, "anyone")] {
        let now = &lab.state;
        for reversal in
            [undo(now, &window.state, now, &|_| None), restore(now, &window.state, None, &|_| None)]
        {
            let mut after = lab.clone();
            after.reverse(reversal.expect("prepared"));
            assert_eq!(visitors_of(&after.state, "demo"), expected);
        }
    }
}
