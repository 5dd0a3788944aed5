//! The format of log files: a sequence of records.
//!
//! A record consists of the length of its content (4 bytes), a checksum (4 bytes), the content, and [`END`] (1 byte).
//! Numbers are little-endian. The checksum includes the record's position in the log, so a record from another position
//! is invalid. The file contains zeros after its last record. So a record that ends with zero is incomplete.

use bytes::{Buf, BufMut, Bytes};

use super::{ENTRY_MAX, Entry, LogId, LogState, Vote};

/// Length of the fields before the content: length and checksum.
const HEADER_LEN: usize = 8;
/// Last byte of each record.
const END: u8 = 0xff;
/// Minimum number of bytes that a disk writes atomically, so a power loss can only lose whole sectors.
const SECTOR: u64 = 512;
/// Maximum length of the content: type, ID and entry.
const CONTENT_MAX: usize = 1 + 16 + ENTRY_MAX;

/// [`Record::Opened`] of files that start where the previous records end. Still read, but no longer written.
const OPENED_ADJACENT: u8 = 1;
const APPEND: u8 = 2;
const TRUNCATE: u8 = 3;
const PURGE: u8 = 4;
const VOTE: u8 = 5;
const COMMITTED: u8 = 6;
const OPENED: u8 = 7;

/// A record of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Record {
    /// First record of every file: the state of the log, and the end of the previous records. So the previous files can
    /// be deleted.
    Opened { state: LogState, previous_end: u64 },
    /// Appends an entry.
    Append(Entry),
    /// Removes the entries after this one. `None`: removes all entries.
    Truncate(Option<LogId>),
    /// A snapshot contains the entries up to this one.
    Purge(LogId),
    /// Replaces the vote.
    Vote(Vote),
    /// Last committed entry.
    Committed(LogId),
}

/// Why a record can't be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordError {
    /// There are only zeros: nothing was written.
    Empty,
    /// The record was only partly written.
    Incomplete,
    /// The record has changed after it was written.
    Damaged(&'static str),
}

impl Record {
    /// Appends the record to `out`. `at` is its position in the log.
    pub(super) fn encode(&self, at: u64, out: &mut Vec<u8>) {
        let start = out.len();
        out.put_bytes(0, HEADER_LEN);
        self.put_content(out);
        let content = &out[start + HEADER_LEN..];
        // Can't fail, because the size of entries is limited.
        let length = u32::try_from(content.len()).unwrap_or(u32::MAX);
        let checksum = checksum(at, content);
        out[start..start + 4].copy_from_slice(&length.to_le_bytes());
        out[start + 4..start + HEADER_LEN].copy_from_slice(&checksum.to_le_bytes());
        out.put_u8(END);
    }

    /// Returns the length of the encoded record.
    pub(super) fn encoded_len(&self) -> usize {
        let fields = match self {
            Self::Opened { state, .. } => {
                let id = |id: Option<LogId>| 1 + id.map_or(0, |_| 16);
                8 + 1 + state.vote.map_or(0, |_| 17) + id(state.committed) + id(state.purged) + id(state.last)
            }
            Self::Append(entry) => 16 + entry.body.len(),
            Self::Truncate(keep) => 1 + keep.map_or(0, |_| 16),
            Self::Purge(_) | Self::Committed(_) => 16,
            Self::Vote(_) => 17,
        };
        HEADER_LEN + 1 + fields + 1
    }

    fn put_content(&self, out: &mut Vec<u8>) {
        match self {
            Self::Opened { state, previous_end } => {
                out.put_u8(OPENED);
                out.put_u64_le(*previous_end);
                out.put_u8(u8::from(state.vote.is_some()));
                state.vote.iter().for_each(|vote| put_vote(out, *vote));
                [state.committed, state.purged, state.last].into_iter().for_each(|id| put_optional(out, id));
            }
            Self::Append(entry) => {
                out.put_u8(APPEND);
                put_id(out, entry.id);
                out.put_slice(&entry.body);
            }
            Self::Truncate(keep) => {
                out.put_u8(TRUNCATE);
                put_optional(out, *keep);
            }
            Self::Purge(id) => {
                out.put_u8(PURGE);
                put_id(out, *id);
            }
            Self::Vote(vote) => {
                out.put_u8(VOTE);
                put_vote(out, *vote);
            }
            Self::Committed(id) => {
                out.put_u8(COMMITTED);
                put_id(out, *id);
            }
        }
    }

