//! `recover`: creates a new cluster from the last remaining node.

use std::io::{BufRead as _, Read as _};

use anyhow::Context as _;
use clap::Args;
use pangolin_node::{cluster::membership, node::config::Config};
use pangolin_wire::Moment;

use super::{ConfigFile, say};
use crate::runtime;

#[derive(Debug, Args)]
pub(crate) struct Recover {
    #[command(flatten)]
    config: ConfigFile,
    /// Continue with this node alone. The others must never run again with their old state
    #[arg(long, required = true)]
    force_new_cluster: bool,
}

pub(crate) fn recover(options: &Recover) -> anyhow::Result<()> {
    let config = Config::load(&options.config.config)?;
    if let Some(aside) = membership::interrupted_recovery(&config)? {
        say(&format!("the interrupted recovery is finished; the old state is in {}", aside.display()));
        return Ok(());
    }
    let runtime = runtime()?;
    let recovery = runtime.block_on(membership::recovery_of(&config))?;
    let others = match recovery.others.is_empty() {
        true => "no other node".to_owned(),
        false => recovery.others.join(", "),
    };
    say(&format!(
        "Cluster {}, node {} ({}).\n\
         This node has the log up to revision {}, written at {} (log time); it knows entries to be committed up to \
         index {}.\n\
         Kept: everything in that log, including entries that might not be committed.\n\
         Lost: later changes that reached only: {others}.\n\
         They will be removed from the cluster and rejected permanently. They must never run again with their old \
         state.\n\
         If a majority of the voters can still be started, start it instead.\n\n\
         To continue, type the name of the cluster:",
        recovery.cluster,
        recovery.name,
        recovery.node,
        recovery.last,
        Moment(recovery.time),
        recovery.committed,
    ));
    let mut typed = String::new();
    std::io::stdin().lock().take(256).read_line(&mut typed).context("cannot read the confirmation")?;
    if typed.trim() != recovery.cluster {
        anyhow::bail!("the name of the cluster was not typed: nothing was changed");
    }
    let (begins, aside) = runtime.block_on(membership::recover(&config, recovery))?;
    say(&format!(
        "this node is now a cluster of its own; its history continues at revision {begins}. The old state is in \
         {}.\nNext: \
         start the node (systemctl start pangolin, or pangolind run --config {}), then `pangolinctl token create` for \
         each further host, with an empty state directory there.",
        aside.display(),
        options.config.config.display()
    ));
    Ok(())
}
