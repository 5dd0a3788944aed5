//! Stops Postgres, and rewinds or replaces its data directory.
//!
//! The directory is first renamed to `NAME.work`. So Postgres can't start with it, also after a crash of the agent, and the
//! start check waits until there is a complete directory again. Only an unfinished copy is ever deleted.

use std::{
    fs,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use pangolin_core::{
    decide::database::{
        agent::last_common_position,
        report::{Activity, Server},
    },
    model::database::Database,
    values::bytes_text,
};
use rustix::process::Signal;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Command,
    task::block_in_place,
};
use tracing::{info, warn};

use super::{
    on_disk::{self, Control},
    settings, standby_name, start,
};
use crate::{
    config::PostgresConfig,
    connections::{COPY_PORT, REWIND_PORT},
    files::{self, with_suffix},
    host::Host,
    processes,
};

/// How long Postgres gets for an immediate shutdown before it is killed. The guard acts after the same time.
const IMMEDIATE_MAX: Duration = Duration::from_secs(1);
/// How long it gets for a clean one. Acknowledged commits are safe without it.
const CLEAN_MAX: Duration = Duration::from_secs(60);

/// Ends all processes, without waiting for clients or a checkpoint.
pub(super) async fn stop_immediately(data_dir: &Path) {
    let find = || processes::of_postgres(data_dir);
    find().into_iter().for_each(|process| process.signal(Signal::QUIT));
    if !processes::wait(find, IMMEDIATE_MAX).await {
        block_in_place(|| processes::kill(find));
    }
}

/// Ends all sessions, writes a checkpoint, and sends the whole log to the standbys.
pub(super) async fn stop_cleanly(data_dir: &Path) {
    if let Some(postmaster) = processes::postmaster(data_dir) {
        postmaster.signal(Signal::INT);
        processes::wait(|| postmaster.is_alive().then_some(postmaster).into_iter().collect(), CLEAN_MAX)
            .await;
    }
    stop_immediately(data_dir).await;
}

fn work_dir(config: &PostgresConfig) -> PathBuf {
    with_suffix(&config.data_dir, ".work")
}

/// Returns the directories that were moved aside, and the logs that were saved before a rewind.
pub(super) fn kept(config: &PostgresConfig) -> Vec<String> {
    let name = config.data_dir.file_name().unwrap_or_default().to_string_lossy();
    let parent = config.data_dir.parent().unwrap_or(&config.data_dir);
    files::kept(parent, &[format!("{name}.aside-"), format!("{name}.wal-"), format!("{name}.work")])
}

/// Takes the data directory away from Postgres.
async fn take(host: &Host, config: &PostgresConfig) -> anyhow::Result<()> {
    move_work_aside(config).await?;
    let hold = start::hold(&host.config)?;
    block_in_place(|| hold.lock())?;
    stop_cleanly(&config.data_dir).await;
    host.save(|saved| saved.data = None)?;
    if config.data_dir.try_exists()? {
        files::rename(&config.data_dir, &work_dir(config))?;
        // A server might have passed the start check before.
        stop_immediately(&work_dir(config)).await;
    }
    Ok(())
}

pub(super) async fn move_work_aside(config: &PostgresConfig) -> anyhow::Result<()> {
    let work = work_dir(config);
    let aside = with_suffix(&config.data_dir, &format!(".aside-{}", files::time_in_name()));
    if work.try_exists()? {
        stop_immediately(&work).await;
        files::rename(&work, &aside)?;
        warn!(directory = %aside.display(), "moved the old data aside; delete it when you no longer need it");
    }
    Ok(())
}

/// Gives Postgres a complete directory, with which it can only be a standby.
fn give(directory: &Path, config: &PostgresConfig) -> anyhow::Result<()> {
    files::replace(&directory.join("standby.signal"), "")?;
    files::rename(directory, &config.data_dir)
}

/// Runs a program of Postgres, and passes each line of its messages to `read`. If that returns false, the line is kept for
/// the error.
async fn run(
    config: &PostgresConfig,
    program: &str,
    arguments: &[&std::ffi::OsStr],
    mut read: impl FnMut(&str) -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    let path = config.bin_dir.join(program);
    let mut command = Command::new(&path);
    command.args(arguments).env_clear().env("LC_ALL", "C").current_dir("/").kill_on_drop(true);
    let spawned = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn();
    let mut child = spawned.with_context(|| format!("cannot run {}", path.display()))?;
    let mut lines = BufReader::new(child.stderr.take().context("no output")?).split(b'\n');
    let mut messages = Vec::new();
    while let Some(line) = lines.next_segment().await? {
        let line = String::from_utf8_lossy(&line);
        if !read(&line)? {
            messages.drain(..messages.len().saturating_sub(3));
            messages.push(line.trim().to_owned());
        }
    }
    let status = child.wait().await?;
    ensure!(status.success(), "{} ({status})", messages.join(" "));
    Ok(())
}