    /// Reads the record at the start of `bytes`, and returns it with its length. `at` is its position in the log, and
    /// `in_file` its position in the file.
    pub(super) fn decode(at: u64, in_file: u64, bytes: &[u8]) -> Result<(Self, usize), RecordError> {
        let Some((length, rest)) = bytes.split_first_chunk::<4>() else {
            return Err(if is_zero(bytes) {
                RecordError::Empty
            } else {
                RecordError::Damaged("its length is incomplete")
            });
        };
        let size = u32::from_le_bytes(*length) as usize;
        if size == 0 && is_zero(rest) {
            return Err(RecordError::Empty);
        }
        let whole = HEADER_LEN + size + 1;
        let Some((expected, rest)) =
            rest.split_first_chunk::<4>().filter(|_| size > 0 && size <= CONTENT_MAX && bytes.len() >= whole)
        else {
            // Without a valid length, the end of the record is unknown. So only check the sectors of the length.
            return Err(if is_torn(in_file, length) {
                RecordError::Incomplete
            } else {
                RecordError::Damaged("its length is invalid")
            });
        };
        let content = &rest[..size];
        if rest[size] != END || checksum(at, content) != u32::from_le_bytes(*expected) {
            let torn = rest[size] == 0 || is_torn(in_file, &bytes[..whole]);
            return Err(if torn {
                RecordError::Incomplete
            } else {
                RecordError::Damaged("its checksum is wrong")
            });
        }
        let record = read_content(content, at).ok_or(RecordError::Damaged("its content is invalid"))?;
        Ok((record, whole))
    }
}

/// Whether a record was only partly written.
///
/// After a power loss, sectors that were not written still contain zeros. If no part of a sector is zero, the record
/// was complete and has been damaged later.
fn is_torn(in_file: u64, bytes: &[u8]) -> bool {
    let left = (SECTOR - in_file % SECTOR) as usize;
    let (first, others) = bytes.split_at(left.min(bytes.len()));
    is_zero(first) || others.chunks(SECTOR as usize).any(is_zero)
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}

fn checksum(at: u64, content: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&at.to_le_bytes());
    hasher.update(&(content.len() as u64).to_le_bytes());
    hasher.update(content);
    hasher.finalize()
}

fn put_id(out: &mut Vec<u8>, id: LogId) {
    out.put_u64_le(id.term);
    out.put_u64_le(id.index);
}

fn put_optional(out: &mut Vec<u8>, id: Option<LogId>) {
    out.put_u8(u8::from(id.is_some()));
    id.iter().for_each(|id| put_id(out, *id));
}

fn put_vote(out: &mut Vec<u8>, vote: Vote) {
    out.put_u64_le(vote.term);
    out.put_u64_le(vote.node);
    out.put_u8(u8::from(vote.elected));
}

/// Parses the content of a record at this position in the log. Returns `None` if it has a wrong length or an unknown
/// type.
fn read_content(mut content: &[u8], at: u64) -> Option<Record> {
    let bytes = &mut content;
    let record = match bytes.try_get_u8().ok()? {
        kind @ (OPENED | OPENED_ADJACENT) => {
            let previous_end = if kind == OPENED { bytes.try_get_u64_le().ok()? } else { at };
            let vote = if read_flag(bytes)? { Some(read_vote(bytes)?) } else { None };
            let committed = read_optional(bytes)?;
            let purged = read_optional(bytes)?;
            let state = LogState { vote, committed, purged, last: read_optional(bytes)? };
            Record::Opened { state, previous_end }
        }
        APPEND => {
            let id = read_id(bytes)?;
            let body = Bytes::copy_from_slice(std::mem::take(bytes));
            Record::Append(Entry { id, body })
        }
        TRUNCATE => Record::Truncate(read_optional(bytes)?),
        PURGE => Record::Purge(read_id(bytes)?),
        VOTE => Record::Vote(read_vote(bytes)?),
        COMMITTED => Record::Committed(read_id(bytes)?),
        _ => return None,
    };
    bytes.is_empty().then_some(record)
}

fn read_flag(bytes: &mut &[u8]) -> Option<bool> {
    match bytes.try_get_u8().ok()? {
        0 => Some(false),
        1 => Some(true),
        _ => None,
    }
}

fn read_id(bytes: &mut &[u8]) -> Option<LogId> {
    Some(LogId { term: bytes.try_get_u64_le().ok()?, index: bytes.try_get_u64_le().ok()? })
}

fn read_optional(bytes: &mut &[u8]) -> Option<Option<LogId>> {
    if read_flag(bytes)? { read_id(bytes).map(Some) } else { Some(None) }
}

