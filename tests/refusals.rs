//! No limit refuses visitors unnoticed, also none that is added later.
//!
//! Each file of the node that has a limiter records its refusals with `pangolin_host::refusals`, or has a reason here.

use std::path::Path;

use pangolin_core::model::capacity::Limit;

use crate::{architecture::product_files, sentences::product_code};

/// The folders with the code that serves visitors and connectors.
const FOLDERS: [&str; 4] = ["src", "host", "control", "layers"];

/// The calls with which code finds out that it has no room.
const LIMITERS: &str =
    ".try_acquire ConnectionLimiter::new( UdpLimiter Slots::new( admit_with_reserve( ::Busy)";

/// Why a file records nothing, and the files or folders for which that is true.
const REASONS: &[(&str, &[&str])] = &[
    (
        "Another file records its refusals.",
        &[
            "control/api/src/slow_slots.rs",
            "control/dashboard/src/lib.rs",
            "control/web/src/accounts/sign_in.rs",
            "control/web/src/gate/guests.rs",
            "control/web/src/gate/passwords.rs",
            "host/src/udp_flows.rs",
            "layers/dns/src/server.rs",
            "layers/edge/src/ports/state.rs",
            "layers/edge/src/proxy/connect.rs",
            "layers/tunnel/src/stack/mod.rs",
        ],
    ),
    (
        "The visitor is still served: without compression, without an icon, or after another round trip.",
        &[
            "control/web/src/icons/mod.rs",
            "layers/edge/src/compression/mod.rs",
            "layers/edge/src/http3/listener.rs",
        ],
    ),
    ("It runs in the connector, whose probes report its refusals.", &["layers/tunnel/src/site"]),
    (
        "It limits only other nodes, or the tools of operators.",
        &[
            "layers/tunnel/src/wireguard/kernel.rs",
            "src/cluster/admin/socket.rs",
            "src/data/backup/mod.rs",
            "src/serving/served.rs",
            "src/watching",
        ],
    ),
];

fn code_by_file() -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let files = product_files(FOLDERS.map(|dir| root.join(dir)).to_vec());
    let name = |path: &Path| path.strip_prefix(root).expect("below the root").display().to_string();
    files.iter().map(|(path, file)| (name(path), product_code(file))).collect()
}

#[test]
fn every_limiter_records_its_refusals_or_has_a_reason() {
    let mut silent = code_by_file();
    silent.retain(|(_, code)| {
        LIMITERS.split(' ').any(|call| code.contains(call)) && !code.contains("LimitRefusal::at(")
    });
    let silent: Vec<String> = silent.into_iter().map(|(path, _)| path).collect();
    let listed = || REASONS.iter().flat_map(|(_, places)| places.iter());
    let undecided: Vec<_> =
        silent.iter().filter(|path| !listed().any(|place| path.starts_with(place))).collect();
    assert!(
        undecided.is_empty(),
        "add a `Limit` and record a `LimitRefusal`, or add a reason: {undecided:#?}"
    );
    let outdated: Vec<_> =
        listed().filter(|place| !silent.iter().any(|path| path.starts_with(*place))).collect();
    assert!(outdated.is_empty(), "these need no reason any more: {outdated:#?}");
}

#[test]
fn every_limit_is_recorded_somewhere_and_is_in_the_manual() {
    let files = code_by_file();
    for limit in Limit::ALL {
        let call = format!("LimitRefusal::at(Limit::{limit:?})");
        assert!(files.iter().any(|(_, code)| code.contains(&call)), "nothing calls {call}");
        let name = format!("`{}`", limit.name());
        assert!(include_str!("../docs/problems.md").contains(&name), "docs/problems.md lacks {name}");
    }
}