/// Copies the data of the primary. The old directory stays in use until the copy is complete.
pub(super) async fn copy(host: &Host, config: &PostgresConfig) -> anyhow::Result<()> {
    let new = with_suffix(&config.data_dir, ".copy");
    let remove_unfinished = || match new.try_exists()? {
        true => block_in_place(|| fs::remove_dir_all(&new))
            .with_context(|| format!("cannot remove {}", new.display())),
        false => Ok(()),
    };
    remove_unfinished()?;
    let source = settings::connection(&host.config, COPY_PORT);
    let slot = standby_name(host.read(|state| state.agent.node));
    let options = [
        "--dbname",
        &source,
        "--slot",
        &slot,
        "--checkpoint=fast",
        "--progress",
        "--no-manifest",
        "--no-password",
    ];
    let arguments: Vec<_> =
        options.iter().map(AsRef::as_ref).chain(["--pgdata".as_ref(), new.as_os_str()]).collect();
    let copied = run(config, "pg_basebackup", &arguments, |line| {
        let Some((done, total)) = progress(line) else { return Ok(false) };
        // A full disk might also stop the node.
        let free = files::space(&new).0;
        ensure!(
            total.saturating_sub(done) <= free,
            "it needs {}, but the disk has too little space",
            bytes_text(total)
        );
        host.update(|state| state.report.activity = Some(Activity::Copying { done, total }));
        Ok(true)
    });
    if let Err(error) = copied.await {
        // The next attempt reports if this fails.
        let _ = remove_unfinished();
        return Err(error);
    }
    take(host, config).await?;
    move_work_aside(config).await?;
    give(&new, config)
}

/// Removes the changes that the primary does not have. Returns whether it has changed the data.
pub(super) async fn rewind(host: &Host, config: &PostgresConfig, record: &Database) -> anyhow::Result<bool> {
    let (data, server, oldest) = host.read(|state| {
        (state.agent.saved.data, state.agent.server, state.agent.replication.as_ref().map(|it| it.oldest))
    });
    let common = data.and_then(|data| last_common_position(record, data));
    let (Some(common), Server::Standby { position: Some(end), .. }) = (common, server) else {
        bail!("its position is unknown");
    };
    if !block_in_place(|| Control::read(config))?.can_be_rewound() {
        info!("the data needs a new copy, because Postgres has run without wal_log_hints");
        return Ok(false);
    }
    take(host, config).await?;
    let work = work_dir(config);
    let source = format!("{} dbname=postgres", settings::connection(&host.config, REWIND_PORT));
    let saved = with_suffix(&config.data_dir, &format!(".wal-{}", files::time_in_name()));
    block_in_place(|| save_log(&work.join("pg_wal"), &saved, common, end))?;
    info!(directory = %saved.display(), "saved the log of the changes that the primary does not have");
    let arguments = [
        "--no-ensure-shutdown".as_ref(),
        "--source-server".as_ref(),
        source.as_ref(),
        "-D".as_ref(),
        work.as_os_str(),
    ];
    let mut is_rewound = true;
    let rewound = run(config, "pg_rewind", &arguments, |line| {
        is_rewound &= !line.ends_with("no rewind required");
        Ok(false)
    });
    rewound.await.context("it needs a new copy")?;
    if is_rewound {
        let label = fs::read_to_string(work.join("backup_label"))?;
        ensure!(
            start_in_label(&label) >= oldest,
            "it needs a new copy: the primary no longer has the necessary log"
        );
    }
    give(&work, config)?;
    Ok(is_rewound)
}

/// Copies the segments of the log that contain a range of positions.
fn save_log(log: &Path, to: &Path, from: u64, end: u64) -> anyhow::Result<()> {
    fs::DirBuilder::new()
        .mode(0o700)
        .create(to)
        .with_context(|| format!("cannot create {}", to.display()))?;
    for entry in fs::read_dir(log)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let size = entry.metadata()?.len();
        if segment_start(&name, size).is_some_and(|start| start + size > from && start <= end)
            || name.ends_with(".history")
        {
            files::copy(&entry.path(), &to.join(name))?;
        }
    }
    Ok(())
}

/// Returns the first position in a segment of the log.
pub(super) fn segment_start(name: &str, size: u64) -> Option<u64> {
    let part = |range| u64::from_str_radix(name.get(range).filter(|_| name.len() == 24)?, 16).ok();
    (part(8..16)? << 32).checked_add(part(16..24)?.checked_mul(size)?)
}

/// Returns the position at which the recovery after a rewind starts.
fn start_in_label(label: &str) -> Option<u64> {
    on_disk::position(label.strip_prefix("START WAL LOCATION: ")?.split(' ').next()?)
}

/// Returns the copied and the total bytes in a line of `pg_basebackup`.
fn progress(line: &str) -> Option<(u64, u64)> {
    let (done, total) = line.trim_start().split_once(" kB")?.0.split_once('/')?;
    Some((done.parse::<u64>().ok()?.checked_mul(1024)?, total.parse::<u64>().ok()?.checked_mul(1024)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_texts_of_postgres_are_read() {
        assert_eq!(segment_start("000000030000000A00000002", 16 << 20), Some(0xA_0200_0000));
        assert_eq!(segment_start("00000003.history", 16 << 20), None);
        assert_eq!(segment_start("000000030000000A00000002.partial", 16 << 20), None);
        assert_eq!(
            start_in_label("START WAL LOCATION: 1/3000028 (file 000000010000000100000003)\n"),
            Some(0x1_0300_0028)
        );
        assert_eq!(progress("  100/23000 kB (0%), 0/1 tablespace"), Some((102_400, 23_552_000)));
        assert_eq!(progress("waiting for checkpoint"), None);
    }
}
