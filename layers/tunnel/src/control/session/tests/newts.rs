//! A small model of a stock Newt with its listeners and open connections, based on measurements of six releases. It
//! checks that all targets accept connections after a reconnect, whatever changed in the meantime.

use proptest::prelude::*;

use super::*;
use crate::control::messages::TargetStrings;

/// Behaviour of different releases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Newt {
    /// Up to 1.10: does not report its configuration version.
    NoVersion,
    /// 1.11 to 1.13: accepts a `sync`, but ignores it.
    IgnoresSync,
    /// From 1.14: applies a `sync`, but ignores IPv6 targets in it.
    AppliesSync,
}

struct Model {
    newt: Newt,
    version_text: &'static str,
    config_version: i64,
    /// By port: the target, and whether it accepts connections.
    ports: BTreeMap<u16, (String, bool)>,
    /// Ports with an open connection, and when their target was removed. Edges keep some connections to every target,
    /// and close them some time after its removal.
    connections: BTreeMap<u16, Option<Timestamp>>,
    now: Timestamp,
}

impl Model {
    fn new(newt: Newt, from_source: bool) -> Self {
        let version_text = match newt {
            _ if from_source => "version_replaceme",
            Newt::NoVersion => "1.9.0",
            Newt::IgnoresSync => "1.13.0",
            Newt::AppliesSync => "1.17.0",
        };
        Self {
            newt,
            version_text,
            config_version: 0,
            ports: BTreeMap::new(),
            connections: BTreeMap::new(),
            now: Timestamp(0),
        }
    }

    fn add(&mut self, text: &str) {
        let port: u16 = text.split(':').next().unwrap().parse().unwrap();
        let duplicate = self.ports.get(&port).is_some_and(|(known, _)| known == text);
        assert!(!duplicate, "{text} is added again");
        let accepts = !self.connections.contains_key(&port);
        self.ports.insert(port, (text.to_owned(), accepts));
        self.connections.insert(port, None);
    }

    /// Closes the listener. Its connections stay open.
    fn remove(&mut self, text: &str) {
        let port: u16 = text.split(':').next().unwrap().parse().unwrap();
        self.ports.remove(&port);
        self.connections.insert(port, Some(self.now));
    }

    fn advance_clock(&mut self, now: Timestamp) {
        self.now = now;
        self.connections
            .retain(|_, removed| removed.is_none_or(|at| now.since(at) < Duration::from_secs(90)));
    }

    fn sync(&mut self, targets: &TargetStrings) {
        let wanted: Vec<&String> = targets.tcp.iter().filter(|text| text.matches(':').count() == 2).collect();
        let existing: Vec<String> = self.ports.values().map(|(text, _)| text.clone()).collect();
        existing.iter().filter(|text| !wanted.contains(text)).for_each(|text| self.remove(text));
        wanted.into_iter().filter(|text| !existing.contains(text)).for_each(|text| self.add(text));
    }

    fn receive(&mut self, actions: Vec<Action>) {
        for action in actions {
            let Action::Send(message, version) = action else { continue };
            if self.newt != Newt::NoVersion {
                self.config_version = i64::try_from(version).unwrap();
            }
            match message {
                FromNode::Connect(connect) => {
                    (self.ports, self.connections) = (BTreeMap::new(), BTreeMap::new());
                    connect.targets.tcp.iter().for_each(|text| self.add(text));
                }
                FromNode::TcpAdd(list) => list.targets.iter().for_each(|text| self.add(text)),
                FromNode::TcpRemove(list) => list.targets.iter().for_each(|text| self.remove(text)),
                FromNode::Sync(sync) if self.newt == Newt::AppliesSync => self.sync(&sync.proxy_targets),
                _ => {}
            }
        }
    }

    /// Opens a control socket at a node.
    fn connect(&mut self, world: &World) -> Session {
        let mut session = Session::default();
        let started = !self.ports.is_empty();
        if self.newt != Newt::NoVersion {
            self.receive(world.on(&mut session, ping(self.config_version)));
        }
        let chain_id = if self.newt == Newt::NoVersion { "" } else { "c1" };
        let register = Register {
            backwards_compatible: started,
            newt_version: self.version_text.into(),
            ..registration(KEY, chain_id)
        };
        self.receive(world.on(&mut session, received(FromConnector::Register(register))));
        self.receive(world.on(&mut session, Event::Committed(Ok(()))));
        session
    }

