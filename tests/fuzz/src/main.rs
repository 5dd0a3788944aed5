//! All fuzz targets in one program, because linking one program for each takes longer than fuzzing them.
//! `PANGOLIN_FUZZ_TARGET` selects the target.

#![no_main]

use std::sync::LazyLock;

use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};

/// A function that accepts any bytes, and panics if it finds an error.
type Target = fn(&[u8]);

/// `scripts/ci/fuzz.sh` reads the names from these lines.
const TARGETS: &[(&str, Target)] = &[
    ("acme_answers", pangolin_acme::fuzz::answers),
    ("api_bodies", pangolin_api::fuzz::bodies),
    ("connector_files", pangolin_connector::fuzz::files),
    ("connector_from_nodes", pangolin_connector::fuzz::from_nodes),
    ("core_blueprint", pangolin_core::fuzz::blueprint),
    ("core_catalog", pangolin_core::fuzz::catalog),
    ("core_command", pangolin_core::fuzz::command),
    ("core_grown", pangolin_core::fuzz::grown),
    ("core_invitation", pangolin_core::fuzz::invitation),
    ("core_log", pangolin_core::fuzz::log),
    ("core_names", pangolin_core::fuzz::names),
    ("core_outcome", pangolin_core::fuzz::outcome),
    ("core_pem", pangolin_core::fuzz::pem_file),
    ("core_rule", pangolin_core::fuzz::rule),
    ("core_state", pangolin_core::fuzz::state),
    ("dns_database", pangolin_dns::fuzz::database),
    ("dns_provider_responses", pangolin_dns_providers::fuzz::responses),
    ("dns_query", pangolin_dns::fuzz::query),
    ("dns_replies", pangolin_dns::fuzz::replies),
    ("dns_zone_file", pangolin_dns::fuzz::zone_file),
    ("edge_client_hello", pangolin_edge::fuzz::client_hello),
    ("edge_port", pangolin_edge::fuzz::port),
    ("edge_proxy_headers", pangolin_edge::fuzz::proxy_headers),
    ("edge_request", pangolin_edge::fuzz::request),
    ("node_between_nodes", pangolin_node::fuzz::between_nodes),
    ("node_config", pangolin_node::fuzz::config),
    ("node_identity_file", node_identity_file),
    ("node_invitation", pangolin_node::fuzz::invitation),
    ("node_joining", pangolin_node::fuzz::joining),
    ("node_state_files", node_state_files),
    ("peer_bulk_lane", pangolin_peer::fuzz::bulk_lane),
    ("peer_certificate", pangolin_peer::fuzz::certificate),
    ("peer_escrow", pangolin_peer::fuzz::escrow),
    ("peer_frames", pangolin_peer::fuzz::frames),
    ("peer_hello", pangolin_peer::fuzz::hello),
    ("peer_join_token", pangolin_peer::fuzz::join_token),
    ("peer_joining", pangolin_peer::fuzz::joining),
    ("peer_keyring", pangolin_peer::fuzz::keyring),
    ("peer_keyring_files", peer_keyring_files),
    ("peer_node_key", pangolin_peer::fuzz::node_key),
    ("peer_recovery_key", pangolin_peer::fuzz::recovery_key),
    ("peer_signing_request", pangolin_peer::fuzz::signing_request),
    ("raft_entry", pangolin_raft::fuzz::entry),
    ("raft_messages", pangolin_raft::fuzz::messages),
    ("raft_snapshot_meta", pangolin_raft::fuzz::snapshot_meta),
    ("raft_snapshot_stream", raft_snapshot_stream),
    ("storage_backup_file", pangolin_storage::fuzz::backup_file),
    ("storage_bucket_list", pangolin_storage::fuzz::bucket_list),
    ("storage_journal_record", pangolin_storage::fuzz::journal_record),
    ("storage_log_files", storage_log_files),
    ("storage_snapshot", pangolin_storage::fuzz::snapshot),
    ("tunnel_control_messages", pangolin_tunnel::fuzz::control_messages),
    ("tunnel_device_packets", pangolin_tunnel::fuzz::device_packets),
    ("tunnel_packets", pangolin_tunnel::fuzz::packets),
    ("tunnel_request_bodies", pangolin_tunnel::fuzz::request_bodies),
    ("tunnel_session_token", pangolin_tunnel::fuzz::session_token),
    ("web_openid_connect", web_openid_connect),
    ("web_visitor", web_visitor),
];

static SELECTED: LazyLock<Target> = LazyLock::new(|| {
    let name = std::env::var("PANGOLIN_FUZZ_TARGET").unwrap_or_default();
    match TARGETS.iter().find(|(known, _)| *known == name) {
        Some((_, target)) => *target,
        None => {
            eprintln!("error: unknown target {name:?}: set PANGOLIN_FUZZ_TARGET to a name in src/main.rs");
            std::process::exit(2)
        }
    }
});

libfuzzer_sys::fuzz_target!(|data: &[u8]| SELECTED(data));

fn directory() -> TempDir {
    tempfile::tempdir().expect("a directory")
}

fn node_identity_file(data: &[u8]) {
    pangolin_node::fuzz::identity_file(data, directory().path()).expect("the file can be written");
}

fn node_state_files(data: &[u8]) {
    pangolin_node::fuzz::state_files(data, directory().path()).expect("files can be written");
}

fn peer_keyring_files(data: &[u8]) {
    pangolin_peer::fuzz::keyring_files(data, directory().path()).expect("files can be written");
}

fn raft_snapshot_stream(data: &[u8]) {
    /// Timeouts need a clock.
    static RUNTIME: LazyLock<Runtime> =
        LazyLock::new(|| Builder::new_current_thread().enable_time().build().expect("a runtime"));
    let _entered = RUNTIME.enter();
    pangolin_raft::fuzz::snapshot_stream(data);
}

fn storage_log_files(data: &[u8]) {
    pangolin_storage::fuzz::log_files(data, directory().path()).expect("files can be written");
}

fn web_openid_connect(data: &[u8]) {
    pangolin_web::fuzz::openid_connect(data);
}

fn web_visitor(data: &[u8]) {
    pangolin_web::fuzz::visitor(data);
    pangolin_dashboard::fuzz(data);
}
