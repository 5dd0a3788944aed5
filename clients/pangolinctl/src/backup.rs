//! `pangolinctl backup`: the backups of the node that responds, and their copies.

mod bucket;

use std::{
    fs::File,
    io::Write as _,
    path::{Path, PathBuf},
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use clap::Subcommand;
use pangolin_core::values::{bytes_text, counted};
use pangolin_wire::{
    ActiveRecoveryKey, Backup, BackupKind, BackupList, BackupPart, ChangeRecoveryKey, ExportBackup,
    NewRecoveryKey, VerifiedBackups,
    endpoints::{GetBackups, PostBackupExport, PostBackupsVerify, PostRecoveryKey, PutBackup},
};

use crate::{
    confirm::Confirmation,
    failure::Failure,
    print::{self, cell, or_dash},
    revert,
    secret::with_new_file,
    session::{Session, json},
};

/// Backups contain the whole state, so that reading and writing them takes long.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  pangolinctl backup list                            the backups of this node
  pangolinctl backup verify                          check that they can be restored
  pangolinctl backup create --file lab.pgb           write a backup that you can copy elsewhere
  pangolinctl backup restore --at 1.52 --dry-run     show what a return to this revision would change")]
pub(crate) enum Verb {
    /// Create a backup now, in addition to the hourly backups
    Create {
        /// Write the backup to this new file, whose name ends with .pgb, instead of the node's backup directory. Works from
        /// any computer, and also if the node has lost its state directory
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// List the backups of the node that you are connected to
    List,
    /// Verify that every backup can be restored: decrypt it, decode it and replay the archived log
    Verify,
    /// Restore the settings of all objects from a backup
    ///
    /// Lists the changes first. Access, credentials and rights that were withdrawn since stay withdrawn, and are listed, too.
    /// Nodes, join tokens and certificates stay as they are. To revert only one change, use `pangolinctl undo`.
    ///
    /// The command creates a backup first, so that you can undo the restore.
    Restore(revert::RestoreArgs),
    /// Manage the S3 bucket to which all nodes copy their backups
    #[command(subcommand)]
    Bucket(bucket::Verb),
    /// Create a new recovery key, for example if the old one was lost or exposed
    ///
    /// The key is shown only once. Backups created earlier can be opened only with the old key. If the new key can't be
    /// shown, the old key stays active.
    NewKey(Confirmation),
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Create { file: None } => {
            session.done(&session.request(PutBackup, &(), &(), Some(TIMEOUT)).await?)
        }
        Verb::Create { file: Some(path) } => export(session, &path).await,
        Verb::List => session.show(&session.call(GetBackups).await?, list),
        Verb::Verify => {
            let answer = session.request(PostBackupsVerify, &(), &(), Some(TIMEOUT)).await?;
            let report: VerifiedBackups = session.parse(&answer)?;
            session.show(&answer, |report: VerifiedBackups| {
                verified(&report, &answer.message, print::on_terminal())
            })?;
            match report.problems.len() {
                0 => Ok(()),
                count => Err(Failure::new(format!("{count} backups can't be restored"))
                    .hint("Create a new backup with `pangolinctl backup create`. Other nodes have their own backups.")),
            }
        }
        Verb::Restore(args) => revert::restore(session, args).await,
        Verb::Bucket(verb) => Box::pin(bucket::run(session, verb)).await,
        Verb::NewKey(confirmation) => {
            confirmation.ask("replace the recovery key")?;
            let request = ChangeRecoveryKey { inactive: true, activate: None };
            let answer = session.request(PostRecoveryKey, &(), &request, Some(TIMEOUT)).await?;
            let key: NewRecoveryKey = session.parse(&answer)?;
            // The new key is activated only after it was printed.
            if session.is_json() { print::json(&answer.data) } else { print::line(&key.recovery_key) }?;
            let public_key = key.public_key.ok_or_else(|| Failure::new("the response has no public key"))?;
            let request = ChangeRecoveryKey { inactive: false, activate: Some(public_key) };
            let active =
                session.request(PostRecoveryKey, &(), &request, Some(TIMEOUT)).await.inspect_err(|_| {
                    print::remark(
                        "The key above might not be active. Keep it, and also the previous recovery key.",
                    );
                })?;
            let warning = session.parse::<ActiveRecoveryKey>(&active)?.warning;
            if session.is_json() {
                return Ok(());
            }
            print::remark(
                "Save this key now, but not on the hosts. It is shown only once. Older backups need the older key.",
            );
            if let Some(warning) = warning {
                print::remark(&format!(
                    "The key is active, but {warning}. The node tries again automatically. To try now, run \
                     `pangolinctl backup create`."
                ));
            }
            Ok(())
        }
    }
}

async fn export(session: &Session, path: &Path) -> Result<(), Failure> {
    if path.extension().is_none_or(|extension| extension != "pgb") {
        return Err(Failure::usage(format!("invalid file name {}: it must end with .pgb", path.display())));
    }
    let backup = with_new_file(path, "--file", async |file| download(session, file, path).await).await?;
    if session.is_json() {
        return print::json(&json(&backup)?);
    }
    print::line(&format!(
        "backup of revision {} verified and written to {}. To restore it, you need the recovery key",
        backup.revision,
        path.display()
    ))
}

/// Has the node create a backup, and writes all its parts to the file.
async fn download(session: &Session, mut file: File, path: &Path) -> Result<Backup, Failure> {
    let failed = |error: std::io::Error| Failure::new(format!("can't write {}: {error}", path.display()));
    let mut request = ExportBackup::default();
    loop {
        let answer = session.request(PostBackupExport, &(), &request, Some(TIMEOUT)).await?;
        let part: BackupPart = session.parse_exact(&answer)?;
        let bytes = STANDARD.decode(&part.content).ok().filter(|bytes| !bytes.is_empty());
        let bytes = bytes.ok_or_else(|| Failure::new("the node has sent an invalid part of the backup"))?;
        file.write_all(&bytes).map_err(failed)?;
        request = ExportBackup { id: Some(part.id), offset: request.offset + bytes.len() as u64 };
        if request.offset >= part.backup.size {
            file.sync_all().map_err(failed)?;
            return Ok(part.backup);
        }
    }
}

fn list(list: BackupList) -> String {
    let from = |backup: &Backup| match backup.kind {
        BackupKind::State => "state".to_owned(),
        BackupKind::Log => format!("log from {}", or_dash(backup.first)),
    };
    let rows = list.backups.iter().map(|backup| {
        [
            cell(&backup.name),
            cell(from(backup)),
            cell(backup.revision),
            cell(print::moment(backup.time)),
            cell(print::moment(backup.made_at)),
            cell(bytes_text(backup.size)),
        ]
    });
    let mut text = print::table(["FILE", "CONTENT", "UP TO REVISION", "LOG TIME", "CREATED", "SIZE"], rows);
    for problem in &list.problems {
        text.push_str(&format!("\nUNREADABLE  {problem}"));
    }
    text.push_str(&match list.recovery_key {
        Some(fingerprint) => format!(
            "\n\nTo restore on a new host, you need the recovery key that you have saved. It can't be shown again.\n\
             New backups use the key whose fingerprint is {fingerprint}."
        ),
        None => "\n\nThe cluster has no recovery key yet.".to_owned(),
    });
    text
}

fn verified(report: &VerifiedBackups, message: &str, on_terminal: bool) -> String {
    let mut text = match on_terminal {
        true => format!(
            "{message}\nchecked {} and {} of changes",
            counted(report.states, "saved state"),
            counted(report.segments, "file")
        ),
        false => format!(
            "{message}: {} states, {} log segments, {} pairs of states joined by the log",
            report.states, report.segments, report.joined
        ),
    };
    for problem in &report.problems {
        text.push_str(&format!("\nPROBLEM  {problem}"));
    }
    text
}

#[test]
fn a_terminal_gets_the_verified_files_with_correct_plurals() {
    let report = VerifiedBackups { states: 2, segments: 1, joined: 1, problems: Vec::new() };
    assert!(verified(&report, "ok", true).ends_with("checked 2 saved states and 1 file of changes"));
    assert_eq!(
        verified(&report, "ok", false),
        "ok: 2 states, 1 log segments, 1 pairs of states joined by the log"
    );
}
