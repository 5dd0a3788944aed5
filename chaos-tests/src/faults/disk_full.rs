//! A full disk on one node.

use std::{fs::File, io::Write, path::PathBuf};

use anyhow::{Context, Result};
use futures_util::future::LocalBoxFuture;

use super::fault::{Fault, STEP_TIMEOUT, StartedFault};
use crate::{rng::SeededRng, testbed::bed::TestBed};

/// Number of bytes in one write. The last bytes are written one by one, until the disk is full.
const PIECE: usize = 64 * 1024;

pub(super) fn create(rng: &mut SeededRng) -> Box<dyn Fault> {
    Box::new(DiskFull { seed: rng.number(), victim: None, filler: None, log_length: 0 })
}

struct DiskFull {
    seed: u64,
    victim: Option<usize>,
    filler: Option<PathBuf>,
    /// Length of the node's log at the start of the fault.
    log_length: u64,
}

impl DiskFull {
    fn start(&mut self, bed: &mut TestBed) -> Result<Option<StartedFault>> {
        let Some(victim) = SeededRng::new(self.seed).choose(&bed.running()).copied() else {
            return Ok(None);
        };
        let path = bed.cluster.nodes[victim].disk().join("ballast");
        self.log_length = std::fs::metadata(bed.cluster.nodes[victim].log())?.len();
        let written = fill_disk(&path)?;
        self.victim = Some(victim);
        self.filler = Some(path);
        StartedFault::new(
            vec![victim],
            format!("fills the disk of {} with {} MiB", bed.names(&[victim]), written >> 20),
        )
    }
}

/// Appends to a file until the disk is full. Returns the number of bytes.
pub(crate) fn fill_disk(path: &PathBuf) -> Result<u64> {
    let mut file = File::options().create(true).append(true).open(path).context("filling a disk")?;
    let mut written = 0;
    for size in [PIECE, 1] {
        let piece = vec![0x5a; size];
        loop {
            match file.write(&piece) {
                Ok(0) => break,
                Ok(length) => written += length as u64,
                Err(error) if error.kind() == std::io::ErrorKind::StorageFull => break,
                Err(error) => return Err(error).context("filling a disk"),
            }
        }
    }
    Ok(written)
}

impl Fault for DiskFull {
    fn begin<'a>(
        &'a mut self,
        _: u64,
        bed: &'a mut TestBed,
    ) -> LocalBoxFuture<'a, Result<Option<StartedFault>>> {
        Box::pin(async move { self.start(bed) })
    }

    fn evidence(&mut self, bed: &mut TestBed) -> Result<Option<String>> {
        let Some(victim) = self.victim else { return Ok(None) };
        let Some(process) = bed.cluster.nodes[victim].process() else {
            return Ok(Some("the node has ended".to_owned()));
        };
        let text = std::fs::read(process.log())?.split_off(usize::try_from(self.log_length)?);
        if String::from_utf8_lossy(&text).contains("os error 28") {
            return Ok(Some("the node has reported that the disk is full".to_owned()));
        }
        // Files of the Raft log are allocated in advance, so that a node can write for a while without free space.
        let free_blocks = rustix::fs::statvfs(bed.cluster.nodes[victim].disk())?.f_bfree;
        Ok((free_blocks == 0)
            .then(|| "the disk has no free block; the node uses files that exist already".to_owned()))
    }

    fn end<'a>(&'a mut self, bed: &'a mut TestBed) -> LocalBoxFuture<'a, Result<()>> {
        Box::pin(async move {
            if let Some(filler) = self.filler.take() {
                std::fs::remove_file(filler)?;
            }
            let Some(victim) = self.victim.take() else { return Ok(()) };
            // After a failed write, a node recovers only with a restart.
            if bed.cluster.nodes[victim].runs() {
                // This has killed the node if it did not stop in time.
                if let Err(error) = bed.terminate(victim, STEP_TIMEOUT) {
                    bed.recorder.note(format!("{error:#}"));
                }
            }
            bed.stopped_by_faults.remove(&victim);
            bed.start(victim)
        })
    }

    fn is_exit_expected(&self, position: usize) -> bool {
        self.victim == Some(position)
    }
}
