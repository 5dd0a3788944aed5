//! `leave` for the only node of a cluster while it is not running: renames its state.

use std::path::PathBuf;

use clap::Args;
use pangolin_node::{
    cluster::membership,
    node::{config::Config, state_dir::StateDir},
};

use super::{ConfigFile, ask, is_interactive, remark, say};
use crate::runtime;

#[derive(Debug, Args)]
pub(crate) struct Leave {
    #[command(flatten)]
    config: ConfigFile,
    /// Local socket that the configuration has to name, so that no other node is meant
    #[arg(long, hide = true, value_name = "PATH")]
    socket: Option<PathBuf>,
    /// Don't ask for confirmation; needed without a terminal
    #[arg(long, short)]
    yes: bool,
}

pub(crate) fn leave(options: &Leave) -> anyhow::Result<()> {
    let config = Config::load(&options.config.config)?;
    if let Some(socket) = options.socket.as_ref().filter(|socket| **socket != config.socket()) {
        anyhow::bail!(
            "no node answers at {}, and {} is the configuration of another one: name the right one with --config FILE",
            socket.display(),
            config.path.display()
        );
    }
    anyhow::ensure!(
        std::os::unix::net::UnixStream::connect(config.socket()).is_err(),
        "the node runs: use `pangolinctl leave`"
    );
    if StateDir::new(&config.state_dir).need_empty().is_ok() {
        say("there is no node on this host: nothing was changed");
        return Ok(());
    }
    let last = runtime()?.block_on(membership::last_node(&config))?;
    if !options.yes {
        let question = format!(
            "{} is the only node of the cluster {}: this ends the cluster. Its state is kept beside the new one.",
            last.name, last.cluster
        );
        anyhow::ensure!(is_interactive(), "{question} To confirm, add --yes");
        let answer = ask(&format!("{question} Continue? [y/N]"))?;
        anyhow::ensure!(
            ["y", "yes"].contains(&&*answer.to_lowercase()),
            "not confirmed: nothing was changed"
        );
    }
    let aside = membership::leave_alone(&config)?;
    say(&format!(
        "The cluster {} has ended. Its state is in {}: delete it when you don't need it.\nNext: `pangolinctl join TOKEN` or \
         `pangolinctl init`.",
        last.cluster,
        aside.display()
    ));
    remark(
        "At your DNS provider, remove the records with the addresses of this node, and any NS records of its zones.",
    );
    Ok(())
}
