//! Finds the frames in the received bytes of a connection (RFC 9113 §4.1), and hides empty DATA frames. No I/O.
//!
//! h2 ends a connection at the 101st empty DATA frame that does not end its stream, and has no setting for that. But some programs
//! send one before all trailers, or for each flush. Such a frame means nothing, so it gets a type that h2 ignores.

/// Length of a frame's header, and the positions of its fields.
const HEADER: usize = 9;
const TYPE_AT: usize = 3;
const FLAGS_AT: usize = 4;
const STREAM_AT: usize = 5;

const DATA: u8 = 0;
/// A type that h2 does not know, and therefore discards (RFC 9113 §5.5).
const IGNORED: u8 = 0xff;
/// The flags with which an empty DATA frame has an effect: END_STREAM and PADDED.
const MEANINGFUL_FLAGS: u8 = 0x1 | 0x8;

/// A frame whose header has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    Data { stream: u32 },
    Other,
}

/// The position in the frames of a connection.
pub(super) struct Scanner {
    header: [u8; HEADER],
    /// How much of `header` has arrived.
    filled: usize,
    /// Number of bytes before the next header.
    skipped: usize,
}

impl Scanner {
    /// The first frame follows this number of bytes.
    pub(super) fn new(preface: usize) -> Self {
        Self { header: [0; HEADER], filled: 0, skipped: preface }
    }

    /// Scans the next bytes, and returns how many of them it has used. It leaves the last one if that is the type of an empty
    /// DATA frame, because the decision needs the flags.
    pub(super) fn scan(&mut self, bytes: &mut [u8], mut found: impl FnMut(Found)) -> usize {
        let mut at = 0;
        loop {
            let skipped = self.skipped.min(bytes.len() - at);
            self.skipped -= skipped;
            at += skipped;
            let Some(&byte) = bytes.get(at) else { return at };
            if self.filled == TYPE_AT && byte == DATA && self.length() == 0 {
                let Some(&flags) = bytes.get(at + FLAGS_AT - TYPE_AT) else { return at };
                if flags & MEANINGFUL_FLAGS == 0 {
                    bytes[at] = IGNORED;
                }
            }
            self.header[self.filled] = bytes[at];
            self.filled += 1;
            at += 1;
            if self.filled == HEADER {
                self.filled = 0;
                self.skipped = self.length();
                found(self.frame());
            }
        }
    }

    fn length(&self) -> usize {
        number(&self.header[..TYPE_AT]) as usize
    }

    fn frame(&self) -> Found {
        if self.header[TYPE_AT] == DATA {
            Found::Data { stream: number(&self.header[STREAM_AT..]) }
        } else {
            Found::Other
        }
    }
}

fn number(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0, |number, byte| (number << 8) | u32::from(*byte))
}

/// See [`crate::fuzz`]: the result does not depend on how the bytes arrive.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(bytes: &[u8]) {
    // Most random frames would be longer than the input.
    let plausible = Vec::from_iter(bytes.iter().map(|byte| byte / 240));
    for bytes in [bytes, &plausible[..]] {
        assert_eq!(scan_in_pieces(bytes, 1), scan_in_pieces(bytes, bytes.len().max(1)));
    }
}

#[cfg(any(test, fuzzing))]
fn scan_in_pieces(bytes: &[u8], piece: usize) -> (Vec<u8>, Vec<Found>) {
    let mut bytes = bytes.to_vec();
    let mut scanner = Scanner::new(0);
    let mut frames = Vec::new();
    let mut used = 0;
    let mut arrived = 0;
    while arrived < bytes.len() {
        arrived = bytes.len().min(arrived + piece);
        used += scanner.scan(&mut bytes[used..arrived], |frame| frames.push(frame));
    }
    (bytes, frames)
}

#[test]
fn only_empty_data_frames_without_an_effect_are_hidden() {
    let data = [&[0, 0, 9, DATA, 0, 0, 0, 1, 1][..], &[0; 9]].concat();
    let settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    let last = [0, 0, 0, DATA, 1, 0, 0, 0, 3];
    let around = |kind| [&data[..], &settings, &[0, 0, 0, kind, 0, 0, 0, 0, 3], &last].concat();
    let frames = vec![Found::Data { stream: 257 }, Found::Other, Found::Other, Found::Data { stream: 3 }];
    for piece in 1..50 {
        assert_eq!(scan_in_pieces(&around(DATA), piece), (around(IGNORED), frames.clone()), "{piece}");
    }
}
