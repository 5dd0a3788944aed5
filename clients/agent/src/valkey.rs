//! The steps of an agent for Valkey or Redis.

mod info;

use std::{fs, path::Path, sync::Arc, time::Duration};

use anyhow::{Context as _, anyhow, bail, ensure};
use pangolin_core::{
    Timestamp,
    decide::database::report::{Activity, Facts, Finding, Replication, Server},
    decode_text,
    model::database::Database,
};
use pangolin_storage::supervised::LocalValkey;
use tokio::{
    task::block_in_place,
    time::{Instant, sleep, timeout},
};
use tracing::warn;

use self::info::Info;
use crate::{
    config::ValkeyConfig,
    files,
    host::Host,
    processes::{self, Process},
    supervise::Driver,
};

/// How long a command can take. After two of them, a primary counts as stuck.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(4);
/// How long the server gets to become read-only before it is killed, and replicas to catch up for a switchover.
const FENCE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a replica can be without a stream before this is a fault. The primary delays a copy by 5 s.
const LINK_TIMEOUT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(20);

/// Returns the last `requirepass` of a configuration.
fn required_password(configuration: &str) -> Option<String> {
    let value = configuration.lines().rev().find_map(|line| {
        let (key, value) = line.trim().split_once(char::is_whitespace)?;
        key.eq_ignore_ascii_case("requirepass").then(|| value.trim())
    })?;
    let within = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    let double = within('"').map(|text| text.replace("\\\"", "\"").replace("\\\\", "\\"));
    let password = double
        .or_else(|| within('\'').map(|text| text.replace("\\'", "'")))
        .unwrap_or_else(|| value.to_owned());
    Some(password).filter(|password| !password.is_empty())
}

/// The Valkey of this host.
pub(crate) struct Valkey {
    host: Arc<Host>,
    config: ValkeyConfig,
    connection: Option<LocalValkey>,
    password: Option<String>,
    info: Info,
    /// The `min-replicas-to-write` that this connection has set, with the other settings.
    configured: Option<bool>,
    /// When the replica last had a stream, or did not need one.
    linked: Timestamp,
    /// The data was saved for the current copy.
    is_kept: bool,
}

impl Valkey {
    pub(crate) fn new(host: Arc<Host>, config: ValkeyConfig) -> Self {
        let (connection, password, info, configured) = Default::default();
        Self { host, config, connection, password, info, configured, linked: files::now(), is_kept: false }
    }

    async fn command(&self, words: &[&str]) -> anyhow::Result<Vec<String>> {
        let connection = self.connection.as_ref().context("Valkey does not respond")?;
        let response =
            timeout(COMMAND_TIMEOUT, connection.command(words)).await.context("Valkey does not respond")?;
        response.map_err(|error| anyhow!("Valkey, {}: {error}", words[0]))
    }

    async fn setting(&self, name: &str) -> anyhow::Result<String> {
        Ok(self.command(&["CONFIG", "GET", name]).await?.pop().unwrap_or_default())
    }

    async fn connect(&mut self) -> anyhow::Result<()> {
        if self.connection.is_some() {
            return Ok(());
        }
        let read = |path: &Path| fs::read(path).with_context(|| format!("cannot read {}", path.display()));
        self.password = match &self.config.password_file {
            Some(file) => Some(decode_text(&read(file)?)?.trim_end_matches(['\r', '\n']).to_owned()),
            None => required_password(&String::from_utf8_lossy(&read(&self.config.config_file)?)),
        };
        let connecting =
            timeout(COMMAND_TIMEOUT, LocalValkey::connect(self.config.port, self.password.as_deref()));
        let connection = connecting.await.context("Valkey does not respond")?;
        (self.connection, self.configured) =
            (Some(connection.map_err(|error| anyhow!("cannot connect to Valkey: {error}"))?), None);
        Ok(())
    }

    async fn read_info(&mut self) -> anyhow::Result<()> {
        self.info = Info::parse(&self.command(&["INFO"]).await?.concat());
        Ok(())
    }

    async fn read_state(&mut self, is_supervised: bool) -> anyhow::Result<(Server, Option<String>)> {
        if is_supervised {
            // A restarted primary can be empty, and its replicas would delete their data.
            let port = self.config.replication_port();
            let node = self.host.read(|state| state.agent.node);
            let upstream = format!("replicaof 127.0.0.1 {port}\nreplica-announce-ip pangolin-{node}");
            let text = format!("# Written by pangolin-agent, which replaces all changes.\n{upstream}\n");
            block_in_place(|| files::replace(&self.config.include_file, &text))?;
        }
        self.connect().await?;
        self.read_info().await?;
        let process = self.info.get("process_id").parse().ok().and_then(Process::find);
        self.host.update(|state| state.process = process);
        if self.info.get("loading") == "1" {
            // It has restarted, so it is a replica if it is supervised.
            let server = Server::Standby { position: None, is_streaming: false };
            return Ok((
                if is_supervised { server } else { Server::Silent },
                Some("Valkey is loading its data".to_owned()),
            ));
        }
        let has_failed = self.info.get("aof_last_write_status") == "err"
            || (self.info.get("rdb_last_bgsave_status") == "err"
                && self.setting("stop-writes-on-bgsave-error").await? == "yes");
        let facts = self.facts(has_failed, process.is_some());
        let info = &self.info;
        let is_linked = info.get("master_link_status") == "up";
        self.host.update(|state| {
            (state.report.facts, state.is_current, state.needs_password) =
                (Some(facts), is_linked, self.password.is_some());
            state.report.kept = files::kept(&self.host.config.state_dir, &["aside-".to_owned()]);
        });
        let is_streaming = is_linked || info.get("master_sync_in_progress") == "1";
        Ok(match info.get("role") {
            "master" => (Server::Primary { can_commit: !has_failed }, None),
            _ => (Server::Standby { position: Some(info.position()), is_streaming }, None),
        })
    }

