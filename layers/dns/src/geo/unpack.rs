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
/// Size of the headers in a tar archive. The content of each file is padded to a multiple of it.
const BLOCK: usize = 512;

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
    let mut at = 0;
    let mut databases = Vec::new();
    // Blocks of zeros end the archive.
    while let Some(header) = bytes.get(at..at + BLOCK).filter(|header| header[0] != 0) {
        let start = at + BLOCK;
        let size = usize::from_str_radix(text(&header[124..136]).trim(), 8).ok();
        let size = size.filter(|size| *size <= bytes.len() - start);
        let size = size.ok_or_else(|| GeoError::Damaged("incomplete file in the archive".to_owned()))?;
        let name = text(&header[..100]).rsplit('/').next().unwrap_or_default();
        // macOS stores the attributes of NAME in a file ._NAME.
        if matches!(header[156], b'0' | 0) && name.ends_with(".mmdb") && !name.starts_with("._") {
            databases.push(start..start + size);
        }
        at = start + size.next_multiple_of(BLOCK);
    }
    let [database] = databases.as_slice() else { return Err(GeoError::Archive(databases.len())) };
    bytes.truncate(database.end);
    bytes.drain(..database.start);
    Ok(bytes)
}

/// Returns the text in a field of a header, which ends at the first zero byte.
fn text(field: &[u8]) -> &str {
    field.split(|byte| *byte == 0).next().and_then(|text| str::from_utf8(text).ok()).unwrap_or_default()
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
