//! The bytes of a stream that wait in one direction.

use std::collections::VecDeque;

use bytes::{Buf as _, BytesMut};

/// Smallest allocation, in bytes. Small writes share one, so that they can't multiply the memory of a window.
const CHUNK_MIN: usize = 2048;

/// A queue of bytes. An empty one holds no chunks.
#[derive(Default)]
pub(super) struct ByteQueue {
    chunks: VecDeque<BytesMut>,
    length: usize,
}

impl ByteQueue {
    pub(super) fn len(&self) -> usize {
        self.length
    }

    pub(super) fn is_empty(&self) -> bool {
        self.length == 0
    }

    pub(super) fn push(&mut self, mut bytes: &[u8]) {
        self.length += bytes.len();
        if let Some(last) = self.chunks.back_mut() {
            let fitting = bytes.len().min(last.capacity() - last.len());
            last.extend_from_slice(&bytes[..fitting]);
            bytes = &bytes[fitting..];
        }
        if !bytes.is_empty() {
            let mut chunk = BytesMut::with_capacity(bytes.len().max(CHUNK_MIN));
            chunk.extend_from_slice(bytes);
            self.chunks.push_back(chunk);
        }
    }

    /// Passes the first bytes to `output`, at most `limit`, and removes them. Returns their number.
    pub(super) fn pop(&mut self, limit: usize, mut output: impl FnMut(&[u8])) -> usize {
        let mut count = 0;
        while count < limit
            && let Some(first) = self.chunks.front_mut()
        {
            let length = first.len().min(limit - count);
            output(&first[..length]);
            first.advance(length);
            count += length;
            if first.is_empty() {
                self.chunks.pop_front();
            }
        }
        self.length -= count;
        count
    }
}
