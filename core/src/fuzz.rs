//! Functions for fuzz targets. They are compiled only for fuzzing and for tests, which call each function with random
//! bytes.
//!
//! Each function accepts any bytes, and panics if it detects an error.

use sha2::Digest as _;

use crate::model::legacy::RetiredBody;
use crate::{
    access::{self, AccessPolicy},
    model::{
        Actor, Body, Cause, Command, Fence, Outcome, STAGED_PART_MAX,
        cluster::invitation::{self, InvitationText},
        record::Digest,
        rules::{ParsedRule, print_rule, rule_to_store},
    },
    plan::plan,
    samples,
    state::ClusterState,
    values::{ClusterId, HostName, NodeId, Revision, Slug, Timestamp, codec, decode_text, pem, typed},
};

/// Decodes a command, as in log entries and forwarded proposals.
pub fn command(bytes: &[u8]) {
    if let Ok(command) = codec::decode::<Command>(bytes, codec::COMMAND_MAX) {
        let again = codec::encode(&command).expect("what was decoded can be encoded");
        assert_eq!(codec::decode::<Command>(&again, codec::DECODE_MAX).expect("and decoded"), command);
    }
}

/// Converts a blueprint or a list of containers, as connectors send them.
pub fn blueprint(bytes: &[u8]) {
    let private = crate::edit::blueprint::PrivateResources::All;
    let defaults = crate::edit::blueprint::Defaults { private, ..Default::default() };
    if let Ok(document) = serde_json::from_slice(bytes) {
        let _ = crate::edit::blueprint::convert(&document, defaults);
    }
    if let Ok(containers) = serde_json::from_slice::<Vec<_>>(bytes) {
        let _ = crate::edit::blueprint::convert_labels(&containers, defaults);
    }
}

/// Decodes an outcome, as in responses of the leader.
pub fn outcome(bytes: &[u8]) {
    let _ = codec::decode::<Outcome>(bytes, codec::COMMAND_MAX);
}

/// Decodes a state, as in snapshots. It must be possible to format it, to derive plans, and to encode it again.
pub fn state(bytes: &[u8]) {
    if let Ok(state) = ClusterState::decode(bytes) {
        for node in state.nodes().keys() {
            let _ = plan(&state, *node);
        }
        let again = state.encode().expect("what was decoded can be encoded");
        assert_eq!(ClusterState::decode(&again).expect("and decoded"), state);
    }
}

/// Applies a log: commands, each after its length in two bytes. It must be possible to derive plans from the result and
/// to encode it, and a second node must get the same state.
pub fn log(mut bytes: &[u8]) {
    let mut one = ClusterState::default();
    let mut other = ClusterState::default();
    let mut index = 0;
    while let Some((length, rest)) = bytes.split_first_chunk() {
        let (entry, rest) = rest.split_at(usize::from(u16::from_le_bytes(*length)).min(rest.len()));
        bytes = rest;
        index += 1;
        if let Ok(command) = codec::decode::<Command>(entry, codec::COMMAND_MAX) {
            assert_eq!(one.apply(index, &command), other.apply(index, &command));
        }
    }
    for node in one.nodes().keys() {
        let _ = plan(&one, *node);
    }
    let _ = plan(&one, NodeId(u64::MAX));
    let bytes = one.encode().expect("a state can be stored");
    assert_eq!(bytes, other.encode().expect("a state can be stored"));
    assert_eq!(ClusterState::decode(&bytes).expect("and loaded"), one);
}

/// Restores a catalog in parts. It must be refused, or result in a state from which plans can be derived.
pub fn catalog(bytes: &[u8]) {
    let digest = Digest(sha2::Sha256::digest(bytes).into());
    let mut state = small_cluster();
    let mut index = 1;
    let mut apply = |state: &mut ClusterState, body| {
        index += 1;
        let cause = Cause::new(Actor::Node(NodeId(1)), "restore");
        state.apply(index, &Command { request: None, at: Timestamp(2), cause, fence: Fence::None, body })
    };
    for (part, bytes) in (0..).zip(bytes.chunks(STAGED_PART_MAX)) {
        apply(&mut state, Body::CatalogStaged { catalog: digest, part, bytes: bytes.to_vec() });
    }
    let parts = u32::try_from(bytes.chunks(STAGED_PART_MAX).count()).unwrap_or(u32::MAX);
    let from = Revision { lineage: 1, index: 1 };
    apply(&mut state, Body::Retired(RetiredBody::CatalogReplaced { catalog: digest, parts, from }));
    let _ = plan(&state, NodeId(1));
    let stored = state.encode().expect("a state can be stored");
    assert_eq!(ClusterState::decode(&stored).expect("and loaded"), state);
}

/// Returns a cluster with one node.
fn small_cluster() -> ClusterState {
    let mut state = ClusterState::default();
    let body = Body::ClusterCreated(Box::new(samples::cluster_created("lab.example")));
    let cause = Cause::new(Actor::Node(NodeId(1)), "init");
    state.apply(1, &Command { request: None, at: Timestamp(1), cause, fence: Fence::None, body });
    state
}

/// Decodes a message between nodes of different versions, see [`codec::decode_grown`].
pub fn grown(bytes: &[u8]) {
    let _ = codec::decode_grown::<(u8, String, Vec<u8>, Option<u64>)>(bytes, codec::COMMAND_MAX);
}

