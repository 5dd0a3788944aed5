//! `pangolinctl backup bucket`: the bucket to which all nodes copy their backups.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use pangolin_core::values::credentials::AccessKey;
use pangolin_wire::{
    BackupBucket, BackupBucketStatus, BackupSummary, BackupSummaryList, SetBackupBucket,
    endpoints::{BUCKET_TEST_TIMEOUT, GetBackupBucket, GetBackupSummaries, PutBackupBucket},
};

use crate::{
    cert::pem,
    confirm::{Confirmation, is_interactive},
    failure::Failure,
    print::{self, cell, or_dash},
    secret,
    session::Session,
};

const NO_BUCKET: &str = "the cluster has no backup bucket: add one with `pangolinctl backup bucket set`";

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Test a bucket of an S3-compatible store, and let all data nodes copy their backups to it
    ///
    /// A node with [backup.s3] in its pangolin.toml uses that bucket instead.
    Set(Set),
    /// Show the bucket, the last copy of each node, and the command for a restore
    Show,
    /// Continue the copies after the cluster was restored or recovered
    Resume(Confirmation),
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  pangolinctl backup bucket set lab-backups --s3-endpoint s3.eu-central-1.amazonaws.com
  pangolinctl backup bucket set lab-backups --s3-endpoint https://nas.example.com:9000 --access-key-file key.txt")]
pub(crate) struct Set {
    /// Name of the bucket, which must exist
    bucket: String,
    /// Address of the S3-compatible store
    #[arg(long, value_name = "URL")]
    s3_endpoint: String,
    /// File with the access key (- reads standard input): ID:SECRET, or a file from AWS [default: ask for it in a terminal,
    /// or keep the stored one]
    #[arg(long, value_name = "FILE")]
    access_key_file: Option<PathBuf>,
    /// Region of the bucket [default: the one in the endpoint, or us-east-1]
    #[arg(long, value_name = "REGION")]
    s3_region: Option<String>,
    /// Folder in the bucket
    #[arg(long, value_name = "FOLDER")]
    prefix: Option<String>,
    /// Put the name of the bucket into the host name instead of the path
    #[arg(long)]
    s3_virtual_hosted: bool,
    /// PEM file with CA certificates to trust for the store, in addition to the system's [default: the stored ones, if the
    /// endpoint is the same]
    #[arg(long, value_name = "FILE")]
    s3_ca_file: Option<PathBuf>,
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Set(set) => save(session, &set.request()?).await,
        Verb::Show => {
            let answer = session.call(GetBackupBucket).await?;
            if session.is_json() {
                return print::json(&answer.data);
            }
            let summaries: BackupSummaryList = session.parse(&session.call(GetBackupSummaries).await?)?;
            session.show(&answer, |status: BackupBucketStatus| {
                describe(status.backup_bucket.as_ref(), &summaries)
            })
        }
        Verb::Resume(confirmation) => {
            let status: BackupBucketStatus = session.parse_exact(&session.call(GetBackupBucket).await?)?;
            let bucket = status.backup_bucket.ok_or_else(|| Failure::new(NO_BUCKET))?;
            confirmation.confirm(
                "A later restore from the bucket can then return this cluster instead of its original.",
            )?;
            save(session, &bucket.into_request()).await
        }
    }
}

async fn save(session: &Session, request: &SetBackupBucket) -> Result<(), Failure> {
    let answer = session.request(PutBackupBucket, &(), request, Some(BUCKET_TEST_TIMEOUT)).await?;
    session.show(&answer, |status: BackupBucketStatus| {
        let advice = status.backup_bucket.as_ref().map(restore_advice).unwrap_or_default();
        format!("{}. To see the copies: pangolinctl backup bucket show\n\n{advice}", answer.message)
    })
}

impl Set {
    fn request(self) -> Result<SetBackupBucket, Failure> {
        let key = access_key(self.access_key_file.as_deref())?;
        Ok(SetBackupBucket {
            endpoint: self.s3_endpoint,
            bucket: self.bucket,
            region: self.s3_region,
            prefix: self.prefix,
            virtual_hosted: self.s3_virtual_hosted,
            key_id: key.as_ref().map(|key| key.id.clone()),
            secret: key.map(|key| key.secret),
            roots: self.s3_ca_file.as_ref().map(pem).transpose()?,
        })
    }
}

/// Returns the key from a file or the terminal. None: the cluster uses the stored one.
fn access_key(file: Option<&Path>) -> Result<Option<AccessKey>, Failure> {
    if let Some(file) = file {
        let key = AccessKey::for_bucket(&secret::read_file(file)?).map(secret::announce);
        return key.map(Some).map_err(|error| Failure::usage(format!("{}: {error}", file.display())));
    }
    if !is_interactive() {
        return Ok(None);
    }
    let id = secret::ask("ID of the access key (not shown; empty keeps the stored key): ")?;
    if id.trim().is_empty() {
        return Ok(None);
    }
    Ok(Some(AccessKey { id, secret: secret::ask("Secret of the access key: ")? }))
}

fn restore_advice(bucket: &BackupBucket) -> String {
    format!(
        "Keep this command with the recovery key. It restores the cluster on a new host:\n\n{}",
        bucket.restore_command()
    )
}

fn describe(bucket: Option<&BackupBucket>, summaries: &BackupSummaryList) -> String {
    let row = |node: &BackupSummary| {
        let own = node.own_bucket.as_ref().map(|own| format!("{own}, from its pangolin.toml"));
        [
            cell(&node.name),
            cell(or_dash(own.or_else(|| bucket.map(|bucket| bucket.bucket.clone())))),
            cell(or_dash(node.bucket_copied_at.map(print::moment))),
            cell(or_dash(node.bucket_error.as_ref())),
        ]
    };
    let missing =
        summaries.unavailable.iter().map(|(name, reason)| [cell(name), cell("-"), cell("-"), cell(reason)]);
    let nodes = print::table(
        ["NODE", "BUCKET", "LAST COPY", "ERROR"],
        summaries.nodes.iter().map(row).chain(missing),
    );
    let Some(bucket) = bucket else { return format!("{NO_BUCKET}\n\n{nodes}") };
    let settings = print::pairs([
        ("bucket", bucket.url()),
        ("endpoint", bucket.endpoint.clone()),
        ("region", bucket.region.clone()),
        ("access key", bucket.key_id.clone()),
        ("paused", print::yes(bucket.paused).to_owned()),
    ]);
    format!("{settings}\n\n{nodes}\n\n{}", restore_advice(bucket))
}
