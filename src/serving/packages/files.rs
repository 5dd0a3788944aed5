//! The files of packages, and their checksums.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use pangolin_wire::Package;
use parking_lot::Mutex;

use crate::serving::shared_files::{paths_in, sha256_of};

pub(super) const NODE: &str = "pangolin-cluster";
pub(super) const CONNECTOR: &str = "pangolin-connector";
pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Inode and time of the last change of a file.
type FileStamp = (u64, i64, i64);

/// Own files have the name `NAME_VERSION_PROCESSOR.tar.gz`. Copies have their checksum instead of `tar.gz`.
pub(super) struct PackageFiles {
    own: PathBuf,
    pub(super) copies: PathBuf,
    checksums: Mutex<BTreeMap<PathBuf, (FileStamp, String)>>,
}

impl PackageFiles {
    pub(super) fn new(own: PathBuf, copies: PathBuf) -> Self {
        Self { own, copies, checksums: Mutex::default() }
    }

    pub(super) fn path(&self, Package { name, processor, sha256, is_copy }: &Package) -> PathBuf {
        let (directory, suffix) =
            if *is_copy { (&self.copies, sha256.as_str()) } else { (&self.own, "tar.gz") };
        directory.join(format!("{name}_{VERSION}_{processor}.{suffix}"))
    }

    /// Omits other versions, and damaged copies. Blocks.
    pub(super) fn list(&self) -> Vec<Package> {
        [&self.own, &self.copies]
            .into_iter()
            .flat_map(|directory| paths_in(directory))
            .filter_map(|path| self.describe(&path))
            .collect()
    }

    fn describe(&self, path: &Path) -> Option<Package> {
        let (name, rest) = path.file_name()?.to_str()?.split_once(&format!("_{VERSION}_"))?;
        let package = Package {
            name: name.to_owned(),
            processor: rest.split_once('.')?.0.to_owned(),
            sha256: self.checksum(path).ok()?,
            is_copy: path.starts_with(&self.copies),
        };
        (is_valid(&package) && self.path(&package) == path).then_some(package)
    }

    fn checksum(&self, path: &Path) -> io::Result<String> {
        let file = File::open(path)?;
        let mut checksums = self.checksums.lock();
        let stamp = file.metadata().map(|data| (data.ino(), data.ctime(), data.ctime_nsec()))?;
        if let Some((_, checksum)) = checksums.get(path).filter(|(known, _)| *known == stamp) {
            return Ok(checksum.clone());
        }
        let checksum = sha256_of(file)?;
        checksums.insert(path.to_owned(), (stamp, checksum.clone()));
        Ok(checksum)
    }
}

/// Whether the fields are safe in a path and in a command.
pub(super) fn is_valid(Package { name, processor, sha256, .. }: &Package) -> bool {
    [NODE, CONNECTOR].contains(&name.as_str())
        && (1..=16).contains(&processor.len())
        && sha256.len() == 64
        && processor.bytes().chain(sha256.bytes()).all(|byte| byte.is_ascii_alphanumeric())
}

#[test]
fn only_complete_files_of_this_version_are_listed() {
    const EMPTY: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    let [own, copies] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    for (directory, name, content) in [
        (&own, format!("{NODE}_{VERSION}_amd64.tar.gz"), ""),
        (&own, format!("{NODE}_0.1.0_arm64.tar.gz"), ""),
        (&own, format!("{NODE}_{VERSION}_arm64.tar.gz.new"), ""),
        (&own, format!("{NODE}_{VERSION}_$(id).tar.gz"), ""),
        (&copies, format!("{CONNECTOR}_{VERSION}_arm64.{EMPTY}"), ""),
        (&copies, format!("{CONNECTOR}_{VERSION}_amd64.{EMPTY}"), "damaged"),
    ] {
        std::fs::write(directory.path().join(name), content).expect("a file");
    }
    let listed = PackageFiles::new(own.path().into(), copies.path().into()).list();
    let listed: Vec<_> =
        listed.iter().map(|one| (&*one.name, &*one.processor, &*one.sha256, one.is_copy)).collect();
    assert_eq!(listed, [(NODE, "amd64", EMPTY, false), (CONNECTOR, "arm64", EMPTY, true)]);
}