    fn facts(&self, has_failed: bool, is_visible: bool) -> Facts {
        let info = &self.info;
        let keys = self.info.keys();
        let findings = [
            (has_failed, "Valkey can't write to its disk", "Read its log, and free some space."),
            (
                info.get("cluster_enabled") == "1",
                "Valkey runs in cluster mode",
                "Use a server without cluster-enabled.",
            ),
            (
                !is_visible,
                "the agent can't see the process of Valkey",
                "Run the server on the host, not in a container.",
            ),
        ];
        let finding = |(_, text, remedy): (bool, &str, &str)| Finding {
            is_blocking: true,
            text: text.into(),
            remedy: remedy.into(),
        };
        let version =
            Some(info.get("valkey_version")).filter(|it| !it.is_empty()).unwrap_or(info.get("redis_version"));
        Facts {
            version: version.to_owned(),
            password_check: self
                .password
                .iter()
                .flat_map(|it| it.bytes())
                .fold(0, |sum: u16, byte| sum.wrapping_mul(251).wrapping_add(byte.into())),
            contents: match (info.get("role"), keys) {
                ("master", 0) => None,
                ("master", 1) => Some("1 key".to_owned()),
                ("master", _) => Some(format!("{keys} keys")),
                _ => Some("the data of a replica".to_owned()),
            },
            size: info.number("used_memory_dataset"),
            free: files::space(&self.host.config.state_dir).0,
            findings: findings.into_iter().filter(|(is_found, ..)| *is_found).map(finding).collect(),
            ..Facts::default()
        }
    }

    /// Sets what replication needs. With `needs_replica`, a primary refuses writes while no replica follows.
    async fn configure(&mut self, needs_replica: bool) -> anyhow::Result<()> {
        if self.configured != Some(needs_replica) {
            let name = format!("pangolin-{}", self.host.read(|state| state.agent.node));
            for (setting, value) in [
                ("min-replicas-to-write", if needs_replica { "1" } else { "0" }),
                ("min-replicas-max-lag", "5"),
                ("replica-read-only", "yes"),
                ("replica-announce-ip", &name),
                ("masterauth", self.password.as_deref().unwrap_or_default()),
            ] {
                self.command(&["CONFIG", "SET", setting, value]).await?;
            }
            self.configured = Some(needs_replica);
        }
        Ok(())
    }

    /// Makes the server a replica of the agent, which passes its connections on only while it should follow.
    async fn demote(&mut self) -> anyhow::Result<()> {
        self.command(&["REPLICAOF", "127.0.0.1", &self.config.replication_port().to_string()]).await.map(drop)
    }

    /// Returns an error if the replica has been without a stream for too long.
    fn check_link(&mut self) -> anyhow::Result<()> {
        let is_streaming =
            self.info.get("master_link_status") == "up" || self.info.get("master_sync_in_progress") == "1";
        if is_streaming {
            self.linked = files::now();
        }
        ensure!(
            files::now().since(self.linked) < LINK_TIMEOUT,
            "Valkey can't replicate from the primary: read its log, and use the same requirepass on all hosts"
        );
        Ok(())
    }

    /// Saves the current data in the agent's state directory.
    async fn keep_data(&mut self) -> anyhow::Result<()> {
        let file = Path::new(&self.setting("dir").await?).join(self.setting("dbfilename").await?);
        // No client uses a server whose data is being replaced, so it can block.
        let connection = self.connection.as_ref().context("Valkey does not respond")?;
        connection.command(&["SAVE"]).await.map_err(|error| anyhow!("Valkey, SAVE: {error}"))?;
        let aside = self.host.config.state_dir.join(format!("aside-{}.rdb", files::time_in_name()));
        block_in_place(|| files::copy(&file, &aside)).inspect_err(|_| drop(files::remove(&aside)))?;
        warn!(file = %aside.display(), "saved the old data; delete it when you no longer need it");
        Ok(())
    }
}

