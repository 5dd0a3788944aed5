//! Sessions with a simulated node.

use pangolin_core::NodeId;
use pangolin_test_support::HANG_LIMIT;
use pangolin_tunnel::control::messages::{Connect, NodeList, OfferedNode, PingResult, TargetList};
use tokio::io::DuplexStream;
use tokio_tungstenite::{WebSocketStream, tungstenite::protocol::Role};

use super::*;

const FAST: Timing = Timing {
    ping: Duration::from_secs(30),
    probe: Duration::from_millis(50),
    idle_timeout: Duration::from_millis(100),
    register: Duration::from_millis(40),
    check_distances: Duration::from_millis(20),
    distances: Duration::from_millis(60),
};
const SLOW: Timing = Timing { idle_timeout: Duration::from_secs(10), ..FAST };

/// The node's side of the connection.
struct FakeNode(WebSocketStream<DuplexStream>);

impl FakeNode {
    async fn send(&mut self, message: FromNode) {
        self.0.send(Message::text(encode(&message, 5))).await.unwrap();
    }

    /// Returns the next message that is not a ping.
    async fn receive(&mut self) -> (FromConnector, i64) {
        loop {
            let frame = timeout(HANG_LIMIT, self.0.next()).await.expect("a message");
            let Message::Text(text) = frame.expect("the connector closed the connection").unwrap() else {
                continue;
            };
            match decode(text.as_bytes()).unwrap() {
                Received::Known(FromConnector::Ping(_), _) => {}
                Received::Known(message, version) => return (message, version),
                Received::Unknown(kind) => panic!("{kind} is not known"),
            }
        }
    }

    async fn receive_registration(&mut self) -> Register {
        match self.receive().await.0 {
            FromConnector::Register(register) => register,
            other => panic!("{other:?}"),
        }
    }
}

fn control() -> (Control, watch::Sender<Healths>) {
    let (healths, are_healths) = watch::channel(Healths::new());
    let new_key = watch::Sender::new(SecretKey::generate());
    let control = Control {
        requests: watch::Sender::new(0),
        applied: watch::channel(0).1,
        list_containers: None,
        allowed_networks: Vec::new(),
        access: Arc::new(Access::new(&crate::access::tests::options("localhost"))),
        key: new_key.subscribe(),
        new_key,
        multi_homed: true,
        plain: false,
        version: 0,
        desired: watch::Sender::default(),
        healths: are_healths,
        distances: watch::Sender::default().subscribe(),
        blueprint: watch::channel(None).1,
        containers: watch::channel(None).1,
        status: watch::Sender::default(),
        tunnel_lost: Arc::default(),
        silent_socket: None,
        stop: Stop::default(),
    };
    (control, healths)
}

async fn pipe() -> (Socket, FakeNode) {
    let (near, far) = tokio::io::duplex(64 << 10);
    let socket = WebSocketStream::from_raw_socket(Box::new(near) as _, Role::Client, None).await;
    (socket, FakeNode(WebSocketStream::from_raw_socket(far, Role::Server, None).await))
}

fn connect(chain_id: &str) -> FromNode {
    FromNode::Connect(Connect {
        tunnel_ip: "100.89.4.17".into(),
        nodes: Some(vec![OfferedNode { node_id: 1, ..offered() }]),
        chain_id: chain_id.into(),
        ..Connect::default()
    })
}

fn offered() -> OfferedNode {
    OfferedNode {
        public_key: key_text(TunnelKey([2; 32])),
        server_ip: "100.89.0.1".into(),
        control: "192.0.2.1:443".into(),
        ..OfferedNode::default()
    }
}

