//! Gives a connection arbitrary segments near its sequence numbers, while its application reads and writes.

use std::{
    net::{Ipv4Addr, SocketAddrV4},
    time::Duration,
};

use smoltcp::wire::{TcpControl, TcpRepr, TcpSeqNumber};

use super::{Connection, Settings, State};
use crate::packet::{self, FlowKey};

const MTU: u16 = 1280;
static DATA: [u8; 1 << 16] = [0; 1 << 16];

/// Each eight bytes describe one step. The connection must never panic, exceed the MTU, or keep its task busy.
pub(crate) fn run(bytes: &[u8]) {
    let end = |host| SocketAddrV4::new(Ipv4Addr::new(100, 89, 0, host), 80);
    let key = FlowKey { local: end(1), remote: end(2) };
    let mut now = Duration::ZERO;
    let mut connection =
        Connection::new(State::Listening, key, i32::MAX - 5000, &Settings::for_sites(MTU), now);
    for &[action, size, offset, acknowledged, window, left, right, pause] in bytes.as_chunks().0 {
        let near = |number: TcpSeqNumber, by: u8| {
            let unit = [0, 1, 310, 4960][usize::from(by % 4)];
            TcpSeqNumber(number.0.wrapping_add((i32::from(by / 4) - 8) * unit))
        };
        let own = connection.own.number(connection.sender.acknowledged());
        let control = match (connection.state, action) {
            (State::Listening, _) | (_, 0) => TcpControl::Syn,
            (_, 1) => TcpControl::Rst,
            (_, 2..=5) => TcpControl::Fin,
            _ => TcpControl::None,
        };
        let segment = TcpRepr {
            ack_number: Some(near(own, acknowledged)),
            window_len: u16::from(window / 8).pow(3),
            window_scale: Some(window % 16).filter(|scale| *scale < 15),
            max_seg_size: Some(u16::from(size) * 20),
            sack_permitted: left % 4 > 0,
            sack_ranges: [
                Some((near(own, left).0.cast_unsigned(), near(own, right).0.cast_unsigned())),
                None,
                None,
            ],
            payload: &DATA[..usize::from(size % 5) * 310],
            ..packet::tcp_header(
                key,
                control,
                near(connection.remote.number(connection.receiver.expected()), offset),
            )
        };
        connection.input(&segment, now);
        match action {
            6..=7 => connection.close(),
            8..=40 => connection.shrink_buffers(),
            41..=80 => connection.consume(connection.receiver.readable().len(), now),
            81..=140 => drop(connection.write(&DATA[..usize::from(size).pow(2)])),
            _ => {}
        }
        now += Duration::from_micros(u64::from(pause / 2).pow(3));
        while let Some(packet) = connection.transmit(now) {
            assert!(packet.len() <= usize::from(MTU));
        }
        assert!(connection.deadline().is_none_or(|deadline| deadline > now));
    }
}
