//! Commands for a recovery after all hosts are lost: get copies of backups from Postgres, and decrypt the escrow of a keyring.

use std::path::PathBuf;

use clap::Args;
use pangolin_node::{
    data::backup::{self, Fetched},
    node::config::Config,
};
use pangolin_peer::keys::Keyring;
use pangolin_storage::postgres::Postgres;
use pangolin_wire::Moment;

use super::{ConfigFile, init::recovery_key, read_text, say};
use crate::runtime;

#[derive(Debug, Args)]
pub(crate) struct FetchBackups {
    #[command(flatten)]
    config: ConfigFile,
    /// Directory that they are written to, one below it for each node
    #[arg(long, value_name = "DIR")]
    into: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct OpenEscrow {
    /// File that `pangolinctl keyring escrow` wrote
    #[arg(long, value_name = "FILE")]
    escrow: PathBuf,
    /// File with the recovery key that `init` showed, or `backup new-key` later
    #[arg(long, value_name = "FILE")]
    recovery_key_file: PathBuf,
    /// Where to write the keyring, for the state directory or the credential of a node; it must not exist
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
}

pub(crate) fn open_escrow(options: &OpenEscrow) -> anyhow::Result<()> {
    let OpenEscrow { escrow, recovery_key_file, out } = options;
    let text = read_text(escrow, "escrow")?;
    let keyring = Keyring::from_escrow(&text, &recovery_key(recovery_key_file)?)?;
    if out.exists() {
        anyhow::bail!("{} exists already: nothing was written", out.display());
    }
    keyring.store(out)?;
    let numbers: Vec<String> = keyring.numbers().map(|number| number.to_string()).collect();
    say(&format!(
        "the keyring with key-encryption keys {} is in {}: to use it for a node, copy it to STATE_DIR/keyring; the \
         node's user must own it",
        numbers.join(", "),
        out.display()
    ));
    Ok(())
}

pub(crate) fn fetch_backups(options: FetchBackups) -> anyhow::Result<()> {
    let FetchBackups { config: ConfigFile { config: path }, into } = options;
    let Some(postgres) = Config::load(&path)?.postgres else {
        anyhow::bail!("{} names no Postgres: write its url under [postgres]", path.display());
    };
    let runtime = runtime()?;
    let fetched = backup::fetch(&Postgres::new(postgres, runtime.handle().clone()), &into)?;
    if fetched.is_empty() {
        anyhow::bail!("there are no copies of backups in that database");
    }
    for Fetched { dir, files, newest } in fetched {
        let reach = newest.map_or_else(
            || "none of them can be read".to_owned(),
            |(revision, time)| format!("up to revision {revision} ({})", Moment(time)),
        );
        say(&format!("{}: {files} files, {reach}", dir.display()));
    }
    say(
        "Next: pangolind init --restore DIRECTORY --recovery-key-file FILE, with the directory that has the latest \
         revision.",
    );
    Ok(())
}