#[tokio::test]
async fn a_registration_is_repeated_until_its_own_response() {
    let (mut control, _healths) = control();
    let key = key_text(control.public_key());
    let mut desired = control.desired.subscribe();
    let (socket, mut node) = pipe().await;
    let session = ControlSession::new(&mut control, socket, &SLOW);
    let node_messages = async {
        let first = node.receive_registration().await;
        assert!(first.multi_homed && !first.backwards_compatible);
        assert_eq!(first.public_key, key);
        node.send(connect("another chain ID")).await;
        let second = node.receive_registration().await;
        assert_eq!(first, second);
        assert_eq!(desired.borrow().address, None, "a response with another chain ID must be ignored");
        node.send(connect(&second.chain_id)).await;
        desired.wait_for(|desired| desired.address.is_some() && desired.nodes.len() == 1).await.unwrap();
        node.send(FromNode::TcpAdd(TargetList { targets: vec!["40001:a:80".into()] })).await;
        node.send(FromNode::Nodes(NodeList { nodes: vec![offered(), offered()] })).await;
        desired.wait_for(|desired| desired.nodes.len() == 2 && desired.tcp.len() == 1).await.unwrap();
    };
    let never = CancellationToken::new();
    tokio::select! {
        () = node_messages => {}
        _ = session.run(&never) => panic!("the session has ended"),
    }
    let servers = control.servers(None);
    assert_eq!(
        servers.iter().map(|server| server.host_port().0).collect::<Vec<_>>(),
        ["192.0.2.1", "localhost"]
    );
    assert_eq!(control.servers(servers.first()).last(), servers.first(), "a lost server comes last");
    control.multi_homed = false;
    assert_eq!(
        control.servers(None).last(),
        servers.first(),
        "the node with the only tunnel must not be first"
    );
}

#[tokio::test]
async fn a_plain_connector_keeps_its_tunnel_after_a_reconnect() {
    let (mut control, _healths) = control();
    (control.plain, control.multi_homed) = (true, false);
    let mut desired = control.desired.subscribe();
    for (reconnect, connects) in [(false, 1), (true, 2)] {
        let (socket, mut node) = pipe().await;
        let session = ControlSession::new(&mut control, socket, &SLOW);
        let node_messages = async {
            let register = node.receive_registration().await;
            assert_eq!(register.backwards_compatible, reconnect);
            // The node moves the tunnel, or sends nothing. The connector must not register again.
            if reconnect {
                assert!(timeout(4 * SLOW.register, node.receive()).await.is_err());
            }
            node.send(connect(&register.chain_id)).await;
            desired.wait_for(|desired| desired.connects == connects).await.unwrap();
        };
        let never = CancellationToken::new();
        tokio::select! {
            () = node_messages => {}
            _ = session.run(&never) => panic!("the session has ended"),
        }
    }
}

#[tokio::test]
async fn the_socket_closes_soon_if_a_tunnel_fails_and_the_node_is_silent() {
    let (mut control, _healths) = control();
    let tunnel_lost = Arc::clone(&control.tunnel_lost);
    // The node reads nothing, so it does not respond.
    let (socket, _node) = pipe().await;
    tunnel_lost.notify_one();
    let session = ControlSession::new(&mut control, socket, &SLOW);
    let End::Lost(reason) = session.run(&CancellationToken::new()).await else {
        panic!("unexpected shutdown")
    };
    assert_eq!(reason, "the node does not respond");
}

#[tokio::test(start_paused = true)]
async fn health_is_sent_after_the_registration_and_after_changes() {
    let (mut control, healths) = control();
    let health = |verdict| Health { verdict, count: 1, ..Health::default() };
    healths.send_replace([(7, health(TargetHealth::Healthy))].into());
    let (socket, mut node) = pipe().await;
    let session = ControlSession::new(&mut control, socket, &SLOW);
    let node_messages = async {
        let register = node.receive_registration().await;
        node.send(connect(&register.chain_id)).await;
        for (name, next) in [("healthy", TargetHealth::Unhealthy), ("unhealthy", TargetHealth::Unknown)] {
            let (FromConnector::HealthStatus(status), 5) = node.receive().await else {
                panic!("not a status")
            };
            assert_eq!(status.targets["7"].status, name);
            healths.send_replace([(7, health(next))].into());
        }
        node.receive().await;
        node.send(FromNode::HealthRequest(Nothing {})).await;
        let (FromConnector::HealthStatus(status), _) = node.receive().await else { panic!("not a status") };
        assert_eq!(status.targets["7"].status, "unknown");
    };
    let never = CancellationToken::new();
    tokio::select! {
        () = node_messages => {}
        _ = session.run(&never) => panic!("the session has ended"),
    }
}

