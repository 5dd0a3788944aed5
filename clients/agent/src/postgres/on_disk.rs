//! Reads the state of Postgres from its files, if it accepts no connections.

use std::{
    ffi::OsStr,
    fs,
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
};

use anyhow::{Context as _, ensure};
use pangolin_core::model::database::{Kind, position_text};

use crate::config::PostgresConfig;

/// Sizes of the headers of the first page of a segment, and of the other pages.
const LONG_HEADER: u64 = 40;
const SHORT_HEADER: u64 = 24;

/// The output of `pg_controldata`.
pub(super) struct Control(String);

fn command(config: &PostgresConfig, program: &str) -> Command {
    let mut command = Command::new(config.bin_dir.join(program));
    command.env("LC_ALL", "C").current_dir("/");
    command
}

/// Runs a program of Postgres, and returns its output.
pub(super) fn output(config: &PostgresConfig, program: &str, arguments: &[&OsStr]) -> anyhow::Result<String> {
    let output = command(config, program).args(arguments).output();
    let output = output.with_context(|| format!("cannot run {program} in {}", config.bin_dir.display()))?;
    ensure!(
        output.status.success(),
        "{program} has failed: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Parses a position such as `1/3000028`.
pub(super) fn position(text: &str) -> Option<u64> {
    let (high, low) = text.split_once('/')?;
    Some(
        (u64::from(u32::from_str_radix(high, 16).ok()?) << 32)
            | u64::from(u32::from_str_radix(low, 16).ok()?),
    )
}

/// Returns the newest timeline, as Postgres finds it: each one except the first has a history file.
pub(super) fn timeline(config: &PostgresConfig) -> Option<u32> {
    let mut newest = 1;
    for entry in fs::read_dir(config.data_dir.join("pg_wal")).ok()? {
        let name = entry.ok()?.file_name();
        let number = name.to_str().and_then(|name| name.strip_suffix(".history"));
        newest = newest.max(number.and_then(|number| u32::from_str_radix(number, 16).ok()).unwrap_or(1));
    }
    Some(newest)
}

impl Control {
    pub(super) fn read(config: &PostgresConfig) -> anyhow::Result<Self> {
        output(config, "pg_controldata", &["-D".as_ref(), config.data_dir.as_os_str()]).map(Self)
    }

    pub(super) fn get(&self, label: &str) -> &str {
        self.0.lines().find_map(|line| line.strip_prefix(label)?.strip_prefix(':')).unwrap_or_default().trim()
    }

    /// Returns whether the log contains every changed page, as `pg_rewind` requires.
    pub(super) fn can_be_rewound(&self) -> bool {
        self.get("wal_log_hints setting") == "on" || self.get("Data page checksum version") != "0"
    }

    /// Returns the end of the log.
    pub(super) fn end_of_log(&self, config: &PostgresConfig) -> anyhow::Result<u64> {
        let log = config.data_dir.join("pg_wal");
        let names = fs::read_dir(&log)?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
        let timelines = names
            .filter(|name| name.len() == 24)
            .filter_map(|name| u32::from_str_radix(name.get(..8)?, 16).ok());
        let timeline = timelines.max().context("the log is empty")?;
        let history = fs::read_to_string(log.join(format!("{timeline:08X}.history"))).unwrap_or_default();
        let fork = history.lines().rev().find_map(|line| position(line.split_whitespace().nth(1)?));
        let known = ["Latest checkpoint's REDO location", "Minimum recovery ending location"]
            .map(|it| position(self.get(it)));
        let start =
            known.into_iter().chain([fork]).flatten().max().context("the control file has no position")?;
        let mut dump = command(config, "pg_waldump");
        dump.arg("--path").arg(&log).arg(format!("--timeline={timeline}"));
        dump.arg(format!("--start={}", position_text(Kind::Postgres, start)));
        let mut child =
            dump.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().context("cannot run pg_waldump")?;
        let lines =
            BufReader::new(child.stdout.take().context("no output")?).split(b'\n').map_while(Result::ok);
        let last = lines.filter_map(|line| record(&String::from_utf8_lossy(&line))).last();
        // It reports the end of the log as an error.
        ensure!(child.wait()?.code().is_some(), "pg_waldump was killed");
        let page = self.get("WAL block size").parse()?;
        let segment = self.get("Bytes per WAL segment").parse()?;
        Ok(last.map_or(start, |(at, length)| end_of_record(at, length, page, segment)))
    }
}

/// Returns the position and the length in a line of `pg_waldump`.
fn record(line: &str) -> Option<(u64, u64)> {
    let (length, rest) = line.strip_prefix("rmgr: ")?.split_once("(rec/tot):")?.1.split_once(',')?;
    let at = rest.split_once("lsn: ")?.1.split(',').next()?;
    Some((position(at)?, length.split_once('/')?.1.trim().parse().ok()?))
}

/// Returns the position after a record, which continues behind the header of each further page.
fn end_of_record(mut at: u64, mut length: u64, page: u64, segment: u64) -> u64 {
    while length > page - at % page {
        length -= page - at % page;
        at = (at / page + 1) * page;
        at += if at.is_multiple_of(segment) { LONG_HEADER } else { SHORT_HEADER };
    }
    (at + length).next_multiple_of(8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_record_includes_the_headers_of_pages() {
        let line = "rmgr: Heap        len (rec/tot):     54/   150, tx:        724, lsn: 1/01000028, prev 1/00FFFFD0, desc: INSERT";
        assert_eq!(record(line), Some((0x1_0100_0028, 150)));
        for (at, length, end) in
            [(40, 150, 192), (8184, 8, 8192), (8184, 9, 8224), (16376, 16, 16432), (8184, 8200, 16448)]
        {
            assert_eq!(end_of_record(at, length, 8192, 16384), end, "{at} {length}");
        }
    }
}
