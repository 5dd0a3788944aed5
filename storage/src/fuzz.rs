//! Entry points for fuzz targets: all decoders of files in this crate. Compiled only for fuzzing and tests, which also
//! run them with random input.

use std::path::Path;

use crate::{
    backup, journal,
    log::{LogBackend as _, disk::DiskLog, segment, watermark::Watermark},
    snapshot,
};

/// Parses a snapshot file.
pub fn snapshot(bytes: &[u8]) {
    let _ = snapshot::parse(bytes);
}

/// Parses a record of the journal: 8 bytes are the key, the rest is the value. Also parses a file of the history.
pub fn journal_record(bytes: &[u8]) {
    let (key, value) = bytes.split_at(bytes.len().min(8));
    let _ = journal::parse(key, value);
    crate::history::fuzz(bytes);
}

/// Parses a backup file and its content, and an event from Postgres.
pub fn backup_file(bytes: &[u8]) {
    let _ = crate::postgres::events::decode(bytes);
    backup::fuzz_file(bytes);
}

/// Parses the file list of a bucket.
pub fn bucket_list(bytes: &[u8]) {
    backup::fuzz_bucket(bytes);
}

/// Opens a log with these bytes as its only file, and again as its watermark. `dir` must be empty.
pub fn log_files(bytes: &[u8], dir: &Path) -> std::io::Result<()> {
    let log = dir.join("log");
    std::fs::create_dir_all(&log)?;
    std::fs::write(log.join(segment::name(0)), bytes)?;
    drop(Watermark::create(&dir.join("watermark"))?);
    if let Ok(mut log) = DiskLog::open(dir, dir) {
        let state = log.state();
        let _ = log.read(state.first_index(), state.next_index(), 1024 * 1024);
    }
    std::fs::write(dir.join("watermark"), bytes)?;
    let _ = Watermark::open(&dir.join("watermark"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn fuzz_targets_accept_random_bytes(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            snapshot(&bytes);
            journal_record(&bytes);
            backup_file(&bytes);
            bucket_list(&bytes);
        }

        #[test]
        fn fuzz_target_accepts_any_bucket_list(key in "[a-z/.&<>]{0,20}", text in ".{0,60}", cut in 0..400_usize) {
            let list = format!(
                "<?xml version=\"1.0\"?><ListBucketResult><Contents><ETag>x</ETag><Key>lab/{key}</Key>\
                 <LastModified>2026-01-01T00:00:00.000Z</LastModified><Size>{text}</Size></Contents>\
                 <NextContinuationToken>{text}</NextContinuationToken></ListBucketResult>"
            );
            bucket_list(list.as_bytes());
            bucket_list(&list.as_bytes()[..cut.min(list.len())]);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn opening_random_log_files_does_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let dir = tempfile::tempdir().expect("tempdir");
            log_files(&bytes, dir.path()).expect("files are written");
        }
    }
}
