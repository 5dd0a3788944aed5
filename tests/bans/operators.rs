//! A ban of an operator refuses everyone at an address, and ends their connections.

use std::net::SocketAddr;

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy},
    net::{TcpListener, TcpSocket, TcpStream},
    time::timeout,
};

use super::lab::{BanLab, CHALLENGE, NODES, expect_echo, wait_for_end};
use crate::hosts::{TIMEOUT, free_port};

/// Starts a TCP service that returns what it receives.
async fn start_echo() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
    let address = listener.local_addr().expect("bound");
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut reader, mut writer) = stream.split();
                let _ = copy(&mut reader, &mut writer).await;
            });
        }
    });
    address
}

/// Connects from an address on loopback. Returns the connection if the service responds.
async fn reach_echo(from: &str, to: SocketAddr) -> Option<TcpStream> {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(SocketAddr::new(from.parse().expect("an address"), 0)).expect("bound");
    let mut stream = socket.connect(to).await.ok()?;
    stream.write_all(b"x").await.ok()?;
    timeout(TIMEOUT, stream.read_u8()).await.expect("a response, or the end").ok()?;
    Some(stream)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ban_of_an_operator_applies_at_all_nodes_until_it_expires() {
    let lab = BanLab::start().await;
    web_requests_are_refused_and_ended(&lab).await;
    connections_to_ports_are_refused_and_ended(&lab).await;
    a_ban_of_an_organisation_spares_the_control_host(&lab).await;
}

async fn web_requests_are_refused_and_ended(lab: &BanLab) {
    let banned = lab.visitor("198.51.100.7", &lab.app.host);
    let neighbour = lab.visitor("198.51.101.7", &lab.app.host);
    let mut sockets = Vec::new();
    for node in 0..NODES {
        sockets.push(banned.open_websocket(node, "/").await);
    }
    let mut other_socket = neighbour.open_websocket(0, "/").await;

    lab.ctl("ban add 198.51.100.0/24 --for 7d --reason leftovers");
    banned.expect("/", 403).await;
    neighbour.expect("/", 200).await;
    for socket in &mut sockets {
        wait_for_end(socket).await;
    }
    expect_echo(&mut other_socket).await;
    let page = banned.with("accept: text/html\r\nsec-fetch-mode: navigate\r\n").get(1, "/").await;
    assert!(page.contains("leftovers") && page.contains("The ban ends at"), "{page}");
    assert!(!page.contains("sign in to continue"), "{page}");
    banned.expect(CHALLENGE, 200).await;

    let control_host = lab.control_host();
    lab.visitor("198.51.100.7", &control_host).expect("/sign-in", 403).await;
    lab.visitor("198.51.101.7", &control_host).expect("/sign-in", 200).await;
    drop(lab.connect_newt("198.51.100.7").await);

    lab.ctl("ban add 198.51.100.0/24 --for 2s");
    banned.wait_for(200).await;
}

async fn connections_to_ports_are_refused_and_ended(lab: &BanLab) {
    const BANNED: &str = "127.0.0.77";
    let service = start_echo().await;
    let port = free_port(&lab.cluster);
    let host = format!("echo.{}", lab.cluster.options.zone);
    lab.ctl(&format!(
        "--org demo publish {host} --site app --to tcp://{service} --port {port} --public --no-wait"
    ));
    let ports: Vec<_> = lab.cluster.nodes.iter().map(|node| SocketAddr::new(node.address, port)).collect();
    let mut streams = Vec::new();
    for at in &ports {
        streams.push(reach_echo(BANNED, *at).await.expect("an open port"));
    }

    lab.ctl(&format!("ban add {BANNED}"));
    for stream in &mut streams {
        wait_for_end(stream).await;
    }
    for at in &ports {
        assert!(reach_echo(BANNED, *at).await.is_none(), "{at}");
        assert!(reach_echo("127.0.0.78", *at).await.is_some(), "{at}");
    }

    lab.ctl(&format!("ban remove {BANNED}"));
    for at in &ports {
        assert!(reach_echo(BANNED, *at).await.is_some(), "{at}");
    }
}

async fn a_ban_of_an_organisation_spares_the_control_host(lab: &BanLab) {
    lab.ctl("--org demo ban add 203.0.113.9");
    lab.visitor("203.0.113.9", &lab.app.host).expect("/", 403).await;
    lab.visitor("203.0.113.9", &lab.control_host()).expect("/sign-in", 200).await;
}
