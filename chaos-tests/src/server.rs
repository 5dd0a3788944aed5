//! A Postgres or Valkey server for the demo and the test bed, if it is installed.

use std::{
    fs::Permissions,
    net::SocketAddr,
    os::unix::fs::PermissionsExt as _,
    path::PathBuf,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::{Pid, User, chown, geteuid},
};
use pangolin_core::model::ServiceKind;
use pangolin_wire::{ConnectService, ServiceList, random_secret};
use tempfile::TempDir;
use tokio::time::sleep;

use crate::{
    cluster::{COMMAND_TIMEOUT, Cluster, START_TIMEOUT},
    host::{Host, switch_user},
    leftovers,
    process::{self, Process},
};

/// Pause between two checks while waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time limit for the shutdown of Postgres.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Both servers log this, with a capital or a small R, when they have started.
const READY: &str = "eady to accept connections";

/// Finds a program in the search path, or in the directory of Postgres on Debian.
#[must_use]
pub fn find_program(names: &[&str]) -> Option<PathBuf> {
    let mut dirs: Vec<PathBuf> = std::env::split_paths(&std::env::var_os("PATH")?).collect();
    dirs.push("/usr/sbin".into());
    let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten();
    dirs.extend(versions.filter_map(Result::ok).map(|version| version.path().join("bin")));
    names.iter().flat_map(|name| dirs.iter().map(move |dir| dir.join(name))).find(|file| file.is_file())
}

/// A server with a random password. Dropping it ends its processes and deletes its files.
#[derive(Debug)]
pub struct Server {
    /// Postgres or Valkey.
    pub kind: ServiceKind,
    address: SocketAddr,
    password: String,
    host: Host,
    process: Option<Process>,
    dir: TempDir,
}

impl Server {
    /// Returns the program of a server. Redis replaces Valkey. None: it is not installed.
    #[must_use]
    pub fn program(kind: ServiceKind) -> Option<PathBuf> {
        match kind {
            ServiceKind::Postgres => find_program(&["postgres"]),
            ServiceKind::Valkey => find_program(&["valkey-server", "redis-server"]),
        }
    }