/// Parses an invitation, and also any content with a valid checksum.
pub fn invitation(bytes: &[u8]) {
    for text in [String::from_utf8_lossy(bytes).into_owned(), invitation::text(bytes.to_vec())] {
        if let Ok(invitation) = text.parse::<InvitationText>() {
            assert_eq!(invitation.to_string().parse(), Ok(invitation));
        }
    }
}

/// Parses a file with certificates and keys.
pub fn pem_file(bytes: &[u8]) {
    if let Ok(text) = decode_text(bytes)
        && let Ok(sections) = pem::sections(&text)
    {
        assert!(sections.iter().map(|section| section.der.len()).sum::<usize>() <= text.len());
    }
    let _ = pem::certificates(bytes);
}

/// Parses names and IDs. The text form of the result must be the same again.
pub fn names(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let _ = crate::model::access::check_imported_hash(text);
    if let Ok(name) = text.parse::<HostName>() {
        assert_eq!(name.to_string().parse(), Ok(name));
    }
    if let Ok(slug) = text.parse::<Slug>() {
        assert_eq!(slug.to_string().parse(), Ok(slug));
    }
    if let Ok(revision) = text.parse::<Revision>() {
        assert_eq!(revision.to_string().parse(), Ok(revision));
    }
    if let Ok(id) = text.parse::<ClusterId>() {
        assert_eq!(id.to_string().parse(), Ok(id));
    }
    if let Ok(schedule) = text.parse::<crate::model::MaintenanceSchedule>() {
        assert_eq!(schedule.to_string().parse(), Ok(schedule));
    }
    let _ = text.parse::<crate::values::local_time::TypedTime>();
    typed_values(text);
    if let Ok(name) = typed::host_name(text) {
        assert_eq!(typed::host_name(name.as_str()), Ok(name));
    }
    if let Ok(address) = typed::target_address(text) {
        assert_eq!(typed::target_address(&address), Ok(address));
    }
    let _ =
        (typed::visited_host(text), typed::mail_address(text), typed::server(text, 53), typed::network(text));
}

/// Parses durations, ports and the files of tokens, and searches for a similar name.
fn typed_values(text: &str) {
    use crate::values::{credentials, duration, similar::similar_name};
    if let Ok(length) = duration::parse(text) {
        assert_eq!(duration::parse(&format!("{}ms", length.as_millis())), Ok(length));
    }
    let _ = duration::seconds(text);
    if let Ok(port) = text.parse::<crate::model::traffic::PortKind>() {
        assert_eq!(port.to_string().parse(), Ok(port));
    }
    if let Ok(token) = credentials::Service::CLOUDFLARE.find(text) {
        assert!(text.contains(token.value));
    }
    if let Ok(key) = credentials::AccessKey::for_bucket(text) {
        assert!(text.contains(&key.value.id) && text.contains(&key.value.secret));
    }
    let _ = credentials::tsig_key(text);
    let (name, other) = text.split_once('\n').unwrap_or((text, ""));
    assert!(similar_name(name, [other, name]).is_some_and(|found| found.eq_ignore_ascii_case(name)));
}

/// Parses an access rule, and checks a path with it. The first line is the rule, the rest is the path.
pub fn rule(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let (rule, path) = text.split_once('\n').unwrap_or((&text, "/"));
    let parsed = ParsedRule::stored(rule);
    assert!(
        parsed.is_ok() || crate::model::legacy::check(rule).is_err(),
        "a rule of version 0.2.0 does not load"
    );
    let _ = (access::rule_warnings(rule), rule_to_store(rule), print_rule(rule));
    let _ = crate::model::rules::sites_in(rule);
    let _ = access::bans::read_block_list(bytes);
    let rules = parsed.into_iter().map(|parsed| parsed.rule).collect();
    let host = "wiki.example".parse().expect("a host");
    let request = samples::request(&host, path, Timestamp(0));
    let _ = access::check_access(&AccessPolicy { rules, ..AccessPolicy::default() }, &request);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn random_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let encoded = [&[codec::FORMAT], &bytes[..]].concat();
            for bytes in [&bytes, &encoded] {
                command(bytes);
                outcome(bytes);
                state(bytes);
                log(bytes);
                names(bytes);
                invitation(bytes);
                catalog(bytes);
                grown(bytes);
                pem_file(bytes);
                blueprint(bytes);
            }
        }

        #[test]
        fn rules_of_the_last_release_load_and_never_panic(
            text in "1 deny( (net|path|method|country|asn|time) (not )?([ ,/*%.;ä\\\\]|2f|::1|DE|7|or|mon 0:00-0:00 UTC){1,6}( and)?){1,2}\n[/*%.;ä\\\\2e]{0,9}",
        ) {
            rule(text.as_bytes());
        }

        #[test]
        fn typed_durations_and_key_files_never_panic(
            text in "(Access key ID|Secret access key|aws_access_key_id|secret_key|TOKEN|[=,;:#'\" \nähMw19]){0,16}",
        ) {
            names(text.as_bytes());
        }

        #[test]
        fn a_damaged_pem_file_never_panics(at in any::<prop::sample::Index>(), text in "[-\\\\nA-Z :]{0,9}") {
            let mut file = "-----BEGIN PRIVATE KEY-----\nAQID\n-----END PRIVATE KEY-----\n".repeat(2);
            file.insert_str(at.index(file.len()), &text);
            pem_file(file.as_bytes());
        }

        #[test]
        fn a_damaged_catalog_never_panics(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
            let (mut bytes, _) = small_cluster().catalog().encode().expect("a catalog");
            let at = at.index(bytes.len());
            bytes[at] = byte;
            catalog(&bytes);
        }
    }
}
