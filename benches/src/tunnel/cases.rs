//! The loads of `visitor`, and the systems that each of them is sent to.

use clap::ValueEnum;
use pangolin_chaos::wire::Quality;

use super::{
    echoes::{Echoes, Protocol},
    hosts::Conditions,
    keystrokes::Downloads,
    line::{SLOW_LINE, quality},
    page::Visitor,
    setup::System,
};
use crate::edge::client::{self, Load};

/// Sizes of messages in bytes. A large datagram fits into one packet of a tunnel.
const MESSAGE: u16 = 100;
const LARGE_DATAGRAM: u16 = 1200;
const LARGE_MESSAGE: u16 = 60_000;
/// Round trip of a home line, and its share of lost packets in each direction if it is lossy.
const HOME_DELAY_MS: u64 = 30;
const HOME_LOSS: f64 = 0.01;

/// A load that the visitor sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Case {
    /// 1 KiB, one request at a time
    Latency,
    /// 1 KiB over HTTP/1.1, 64 connections
    Small,
    /// 1 KiB over HTTP/2, 32 connections with 8 streams
    Http2,
    /// 1 KiB over HTTP/3, 32 connections with 8 streams
    Http3,
    /// 1 MiB over HTTP/1.1, 16 connections
    Large,
    /// 1 MiB over HTTP/1.1, one connection
    LargeSingle,
    /// 1 MiB over HTTP/2, 4 connections with 4 streams
    Http2Large,
    /// 1 MiB over HTTP/3, 4 connections
    Http3Large,
    /// Unary gRPC calls with 100 bytes, 4 connections with 8 streams
    Grpc,
    /// The same with responses of 1 MiB, 4 connections with 4 streams
    GrpcLarge,
    /// Echoes of 100 bytes in 32 WebSockets
    Websocket,
    /// The same in one WebSocket
    WebsocketSingle,
    /// Echoes of 60 kB in 4 WebSockets
    WebsocketLarge,
    /// Echoes of 100 bytes at a TCP port, 32 clients
    Tcp,
    /// The same with one client
    TcpSingle,
    /// One download from a TCP port; an operation is 1 MiB
    TcpBulk,
    /// Echoes of 100 bytes at a UDP port, 32 clients
    Udp,
    /// The same with one client
    UdpSingle,
    /// Echoes of 1,200 bytes at a UDP port, 32 clients
    UdpLarge,
    /// A page with 60 files over 20 Mbit/s and 30 ms, for its first visitor
    Page,
    /// The same for the next visitor
    PageAgain,
    /// Keystrokes at a TCP port beside HTTP downloads, over 20 Mbit/s and 30 ms with 1 % loss
    Keystroke,
    /// The same beside downloads from another TCP port
    KeystrokeBesidePort,
}

/// The tool that sends a load, with its settings.
#[derive(Clone, Copy, Debug)]
pub(super) enum Work {
    Latency,
    Http(Load),
    Grpc(Load),
    Echoes(Echoes),
    Bulk,
    Page(Visitor),
    Keystrokes(Downloads),
}

impl Case {
    pub(super) fn work(self) -> Work {
        let echoes = |protocol, clients, size| Work::Echoes(Echoes { protocol, clients, size, pause: None });
        match self {
            Self::Latency => Work::Latency,
            Self::Small => Work::Http(client::HTTP1),
            Self::Http2 => Work::Http(client::HTTP2),
            Self::Http3 => Work::Http(client::HTTP3),
            Self::Large => Work::Http(client::LARGE),
            Self::LargeSingle => Work::Http(client::LARGE_SINGLE),
            Self::Http2Large => Work::Http(client::HTTP2_LARGE),
            Self::Http3Large => Work::Http(client::HTTP3_LARGE),
            Self::Grpc => Work::Grpc(client::GRPC),
            Self::GrpcLarge => Work::Grpc(client::GRPC_LARGE),
            Self::Websocket => echoes(Protocol::WebSocket, 32, MESSAGE),
            Self::WebsocketSingle => echoes(Protocol::WebSocket, 1, MESSAGE),
            Self::WebsocketLarge => echoes(Protocol::WebSocket, 4, LARGE_MESSAGE),
            Self::Tcp => echoes(Protocol::Tcp, 32, MESSAGE),
            Self::TcpSingle => echoes(Protocol::Tcp, 1, MESSAGE),
            Self::TcpBulk => Work::Bulk,
            Self::Udp => echoes(Protocol::Udp, 32, MESSAGE),
            Self::UdpSingle => echoes(Protocol::Udp, 1, MESSAGE),
            Self::UdpLarge => echoes(Protocol::Udp, 32, LARGE_DATAGRAM),
            Self::Page => Work::Page(Visitor::First),
            Self::PageAgain => Work::Page(Visitor::Next),
            Self::Keystroke => Work::Keystrokes(Downloads::Http),
            Self::KeystrokeBesidePort => Work::Keystrokes(Downloads::Port),
        }
    }

    /// Returns the name of the load in the report.
    pub(super) fn name(self) -> String {
        match self.work() {
            Work::Latency => client::SEQUENTIAL.name.to_owned(),
            Work::Http(load) | Work::Grpc(load) => load.name.to_owned(),
            Work::Echoes(echoes) => echoes.to_string(),
            Work::Bulk => "TCP port, 1 MiB".to_owned(),
            Work::Page(Visitor::First) => "a page for its first visitor".to_owned(),
            Work::Page(Visitor::Next) => "a page for the next visitor".to_owned(),
            Work::Keystrokes(Downloads::Http) => "a keystroke beside HTTP downloads".to_owned(),
            Work::Keystrokes(Downloads::Port) => "a keystroke beside downloads from a port".to_owned(),
        }
    }

    /// Returns whether an operation carries 1 MiB.
    pub(super) fn is_large(self) -> bool {
        use Case::*;
        matches!(self, Large | LargeSingle | Http2Large | Http3Large | GrpcLarge | TcpBulk)
    }

    /// Returns the line of the site; none if it is unlimited.
    pub(super) fn line(self) -> Option<Quality> {
        let loss = match self.work() {
            Work::Page(_) => 0.0,
            Work::Keystrokes(_) => HOME_LOSS,
            _ => return None,
        };
        Some(quality(SLOW_LINE, Conditions { loss, delay_ms: HOME_DELAY_MS }))
    }

    /// Returns whether the load is sent to a system.
    pub(super) fn applies_to(self, system: System) -> bool {
        use System::*;
        match self.work() {
            Work::Http(load) if load.is_http3() => matches!(system, Public | Connector | CaddySsh),
            Work::Latency | Work::Http(_) => {
                !matches!(system, SshCompressed | HaproxySsh | CaddySsh | Vpn | WireguardGoSsh)
            }
            Work::Grpc(_) => matches!(system, Public | Wireguard | HaproxySsh),
            Work::Echoes(Echoes { protocol: Protocol::WebSocket, .. }) => {
                matches!(system, Public | Wireguard | Ssh | Rathole | RatholeTls)
            }
            Work::Echoes(Echoes { protocol: Protocol::Udp, .. }) => {
                matches!(system, Public | Rathole | RatholeTls)
            }
            Work::Echoes(_) | Work::Bulk => {
                matches!(system, Public | Wireguard | Ssh | Rathole | RatholeTls | Vpn | WireguardGoSsh)
            }
            Work::Page(_) => matches!(system, Public | Connector | Ssh | SshCompressed),
            Work::Keystrokes(_) => matches!(system, Public | Wireguard | Ssh),
        }
    }
}