    fn check(&self, world: &World) {
        for target in &world.site.as_ref().unwrap().targets {
            let port = self.ports.get(&target.tunnel_port);
            let accepts = port.is_some_and(|(text, accepts)| *accepts && text.contains(&target.host));
            assert!(accepts, "{:?} {}: {target:?} has {port:?}", self.newt, self.version_text);
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Add {
        ipv6: bool,
    },
    Remove,
    Edit,
    /// Closes the control socket, or opens a new one at a node that might know the earlier configurations.
    Socket {
        knows_history: bool,
    },
    Ping,
    Later,
}

fn run_steps(newt: Newt, from_source: bool, steps: &[Step]) {
    let mut world = world();
    world.site().targets[0].health_check = None;
    let mut model = Model::new(newt, from_source);
    model.advance_clock(world.now);
    let mut session = Some(model.connect(&world));
    let last = [Step::Socket { knows_history: true }, Step::Socket { knows_history: true }];
    for (number, step) in (11..).zip(steps.iter().copied().chain(last)) {
        match step {
            Step::Add { ipv6 } => world.change(|targets| {
                let free = (40_001..).find(|port| targets.iter().all(|target| target.tunnel_port != *port));
                let host = if ipv6 { format!("fd00::{number}") } else { format!("10.0.0.{number}") };
                targets.push(TunnelTarget { health_check: None, ..target(number, free.unwrap(), &host) });
            }),
            Step::Remove => world.change(|targets| drop(targets.pop())),
            Step::Edit => world.change(|targets| {
                if let Some(target) = targets.first_mut() {
                    target.host = format!("10.0.1.{number}");
                }
            }),
            Step::Socket { knows_history } => {
                if session.take().is_none() {
                    if !knows_history && newt != Newt::NoVersion {
                        world.earlier.clear();
                        model.connections.retain(|_, removed| removed.is_none());
                    }
                    session = Some(model.connect(&world));
                }
            }
            Step::Ping => {
                if let Some(session) = session.as_mut().filter(|_| newt != Newt::NoVersion) {
                    model.receive(world.on(session, ping(model.config_version)));
                }
            }
            Step::Later if session.is_some() => {
                world.now = world.now + Duration::from_secs(20);
                model.advance_clock(world.now);
            }
            Step::Later => {}
        }
        if let Some(session) = &mut session {
            for event in [Event::PlanChanged, Event::Tick, Event::Tick, Event::Tick] {
                model.receive(world.on(session, event));
            }
            model.check(&world);
        }
    }
}

const NEWTS: [Newt; 3] = [Newt::NoVersion, Newt::IgnoresSync, Newt::AppliesSync];

#[test]
fn targets_accept_connections_after_a_missed_change() {
    let disconnect = Step::Socket { knows_history: true };
    let reconnect = Step::Socket { knows_history: true };
    for newt in NEWTS {
        for from_source in [false, true] {
            let add = Step::Add { ipv6: false };
            run_steps(newt, from_source, &[add, disconnect, add, reconnect, add]);
            run_steps(newt, from_source, &[add, disconnect, add, Step::Socket { knows_history: false }, add]);
            run_steps(newt, from_source, &[add, Step::Add { ipv6: true }, disconnect, add, reconnect]);
            run_steps(newt, from_source, &[add, Step::Remove, add]);
        }
    }
}

proptest! {
    #[test]
    fn targets_accept_connections_after_random_steps(
        newt in proptest::sample::select(&NEWTS[..]),
        from_source: bool,
        steps in proptest::collection::vec(
            prop_oneof![
                any::<bool>().prop_map(|ipv6| Step::Add { ipv6 }),
                Just(Step::Remove),
                Just(Step::Edit),
                any::<bool>().prop_map(|knows_history| Step::Socket { knows_history }),
                Just(Step::Ping),
                Just(Step::Later),
            ],
            0..20,
        ),
    ) {
        run_steps(newt, from_source, &steps);
    }
}
