//! Reads and checks the whole log without changing it.
//!
//! An opened log contains all acknowledged changes. Damage is always an error, and never treated as the end of the log.
//! Only the last record can be incomplete, after a power loss during a write. The [watermark](super::watermark) shows
//! whether it was acknowledged.

use std::{collections::VecDeque, io, path::Path};

use super::{
    files::sync_names,
    format::{Record, RecordError},
    index::Index,
    segment::{self, Segment},
};

/// Content of the log files.
#[derive(Debug, Default)]
pub(super) struct RecoveredLog {
    pub(super) segments: VecDeque<Segment>,
    pub(super) index: Index,
    /// Offset of the end of the last record.
    pub(super) end: u64,
    /// Description of an incomplete record after `end`.
    pub(super) tail: Option<String>,
    /// Newer files without a record: created in advance, or just before a power loss.
    pub(super) empty: Vec<Segment>,
}

/// Reads the log in `dir`. Returns `None` if there is none. The inner error describes damage.
pub(super) fn read(dir: &Path) -> io::Result<Result<Option<RecoveredLog>, String>> {
    let mut segments = segment::list(dir)?;
    let mut empty = Vec::new();
    while segments.len() > 1
        && let Some(newest) = segments.pop()
    {
        if newest.read_all()?.iter().any(|byte| *byte != 0) {
            segments.push(newest);
            break;
        }
        empty.push(newest);
    }
    if segments.is_empty() {
        return Ok(Ok(None));
    }
    let mut log = RecoveredLog { end: segments[0].start, empty, ..RecoveredLog::default() };
    let count = segments.len();
    for (number, segment) in segments.into_iter().enumerate() {
        let bytes = segment.read_all()?;
        if let Err(damage) = log.read_segment(&segment, &bytes, number + 1 == count) {
            return Ok(Err(damage));
        }
        if log.end > segment.start { log.segments.push_back(segment) } else { log.empty.push(segment) }
    }
    Ok(Ok(Some(log)))
}

impl RecoveredLog {
    /// Reads the records of a file. If it has none, the end of the log does not change.
    fn read_segment(&mut self, segment: &Segment, bytes: &[u8], is_last: bool) -> Result<(), String> {
        let damage = |at: u64, what: &str| {
            format!("{}: a record at byte {} is damaged ({what})", segment.file_name(), at - segment.start)
        };
        let mut at = segment.start;
        let mut rest = bytes;
        while !rest.is_empty() {
            match Record::decode(at, at - segment.start, rest) {
                Ok((record, len)) => {
                    let is_first = at == segment.start;
                    match record {
                        Record::Opened { state, .. } if is_first && self.segments.is_empty() => {
                            self.index = Index::begin(state);
                        }
                        Record::Opened { previous_end, .. } if is_first && previous_end != self.end => {
                            return Err(format!(
                                "the log has a gap: the records before byte {at} end at {}, not at {previous_end}",
                                self.end
                            ));
                        }
                        record if is_first == matches!(record, Record::Opened { .. }) => {
                            self.index.apply(&record, at, len).map_err(|what| damage(at, &what))?;
                        }
                        _ => return Err(damage(at, "it is in the wrong place")),
                    }
                    rest = &rest[len..];
                    at += len as u64;
                    self.end = at;
                }
                // All previous files are deleted, so the state of the log is unknown.
                Err(_) if self.segments.is_empty() && at == segment.start && at > 0 => {
                    return Err(damage(at, "it is the first one"));
                }
                Err(RecordError::Empty) => break,
                Err(RecordError::Incomplete) if is_last => {
                    self.tail = Some(damage(at, "it is incomplete"));
                    break;
                }
                Err(RecordError::Incomplete) => return Err(damage(at, "it is incomplete")),
                Err(RecordError::Damaged(what)) => return Err(damage(at, what)),
            }
        }
        Ok(())
    }
}

/// Removes everything after the end of the log, so that new records can follow.
pub(super) fn repair(dir: &Path, log: &mut RecoveredLog) -> io::Result<()> {
    log.empty.drain(..).try_for_each(|empty| empty.remove())?;
    // Sync, because deleted files could reappear after a power loss, between newer ones. A killed process might have
    // deleted them without a sync.
    sync_names(dir)?;
    if let Some(newest) = log.segments.back_mut() {
        let used = usize::try_from(log.end - newest.start).map_err(io::Error::other)?;
        let bytes = newest.read_all()?;
        let dirty = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        if dirty > used {
            newest.write(log.end, &vec![0; dirty - used])?;
        }
        // A killed process might have left unsynced records. They are valid from now on.
        newest.sync()?;
    }
    Ok(())
}