    /// Starts an empty server.
    ///
    /// # Errors
    /// It is not installed, or does not start.
    pub async fn create(kind: ServiceKind, address: SocketAddr, host: Host) -> Result<Self> {
        let dir = leftovers::create_folder()?;
        let password = random_secret();
        // Other users of the host must not read the password.
        std::fs::set_permissions(dir.path(), Permissions::from_mode(0o700))?;
        let mut server = Self { kind, address, password, host, process: None, dir };
        match kind {
            ServiceKind::Postgres => server.create_database()?,
            ServiceKind::Valkey => {
                let ip = address.ip();
                let port = address.port();
                let password = &server.password;
                std::fs::write(
                    server.file("valkey.conf"),
                    format!("bind {ip}\nport {port}\nsave \"\"\nrequirepass {password}\n"),
                )?;
            }
        }
        server.start().await?;
        Ok(server)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns the user for the processes, because Postgres does not run as root.
    fn user(&self) -> Result<Option<User>> {
        if self.kind != ServiceKind::Postgres || !geteuid().is_root() {
            return Ok(None);
        }
        User::from_name("postgres")?.map(Some).context("there is no user postgres")
    }

    fn command(&self, program: PathBuf) -> Result<Command> {
        let mut command = Command::new(program);
        command.current_dir(self.dir.path());
        self.host.configure(&mut command);
        if let Some(user) = self.user()? {
            switch_user(&mut command, &user, Vec::new());
        }
        Ok(command)
    }

    fn create_database(&self) -> Result<()> {
        std::fs::write(self.file("password"), &self.password)?;
        std::fs::write(self.file("pgpass"), format!("*:*:*:*:{}\n", self.password))?;
        std::fs::set_permissions(self.file("pgpass"), Permissions::from_mode(0o600))?;
        if let Some(user) = self.user()? {
            for path in [self.dir.path(), &self.file("password")] {
                chown(path, Some(user.uid), Some(user.gid))?;
            }
        }
        let mut init =
            self.command(Self::program(self.kind).context("not installed")?.with_file_name("initdb"))?;
        init.args([
            "-D",
            "data",
            "-U",
            "pangolin",
            "-E",
            "UTF8",
            "--locale=C",
            "--no-sync",
            "--pwfile=password",
            "-A",
            "scram-sha-256",
        ]);
        process::run(init, "", COMMAND_TIMEOUT)?.ok("initdb")?;
        Ok(std::fs::write(self.file("data/pg_hba.conf"), "host all all all scram-sha-256\n")?)
    }

    /// Starts the server, and waits until it accepts connections.
    ///
    /// # Errors
    /// It does not start.
    pub async fn start(&mut self) -> Result<()> {
        let mut command = self.command(Self::program(self.kind).context("not installed")?)?;
        match self.kind {
            ServiceKind::Postgres => {
                command.args(["-D", "data", "-k", "", "-c", "dynamic_shared_memory_type=mmap", "-h"]);
                command.args([&self.address.ip().to_string(), "-p", &self.address.port().to_string()])
            }
            ServiceKind::Valkey => command.arg("valkey.conf"),
        };
        let log = self.file("log");
        let starts = || std::fs::read_to_string(&log).unwrap_or_default().matches(READY).count();
        let before = starts();
        let until = Instant::now() + START_TIMEOUT;
        let process = self.process.insert(Process::spawn(self.kind.name(), command, &log)?);
        while starts() == before {
            ensure!(
                process.exit_status().is_none() && Instant::now() < until,
                "{} does not start\n{}",
                self.kind,
                process.tail()
            );
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns the ID of the main process, if it runs.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Process::pid)
    }

    /// Returns the child processes. Postgres has one for each connection.
    fn children(&self) -> Vec<Pid> {
        let child = |entry: std::fs::DirEntry| {
            let stat = std::fs::read_to_string(entry.path().join("stat")).ok()?;
            let parent: u32 = stat.rsplit_once(") ")?.1.split(' ').nth(1)?.parse().ok()?;
            entry.file_name().to_str()?.parse().ok().filter(|_| Some(parent) == self.pid()).map(Pid::from_raw)
        };
        std::fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(child).collect()
    }

    /// Sends a signal to all processes of the server.
    pub fn signal(&mut self, signal: Signal) {
        // A stopped process neither starts nor removes children, so their IDs stay valid.
        self.process.iter_mut().for_each(Process::freeze);
        for child in self.children() {
            let _ = kill(child, signal);
        }
        self.process.iter_mut().for_each(|process| process.signal(signal));
    }

    /// Kills all processes of the server with `kill -9`.
    pub fn kill(&mut self) {
        self.signal(Signal::SIGKILL);
        self.process = None;
    }

    /// Returns the URL, without the password.
    #[must_use]
    pub fn url(&self) -> String {
        match self.kind {
            ServiceKind::Postgres => format!("postgres://pangolin@{}/postgres?sslmode=disable", self.address),
            ServiceKind::Valkey => format!("valkey://{}", self.address),
        }
    }

    /// Returns a shell command that runs a query without quotes in Postgres.
    #[must_use]
    pub fn psql(&self, query: &str) -> String {
        format!("PGPASSFILE={} psql '{}' -c '{query}'", self.file("pgpass").display(), self.url())
    }

    /// Connects a cluster to the server.
    ///
    /// # Errors
    /// The API returns an error.
    pub async fn connect(&self, cluster: &Cluster) -> Result<()> {
        let request = ConnectService {
            url: self.url(),
            password: Some(self.password.clone()),
            ..ConnectService::default()
        };
        let client = cluster.any_node()?.client().with_deadline(COMMAND_TIMEOUT);
        let _: serde_json::Value = client.put(&format!("/{}", self.kind.name()), &request).await?;
        Ok(())
    }

    /// Waits until every node uses the server.
    ///
    /// # Errors
    /// This does not happen in time.
    pub async fn wait_until_used(&self, cluster: &Cluster, limit: Duration) -> Result<()> {
        let client = cluster.any_node()?.client().with_deadline(limit);
        let until = Instant::now() + limit;
        loop {
            let list: ServiceList = client.get(&format!("/{}", self.kind.name())).await?;
            let nodes = list.connections.first().map(|connection| &connection.nodes);
            if nodes
                .is_some_and(|nodes| nodes.iter().all(|node| node.up == Some(true) && node.direct.is_empty()))
            {
                return Ok(());
            }
            ensure!(Instant::now() < until, "not every node uses {} after {limit:?}: {nodes:?}", self.kind);
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // After SIGKILL, the shared memory of Postgres would remain.
        if self.kind == ServiceKind::Postgres {
            self.signal(Signal::SIGCONT);
            if let Some(process) = &mut self.process {
                process.signal(Signal::SIGQUIT);
                process.wait(STOP_TIMEOUT);
            }
        }
    }
}
