//! `scripts/test.sh` runs the tests in a network from which no packet can leave.

#![expect(clippy::print_stdout, reason = "says why it is skipped")]

use std::{
    io::ErrorKind,
    net::{SocketAddr, TcpStream, UdpSocket},
    time::Duration,
};

#[test]
fn a_connection_to_another_host_is_unreachable() {
    if std::env::var_os("PANGOLIN_TESTS_ARE_ISOLATED").is_none() {
        return println!(
            "skipped: only scripts/test.sh isolates the tests, if it can create a network namespace"
        );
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
