//! Memory and CPU time of processes.

use std::collections::BTreeMap;

use anyhow::{Context, Result};

/// Returns the `VmRSS` of a process in MB of 1024 KiB.
///
/// # Errors
/// There is no such process.
pub(crate) fn resident_mb(pid: u32) -> Result<f64> {
    status_mb(pid, "VmRSS:")
}

/// Returns the `RssAnon` of a process in MB of 1024 KiB: its memory without the pages of files.
///
/// # Errors
/// There is no such process.
pub(crate) fn anonymous_mb(pid: u32) -> Result<f64> {
    status_mb(pid, "RssAnon:")
}

fn status_mb(pid: u32, field: &str) -> Result<f64> {
    let path = format!("/proc/{pid}/status");
    let status = std::fs::read_to_string(&path).with_context(|| format!("can't read {path}"))?;
    let kib = status.lines().find_map(|line| line.strip_prefix(field)?.trim().strip_suffix(" kB"));
    let kib: f64 = kib.with_context(|| format!("{path} has no {field}"))?.trim().parse()?;
    Ok(crate::sample::round(kib / 1024.0))
}

/// Returns the user and system time of processes so far, in seconds.
///
/// # Errors
/// One of the processes does not exist.
pub(crate) fn cpu_seconds(pids: &[u32]) -> Result<f64> {
    // This value of `getconf CLK_TCK` is the same on all supported architectures.
    const TICKS_PER_SECOND: f64 = 100.0;
    let mut ticks = 0.0;
    for pid in pids {
        let path = format!("/proc/{pid}/stat");
        let stat = std::fs::read_to_string(&path).with_context(|| format!("can't read {path}"))?;
        // The process name in parentheses can contain spaces. After it, these are fields 12 and 13.
        let fields: Vec<&str> = stat.rsplit(") ").next().unwrap_or_default().split(' ').collect();
        for field in fields.get(11..13).context("the line is incomplete")? {
            ticks += field.parse::<f64>()?;
        }
    }
    Ok(ticks / TICKS_PER_SECOND)
}

/// Returns these processes, their children, and so on.
///
/// # Errors
/// The list of processes can't be read.
pub(crate) fn with_descendants(pids: &[u32]) -> Result<Vec<u32>> {
    let mut children: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    for entry in std::fs::read_dir("/proc")? {
        if let Ok(pid) = entry?.file_name().to_string_lossy().parse::<u32>()
            && let Some(parent) = parent_of(pid)
        {
            children.entry(parent).or_default().push(pid);
        }
    }
    let mut found = Vec::new();
    let mut waiting = pids.to_vec();
    while let Some(pid) = waiting.pop() {
        found.push(pid);
        waiting.extend(children.remove(&pid).unwrap_or_default());
    }
    Ok(found)
}

/// Returns the parent of a process; none if the process has ended.
fn parent_of(pid: u32) -> Option<u32> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descendants_include_children_but_not_parents() {
        let own = std::process::id();
        let parent = std::os::unix::process::parent_id();
        let of_parent = with_descendants(&[parent]).unwrap();
        assert!(of_parent.contains(&parent) && of_parent.contains(&own));
        assert!(!with_descendants(&[own]).unwrap().contains(&parent));
    }
}