impl Driver for Valkey {
    async fn observe(&mut self, record: Option<&Database>) -> (Server, Option<String>) {
        if !self.host.routes.borrow().follows {
            self.linked = files::now();
        }
        let error = match self.read_state(record.is_some()).await {
            Ok(observed) => return observed,
            Err(error) => error,
        };
        self.connection = None;
        let process = self.host.update(|state| {
            state.is_current = false;
            state.process
        });
        let is_refused = || std::net::TcpListener::bind(("127.0.0.1", self.config.port)).is_ok();
        let has_stopped = process.map_or_else(is_refused, |process| !process.is_alive());
        (if has_stopped { Server::Stopped } else { Server::Silent }, Some(format!("{error:#}")))
    }

    async fn fence(&mut self) -> anyhow::Result<()> {
        let demoting = async {
            self.connect().await?;
            self.demote().await?;
            self.command(&["CLIENT", "KILL", "TYPE", "normal"]).await?;
            self.command(&["CLIENT", "KILL", "TYPE", "pubsub"]).await?;
            self.command(&["CLIENT", "UNPAUSE"]).await
        };
        if !matches!(timeout(FENCE_TIMEOUT, demoting).await, Ok(Ok(_))) {
            // The next process starts as a replica.
            self.connection = None;
            let process = self.host.read(|state| state.process);
            block_in_place(|| processes::kill(|| process.into_iter().filter(|it| it.is_alive()).collect()));
        }
        Ok(())
    }

    async fn promote(&mut self) -> anyhow::Result<()> {
        self.configure(true).await?;
        self.command(&["REPLICAOF", "NO", "ONE"]).await.map(drop)
    }

    async fn serve(&mut self, record: &Database) -> anyhow::Result<()> {
        self.configure(!record.synchronous.is_empty()).await?;
        let position = self.info.number("master_repl_offset");
        let streams = self.info.streams();
        let replication = Replication {
            epoch: record.epoch,
            position,
            confirmed: record
                .synchronous
                .iter()
                .any(|node| streams.contains_key(node))
                .then_some(record.synchronous_since),
            streams,
            ..Replication::default()
        };
        self.host.update(|state| state.report.replication = Some(replication));
        Ok(())
    }

    async fn hand_over(&mut self) -> anyhow::Result<()> {
        self.host.update(|state| state.agent.observe(Server::Silent, files::now()));
        self.command(&["CLIENT", "PAUSE", "5000", "WRITE"]).await?;
        // Replicas report their offsets once a second.
        let deadline = Instant::now() + FENCE_TIMEOUT + FENCE_TIMEOUT / 2;
        loop {
            self.read_info().await?;
            let end = self.info.number("master_repl_offset");
            if self.info.streams().values().all(|offset| *offset >= end) || Instant::now() >= deadline {
                return self.fence().await;
            }
            sleep(POLL).await;
        }
    }

    async fn follow(&mut self, _: &Database) -> anyhow::Result<()> {
        if self.connection.is_none() || self.info.get("loading") == "1" {
            return Ok(());
        }
        self.configure(true).await?;
        if (self.info.get("master_host"), self.info.number("master_port"))
            != ("127.0.0.1", self.config.replication_port().into())
        {
            self.demote().await?;
        }
        self.check_link()
    }

    async fn rewind(&mut self, record: &Database) -> anyhow::Result<bool> {
        self.copy(record).await.map(|()| true)
    }

    async fn copy(&mut self, _: &Database) -> anyhow::Result<()> {
        self.configure(true).await?;
        self.host.save(|saved| saved.data = None)?;
        if !self.is_kept && self.info.keys() > 0 {
            self.keep_data().await?;
        }
        self.is_kept = true;
        // This starts a new history, so that the primary sends everything. Without a replica, the server refuses writes.
        self.command(&["REPLICAOF", "NO", "ONE"]).await?;
        self.demote().await?;
        self.linked = files::now();
        loop {
            self.read_info().await?;
            if self.info.get("master_link_status") == "up" {
                self.is_kept = false;
                return Ok(());
            } else if !self.host.routes.borrow().copies {
                bail!("the primary is changing");
            }
            self.check_link()?;
            let done = self.info.number("master_sync_read_bytes");
            let total = self.info.number("master_sync_total_bytes");
            self.host.update(|state| state.report.activity = Some(Activity::Copying { done, total }));
            sleep(POLL * 5).await;
        }
    }

    async fn release(&mut self) -> anyhow::Result<()> {
        if self.connection.is_some() {
            self.configure(false).await?;
        }
        // A former replica stays read-only, also after a restart. A former primary starts as a primary again.
        if self.host.read(|state| state.agent.lease.is_some()) {
            files::replace(&self.config.include_file, "")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_is_read_as_the_server_does() {
        for (text, expected) in [
            ("# requirepass foobared\nport 6379\n", None),
            ("requirepass old\r\n  RequirePass\tnew \r\n", Some("new")),
            (r#"requirepass "a \"b\" \\""#, Some(r#"a "b" \"#)),
            ("requirepass 'a b'", Some("a b")),
            ("requirepass secret\nrequirepass \"\"", None),
        ] {
            assert_eq!(required_password(text).as_deref(), expected, "{text}");
        }
    }
}
