//! `pangolinctl package`: the packages that the nodes offer to new hosts.

use std::{ffi::OsStr, os::unix::process::CommandExt as _, path::PathBuf, process::Command};

use clap::Subcommand;

use crate::failure::Failure;

/// The script from scripts/packaging/offer.sh.
const SCRIPT: &str = "/usr/lib/pangolin/offer.sh";

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Offer node and connector for another processor. Run it as root on a node; the others copy the files
    Add {
        /// The package or archive pangolin-cluster for that processor, in the version of this node
        file: PathBuf,
    },
    /// Delete the packages for another processor. Run it as root on the node where they were added
    Remove {
        /// The processor, such as arm64
        processor: String,
    },
}

pub(crate) fn run(verb: Verb) -> Result<(), Failure> {
    Err(match verb {
        Verb::Add { file } => run_script("add", file.as_ref()),
        Verb::Remove { processor } => run_script("remove", processor.as_ref()),
    })
}

/// Replaces this process.
fn run_script(verb: &str, argument: &OsStr) -> Failure {
    let error = std::fs::metadata(SCRIPT)
        .err()
        .unwrap_or_else(|| Command::new("sh").args([SCRIPT, verb]).arg(argument).exec());
    Failure::new(format!("can't run {SCRIPT}: {error}"))
        .hint("Run this on a node that was installed from the package or the archive.")
}
