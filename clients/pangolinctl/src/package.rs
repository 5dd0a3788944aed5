//! `pangolinctl package`: the packages that the nodes offer to new hosts.

use std::{ffi::OsStr, os::unix::process::CommandExt as _, path::PathBuf, process::Command};

use clap::Subcommand;
use pangolin_wire::{PackageList, endpoints::GetPackages};

use crate::{
    failure::Failure,
    print::{self, cell},
    session::Session,
};

/// The script from scripts/packaging/offer.sh.
const SCRIPT: &str = "/usr/lib/pangolin/offer.sh";

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// List the packages of a node
    List,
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

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::List => session.show(&session.call(GetPackages).await?, |list: PackageList| {
            let rows = list.packages.iter().map(|package| {
                let source = if package.is_copy { "another node" } else { "this node" };
                [cell(&package.name), cell(&package.processor), cell(source), cell(&package.sha256)]
            });
            print::table(["PACKAGE", "PROCESSOR", "ADDED ON", "SHA-256"], rows)
        }),
        Verb::Add { file } => Err(run_script("add", file.as_ref())),
        Verb::Remove { processor } => Err(run_script("remove", processor.as_ref())),
    }
}

/// Replaces this process.
fn run_script(verb: &str, argument: &OsStr) -> Failure {
    let error = std::fs::metadata(SCRIPT)
        .err()
        .unwrap_or_else(|| Command::new("sh").args([SCRIPT, verb]).arg(argument).exec());
    Failure::new(format!("can't run {SCRIPT}: {error}"))
        .hint("Run this on a node that was installed from the package or the archive.")
}
