//! `pangolinctl keyring`: the keys that encrypt stored secrets.

use std::path::PathBuf;

use clap::Subcommand;
use pangolin_wire::{
    KeyStatus, KeyringEscrow, KeyringStatus,
    endpoints::{GetKeyring, PostKeyringEscrow, PostKeyringRetire, PostKeyringRotate, PostReplaceAuthority},
    operations::Described as _,
};

use crate::{args::Rest, confirm::Confirmation, failure::Failure, operations, print, session::Session};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Show the key-encryption keys and the progress of a rotation
    Show,
    /// Replace the active key-encryption key with a new one
    ///
    /// Every node fetches the new key. When all active nodes have it, the cluster encrypts all stored secrets with it.
    /// The old key stays in use for a day, and until nodes that are down have returned. After that, it is used only to
    /// open old backups.
    Rotate,
    /// Retire the old keys now, without waiting for a day
    ///
    /// Browsers can't resume their TLS sessions afterwards and need a full handshake. Open connections end if their
    /// cookies use an old key.
    Retire(Confirmation),
    /// Replace the authority that issues the certificates for connections between nodes
    ///
    /// The cluster waits for every node, so nodes that will not return must be removed first. Unused join tokens become
    /// invalid.
    ReplaceAuthority(Confirmation),
    /// Export the keyring, encrypted with the recovery key, to store it offline
    Escrow {
        /// Write the keyring to this file instead of standard output
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// Decrypt an exported keyring with the recovery key. This works without a cluster (runs `pangolind open-escrow`)
    #[command(disable_help_flag = true)]
    Open(Rest),
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    let answer = match verb {
        // `main` has started pangolind for it.
        Verb::Open(_) => return Ok(()),
        Verb::Show => session.call(GetKeyring).await?,
        Verb::Rotate => session.call(PostKeyringRotate).await?,
        Verb::Retire(confirmation) => {
            confirmation.ask("retire the old keys")?;
            session.call(PostKeyringRetire).await?
        }
        Verb::ReplaceAuthority(confirmation) => {
            confirmation.ask("replace the authority for connections between nodes")?;
            session.call(PostReplaceAuthority).await?
        }
        Verb::Escrow { file } => return escrow(session, file).await,
    };
    session.show(&answer, shown)
}

async fn escrow(session: &Session, file: Option<PathBuf>) -> Result<(), Failure> {
    let answer = session.call(PostKeyringEscrow).await?;
    let found: KeyringEscrow = session.parse_exact(&answer)?;
    match file {
        None if session.is_json() => return session.done(&answer),
        None => print::line(found.escrow.trim_end())?,
        Some(file) => std::fs::write(&file, &found.escrow)
            .map_err(|error| Failure::new(format!("can't write {}: {error}", file.display())))?,
    }
    print::remark(&format!(
        "To open it, you need the recovery key {} (see `pangolinctl keyring open --help`). Export the keyring again \
         after each rotation.",
        found.recovery_key
    ));
    Ok(())
}

fn shown(status: KeyringStatus) -> String {
    let mut text = operations::table(&Vec::from_iter(status.keys.iter().map(KeyStatus::row)));
    text.push_str(&format!("\n\n{}", print::sentence(&status.standing)));
    if !status.missing.is_empty() {
        text.push_str(&format!("\nNodes without the newest key: {}", status.missing.join(", ")));
    }
    if let Some(progress) = status.authority {
        text.push_str(&format!("\nAuthority for connections between nodes: {}", print::sentence(&progress)));
    }
    text
}
