//! When the leader raises the feature level.

use pangolin_core::{
    FeatureLevel,
    decide::{LEVEL_STABLE, decide, floor},
    model::{UpgradeChange, record::NodeSpec},
};

use super::*;

/// Starts the first `count` nodes with a version that supports `level`.
fn install(lab: &mut Lab, count: usize, level: FeatureLevel) {
    for n in 1..=count {
        let node = lab.nodes[n - 1];
        let spec = Box::new(NodeSpec { feature_level: level, ..lab.state.nodes()[&node].spec.clone() });
        lab.apply(Body::NodeChanged { node, spec });
        lab.report(n).feature_level = level;
    }
}

/// Applies the leader's decisions about the upgrade, and returns the resulting level.
fn level_after(lab: &mut Lab, time: Duration) -> FeatureLevel {
    let now = lab.state.time() + time;
    for _ in 0..5 {
        let mut seen = Observations::default();
        for n in 1..=3 {
            seen.insert(lab.nodes[n - 1], now, lab.report(n).clone());
        }
        for command in decide(&lab.state, &seen, lab.nodes[0], now) {
            if matches!(command.body, Body::Upgrade(_) | Body::FeatureLevelRaised(_)) {
                lab.apply(command.body);
            }
        }
    }
    lab.state.feature_level()
}

#[test]
fn an_old_state_is_raised_to_the_floor_as_soon_as_no_node_prevents_it() {
    let mut lab = Lab::new();
    install(&mut lab, 2, feature::NEWEST);
    assert!(level_after(&mut lab, LEVEL_STABLE) < feature::FLOOR);
    let error = floor::check(&lab.state).expect_err("below the floor").to_string();
    assert!(error.contains("`pangolinctl leave --node n3`"), "{error}");
    let removal = Body::NodeRemoved(lab.nodes[2]);
    assert!(floor::is_allowed_below(&pangolin_core::Actor::Operator("root".into()), &removal));
    let revocation = pangolin_core::model::access::AccessChange::KeyRevoked("a".into());
    for (body, is_allowed) in [(Body::Access(revocation.into()), true), (Body::Batch(Box::default()), false)]
    {
        assert_eq!(
            floor::is_allowed_below(&pangolin_core::Actor::Operator("root".into()), &body),
            is_allowed
        );
    }
    lab.apply(removal);
    assert_eq!(level_after(&mut lab, Duration::ZERO), feature::FLOOR);
    assert_eq!(floor::check(&lab.state), Ok(()));
}

#[test]
fn an_upgrade_finishes_after_a_day_unless_it_is_a_rollback() {
    for (rollbacks, expected) in
        [(&[][..], feature::NEWEST), (&[false], feature::NEWEST), (&[false, true], feature::FLOOR)]
    {
        let mut lab = Lab::new();
        facts::upgrade(&mut lab.state, feature::FLOOR);
        for rollback in rollbacks {
            lab.apply(Body::Upgrade(UpgradeChange::Started { rollback: *rollback }));
        }
        install(&mut lab, 3, feature::NEWEST);
        assert_eq!(level_after(&mut lab, LEVEL_STABLE / 2), feature::FLOOR);
        assert_eq!(level_after(&mut lab, LEVEL_STABLE), expected, "{rollbacks:?}");
        assert_eq!(lab.state.upgrade().is_some(), expected == feature::FLOOR);
    }
}
