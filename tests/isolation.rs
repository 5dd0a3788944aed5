//! No packet can leave the network of `scripts/test.sh`, or of a test that has isolated itself.

use std::{
    io::ErrorKind,
    net::{SocketAddr, TcpStream, UdpSocket},
    time::Duration,
};

use crate::hosts::isolation::enter_isolation;

#[test]
fn a_connection_to_another_host_is_unreachable() {
    if std::env::var_os("PANGOLIN_TESTS_ARE_ISOLATED").is_none() && !enter_isolation() {
        return;
    }
    for address in ["192.0.2.1:9", "10.77.0.11:9"] {
        let address: SocketAddr = address.parse().expect("an address");
        // This only looks for a route. So the test sends nothing, even if it fails.
        let route = UdpSocket::bind("0.0.0.0:0").expect("a socket").connect(address);
        assert_eq!(route.map_err(|error| error.kind()), Err(ErrorKind::NetworkUnreachable), "{address}");
        let connection = TcpStream::connect_timeout(&address, Duration::from_secs(1));
        assert_eq!(connection.err().map(|error| error.kind()), Some(ErrorKind::NetworkUnreachable));
    }
}
