//! Compresses static text from the connector to the node, while the line is the limit (decision 0076).
//!
//! The connector follows the `exchanges` of HTTP/1.1 in a stream, and so knows which of its unsent bytes are the body of a script
//! or a style. If the driver often waits for its transport (`line`), it replaces up to [`BLOCK_MAX`] of them with a *block* in
//! DEFLATE (RFC 1951). A frame announces the block, whose bytes then travel as data. The node collects and restores it before
//! anything reads the stream.
//!
//! Each block has its own context, so no response affects the length of another one. Credit counts the original bytes, so a block
//! can't make the node keep more than a window.

mod exchanges;
mod line;

use std::io::Read as _;

use flate2::{
    Compression,
    bufread::{DeflateDecoder, DeflateEncoder},
};

use self::exchanges::Exchanges;
pub(super) use self::line::LineLimit;
use super::{StreamError, queue::ByteQueue};
use crate::reached::REACHED_PORT;

/// Most original bytes of a block. DEFLATE looks back only half as far.
const BLOCK_MAX: usize = 64 << 10;
/// Fewer bytes fit into one packet anyway.
const BLOCK_MIN: usize = 1024;
/// Higher levels need much more time for slightly smaller blocks.
const LEVEL: u32 = 4;
/// A block must save one of this many parts. Otherwise, its bytes are sent as they are.
const SAVED_PARTS: usize = 10;

/// The state of a stream at the connector.
pub(super) struct Compressor {
    exchanges: Exchanges,
    /// During a response with static text: the number of unsent bytes before it. They are its header section, or were already tried.
    text_at: Option<usize>,
}

impl Compressor {
    /// Returns the state of a new stream to this tunnel port.
    pub(super) fn for_port(port: u16) -> Self {
        let prefix = if port == REACHED_PORT { size_of::<u16>() } else { 0 };
        Self { exchanges: Exchanges::after_prefix(prefix), text_at: None }
    }

    /// Records bytes from the node. They end the previous response.
    pub(super) fn record_received(&mut self, bytes: &[u8]) {
        self.text_at = None;
        self.exchanges.record_request(bytes);
    }

    /// Records bytes from the target, which follow this many unsent ones.
    pub(super) fn record_written(&mut self, bytes: &[u8], unsent: usize) {
        if let Some(offset) = self.exchanges.find_static_text(bytes) {
            self.text_at = Some(unsent + offset);
        }
    }

    pub(super) fn record_sent(&mut self, length: usize) {
        self.text_at = self.text_at.map(|at| at.saturating_sub(length));
    }

    /// Returns how many bytes can be sent before the next block could begin.
    pub(super) fn bytes_before_text(&self) -> usize {
        self.text_at.filter(|at| *at > 0).unwrap_or(usize::MAX)
    }

    /// Replaces the first unsent bytes with a block if they are static text, and returns its length.
    pub(super) fn compress(&mut self, unsent: &mut ByteQueue) -> Option<usize> {
        if self.text_at != Some(0) || unsent.len() < BLOCK_MIN {
            return None;
        }
        let mut text = Vec::with_capacity(unsent.len().min(BLOCK_MAX));
        unsent.pop(BLOCK_MAX, |bytes| text.extend_from_slice(bytes));
        let mut block = Vec::new();
        let compressed = DeflateEncoder::new(&text[..], Compression::new(LEVEL)).read_to_end(&mut block);
        let is_useful = compressed.is_ok_and(|length| length <= text.len() - text.len() / SAVED_PARTS)
            && is_single_block(&block);
        let bytes = if is_useful { &block } else { &text };
        unsent.push_front(bytes);
        self.text_at = Some(bytes.len());
        is_useful.then_some(bytes.len())
    }
}

/// Returns whether the first block of DEFLATE is also the last one (RFC 1951 §3.2.3). The decoder builds its tables for each, so
/// thousands of empty ones would keep the node busy. Text that shrinks well needs only one.
fn is_single_block(bytes: &[u8]) -> bool {
    bytes.first().is_some_and(|first| first & 1 == 1)
}

/// A block that the node is receiving.
pub(super) struct Block {
    bytes: Vec<u8>,
    length: usize,
}

impl Block {
    /// Begins a block with this length, in a stream whose sender has this much credit.
    pub(super) fn begin(length: usize, credit: usize) -> Result<Self, StreamError> {
        if length == 0 || length > credit.min(BLOCK_MAX) {
            return Err(StreamError::Protocol("invalid length of a block"));
        }
        Ok(Self { bytes: Vec::with_capacity(length), length })
    }

    /// Removes the bytes that belong to the block from `input`. Returns the original bytes when it is complete.
    pub(super) fn collect(&mut self, input: &mut &[u8]) -> Result<Option<Vec<u8>>, StreamError> {
        let (own, rest) = input.split_at(input.len().min(self.length - self.bytes.len()));
        self.bytes.extend_from_slice(own);
        *input = rest;
        if self.bytes.len() < self.length {
            return Ok(None);
        }
        if !is_single_block(&self.bytes) {
            return Err(StreamError::Protocol("a block with several parts"));
        }
        let mut text = Vec::new();
        match DeflateDecoder::new(&self.bytes[..]).take(BLOCK_MAX as u64 + 1).read_to_end(&mut text) {
            // Without the lower limit, tiny blocks could keep the node busy at no cost in credit.
            Ok(BLOCK_MIN..=BLOCK_MAX) => Ok(Some(text)),
            Ok(_) | Err(_) => Err(StreamError::Protocol("invalid block")),
        }
    }
}

/// See [`crate::fuzz`]: the bytes of a node, of a target, and of a block.
#[cfg(any(test, fuzzing))]
pub(super) fn fuzz(bytes: &[u8]) {
    for request in [bytes, b"GET / HTTP/1.1\r\n\r\n"] {
        let mut compressor = Compressor::for_port(40_000);
        request.chunks(7).for_each(|piece| compressor.record_received(piece));
        bytes.chunks(7).for_each(|piece| compressor.record_written(piece, 0));
    }
    if let Ok(mut block) = Block::begin(bytes.len(), usize::MAX) {
        let _ = block.collect(&mut &*bytes);
    }
}

#[test]
fn a_block_has_neither_more_nor_fewer_bytes_than_its_limits() {
    for (length, is_valid) in [
        (BLOCK_MIN - 1, false),
        (BLOCK_MIN, true),
        (BLOCK_MAX, true),
        (BLOCK_MAX + 1, false),
        (1 << 22, false),
    ] {
        let mut bytes = Vec::new();
        DeflateEncoder::new(&vec![0; length][..], Compression::best()).read_to_end(&mut bytes).unwrap();
        assert!(Block::begin(bytes.len(), bytes.len() - 1).is_err());
        let restored = Block::begin(bytes.len(), usize::MAX).unwrap().collect(&mut &bytes[..]);
        assert_eq!(restored.ok().flatten().map(|text| text.len()), is_valid.then_some(length));
    }
}

#[test]
fn a_block_with_several_parts_is_refused() {
    const EMPTY_PART: [u8; 5] = [0, 0, 0, 0xff, 0xff];
    let mut bytes = EMPTY_PART.to_vec();
    DeflateEncoder::new(&[0; BLOCK_MIN][..], Compression::best()).read_to_end(&mut bytes).unwrap();
    assert!(Block::begin(bytes.len(), usize::MAX).unwrap().collect(&mut &bytes[..]).is_err());
}
