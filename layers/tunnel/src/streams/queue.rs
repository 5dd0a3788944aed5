//! Bytes that wait: those of a stream in one direction, or the frames of a connection.

use std::{collections::VecDeque, io::IoSlice};

use bytes::{Buf as _, BytesMut};

/// Smallest allocation, in bytes. Small writes share one, so that they can't multiply the memory of a window.
const CHUNK_MIN: usize = 2048;
/// A piece with this many bytes is passed on instead of copied. Smaller ones are better joined for one system call.
const LARGE_MIN: usize = 16 << 10;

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

    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.push_expecting(bytes, 0);
    }

    /// Appends bytes. If that needs an allocation, it has room for `following` more.
    pub(super) fn push_expecting(&mut self, mut bytes: &[u8], following: usize) {
        self.length += bytes.len();
        if let Some(last) = self.chunks.back_mut() {
            let fitting = bytes.len().min(last.capacity() - last.len());
            last.extend_from_slice(&bytes[..fitting]);
            bytes = &bytes[fitting..];
        }
        if !bytes.is_empty() {
            let mut chunk = BytesMut::with_capacity((bytes.len() + following).max(CHUNK_MIN));
            chunk.extend_from_slice(bytes);
            self.chunks.push_back(chunk);
        }
    }

    /// Appends bytes, and copies them only if they are few.
    pub(super) fn push_chunk(&mut self, chunk: BytesMut) {
        if chunk.len() < LARGE_MIN {
            return self.push(&chunk);
        }
        self.length += chunk.len();
        self.chunks.push_back(chunk);
    }

    /// Puts bytes before all others. There must be at least one.
    pub(super) fn push_front(&mut self, bytes: &[u8]) {
        self.length += bytes.len();
        self.chunks.push_front(bytes.into());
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

    /// Removes the first bytes without a copy, at most `limit`. Returns none if they would be few.
    pub(super) fn pop_chunk(&mut self, limit: usize) -> Option<BytesMut> {
        let first = self.chunks.front_mut().filter(|first| first.len().min(limit) >= LARGE_MIN)?;
        let chunk = if first.len() > limit { first.split_to(limit) } else { self.chunks.pop_front()? };
        self.length -= chunk.len();
        Some(chunk)
    }

    /// Moves the first bytes to another queue. There must be so many.
    pub(super) fn move_to(&mut self, other: &mut Self, mut length: usize) {
        while length > 0
            && let Some(first) = self.chunks.front().map(BytesMut::len)
        {
            if let Some(chunk) = self.pop_chunk(length) {
                length -= chunk.len();
                other.push_chunk(chunk);
            } else {
                length -= self.pop(first.min(length), |bytes| other.push(bytes));
            }
        }
    }

    /// Fills `slices` with the first of the last `length` bytes. Returns those that it has used.
    pub(super) fn last<'a, 'b>(&'a self, length: usize, slices: &'b mut [IoSlice<'a>]) -> &'b [IoSlice<'a>] {
        let mut index = self.chunks.len();
        let mut covered = 0;
        while covered < length {
            index -= 1;
            covered += self.chunks[index].len();
        }
        let mut skipped = covered - length;
        let mut count = 0;
        for (slice, chunk) in slices.iter_mut().zip(self.chunks.range(index..)) {
            *slice = IoSlice::new(&chunk[std::mem::take(&mut skipped)..]);
            count += 1;
        }
        &slices[..count]
    }
}
