//! Remembers when this node was not running, so that the leader can find the times in which none was.
//!
//! The modification time of one file shows when the node last ran. At a start, the time since then is a downtime. Whenever
//! another data node reports that it was running in a part of it, that part is removed. So after a restart of one node nothing
//! remains, and the evidence survives the later loss of the other node.

use std::{
    convert::Infallible,
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    time::{Duration, Instant, UNIX_EPOCH},
};

use pangolin_core::{
    Timestamp,
    model::downtime::{Downtime, in_common},
};
use pangolin_host::{AtomicFile, Durability, read_optional_file, task};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use crate::node::{NodeContext, clock};

/// How often the downtimes are compared with those of the other nodes.
const TICK: Duration = Duration::from_secs(1);
/// How often the node notes that it runs. After a crash, a downtime starts up to this much too early.
const MARK_INTERVAL: Duration = Duration::from_secs(10);
/// A process that was frozen for this long, as in a paused virtual machine, was not running.
const FROZEN_MIN: Duration = Duration::from_secs(30);
/// A change of the clock within this time after a start corrects the end of the downtime.
const CORRECTION_TIME: Duration = Duration::from_secs(300);
/// How long a downtime is reported after its end. The leader records it as soon as there is a majority.
const LIFETIME: Duration = Duration::from_secs(24 * 3600);
/// Most downtimes that are kept: ten minutes of a crash loop.
const COUNT_MAX: usize = 64;

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Stored {
    downtimes: Vec<Downtime>,
    /// Whether the last run has ended with a shutdown.
    is_shut_down: bool,
}

/// Keeps the file and the findings up to date.
pub struct DowntimeWatch {
    ctx: NodeContext,
    path: PathBuf,
    downtimes: Vec<Downtime>,
    /// What the file contains.
    stored: Option<Stored>,
    /// The downtime before this run as the clock first showed it, and the start of this run.
    last: Option<(Downtime, Instant)>,
}

impl DowntimeWatch {
    /// Adds the time since the previous run to the findings. Without a readable file, there is none.
    pub async fn start(ctx: NodeContext, state_dir: &Path) -> Self {
        let path = state_dir.join("history").join("downtimes.json");
        let mut this = Self { ctx, path: path.clone(), downtimes: Vec::new(), stored: None, last: None };
        if let Ok(Some((Stored { downtimes, is_shut_down }, from))) =
            task::spawn_blocking(move || read(&path)).await
        {
            this.downtimes = downtimes;
            let last = Downtime { from, until: clock::now(), is_planned: is_shut_down };
            add(&mut this.downtimes, last);
            this.last = Some((last, Instant::now()));
        }
        this.ctx.findings.downtimes.send_replace(this.downtimes.clone());
        this
    }

    /// Runs until shutdown.
    ///
    /// # Errors
    /// None. If the file can't be written, the next start finds a longer downtime, which the other nodes correct.
    pub async fn run(mut self, shutdown: CancellationToken) -> Result<(), Infallible> {
        let mut marked = Instant::now();
        self.save().await;
        loop {
            let before = Instant::now();
            if shutdown.run_until_cancelled(self.ctx.peers.beat(TICK)).await.is_none() {
                self.save().await;
                return Ok(());
            }
            let now = clock::now();
            if before.elapsed() >= FROZEN_MIN {
                add(
                    &mut self.downtimes,
                    Downtime { from: now - before.elapsed(), until: now, is_planned: false },
                );
            }
            self.follow_clock(now);
            self.downtimes.retain(|downtime| now.since(downtime.until) < LIFETIME);
            self.compare_with_others();
            let before = self.ctx.findings.downtimes.send_replace(self.downtimes.clone());
            if before != self.downtimes || marked.elapsed() >= MARK_INTERVAL {
                marked = Instant::now();
                self.save().await;
            }
        }
    }

