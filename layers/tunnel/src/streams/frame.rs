//! The frames of a stream connection. Each has a header with its kind, the ID of a stream and a value, in network byte order.

use super::StreamError;

/// Length of a header, in bytes.
pub(super) const HEADER: usize = 9;
/// A value of [`Kind::Keepalive`].
pub(super) const ASKS_FOR_RESPONSE: usize = 1;
/// A bit above the port in the value of [`Kind::Open`]: the stream carries requests, and the node accepts [`Kind::Block`].
pub(super) const ACCEPTS_BLOCKS: usize = 1 << 16;

/// What a frame means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The node opens a stream to the tunnel port in the value.
    Open = 0,
    /// The connector listens on this port.
    Accept = 1,
    /// As many bytes as the value follow the header.
    Data = 2,
    /// The sender has ended its direction.
    End = 3,
    /// The sender has refused or aborted the stream.
    Reset = 4,
    /// The other side can send as many more bytes as the value.
    Credit = 5,
    /// The sender has used all its credit.
    Blocked = 6,
    /// The sender is idle, and returns as much credit as the value.
    Release = 7,
    /// The connection works. It has no stream. With [`ASKS_FOR_RESPONSE`], the other side sends any frame.
    Keepalive = 8,
    /// From the connector: open no more streams. From the node: the last one has ended, so close the connection.
    Retire = 9,
    /// The number of bytes of all frames that the sender has received: its high half as the ID, and its low half as the value.
    Received = 10,
    /// From the connector: as many bytes of the next frames with data as the value are one compressed block.
    Block = 11,
}

/// The header of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) kind: Kind,
    pub(super) id: u32,
    pub(super) value: usize,
}

impl Header {
    pub(super) fn decode(bytes: [u8; HEADER]) -> Result<Self, StreamError> {
        let kind = match bytes[0] {
            0 => Kind::Open,
            1 => Kind::Accept,
            2 => Kind::Data,
            3 => Kind::End,
            4 => Kind::Reset,
            5 => Kind::Credit,
            6 => Kind::Blocked,
            7 => Kind::Release,
            8 => Kind::Keepalive,
            9 => Kind::Retire,
            10 => Kind::Received,
            11 => Kind::Block,
            _ => return Err(StreamError::Protocol("unknown kind of frame")),
        };
        let number = |at: usize| u32::from_be_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]);
        Ok(Self { kind, id: number(1), value: number(5) as usize })
    }
}

/// Returns the bytes of a header. No value is larger than a window.
pub(super) fn encode_header(kind: Kind, id: u32, value: usize) -> [u8; HEADER] {
    let mut bytes = [kind as u8; HEADER];
    bytes[1..5].copy_from_slice(&id.to_be_bytes());
    bytes[5..].copy_from_slice(&(value as u32).to_be_bytes());
    bytes
}

/// A part of the received bytes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Piece<'a> {
    Header(Header),
    /// Some of the bytes that follow a header of [`Kind::Data`].
    Data {
        id: u32,
        bytes: &'a [u8],
        /// The number of bytes of the frame that follow them.
        missing: usize,
    },
}

/// Splits the received bytes without copying the data.
#[derive(Default)]
pub(super) struct Decoder {
    header: [u8; HEADER],
    header_length: usize,
    /// The stream of the current frame, and the number of its bytes that are missing.
    id: u32,
    missing: usize,
}

impl Decoder {
    /// Removes the next piece from `input`. Returns none when it is used up.
    pub(super) fn next_piece<'a>(&mut self, input: &mut &'a [u8]) -> Result<Option<Piece<'a>>, StreamError> {
        if input.is_empty() {
            return Ok(None);
        }
        let wanted = if self.missing > 0 { self.missing } else { HEADER - self.header_length };
        let all = *input;
        let bytes = &all[..wanted.min(all.len())];
        *input = &all[bytes.len()..];
        if self.missing > 0 {
            self.missing -= bytes.len();
            return Ok(Some(Piece::Data { id: self.id, bytes, missing: self.missing }));
        }
        self.header[self.header_length..][..bytes.len()].copy_from_slice(bytes);
        self.header_length += bytes.len();
        if self.header_length < HEADER {
            return Ok(None);
        }
        self.header_length = 0;
        let header = Header::decode(self.header)?;
        if header.kind == Kind::Data {
            self.id = header.id;
            self.missing = header.value;
        }
        Ok(Some(Piece::Header(header)))
    }
}
