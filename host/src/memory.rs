//! Finds out how much memory this process can use, and returns free memory to the system.

use std::{fs, path::Path, sync::OnceLock};

/// The memory of the smallest supported host, in bytes. It is assumed if the system reveals nothing.
const SMALLEST_HOST: u64 = 1 << 30;

/// Returns the bytes of memory that this process can use: that of the host, or the limit of its cgroup if that is lower.
pub fn total() -> u64 {
    static TOTAL: OnceLock<u64> = OnceLock::new();
    *TOTAL.get_or_init(|| {
        // The systemd unit hides `/proc/meminfo`, but in an LXC container only this file shows the container's share.
        let container = fs::read_to_string("/proc/meminfo").ok().and_then(|text| meminfo_total(&text));
        let cgroups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let limits = [physical(), container, cgroup_limit(Path::new("/sys/fs/cgroup"), &cgroups)];
        limits.into_iter().flatten().min().unwrap_or(SMALLEST_HOST)
    })
}

fn physical() -> Option<u64> {
    #[expect(unsafe_code, reason = "the C library has no safe interface")]
    // SAFETY: the function only reads a number.
    let (pages, page_size) =
        unsafe { (libc::sysconf(libc::_SC_PHYS_PAGES), libc::sysconf(libc::_SC_PAGESIZE)) };
    u64::try_from(pages).ok()?.checked_mul(u64::try_from(page_size).ok()?)
}

fn meminfo_total(meminfo: &str) -> Option<u64> {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    total.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1024)
}

/// Returns the lowest limit of the cgroups in `/proc/self/cgroup` and of their parents, for both versions (cgroups(7)).
fn cgroup_limit(root: &Path, cgroups: &str) -> Option<u64> {
    let mut limits = Vec::new();
    for line in cgroups.lines() {
        let Some((controllers, path)) = line.split_once(':').and_then(|(_, rest)| rest.split_once(':'))
        else {
            continue;
        };
        let (mount, files) = if controllers.is_empty() {
            (root.to_owned(), ["memory.max", "memory.high"].as_slice())
        } else if controllers.split(',').any(|controller| controller == "memory") {
            (root.join("memory"), ["memory.limit_in_bytes"].as_slice())
        } else {
            continue;
        };
        for group in Path::new(path.trim_start_matches('/')).ancestors() {
            let texts = files.iter().filter_map(|file| fs::read_to_string(mount.join(group).join(file)).ok());
            // A file without a limit contains `max`.
            limits.extend(texts.filter_map(|text| text.trim().parse::<u64>().ok()));
        }
    }
    limits.into_iter().min()
}

/// Lets the C library's allocator keep the memory of freed buffers for the next ones. With its defaults, it returns them to the
/// system at once, and the page faults are a quarter of the time of a fast transfer.
pub fn keep_free_pages() {
    #[cfg(target_env = "gnu")]
    {
        /// Only allocations with at least this many bytes get their own mapping.
        const MAPPED_MIN: libc::c_int = 1 << 20;
        /// Each thread keeps up to this many free bytes, which is two of the largest windows of a stream.
        const FREE_MAX: libc::c_int = 8 << 20;
        #[expect(unsafe_code, reason = "the C library has no safe interface")]
        // SAFETY: the arguments are numbers, and the function changes no allocated memory.
        unsafe {
            libc::mallopt(libc::M_MMAP_THRESHOLD, MAPPED_MIN);
            libc::mallopt(libc::M_TRIM_THRESHOLD, FREE_MAX);
        }
    }
}

/// Returns the free pages of the C library's allocator, which otherwise keeps them after a peak. This blocks the thread.
pub fn release_free_pages() {
    #[cfg(target_env = "gnu")]
    #[expect(unsafe_code, reason = "the C library has no safe interface")]
    // SAFETY: the argument is a number, and the function changes no allocated memory.
    unsafe {
        libc::malloc_trim(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_parents_counts() {
        for (cgroups, files, expected) in [
            ("0::/a/b\n", &[("a/b/memory.max", "max"), ("a/b/memory.high", "max")][..], None),
            (
                "0::/a/b\n",
                &[("a/b/memory.max", "900"), ("a/memory.max", "700"), ("c/memory.max", "1")],
                Some(700),
            ),
            ("0::/a\n", &[("a/memory.max", "900"), ("a/memory.high", "800")], Some(800)),
            ("0::/\n", &[("memory.max", "500")], Some(500)),
            // A container sees the path of the host, but only its own group is mounted.
            ("5:cpu:/x\n4:memory:/docker/7f\n", &[("memory/memory.limit_in_bytes", "600")], Some(600)),
        ] {
            let root = tempfile::tempdir().expect("a directory");
            for (file, text) in files {
                let file = root.path().join(file);
                fs::create_dir_all(file.parent().expect("a parent")).expect("created");
                fs::write(file, format!("{text}\n")).expect("written");
            }
            assert_eq!(cgroup_limit(root.path(), cgroups), expected, "{files:?}");
        }
    }

    #[test]
    fn the_memory_of_the_host_is_in_bytes() {
        assert_eq!(meminfo_total("MemTotal:        1000 kB\nMemFree: 1 kB\n"), Some(1_024_000));
        assert!((1 << 20..=physical().expect("known")).contains(&total()));
    }
}