#[tokio::test]
async fn latencies_are_sent_with_the_registration_and_after_changes() {
    let (mut control, _healths) = control();
    let measured = watch::Sender::new(Distances::from([(NodeId(1), Duration::from_millis(10))]));
    control.distances = measured.subscribe();
    let (socket, mut node) = pipe().await;
    let session = ControlSession::new(&mut control, socket, &SLOW);
    let node_messages = async {
        let register = node.receive_registration().await;
        let latencies = |results: Vec<PingResult>| -> Vec<(u64, f64)> {
            results.iter().map(|result| (result.exit_node_id, result.latency_ms)).collect()
        };
        assert_eq!(latencies(register.ping_results.unwrap()), [(1, 10.0)]);
        node.send(connect(&register.chain_id)).await;
        // Small differences are not reported.
        measured.send_replace([(NodeId(1), Duration::from_millis(12))].into());
        sleep(4 * SLOW.check_distances).await;
        for (ms, expected) in [(40, 40.0), (80, 80.0)] {
            measured.send_replace([(NodeId(1), Duration::from_millis(ms))].into());
            let distances = loop {
                match node.receive().await {
                    (FromConnector::Distances(distances), 5) => break distances,
                    // A registration that was sent before the response arrived.
                    (FromConnector::Register(_), _) => {}
                    other => panic!("{other:?}"),
                }
            };
            assert_eq!(latencies(distances.ping_results), [(1, expected)]);
        }
    };
    let never = CancellationToken::new();
    tokio::select! {
        () = node_messages => {}
        _ = session.run(&never) => panic!("the session has ended"),
    }
}

#[tokio::test]
async fn a_silent_node_counts_as_failed() {
    let (mut control, _healths) = control();
    let (socket, _node) = pipe().await;
    let end = ControlSession::new(&mut control, socket, &FAST).run(&CancellationToken::new()).await;
    assert!(matches!(end, End::Lost(reason) if reason.contains("does not respond")));
}

#[tokio::test(start_paused = true)]
async fn the_socket_of_a_silent_node_stays_open_until_the_next_one_is_registered() {
    let (mut control, _healths) = control();
    let never = CancellationToken::new();
    let (socket, mut silent) = pipe().await;
    ControlSession::new(&mut control, socket, &FAST).run(&never).await;
    let mut is_closed = async || {
        let end = async { while let Some(Ok(_)) = silent.0.next().await {} };
        timeout(Duration::from_millis(10), end).await.is_ok()
    };

    let (socket, mut node) = pipe().await;
    let node_messages = async {
        let registration = node.receive_registration().await;
        assert!(!is_closed().await);
        node.send(connect(&registration.chain_id)).await;
        assert!(is_closed().await);
    };
    tokio::select! {
        () = node_messages => {}
        _ = ControlSession::new(&mut control, socket, &SLOW).run(&never) => panic!("the session has ended"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_responds_to_pings_stays_connected() {
    let (mut control, _healths) = control();
    let (socket, mut node) = pipe().await;
    let session = ControlSession::new(&mut control, socket, &FAST);
    // Reading is enough to respond to pings.
    let node_messages = async { while node.0.next().await.is_some() {} };
    let never = CancellationToken::new();
    tokio::select! {
        () = node_messages => panic!("the connector closed the connection"),
        _ = session.run(&never) => panic!("the session has ended"),
        () = sleep(4 * FAST.idle_timeout) => {}
    }
}

#[tokio::test]
async fn a_shutdown_is_reported_to_the_node() {
    let (mut control, _healths) = control();
    let (socket, mut node) = pipe().await;
    let shutdown = CancellationToken::new();
    let session = ControlSession::new(&mut control, socket, &SLOW);
    let node_messages = async {
        node.receive_registration().await;
        shutdown.cancel();
        while !matches!(node.receive().await.0, FromConnector::Disconnecting(_)) {}
        while let Some(Ok(frame)) = node.0.next().await {
            assert!(frame.is_close());
        }
    };
    let (end, ()) = tokio::join!(session.run(&shutdown), node_messages);
    assert!(matches!(end, End::Shutdown));
}

#[tokio::test]
async fn a_stop_waits_only_for_a_node_that_supports_it() {
    for is_supported in [true, false] {
        let (mut control, _healths) = control();
        let stop = control.stop.clone();
        stop.requested.cancel();
        let (socket, mut node) = pipe().await;
        let node_messages = async {
            let register = node.receive_registration().await;
            assert!(register.announces_stop);
            if is_supported {
                node.send(FromNode::StopSupported(Nothing {})).await;
            }
            node.send(connect(&register.chain_id)).await;
            if is_supported {
                while node.receive().await.0 != FromConnector::Stopping(Nothing {}) {}
                assert!(!stop.permitted.is_cancelled());
                node.send(FromNode::StopPermitted(Nothing {})).await;
            }
            stop.permitted.cancelled().await;
        };
        let never = CancellationToken::new();
        tokio::select! {
            () = node_messages => {}
            _ = ControlSession::new(&mut control, socket, &SLOW).run(&never) => panic!("the session has ended"),
        }
    }
}
