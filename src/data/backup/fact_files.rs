//! Keeps the facts for access reports in files, one for each part of the log between two backups.
//!
//! The files are a cache: the archive can create them again. So their names contain the cluster and the version of this program, and
//! all others are deleted. A file is the SHA-256 of the encoded facts, followed by these.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, ErrorKind},
    ops::Range,
    path::{Path, PathBuf},
};

use aws_lc_rs::digest::{SHA256, digest};
use pangolin_core::{
    ClusterId, Revision,
    explain::access_report::AccessFacts,
    values::codec::{self, DECODE_MAX},
};
use pangolin_host::{AtomicFile, Durability};

/// The files that exist for one cluster.
#[derive(Debug)]
pub(super) struct FactFiles {
    dir: PathBuf,
    prefix: String,
    /// The revision before the facts of each file, and their last one.
    parts: BTreeSet<(Revision, Revision)>,
}

fn names_in(dir: &Path) -> impl Iterator<Item = String> {
    fs::read_dir(dir).into_iter().flatten().filter_map(|entry| entry.ok()?.file_name().into_string().ok())
}

impl FactFiles {
    /// Lists them. A directory that can't be read has none.
    pub(super) fn list(dir: PathBuf, cluster: ClusterId) -> Self {
        let prefix = format!("{}_{}_", hex::encode(cluster.0), crate::VERSION);
        let mut files = Self { dir, prefix, parts: BTreeSet::new() };
        files.parts = names_in(&files.dir).filter_map(|name| files.part_called(&name)).collect();
        files
    }

    fn part_called(&self, name: &str) -> Option<(Revision, Revision)> {
        let (start, end) = name.strip_prefix(&self.prefix)?.split_once('_')?;
        Some((start.parse().ok()?, end.parse().ok()?)).filter(|(start, end)| start < end)
    }

    fn path(&self, part: &Range<Revision>) -> PathBuf {
        self.dir.join(format!("{}{}_{}", self.prefix, part.start, part.end))
    }

    /// Returns the parts that lead exactly from one revision to another. There are several if the backups between them are deleted.
    pub(super) fn chain(&self, wanted: &Range<Revision>) -> Option<Vec<Range<Revision>>> {
        let mut chain = Vec::new();
        let mut reached = wanted.start;
        while reached < wanted.end {
            let (_, end) = self.parts.range((reached, reached)..=(reached, wanted.end)).next_back()?;
            chain.push(reached..*end);
            reached = *end;
        }
        Some(chain)
    }

    /// Returns the facts between two revisions, if all their files are intact. A damaged one is deleted.
    pub(super) fn read(&self, wanted: &Range<Revision>) -> Option<Vec<AccessFacts>> {
        let read = |part: &Range<Revision>| {
            let bytes = fs::read(self.path(part)).ok()?;
            let intact = bytes
                .split_first_chunk::<32>()
                .filter(|(hash, rest)| digest(&SHA256, rest).as_ref() == &hash[..]);
            let facts =
                intact.and_then(|(_, encoded)| codec::decode::<AccessFacts>(encoded, DECODE_MAX).ok());
            if facts.is_none() {
                let _ = fs::remove_file(self.path(part));
            }
            facts
        };
        self.chain(wanted)?.iter().map(read).collect()
    }

    pub(super) fn write(&self, part: &Range<Revision>, facts: &AccessFacts) -> io::Result<()> {
        // `create_dir_all` would also replace a lost state directory.
        for dir in self.dir.parent().into_iter().chain([self.dir.as_path()]) {
            match fs::create_dir(dir) {
                Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
                _ => {}
            }
        }
        let encoded = codec::encode(facts).map_err(io::Error::other)?;
        let file = AtomicFile {
            path: &self.path(part),
            temporary: &self.dir.join("new"),
            mode: 0o600,
            durability: Durability::None,
        };
        file.write(&[digest(&SHA256, &encoded).as_ref(), &encoded[..]].concat())
    }

    /// Deletes the files that start before a revision, and those of other clusters and versions.
    pub(super) fn delete_before(&self, oldest: Revision) -> io::Result<()> {
        let mut useless =
            names_in(&self.dir).filter(|name| self.part_called(name).is_none_or(|(start, _)| start < oldest));
        useless.try_for_each(|name| fs::remove_file(self.dir.join(name)))
    }
}