    /// A host without a hardware clock starts with its last saved time, and gets the right one later.
    fn follow_clock(&mut self, now: Timestamp) {
        let Some((last, started)) =
            self.last.as_mut().filter(|(_, started)| started.elapsed() < CORRECTION_TIME)
        else {
            return;
        };
        let until = now - started.elapsed();
        if until.since(last.until).max(last.until.since(until)) >= MARK_INTERVAL {
            last.until = until;
            add(&mut self.downtimes, *last);
        }
    }

    fn compare_with_others(&mut self) {
        if self.downtimes.is_empty() {
            return;
        }
        let NodeContext { node, cluster, reports, .. } = &self.ctx;
        for other in
            cluster.state().nodes().keys().filter(|other| *other != node && !self.ctx.is_witness(**other))
        {
            if let Some(common) =
                reports.look_at(*other, |report| in_common(&self.downtimes, &report.downtimes))
            {
                self.downtimes = common;
            }
        }
    }

    async fn save(&mut self) {
        let is_shut_down = *self.ctx.findings.is_shut_down.borrow();
        let content = Stored { downtimes: self.downtimes.clone(), is_shut_down };
        let changed = (self.stored.as_ref() != Some(&content)).then(|| content.clone());
        let path = self.path.clone();
        let written = task::spawn_blocking(move || write(&path, changed.as_ref(), clock::now())).await;
        let written = written.map_err(io::Error::other).flatten();
        self.stored = written
            .inspect_err(|error| debug!(%error, "failed to note that this node runs"))
            .ok()
            .map(|()| content);
    }
}

/// Appends a downtime. After a wrong date, earlier ones can end later, and are removed.
fn add(downtimes: &mut Vec<Downtime>, new: Downtime) {
    downtimes.retain(|earlier| earlier.until <= new.from.min(new.until));
    downtimes.extend((new.from < new.until).then_some(new));
    downtimes.drain(..downtimes.len().saturating_sub(COUNT_MAX));
}

/// Returns the content of the file, and when the node last ran.
fn read(path: &Path) -> Option<(Stored, Timestamp)> {
    let stored = read_optional_file(path, "earlier downtimes of this node are unknown", |text| {
        serde_json::from_str(text)
    })?;
    let modified = fs::metadata(path).ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
    Some((stored, Timestamp(0) + modified))
}

/// Notes the time, and replaces the content if it has changed.
fn write(path: &Path, changed: Option<&Stored>, now: Timestamp) -> io::Result<()> {
    let time = UNIX_EPOCH + Duration::from_millis(now.0);
    let Some(content) = changed else { return File::open(path)?.set_modified(time) };
    // If this fails, the directory exists, or the next step fails too. A deleted state directory must stay deleted.
    let _ = fs::DirBuilder::new().mode(0o700).create(path.with_file_name(""));
    let file = AtomicFile {
        path,
        temporary: &path.with_extension("new"),
        mode: 0o600,
        durability: Durability::Either,
    };
    let fill = |file: &mut File| {
        file.write_all(&serde_json::to_vec(content)?)?;
        file.set_modified(time)
    };
    file.write_with(fill).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn downtime(from: u64, until: u64) -> Downtime {
        Downtime { from: Timestamp(from), until: Timestamp(until), is_planned: false }
    }

    #[test]
    fn the_file_has_the_last_time_at_which_the_node_ran() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("history/downtimes.json");
        let content = Stored { downtimes: vec![downtime(1, 2)], is_shut_down: true };
        assert_eq!(read(&path), None);
        write(&path, Some(&content), Timestamp(5000)).expect("written");
        assert_eq!(read(&path), Some((content.clone(), Timestamp(5000))));
        write(&path, None, Timestamp(9000)).expect("written");
        assert_eq!(read(&path), Some((content, Timestamp(9000))));
    }

    #[test]
    fn a_corrected_date_removes_the_downtime_that_the_wrong_one_has_caused() {
        let mut downtimes = vec![downtime(1, 2)];
        add(&mut downtimes, downtime(10, 9000));
        add(&mut downtimes, downtime(9010, 30));
        assert_eq!(downtimes, [downtime(1, 2)]);
    }
}
