//! Reads database files as their providers offer them: plain, with gzip, or in a tar archive with gzip.

use std::{
    fs::{self, File},
    io::{BufRead as _, BufReader, Read},
    path::Path,
};

use flate2::bufread::MultiGzDecoder;

use super::GeoError;

/// Largest file in bytes. Databases with cities and providers have up to about half of this.
const FILE_MAX: u64 = 2048 << 20;
/// Largest content of a packed file in bytes. It is lower, because the size of the file does not show how much memory
/// the node needs. The free databases have less than a third of this.
const UNPACKED_MAX: u64 = 512 << 20;

/// Start of a gzip file (RFC 1952 §2.3.1).
const GZIP: &[u8] = b"\x1f\x8b\x08";

/// Reads a file, and decompresses it if it starts like a gzip file.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, GeoError> {
    let metadata = fs::metadata(path)?;
    // Opening a pipe would wait for a writer.
    if !metadata.is_file() {
        return Err(GeoError::NotAFile);
    }
    if metadata.len() > FILE_MAX {
        return Err(GeoError::TooLarge(FILE_MAX));
    }
    let mut file = BufReader::new(File::open(path)?.take(metadata.len()));
    if file.fill_buf()?.starts_with(GZIP) {
        return decompress(MultiGzDecoder::new(file), UNPACKED_MAX);
    }
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(metadata.len() as usize).map_err(std::io::Error::from)?;
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn decompress(decoder: impl Read, limit: u64) -> Result<Vec<u8>, GeoError> {
    let mut bytes = Vec::new();
    decoder.take(limit + 1).read_to_end(&mut bytes).map_err(|error| GeoError::Damaged(error.to_string()))?;
    if bytes.len() as u64 > limit {
        return Err(GeoError::TooLargeUnpacked(limit));
    }
    bytes.shrink_to_fit();
    Ok(bytes)
}

/// Returns the database in a tar archive (POSIX ustar, pax or GNU). Returns other bytes unchanged.
pub(super) fn untar(mut bytes: Vec<u8>) -> Result<Vec<u8>, GeoError> {
    if bytes.get(257..262) != Some(b"ustar") {
        return Ok(bytes);
    }
    let damaged = |error: std::io::Error| GeoError::Damaged(error.to_string());
    let mut databases = Vec::new();
    for entry in tar::Archive::new(bytes.as_slice()).entries().map_err(damaged)? {
        let entry = entry.map_err(damaged)?;
        let path = entry.path_bytes();
        let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        // macOS stores the attributes of NAME in a file ._NAME.
        if entry.header().entry_type().is_file() && name.ends_with(b".mmdb") && !name.starts_with(b"._") {
            // The next entry is an error if the archive ends within this one.
            let start = entry.raw_file_position() as usize;
            databases.push(start..start.saturating_add(entry.size() as usize));
        }
    }
    let [database] = databases.as_slice() else { return Err(GeoError::Archive(databases.len())) };
    bytes.truncate(database.end);
    bytes.drain(..database.start);
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decompression_stops_at_the_limit() {
        const LIMIT: u64 = 1 << 20;
        assert!(decompress(std::io::repeat(0).take(LIMIT), LIMIT).is_ok());
        let error = decompress(std::io::repeat(0), LIMIT).expect_err("too large").to_string();
        assert!(error.contains("larger than 1 MiB"), "{error}");
    }
}
