//! Directories of clusters, and removal of those whose test program was killed. The kernel removes namespaces and
//! mounts with the last process, and ends the child processes. If a child survives nevertheless, it is found by its
//! output, which it writes to a file in the directory.

use std::{
    io,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail};
use nix::{
    sys::signal::{Signal, kill},
    unistd::{Pid, geteuid},
};
use tempfile::TempDir;

const PREFIX: &str = "pangolin-";
/// File in each directory with the process id and the start time of its test program.
const OWNER: &str = "owner";

/// Creates a directory for one cluster.
///
/// # Errors
/// The directory can't be created.
pub(crate) fn create_folder() -> Result<TempDir> {
    let dir = tempfile::Builder::new().prefix(PREFIX).tempdir()?;
    let own = std::process::id();
    let began = start_time(own).context("can't read the start time of this process")?;
    std::fs::write(dir.path().join(OWNER), format!("{own} {began}\n"))?;
    Ok(dir)
}

/// Removed remains of killed test programs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cleaned {
    /// Removed directories.
    pub folders: Vec<PathBuf>,
    /// Processes that were killed.
    pub processes: Vec<i32>,
}

/// Removes the remains of killed test programs in the directory for temporary files.
///
/// # Errors
/// Something can't be removed. Everything else was removed.
pub fn clean() -> Result<Cleaned> {
    clean_within(&std::env::temp_dir())
}

fn clean_within(folder: &Path) -> Result<Cleaned> {
    let mut cleaned = Cleaned::default();
    let mut kept = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        if !entry.file_name().to_string_lossy().starts_with(PREFIX) || !entry.file_type()?.is_dir() {
            continue;
        }
        let path = entry.path();
        let owner = match std::fs::read_to_string(path.join(OWNER)) {
            Ok(owner) => owner,
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                kept.push(format!("{}: {error}", path.display()));
                continue;
            }
            // The directory does not belong to a test program.
            Err(_) => continue,
        };
        if is_running(owner.trim()) != Some(false) {
            continue;
        }
        cleaned.processes.extend(end_writers(&path));
        match std::fs::remove_dir_all(&path) {
            Ok(()) => cleaned.folders.push(path),
            Err(error) => kept.push(format!("{}: {error}", path.display())),
        }
    }
    cleaned.folders.sort();
    if kept.is_empty() {
        return Ok(cleaned);
    }
    let advice = if geteuid().is_root() { "" } else { "; only root can remove files of root: use sudo" };
    bail!("not removed: {}{advice}", kept.join(", "))
}

/// Kills the processes whose output goes to a file in this directory.
fn end_writers(folder: &Path) -> Vec<i32> {
    let Ok(processes) = std::fs::read_dir("/proc") else { return Vec::new() };
    let pids = processes.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<i32>().ok());
    let writes = |pid: &i32| {
        let output = std::fs::read_link(format!("/proc/{pid}/fd/1"));
        output.is_ok_and(|output| output.starts_with(folder))
    };
    // Processes can end at any time, so that errors do not matter.
    pids.filter(writes).filter(|pid| kill(Pid::from_raw(*pid), Signal::SIGKILL).is_ok()).collect()
}

/// Whether the owner of a directory still runs; none if the file is invalid.
fn is_running(owner: &str) -> Option<bool> {
    let (pid, began) = owner.split_once(' ')?;
    let pid: u32 = pid.parse().ok()?;
    let began: u64 = began.parse().ok()?;
    Some(start_time(pid) == Some(began))
}

/// Returns the start time of a process in clock ticks since boot (proc_pid_stat(5), field 22). It distinguishes
/// processes with the same id.
fn start_time(pid: u32) -> Option<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The name in parentheses can contain any character. Field 3 follows it.
    stat.rsplit_once(") ")?.1.split(' ').nth(19)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::{fs::File, process::Command};

    use super::*;

    #[test]
    fn only_directories_of_ended_test_programs_are_removed() {
        let place = tempfile::tempdir().expect("a folder");
        let make = |name: &str, owner: Option<String>| {
            let path = place.path().join(name);
            std::fs::create_dir(&path).expect("created");
            if let Some(owner) = owner {
                std::fs::write(path.join(OWNER), owner).expect("written");
            }
            path
        };
        let own = std::process::id();
        let began = start_time(own).expect("a start time");
        let kept = [
            make("pangolin-ours", Some(format!("{own} {began}\n"))),
            make("pangolin-of-others", None),
            make("pangolin-strange", Some("x".to_owned())),
            make("elsewhere", Some("1 0".to_owned())),
        ];
        let stale = make("pangolin-killed", Some(format!("{own} {}\n", began + 1)));
        let sleeper = |log: &Path| {
            let log = File::create(log).expect("a log");
            Command::new("sleep").arg("60").stdout(log).spawn().expect("started")
        };
        let mut left = sleeper(&stale.join("log"));
        let mut other = sleeper(&kept[0].join("log"));
        let cleaned = clean_within(place.path()).expect("cleaned");
        let left_pid = i32::try_from(left.id()).expect("a process id");
        assert_eq!(cleaned, Cleaned { folders: vec![stale], processes: vec![left_pid] });
        assert!(!left.wait().expect("it has ended").success());
        assert!(other.try_wait().expect("a status").is_none(), "another process must not be killed");
        assert!(kept.iter().all(|path| path.is_dir()));
        other.kill().and_then(|()| other.wait()).expect("ended");
        assert_eq!(clean_within(place.path()).expect("nothing to do"), Cleaned::default());
    }
}
