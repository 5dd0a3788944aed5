//! Checks the frames of a client's stream before h3 reads them (RFC 9114 §7.1).
//!
//! h3 buffers every frame except DATA whatever its length, reads ahead of small DATA frames without a limit, and mistakes an
//! empty one for the end of the body. So it only gets whole frames of a limited size, and DATA in pieces of one frame.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

const CONTROL_STREAM: u64 = 0;
const DATA: u64 = 0;
const HEADERS: u64 = 1;

/// Why a stream can't be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum FrameError {
    #[error("a frame is too long")]
    TooLong,
    #[error("a frame is not allowed on its stream")]
    Unexpected,
    #[error("the stream ends within a frame")]
    Incomplete,
}

/// Divides the bytes of one stream into pieces for h3, and removes unknown and empty frames.
pub(super) struct FrameFilter {
    is_request: bool,
    state: State,
    /// The part of the next piece that has arrived.
    buffer: BytesMut,
    /// Number of bytes that all further frames except DATA can have.
    budget: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// At the start of a unidirectional stream.
    StreamType,
    /// In a stream without frames.
    Unframed,
    /// In the type or the length of a frame.
    Head,
    /// In a frame with this number of further bytes.
    Payload(Action, u64),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Pass,
    Collect,
    Skip,
}

impl FrameFilter {
    /// `is_request`: the stream is bidirectional. `budget` limits the bytes in all its frames except DATA.
    pub(super) fn new(is_request: bool, budget: u64) -> Self {
        let state = if is_request { State::Head } else { State::StreamType };
        Self { is_request, state, buffer: BytesMut::new(), budget }
    }

    /// Removes bytes from `input` until it can return a piece. None if it needs more.
    pub(super) fn next_piece(&mut self, input: &mut Bytes) -> Result<Option<Bytes>, FrameError> {
        loop {
            match self.state {
                State::Payload(action, 0) => {
                    self.state = State::Head;
                    if action == Action::Collect {
                        return Ok(Some(self.take()));
                    }
                }
                _ if input.is_empty() => return Ok(None),
                State::Unframed => return Ok(Some(std::mem::take(input))),
                State::StreamType => {
                    self.buffer.put_u8(input.get_u8());
                    if let Some((kind, _)) = split_number(&self.buffer) {
                        self.state = if kind == CONTROL_STREAM { State::Head } else { State::Unframed };
                        return Ok(Some(self.take()));
                    }
                }
                State::Head => {
                    self.buffer.put_u8(input.get_u8());
                    let Some((kind, rest)) = split_number(&self.buffer) else { continue };
                    let Some((length, _)) = split_number(rest) else { continue };
                    let action = self.begin(kind, length)?;
                    self.state = State::Payload(action, length);
                    match action {
                        Action::Pass => return Ok(Some(self.take())),
                        Action::Collect => {}
                        Action::Skip => self.buffer.clear(),
                    }
                }
                State::Payload(action, left) => {
                    let piece = input.split_to(input.len().min(usize::try_from(left).unwrap_or(usize::MAX)));
                    self.state = State::Payload(action, left - piece.len() as u64);
                    match action {
                        Action::Pass => return Ok(Some(piece)),
                        Action::Collect => self.buffer.extend_from_slice(&piece),
                        Action::Skip => {}
                    }
                }
            }
        }
    }

    /// Checks that the stream can end after all its pieces were read.
    pub(super) fn end(&self) -> Result<(), FrameError> {
        match self.state {
            State::StreamType | State::Unframed => Ok(()),
            State::Head if self.buffer.is_empty() => Ok(()),
            State::Head | State::Payload(..) => Err(FrameError::Incomplete),
        }
    }

    fn take(&mut self) -> Bytes {
        std::mem::take(&mut self.buffer).freeze()
    }

    fn begin(&mut self, kind: u64, length: u64) -> Result<Action, FrameError> {
        // The types that RFC 9114 §11.2.1 defines or forbids. Clients can send others, which have no meaning.
        if !matches!(kind, 0x00..=0x09 | 0x0d) {
            return Ok(Action::Skip);
        }
        if matches!(kind, DATA | HEADERS) != self.is_request {
            return Err(FrameError::Unexpected);
        }
        if kind == DATA {
            return Ok(if length == 0 { Action::Skip } else { Action::Pass });
        }
        self.budget =
            self.budget.checked_sub(self.buffer.len() as u64 + length).ok_or(FrameError::TooLong)?;
        Ok(Action::Collect)
    }
}

/// Returns the variable-length integer at the start (RFC 9000 §16), and the bytes after it. None if it is incomplete.
fn split_number(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let first = *bytes.first()?;
    let (number, rest) = bytes.split_at_checked(1 << (first >> 6))?;
    Some((number[1..].iter().fold(u64::from(first & 0x3f), |sum, byte| (sum << 8) | u64::from(*byte)), rest))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{FrameError::*, *};

    /// Returns what h3 gets of a stream that arrives in chunks of this size, and how it ends.
    fn read_all(mut filter: FrameFilter, stream: &[u8], size: usize) -> (Vec<u8>, Result<(), FrameError>) {
        let mut output = Vec::new();
        let mut read = || {
            for mut chunk in stream.chunks(size).map(Bytes::copy_from_slice) {
                while let Some(piece) = filter.next_piece(&mut chunk)? {
                    assert!(!piece.is_empty(), "an empty piece");
                    output.extend_from_slice(&piece);
                }
            }
            filter.end()
        };
        let end = read();
        (output, end)
    }

    #[test]
    fn only_whole_frames_within_the_limit_are_passed() {
        type Case = (bool, &'static [u8], &'static [u8], Result<(), FrameError>);
        let cases: [Case; 13] = [
            (true, b"", b"", Ok(())),
            (true, b"\x01\x02hh\x00\x03ddd\x01\x00", b"\x01\x02hh\x00\x03ddd\x01\x00", Ok(())),
            (true, b"\x00\x00\x21\x02xx\x40\x41\x00\x00\x40\x01d", b"\x00\x40\x01d", Ok(())),
            (true, b"\x01\x08hhhhhhhh", b"\x01\x08hhhhhhhh", Ok(())),
            (true, b"\x01\x09", b"", Err(TooLong)),
            (true, b"\x01\x04hhhh\x01\x04", b"\x01\x04hhhh", Err(TooLong)),
            (true, b"\x01\x02h", b"", Err(Incomplete)),
            (true, b"\x00\x03dd", b"\x00\x03dd", Err(Incomplete)),
            (true, b"\x00", b"", Err(Incomplete)),
            (true, b"\x07\x00", b"", Err(Unexpected)),
            (false, b"\x00\x04\x00\x21\x01x\x07\x01\x00", b"\x00\x04\x00\x07\x01\x00", Ok(())),
            (false, b"\x00\x00\x01d", b"\x00", Err(Unexpected)),
            (false, b"\x02\x01\x3f", b"\x02\x01\x3f", Ok(())),
        ];
        for (is_request, stream, output, end) in cases {
            for size in [1, 3, 100] {
                let read = read_all(FrameFilter::new(is_request, 10), stream, size);
                assert_eq!(read, (output.to_vec(), end), "{stream:?} in chunks of {size}");
            }
        }
    }

    proptest! {
        #[test]
        fn the_result_does_not_depend_on_the_chunks(
            stream in proptest::collection::vec(prop_oneof![0..4_u8, any::<u8>()], 0..60),
            is_request in any::<bool>(),
            size in 1..8_usize,
        ) {
            let read = |size| read_all(FrameFilter::new(is_request, 20), &stream, size);
            prop_assert_eq!(read(size), read(100));
        }
    }
}
