//! Temporary changes of the roles of people who have an identity provider.

use pangolin_core::{
    NodeId,
    edit::revert::deadline::{revert, with_deadline},
};

use super::*;

const ON_CALL: RoleId = RoleId(500);

#[test]
fn a_deadline_keeps_nothing_that_the_provider_has_withdrawn() {
    for (permanent, temporary, expected) in [
        (vec![EDITORS], vec![EDITORS, ON_CALL], json!({ "acme": [] })),
        (vec![EDITORS, ON_CALL], vec![ON_CALL], json!({ "acme": [], "lab": [ON_CALL] })),
    ] {
        let mut lab = Lab::new();
        lab.set(&Key::Role(ON_CALL), json!({ "orgId": "lab", "name": "oncall" }));
        let bob = lab.at_provider("1", "bob@corp.test", &[EDITORS]).expect("a new user");
        let key = Key::User(bob);
        lab.set(&key, json!({ "memberships": { "acme": [], "lab": permanent } }));
        let mut settings = lab.state.spec(&key).expect("a user").to_json();
        settings["memberships"]["lab"] = json!(temporary);
        let mut batch = Batch::default();
        put(&mut batch, &lab.state, &key, &settings);
        let root = Actor::Operator("root".to_owned());
        for body in with_deadline(&lab.state, batch, &root, Timestamp(NOW + DAY)).expect("prepared").bodies {
            lab.apply_as(root.clone(), body);
        }

        lab.at_provider("1", "bob@corp.test", &[]).expect("a known user");
        let deadline = lab.state.deadlines().pending.values().next().expect("a deadline");
        for body in revert(&lab.state, deadline).into_bodies().expect("encoded") {
            lab.apply_as(Actor::Leader(NodeId(1)), body);
        }
        assert_eq!(lab.memberships(bob), expected);
    }
}
