//! A practice copy contacts no outside service, also none that is added later.
//!
//! Each file of the node that opens a connection or starts a program calls `outside::check`, or has a reason here.

use std::path::Path;

use crate::{architecture::product_files, sentences::product_code};

/// The folders with the code of the node.
const FOLDERS: [&str; 7] = ["src", "host", "control", "layers", "protocols", "raft", "storage"];

/// The calls with which something can leave the process.
const WAYS_OUT: &str = "TcpStream::connect TcpSocket::new UdpSocket::bind Socket::new socket(AddressFamily tls::connect( Command::new \
    Endpoint::client PageFetcher::of( Agent::config_builder SmtpConnection::connect Pool::builder .connect(NoTls) Client::open";

/// Why a file needs no check, and the files or folders for which that is true.
const REASONS: &[(&str, &[&str])] = &[
    (
        "It only listens, or stays on this host.",
        &[
            "layers/dns/src/bind.rs",
            "layers/edge/src/listen.rs",
            "layers/edge/src/ports/listener.rs",
            "src/commands/ports.rs",
            "src/commands/service.rs",
            "src/main.rs",
            "src/node/clock.rs",
            "src/node/config/interfaces.rs",
            "src/node/settings.rs",
            "src/serving/relay/published_services.rs",
            "src/serving/traefik/outage.rs",
            "src/watching/reach/inside.rs",
        ],
    ),
    (
        "It connects to the nodes of its own cluster.",
        &[
            "layers/dns/src/ask.rs",
            "protocols/peer/src/join/client.rs",
            "protocols/peer/src/socket.rs",
            "src/cluster/membership/check.rs",
            "src/watching/problems/udp_ports.rs",
        ],
    ),
    (
        "It serves visitors and connectors that have come to this node, and checks their applications.",
        &["layers/edge/src/traefik/mod.rs", "layers/tunnel/src", "src/watching/targets/certificates.rs"],
    ),
    (
        "It only queries name servers. A copy does that only for an operator, because it does not watch delegations.",
        &["layers/dns/src/exchange.rs", "layers/dns/src/resolvers.rs"],
    ),
    (
        "A copy does not start these tasks: the leader's watch of delegations, and the logouts.",
        &["src/cluster/leader/delegation/token.rs", "src/node/layer_parts.rs"],
    ),
    ("The state of a copy refuses to add or resume a floating address.", &["src/serving/floating"]),
    ("Its callers decide.", &["protocols/http/src/tls.rs"]),
    (
        "Other programs use it: the command line, connectors and the agents. The node of a copy gives an agent no answer.",
        &["host/src/arrivals.rs", "protocols/wire/src/client", "storage/src/supervised.rs"],
    ),
];

#[test]
fn every_way_out_of_a_node_has_a_decision_for_practice_copies() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let files = product_files(FOLDERS.map(|dir| root.join(dir)).to_vec());
    let mut unchecked = Vec::new();
    for (path, file) in &files {
        let code = product_code(file);
        if WAYS_OUT.split_whitespace().any(|call| code.contains(call)) && !code.contains("outside::check()") {
            unchecked.push(path.strip_prefix(root).expect("below the root"));
        }
    }
    let listed = || REASONS.iter().flat_map(|(_, places)| places.iter());
    let undecided: Vec<_> =
        unchecked.iter().filter(|path| !listed().any(|place| path.starts_with(place))).collect();
    assert!(
        undecided.is_empty(),
        "call `pangolin_http::outside::check` first, or add a reason: {undecided:#?}"
    );
    let outdated: Vec<_> =
        listed().filter(|place| !unchecked.iter().any(|path| path.starts_with(place))).collect();
    assert!(outdated.is_empty(), "these need no reason any more: {outdated:#?}");
}
