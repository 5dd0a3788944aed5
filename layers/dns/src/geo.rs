//! Databases in MaxMind's format, which contain the country and the autonomous system of addresses.

mod files;
mod layout;
mod unpack;

use std::{
    collections::BTreeSet,
    fmt, io,
    net::IpAddr,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    sync::Arc,
};

pub use files::GeoFiles;
use maxminddb::{Reader, WithinOptions};
use pangolin_core::{
    Timestamp,
    model::{LOCATION_TYPE_MAX, LocationKind},
    values::Moment,
};

use self::layout::Record;

/// The content of a database follows from its first records, and from one in this many of the others. Decoding millions
/// of records would delay the start of a node by seconds.
const SAMPLE: usize = 1000;
/// The last second of the year 9999. Later times have no form in RFC 3339.
const BUILD_EPOCH_MAX: u64 = 253_402_300_799;

/// Why a database can't be used.
#[derive(Debug, thiserror::Error)]
pub enum GeoError {
    /// The file can't be read.
    #[error("{0}")]
    Read(#[from] io::Error),
    /// The path is a directory, a pipe or a device.
    #[error("it is not a regular file")]
    NotAFile,
    /// The file is above the limit, in bytes.
    #[error("it is larger than {} MiB, the limit for databases", .0 >> 20)]
    TooLarge(u64),
    /// The content of a packed file is above the limit, in bytes.
    #[error("its content is larger than {} MiB, the limit for packed databases: unpack it first", .0 >> 20)]
    TooLargeUnpacked(u64),
    /// The archive has this number of databases.
    #[error("the archive contains {0} files that end with .mmdb, and must contain one")]
    Archive(usize),
    /// The file has no valid metadata, which is at the end of a database.
    #[error(
        "it is cut off, or not a database in MaxMind's format (.mmdb, .mmdb.gz or .tar.gz): download it again"
    )]
    Format,
    /// The compression, the archive or the search tree is invalid.
    #[error("it is damaged or cut off ({0}): download it again")]
    Damaged(String),
    /// No record has a known field.
    #[error("its records contain no country, AS number or region in the layouts of MaxMind, DB-IP or IPinfo")]
    Layout,
    /// A program wrote to the file.
    #[error("it changed while the node was reading it")]
    Changed,
}

/// A database of MaxMind, DB-IP or IPinfo, or one with a `region` field. It is completely in memory, so that changes of
/// its file don't affect it.
pub struct GeoDatabase {
    reader: Reader<Vec<u8>>,
    has_countries: bool,
    has_asns: bool,
    /// Whether it has any value that can be the region of a node.
    has_regions: bool,
}

impl GeoDatabase {
    /// Reads a database file, which can be packed.
    ///
    /// # Errors
    /// The file can't be read, or is not a valid database.
    pub fn open(path: &Path) -> Result<Self, GeoError> {
        Self::from_bytes(unpack::read(path)?)
    }

    /// Returns what it contains, which is at least one kind.
    #[must_use]
    pub fn kinds(&self) -> BTreeSet<LocationKind> {
        let all = [
            (LocationKind::Region, self.has_regions && !self.has_countries),
            (LocationKind::Country, self.has_countries),
            (LocationKind::Asn, self.has_asns),
        ];
        all.into_iter().filter(|(_, is_contained)| *is_contained).map(|(kind, _)| kind).collect()
    }

    /// Returns the printable ASCII characters of the type that its provider has written into it.
    #[must_use]
    pub fn database_type(&self) -> String {
        let letters = self.reader.metadata().database_type.chars();
        letters.filter(|letter| matches!(letter, ' '..='~')).take(LOCATION_TYPE_MAX).collect()
    }

    /// Returns when its provider has built it.
    #[must_use]
    pub fn built_at(&self) -> Moment {
        Moment(Timestamp(self.reader.metadata().build_epoch.min(BUILD_EPOCH_MAX) * 1000))
    }

    /// Reads a database, or a tar archive with one.
    pub(crate) fn from_bytes(bytes: Vec<u8>) -> Result<Self, GeoError> {
        let bytes = unpack::untar(bytes)?;
        let read = catch_panic(|| Self::examine(Reader::from_source(bytes).map_err(|_| GeoError::Format)?));
        read.unwrap_or_else(|| Err(GeoError::Damaged("invalid structure".to_owned())))
    }

    /// Checks the search tree, and finds out what the records contain. The type name of a database is not reliable.
    fn examine(reader: Reader<Vec<u8>>) -> Result<Self, GeoError> {
        let damaged = |error: maxminddb::MaxMindDbError| GeoError::Damaged(error.to_string());
        let mut has_countries = false;
        let mut has_asns = false;
        let mut has_regions = false;
        let networks = reader.networks(WithinOptions::default().include_networks_without_data());
        let mut records = 0;
        // Each node has two branches. Without this limit, a damaged tree could lead to 2^128 networks.
        for found in networks.map_err(damaged)?.take(2 * reader.metadata().node_count as usize) {
            let found = found.map_err(damaged)?;
            records += usize::from(found.has_data());
            if found.has_data() && (records < SAMPLE || records % SAMPLE == 0) {
                let record = Record(found);
                has_countries |= record.country().is_some();
                has_asns |= record.asn().is_some();
                has_regions |= !record.regions().is_empty();
            }
        }
        if !has_asns && !has_regions {
            return Err(GeoError::Layout);
        }
        Ok(Self { reader, has_countries, has_asns, has_regions })
    }

    /// Calls `read` with the record of an address. The record is empty if the address is not in the database.
    fn look_up<T>(&self, address: IpAddr, read: impl FnOnce(Record<'_>) -> Option<T>) -> Option<T> {
        catch_panic(|| read(Record(self.reader.lookup(address.to_canonical()).ok()?))).flatten()
    }
}

impl fmt::Debug for GeoDatabase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GeoDatabase({:?})", self.reader.metadata().database_type)
    }
}

/// Returns `None` if `read` panics. A damaged file must not stop the threads that answer queries and requests.
fn catch_panic<T>(read: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(read)).ok()
}

/// Returns the country of an address, from the first database that has it.
pub(crate) fn country(databases: &[Arc<GeoDatabase>], address: IpAddr) -> Option<String> {
    let country = |record: Record<'_>| record.country().map(str::to_ascii_uppercase);
    databases.iter().find_map(|database| database.look_up(address, country))
}

/// Returns the AS number of an address, from the first database that has it.
pub(crate) fn asn(databases: &[Arc<GeoDatabase>], address: IpAddr) -> Option<u32> {
    databases.iter().find_map(|database| database.look_up(address, |record| record.asn()))
}

/// Returns the regions of an address from the first database that has any, and the length of the prefix in which all
/// addresses have this result.
pub(crate) fn regions(databases: &[Arc<GeoDatabase>], address: IpAddr) -> (Vec<String>, u8) {
    let mut scope = 0;
    for database in databases.iter().filter(|database| database.has_regions) {
        let found = database.look_up(address, |record| Some((record.regions(), record.prefix()?)));
        let (regions, prefix) = found.unwrap_or_default();
        scope = scope.max(prefix);
        if !regions.is_empty() {
            return (regions, scope);
        }
    }
    (Vec::new(), scope)
}