fn read_vote(bytes: &mut &[u8]) -> Option<Vote> {
    let term = bytes.try_get_u64_le().ok()?;
    let node = bytes.try_get_u64_le().ok()?;
    Some(Vote { term, node, elected: read_flag(bytes)? })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn id() -> impl Strategy<Value = LogId> {
        (any::<u64>(), any::<u64>()).prop_map(|(term, index)| LogId { term, index })
    }

    fn vote() -> impl Strategy<Value = Vote> {
        (any::<u64>(), any::<u64>(), any::<bool>()).prop_map(|(term, node, elected)| Vote {
            term,
            elected,
            node,
        })
    }

    fn record() -> impl Strategy<Value = Record> {
        let some = || proptest::option::of(id());
        prop_oneof![
            (proptest::option::of(vote()), some(), some(), some(), any::<u64>()).prop_map(
                |(vote, committed, purged, last, previous_end)| Record::Opened {
                    state: LogState { vote, committed, purged, last },
                    previous_end
                }
            ),
            (id(), proptest::collection::vec(any::<u8>(), 0..2000))
                .prop_map(|(id, body)| Record::Append(Entry { id, body: body.into() })),
            some().prop_map(Record::Truncate),
            id().prop_map(Record::Purge),
            vote().prop_map(Record::Vote),
            id().prop_map(Record::Committed),
        ]
    }

    fn encoded(record: &Record, at: u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        record.encode(at, &mut bytes);
        bytes
    }

    /// Released versions have written records in this format, so it must stay readable.
    #[test]
    fn the_format_of_records_does_not_change() {
        let id = LogId { term: 2, index: 3 };
        let vote = Vote { term: 2, elected: true, node: 7 };
        let state = LogState { vote: Some(vote), committed: None, purged: Some(id), last: Some(id) };
        let adjacent = hex::decode(
            "360000002a8bed86010102000000000000000700000000000000010001020000000000000003000000000000000102000000000000000300000000000000ff",
        )
        .expect("hex");
        assert_eq!(
            Record::decode(100, 100, &adjacent),
            Ok((Record::Opened { state, previous_end: 100 }, adjacent.len()))
        );
        let cases = [
            (
                Record::Opened { state, previous_end: 70 },
                "3e000000b32329ae0746000000000000000102000000000000000700000000000000010001020000000000000003000000000000000102000000000000000300000000000000ff",
            ),
            (
                Record::Append(Entry { id, body: "ab".into() }),
                "130000001b91e35202020000000000000003000000000000006162ff",
            ),
            (Record::Truncate(None), "02000000e553a0a40300ff"),
            (Record::Purge(id), "1100000001c8249f0402000000000000000300000000000000ff"),
            (Record::Vote(vote), "1200000050c17492050200000000000000070000000000000001ff"),
            (Record::Committed(id), "11000000c658184b0602000000000000000300000000000000ff"),
        ];
        for (record, bytes) in cases {
            assert_eq!(hex::encode(encoded(&record, 100)), bytes, "{record:?}");
        }
    }

    proptest! {
        #[test]
        fn a_record_is_valid_only_at_its_position(record in record(), at in 0u64..1 << 40) {
            let mut bytes = encoded(&record, at);
            prop_assert_eq!(bytes.len(), record.encoded_len());
            bytes.extend([0; 20]);
            prop_assert_eq!(Record::decode(at, at, &bytes), Ok((record, bytes.len() - 20)));
            prop_assert!(Record::decode(at + 1, at, &bytes).is_err());
        }

        #[test]
        fn incomplete_records_differ_from_damaged_ones(
            record in record(),
            at in 0u64..1 << 20,
            sector in any::<prop::sample::Index>(),
            flip in any::<prop::sample::Index>(),
        ) {
            let whole = encoded(&record, at);
            // Simulate a sector that was not written.
            let first = at / SECTOR;
            let last = (at + whole.len() as u64 - 1) / SECTOR;
            let missing = first + sector.index(usize::try_from(last - first + 1).expect("small")) as u64;
            let mut torn = whole.clone();
            for (offset, byte) in torn.iter_mut().enumerate() {
                if (at + offset as u64) / SECTOR == missing {
                    *byte = 0;
                }
            }
            prop_assert!(matches!(Record::decode(at, at, &torn), Err(RecordError::Incomplete | RecordError::Empty)));
            let mut damaged = whole.clone();
            let flipped = flip.index(whole.len());
            damaged[flipped] ^= 4;
            prop_assert!(Record::decode(at, at, &damaged).is_err());
        }

        #[test]
        fn parsing_random_bytes_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200), at in any::<u64>()) {
            let _ = Record::decode(at, at, &bytes);
            // Also parse them as the content of a record with a valid checksum.
            let _ = read_content(&bytes, at);
        }
    }
}
