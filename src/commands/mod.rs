//! Commands that change this host and then end.

pub(crate) mod address;
mod connections;
pub(crate) mod host;
pub(crate) mod init;
pub(crate) mod join;
pub(crate) mod keys;
pub(crate) mod leave;
mod ports;
pub(crate) mod recover;
mod service;

use std::{
    io::{BufRead as _, ErrorKind, IsTerminal as _, Read as _, Write as _},
    path::{Path, PathBuf},
};

use anyhow::Context;
use clap::Args;
use pangolin_core::decode_text;
use pangolin_node::{cluster::membership::MembershipError, node::state_dir::StateDirError};
use zeroize::Zeroizing;

/// Path of the configuration file in the package.
pub(crate) const CONFIG: &str = "/etc/pangolin/pangolin.toml";

/// Maximum length of an answer to a question, in bytes.
const ANSWER_MAX: u64 = 256;

#[derive(Debug, Args)]
pub(crate) struct ConfigFile {
    /// Configuration file
    #[arg(long, short, default_value = CONFIG, env = "PANGOLIN_CONFIG")]
    pub(crate) config: PathBuf,
}

impl ConfigFile {
    /// Returns the option for this file, for commands in messages.
    fn option(&self) -> String {
        if self.config == Path::new(CONFIG) {
            String::new()
        } else {
            format!(" --config {}", self.config.display())
        }
    }

    /// Adds advice to the error if this host already has a node.
    fn advise(&self, error: impl Into<MembershipError>) -> anyhow::Error {
        let error = error.into();
        let MembershipError::StateDir(StateDirError::Occupied(state_dir, _)) = &error else {
            return error.into();
        };
        // When the package is purged, it moves the configuration there.
        let kept = state_dir.join("pangolin.toml");
        if kept.exists() {
            return anyhow::anyhow!(
                "{error}\n  To continue with this node: mv {} {} && systemctl enable --now pangolin\n  To begin again, \
                 delete {}",
                kept.display(),
                self.config.display(),
                state_dir.display()
            );
        }
        anyhow::anyhow!(
            "{error}\n  `pangolinctl status` shows its cluster; if it does not run, start it with `systemctl start \
             pangolin`.\n  To use this host for another cluster, take it out of this one first: pangolinctl leave{}",
            self.option()
        )
    }
}

/// Prints the output of a command.
pub(crate) fn say(message: &str) {
    match writeln!(std::io::stdout().lock(), "{message}") {
        Ok(()) => {}
        // The reader has closed the pipe, for example `pangolind config | head`.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => std::process::exit(0),
        Err(error) => {
            remark(&format!("pangolind: can't write the output: {error}"));
            std::process::exit(1)
        }
    }
}

/// Prints a message to standard error, so that it is not part of piped output.
pub(crate) fn remark(message: &str) {
    // If standard error is closed, the message is lost.
    let _ = writeln!(std::io::stderr().lock(), "{message}");
}

/// Whether a user can read and answer questions.
fn is_interactive() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Asks a question. The answer is empty if only Enter was pressed.
///
/// # Errors
/// There is no answer.
fn ask(question: &str) -> anyhow::Result<String> {
    let _ = write!(std::io::stderr().lock(), "{question} ");
    let mut answer = String::new();
    let read = std::io::stdin().lock().take(ANSWER_MAX).read_line(&mut answer);
    if read.context("cannot read the answer")? == 0 {
        anyhow::bail!("no answer: nothing was changed");
    }
    Ok(answer.trim().to_owned())
}

/// Reads a text file in any usual encoding.
fn read_text(path: &Path, what: &str) -> anyhow::Result<Zeroizing<String>> {
    let read = || anyhow::Ok(Zeroizing::new(decode_text(&std::fs::read(path)?)?));
    read().with_context(|| format!("cannot read the {what} {}", path.display()))
}
