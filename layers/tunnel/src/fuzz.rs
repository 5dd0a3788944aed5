//! Fuzz targets for all decoders of untrusted bytes from sites, connectors and nodes. Compiled only for fuzzing and
//! tests. The tests run each target with random bytes.

use std::{net::Ipv4Addr, time::Instant};

use futures_util::FutureExt as _;
use pangolin_core::{
    Timestamp,
    model::record::{Digest, TunnelKey},
};

use crate::{
    control::{
        check_token, fuzz_bodies,
        messages::{
            Check, FromConnector, FromNode, Received, TargetStatus, decode, decode_gzip, encode, key_text,
            parse_key,
        },
    },
    fragments::{Fragment, Reassembly},
    gateway::{FlowKind, devices::Devices},
    network::{NetworkRequest, read_datagram, read_refusal},
    packet::{IP_HEADER, classify, parse_tcp, with_ip_header},
    probe::Probe,
    wireguard::{is_allowed, tun::merge_bytes},
};

/// Messages of the control channel from both sides, with and without compression.
pub fn control_messages(bytes: &[u8]) {
    if let Ok(Received::Known(message, version)) = decode::<FromConnector>(bytes) {
        let again = encode(&message, version.unsigned_abs());
        assert!(decode::<FromConnector>(again.as_bytes()).is_ok(), "{again}");
    }
    if let Ok(Received::Known(message, version)) = decode::<FromNode>(bytes) {
        let again = encode(&message, version.unsigned_abs());
        assert!(decode::<FromNode>(again.as_bytes()).is_ok(), "{again}");
    }
    let status =
        TargetStatus { last_error: String::from_utf8_lossy(bytes).into_owned(), ..TargetStatus::default() };
    let reason = status.failure(&Check::default()).map(|failure| failure.to_string()).unwrap_or_default();
    assert!(!reason.contains(char::is_control), "{reason:?}");
    let _ = decode_gzip::<FromConnector>(bytes);
    let _ = decode_gzip::<FromNode>(bytes);
    if let Some(key) = std::str::from_utf8(bytes).ok().and_then(parse_key) {
        assert_eq!(parse_key(&key_text(key)), Some(key));
    }
}

/// Packets from a tunnel, probes in them, and the frames of a stream connection.
pub fn packets(bytes: &[u8]) {
    let _ = classify(Ipv4Addr::new(100, 89, 0, 1), bytes);
    // The same packet, with its own destination as the local address.
    if let Some(to) = bytes.get(16..20).and_then(|to| <[u8; 4]>::try_from(to).ok()) {
        let _ = classify(Ipv4Addr::from(to), bytes);
        let _ = is_allowed(bytes, Ipv4Addr::from(to), |port| port % 2 == 0);
    }
    let _ = Probe::decode(bytes);
    assert!(crate::probe::grant_in(bytes) <= Some(crate::streams::CONNECTIONS));
    let _ = parse_tcp(bytes);
    network_streams(bytes);
    crate::streams::fuzz(bytes);
    crate::tcp::fuzz::run(bytes);
    // The same bytes as several packets for an interface.
    let packets: Vec<&[u8]> = bytes.chunks(64).collect();
    merge_bytes(&packets);
    let mut reassembly = Reassembly::default();
    for packet in packets {
        let own = packet.get(16..20).and_then(|to| <[u8; 4]>::try_from(to).ok()).unwrap_or_default();
        if let Some(fragment) = Fragment::parse(packet, own.into()) {
            let _ = reassembly.add(&fragment, Instant::now());
        }
    }
}

/// The streams of flows to networks, in both directions.
fn network_streams(bytes: &[u8]) {
    let _ = NetworkRequest::read(&mut &*bytes).now_or_never();
    let _ = read_datagram(&mut &*bytes, &mut Vec::new()).now_or_never();
    if let Some(Ok(Some(refusal))) = read_refusal(&mut &*bytes).now_or_never() {
        assert!(!refusal.reason.contains(char::is_control), "{refusal:?}");
    }
}

/// Packets from a device, whose flows are accepted or refused. Responses go only to this device.
pub fn device_packets(bytes: &[u8]) {
    let own = Ipv4Addr::new(100, 88, 192, 2);
    let service = Ipv4Addr::new(100, 88, 0, 2);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    runtime.block_on(async {
        let (devices, mut responses, mut flows) =
            Devices::new(ipnet::Ipv4Net::new_assert(service, 18).trunc(), Box::new(|_| true));
        devices.add(own, TunnelKey([1; 32]));
        let mut accepted = Vec::new();
        for chunk in bytes.chunks(48) {
            devices.input(chunk);
            let mut packet = with_ip_header(
                own,
                service,
                [1, 6, 6, 17][usize::from(chunk[0] % 4)].into(),
                chunk.len() - 1,
            );
            packet[IP_HEADER..].copy_from_slice(&chunk[1..]);
            devices.input(&packet);
            tokio::task::yield_now().await;
            match flows.try_recv().map(|flow| flow.kind) {
                Ok(FlowKind::Tcp(connection)) if chunk[0] < 128 => accepted.push(connection.accept()),
                other => other.into_iter().for_each(FlowKind::refuse),
            }
        }
        devices.remove_others(&Default::default()).await;
        while let Ok(response) = responses.try_recv() {
            assert_eq!(response[16..20], own.octets());
        }
    });
}

/// The session token of a connector.
pub fn session_token(bytes: &[u8]) {
    if let Ok(token) = std::str::from_utf8(bytes) {
        let forged = check_token(&[7; 32], token, Timestamp(0), |_| Some(Digest([0; 32])));
        assert!(!forged, "a forged token was accepted");
    }
}

/// Request bodies for sign-in and provisioning.
pub fn request_bodies(bytes: &[u8]) {
    fuzz_bodies(bytes);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn random_bytes_never_fail(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            control_messages(&bytes);
            packets(&bytes);
            device_packets(&bytes);
            session_token(&bytes);
            request_bodies(&bytes);
        }

        #[test]
        fn random_text_never_fails(text in ".{0,200}") {
            control_messages(text.as_bytes());
            session_token(text.as_bytes());
            request_bodies(text.as_bytes());
        }
    }
}
