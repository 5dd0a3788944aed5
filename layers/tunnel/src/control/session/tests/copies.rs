//! Connectors that start with the key of the one that has the tunnels.

use super::*;

fn start(key: TunnelKey) -> Event {
    let register = Register { multi_homed: true, without_tunnels: true, ..registration(key, "c1") };
    received(FromConnector::Register(register))
}

/// A connector with [`KEY`] has a control socket and live tunnels.
fn with_original() -> World {
    let mut world = world();
    (world.site().multi_homed, world.active_key) = (true, Some(KEY));
    world.connectors = vec![ConnectorSeen { address: ([192, 0, 2, 7], 5000).into(), active: true }];
    world
}

/// Whether the refusal asks for another key. None without a refusal.
fn key_in_use(actions: &[Action]) -> Option<bool> {
    actions.iter().find_map(|action| match action {
        Action::Send(FromNode::Refused(refused), _) => Some(refused.key_in_use),
        _ => None,
    })
}

#[test]
fn a_copy_gets_another_key_and_waits() {
    let mut world = with_original();
    let mut copy = Session::default();
    assert_eq!(key_in_use(&world.on(&mut copy, start(KEY))), Some(false), "it might have been restarted");
    world.connectors.clear();
    assert!(world.short(&mut copy, Event::RetryRegistration).is_empty(), "the tunnels are still alive");
    assert_eq!(key_in_use(&world.on(&mut copy, start(KEY))), Some(true));
    assert_eq!(key_in_use(&world.on(&mut copy, start(NEW_KEY))), Some(false));
    (world.active_key, world.has_tunnel) = (None, false);
    assert_eq!(world.short(&mut copy, Event::RetryRegistration), [r#"commit 2 "1.13.0" multi=true"#]);
}

#[test]
fn a_restart_waits_only_for_the_tunnels_of_an_open_socket() {
    let mut world = with_original();
    let mut session = Session::default();
    world.on(&mut session, start(KEY));
    world.has_tunnel = false;
    assert!(world.short(&mut session, Event::RetryRegistration).contains(&TUNNEL.to_owned()));
    world.has_tunnel = true;
    assert_eq!(key_in_use(&world.on(&mut session, start(KEY))), None, "these are its own tunnels");

    world.connectors.clear();
    assert_eq!(key_in_use(&world.on(&mut Session::default(), start(KEY))), None, "after kill -9");
}

#[test]
fn a_connector_with_tunnels_does_not_wait_for_its_old_socket() {
    let mut session = Session::default();
    with_original().on(&mut session, multi_homed_connector(KEY, "c1"));
    assert!(session.is_active());
}

#[test]
fn a_copy_with_one_tunnel_is_not_moved() {
    let mut world = with_original();
    let mut copy = Session::default();
    world.site().multi_homed = false;
    let register = Register { of_cluster: true, without_tunnels: true, ..registration(KEY, "c1") };
    world.on(&mut copy, received(FromConnector::Register(register)));
    assert!(copy.is_waiting() && world.short(&mut copy, Event::MoveTo(NodeId(2))).is_empty());
}

#[test]
fn a_connector_that_has_yielded_lets_the_other_one_open_its_tunnels() {
    let mut world = with_original();
    let mut copy = Session::default();
    world.on(&mut copy, multi_homed_connector(KEY, "c1"));
    let actions = world.on(&mut copy, Event::Yield);
    assert_eq!((brief(&actions[0]).as_str(), key_in_use(&actions)), ("terminate v5", Some(true)));
    (world.active_key, world.has_tunnel) = (None, false);
    for _ in 0..3 {
        assert!(world.short(&mut copy, Event::RetryRegistration).is_empty());
        world.on(&mut copy, Event::Tick);
    }
    world.on(&mut copy, Event::RetryRegistration);
    assert!(copy.is_active(), "the other one has no tunnels");
}

#[test]
fn a_restart_waits_while_the_tunnels_are_reserved_for_a_spare() {
    let mut world = with_original();
    world.is_reserved = true;
    let reconnect = Register { multi_homed: true, ..registration(KEY, "c1") };
    let actions = world.on(&mut Session::default(), received(FromConnector::Register(reconnect)));
    assert_eq!(key_in_use(&actions), None, "the connector that stops keeps its tunnels");

    world.connectors.clear();
    world.active_key = None;
    let mut restarted = Session::default();
    assert_eq!(key_in_use(&world.on(&mut restarted, start(KEY))), Some(false));
    assert!(world.short(&mut restarted, Event::RetryRegistration).is_empty());
    world.is_reserved = false;
    assert_eq!(world.short(&mut restarted, Event::RetryRegistration), [r#"commit 1 "1.13.0" multi=true"#]);
}
