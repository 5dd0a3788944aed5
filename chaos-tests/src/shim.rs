//! Faults of disk and clock: a small library that nodes load before all others (`LD_PRELOAD`), and a shared memory page
//! with its settings and counters.

use std::{
    ffi::OsString,
    fs::File,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context, Result};

use crate::process;

/// Source of the library.
const SOURCE: &str = include_str!("shim.c");
/// Time limit for the compiler on a busy machine.
const COMPILE_TIMEOUT: Duration = Duration::from_secs(60);
/// Environment variable with the path of the page.
const CONTROLS: &str = "PANGOLIN_CHAOS_CONTROLS";
/// Number of fields of the page, as in `struct controls` in `shim.c`. Each has eight bytes.
const FIELDS: u64 = 6;
const FIELD_SIZE: u64 = 8;

/// The compiled library.
#[derive(Clone, Debug)]
pub struct Library {
    path: PathBuf,
}

impl Library {
    /// Compiles the library into a directory.
    ///
    /// # Errors
    /// There is no C compiler, or it fails.
    pub fn build(folder: &Path) -> Result<Self> {
        let source = folder.join("shim.c");
        let path = folder.join("shim.so");
        std::fs::write(&source, SOURCE)?;
        let mut command = Command::new("cc");
        command.args(["-shared", "-fPIC", "-O2", "-Wall", "-o"]).arg(&path).arg(&source).arg("-ldl");
        let compiled = process::run(command, "", COMPILE_TIMEOUT);
        let compiled = compiled.context("a C compiler is needed (Debian: apt-get install gcc libc6-dev)");
        compiled?.ok("cc")?;
        Ok(Self { path })
    }

    /// Creates the page of one node in a file.
    ///
    /// # Errors
    /// The file can't be created.
    pub fn controls(&self, file: &Path) -> Result<Controls> {
        let page = File::options().read(true).write(true).create(true).truncate(true).open(file)?;
        page.set_len(FIELD_SIZE * FIELDS)?;
        let environment = vec![
            ("LD_PRELOAD".into(), self.path.clone().into_os_string()),
            (CONTROLS.into(), file.as_os_str().to_owned()),
        ];
        Ok(Controls { page, environment })
    }
}

/// Disk and clock faults of one node. They take effect immediately, and stay when the node restarts.
#[derive(Debug)]
pub struct Controls {
    page: File,
    environment: Vec<(OsString, OsString)>,
}

/// Number of faults so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FaultCounts {
    /// Number of failed syncs.
    pub syncs_failed: u64,
    /// Number of delayed syncs.
    pub syncs_delayed: u64,
    /// Number of wrong clock readings.
    pub clocks_shifted: u64,
}

impl Controls {
    /// Returns the environment variables for the node.
    #[must_use]
    pub fn environment(&self) -> &[(OsString, OsString)] {
        &self.environment
    }

    /// Lets every `fsync`, `fdatasync` and durable write (`O_DSYNC`) fail with this error number; none = they succeed.
    ///
    /// # Errors
    /// The page can't be written.
    pub fn fail_syncs(&self, errno: Option<i32>) -> Result<()> {
        self.set(0, errno.unwrap_or(0).into())
    }

    /// Delays every `fsync`, `fdatasync` and durable write (`O_DSYNC`).
    ///
    /// # Errors
    /// The page can't be written.
    pub fn delay_syncs(&self, by: Duration) -> Result<()> {
        self.set(1, i64::try_from(by.as_millis()).unwrap_or(i64::MAX))
    }

    /// Changes the wall clock by this number of seconds, but not the monotonic clock.
    ///
    /// # Errors
    /// The page can't be written.
    pub fn shift_clock(&self, seconds: i64) -> Result<()> {
        self.set(2, seconds)
    }

    /// Returns the number of faults so far.
    ///
    /// # Errors
    /// The page can't be read.
    pub fn fault_counts(&self) -> Result<FaultCounts> {
        let read = |field: u64| -> Result<u64> {
            let mut bytes = [0; 8];
            self.page.read_exact_at(&mut bytes, field * FIELD_SIZE)?;
            Ok(u64::from_ne_bytes(bytes))
        };
        Ok(FaultCounts { syncs_failed: read(3)?, syncs_delayed: read(4)?, clocks_shifted: read(5)? })
    }

    /// Sets a field. Processes that have mapped the file read the new value immediately.
    fn set(&self, field: u64, value: i64) -> Result<()> {
        self.page
            .write_all_at(&value.to_ne_bytes(), field * FIELD_SIZE)
            .context("writing the settings of the shim")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syncs_fail_and_clocks_are_wrong_while_this_is_set() {
        let folder = tempfile::tempdir().expect("a folder");
        let library = Library::build(folder.path()).expect("compiled");
        let controls = library.controls(&folder.path().join("controls")).expect("a page");
        let shell = |script: &str| {
            let mut command = Command::new("sh");
            command.args(["-c", script]).envs(controls.environment().iter().map(|(n, v)| (n, v)));
            process::run(command, "", COMPILE_TIMEOUT).expect("it ran")
        };
        let file = folder.path().join("file");
        let sync = format!("dd if=/dev/zero of={} bs=1 count=1 conv=fsync", file.display());
        assert!(shell(&sync).success);
        let now = || -> i64 { shell("date +%s").stdout.trim().parse().expect("seconds") };
        let right = now();
        assert_eq!(controls.fault_counts().expect("counted"), FaultCounts::default());

        controls.fail_syncs(Some(libc::EIO)).expect("written");
        controls.shift_clock(-7200).expect("written");
        assert!(shell(&sync).stderr.contains("Input/output error"));
        let off = now() - right;
        assert!((-7200..-7100).contains(&off), "off by {off} s");
        let fault_counts = controls.fault_counts().expect("counted");
        assert!(fault_counts.syncs_failed == 1 && fault_counts.clocks_shifted > 0, "{fault_counts:?}");

        controls.fail_syncs(None).expect("written");
        controls.shift_clock(0).expect("written");
        assert!(shell(&sync).success && now() >= right);
    }
}
