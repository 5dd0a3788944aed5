//! The files and programs of a database host, in the layout of Debian's packages.

use std::{
    fs,
    net::IpAddr,
    os::unix::fs::{PermissionsExt as _, chown, symlink},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};
use nix::unistd::{User, getegid};
use pangolin_core::{decide::database::check::peer_port, model::database::Kind};
use pangolin_storage::supervised::{LocalPostgres, LocalServerError};

use super::supervisor::{Launcher, Part, Unit, UnitId};
use crate::{
    cluster::COMMAND_TIMEOUT,
    host::{Network, switch_user},
    process,
    server::find_program,
    testbed::bed::TestBed,
};

const POSTGRES_PORT: u16 = 5432;
pub(super) const VALKEY_PORT: u16 = 6379;
/// Size of the disk for both databases and the state of their agents.
const DISK_BYTES: u64 = 320 * 1024 * 1024;
const HBA: &str = "local all postgres peer\nlocal all all peer\nhost all all 127.0.0.1/32 scram-sha-256\n\
    host all all ::1/128 scram-sha-256\nlocal replication all peer\n\
    host replication all 127.0.0.1/32 scram-sha-256\nhost replication all ::1/128 scram-sha-256\n";

/// What all hosts have in common.
#[derive(Clone, Debug)]
pub(super) struct Installation {
    /// The user of all servers and agents.
    user: User,
    postgres_dir: PathBuf,
    valkey: PathBuf,
    agent: PathBuf,
    /// The password of Valkey and of the role `writer`.
    pub(super) password: String,
}

impl Installation {
    /// Finds the programs. The error says what is missing.
    pub(super) fn find() -> Result<Self> {
        let user = User::from_name("postgres")?.context("there is no user postgres")?;
        let postgres = find_program(&["postgres"]).context("Postgres is not installed")?.canonicalize()?;
        let is_usable = |program: &PathBuf| {
            let mut command = Command::new(program);
            switch_user(command.arg("--version"), &user, Vec::new());
            process::run(command, "", COMMAND_TIMEOUT).is_ok_and(|output| output.success)
        };
        let valkey = ["valkey-server", "redis-server"]
            .into_iter()
            .filter_map(|name| find_program(&[name]))
            .find(is_usable)
            .context("the user postgres can run neither valkey-server nor redis-server")?;
        let own = std::env::current_exe()?.with_file_name("pangolin-agent");
        let agent = Some(own).filter(|path| path.is_file()).or_else(|| find_program(&["pangolin-agent"]));
        Ok(Self {
            user,
            postgres_dir: postgres.parent().context("postgres has no directory")?.to_owned(),
            valkey,
            agent: agent.context("pangolin-agent is not installed")?,
            password: pangolin_wire::random_secret(),
        })
    }

    /// Puts the agent into `dir`, because its user might have no access to the build directory.
    pub(super) fn install_agent(&mut self, dir: &Path) -> Result<()> {
        let source = self.agent.canonicalize()?;
        let target = dir.join("pangolin-agent");
        fs::hard_link(&source, &target).or_else(|_| fs::copy(&source, &target).map(drop))?;
        self.agent = target;
        Ok(())
    }
}

/// A host with Postgres, Valkey and their agents.
#[derive(Clone, Debug)]
pub(super) struct DatabaseHost {
    /// Position of its node in the cluster.
    pub(super) position: usize,
    pub(super) name: String,
    pub(super) network: Network,
    pub(super) installation: Installation,
    dir: PathBuf,
    logs: PathBuf,
}

impl DatabaseHost {
    /// Creates the disk, the configuration and an empty Postgres next to a node. All logs are written to `logs`.
    pub(super) fn create(
        bed: &mut TestBed,
        position: usize,
        installation: Installation,
        logs: &Path,
    ) -> Result<Self> {
        let node = &bed.cluster.nodes[position];
        let name = node.name.clone();
        let address = node.address;
        let node_dir = node.socket().with_file_name("");
        let dir = bed.cluster.dir().canonicalize()?.join(format!("{name}-db"));
        let network = bed.network(&name)?;
        let host = Self { position, name, network, installation, dir, logs: logs.to_owned() };
        fs::create_dir_all(host.dir.join("disk"))?;
        bed.mount(host.dir.join("disk"), DISK_BYTES)?;
        for dir in ["", "disk", "disk/postgres", "disk/valkey", "etc", "etc/conf.d", "locales"] {
            host.create_dir(dir)?;
        }
        host.clear_runtime_dirs()?;
        host.write_server_files()?;
        for kind in Kind::ALL {
            host.write_agent_files(kind, address, &node_dir)?;
        }
        let mut init = host.command(&host.installation.postgres_dir.join("initdb"));
        init.args(["-D", "disk/postgres/main", "-E", "UTF8", "--locale=C", "--no-sync", "--wal-segsize=1"]);
        process::run(init, "", COMMAND_TIMEOUT)?.ok("initdb")?;
        for file in ["postgresql.conf", "pg_hba.conf", "pg_ident.conf"] {
            fs::remove_file(host.dir.join("disk/postgres/main").join(file))?;
        }
        Ok(host)
    }

    fn hand_over(&self, path: &Path, mode: u32) -> Result<()> {
        let user = &self.installation.user;
        chown(path, Some(user.uid.as_raw()), Some(user.gid.as_raw()))?;
        Ok(fs::set_permissions(path, fs::Permissions::from_mode(mode))?)
    }

    fn create_dir(&self, name: &str) -> Result<()> {
        fs::create_dir_all(self.dir.join(name))?;
        self.hand_over(&self.dir.join(name), 0o700)
    }

    fn write(&self, name: &str, text: &str) -> Result<()> {
        fs::write(self.dir.join(name), text)?;
        self.hand_over(&self.dir.join(name), 0o640)
    }

    /// Deletes the sockets and leases, as a restart of the host does.
    pub(super) fn clear_runtime_dirs(&self) -> Result<()> {
        if self.dir.join("run").exists() {
            fs::remove_dir_all(self.dir.join("run"))?;
        }
        ["run", "run/sockets", "run/postgres", "run/valkey"].iter().try_for_each(|dir| self.create_dir(dir))
    }

    fn write_server_files(&self) -> Result<()> {
        let dir = self.dir.display();
        let password = &self.installation.password;
        let postgres = format!(
            "data_directory = '{dir}/disk/postgres/main'\nhba_file = '{dir}/etc/pg_hba.conf'\n\
             ident_file = '{dir}/etc/pg_ident.conf'\nlisten_addresses = '127.0.0.1'\nport = {POSTGRES_PORT}\n\
             unix_socket_directories = '{dir}/run/sockets'\nshared_buffers = 16MB\nmin_wal_size = 4MB\n\
             max_wal_size = 16MB\ndynamic_shared_memory_type = mmap\njit = off\n\
             max_standby_streaming_delay = -1\ninclude_dir = 'conf.d'\n"
        );
        let valkey = format!(
            "bind 127.0.0.1\nport {VALKEY_PORT}\ndir {dir}/disk/valkey\nrequirepass {password}\n\
             repl-diskless-sync-delay 0\ninclude {dir}/etc/valkey-agent.conf\n"
        );
        self.write("etc/postgresql.conf", &postgres)?;
        self.write("etc/pg_hba.conf", HBA)?;
        self.write("etc/pg_ident.conf", "")?;
        self.write("etc/valkey.conf", &valkey)?;
        self.write("etc/valkey-agent.conf", "")
    }

    fn write_agent_files(&self, kind: Kind, address: IpAddr, node_dir: &Path) -> Result<()> {
        let dir = self.dir.display();
        let name = kind.command();
        let server = match kind {
            Kind::Postgres => format!(
                "bin_dir = \"{}\"\ndata_dir = \"{dir}/disk/postgres/main\"\n\
                 config_file = \"{dir}/etc/postgresql.conf\"\ninclude_dir = \"{dir}/etc/conf.d\"\n\
                 socket_dir = \"{dir}/run/sockets\"\nport = {POSTGRES_PORT}\n",
                self.installation.postgres_dir.display()
            ),
            Kind::Valkey => format!(
                "config_file = \"{dir}/etc/valkey.conf\"\ninclude_file = \"{dir}/etc/valkey-agent.conf\"\n\
                 port = {VALKEY_PORT}\n"
            ),
        };
        let text = format!(
            "node_runtime_dir = \"{}\"\nstate_dir = \"{dir}/disk/{name}-agent\"\n\
             runtime_dir = \"{dir}/run/{name}\"\npeer_listen = \"{address}:{}\"\n\n[{name}]\n{server}",
            node_dir.display(),
            peer_port(kind),
        );
        self.create_dir(&format!("disk/{name}-agent"))?;
        self.write(&format!("etc/{name}.toml"), &text)
    }

    fn root_command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&self.dir).env_clear().env("PATH", "/usr/bin:/bin").env("HOME", &self.dir);
        command.env("LOCPATH", self.dir.join("locales"));
        command.envs(std::env::var_os("PANGOLIN_LOG").map(|filter| ("PANGOLIN_LOG", filter)));
        self.network.enter(&mut command);
        command
    }

    /// Returns a command that runs as the user of the servers, with the node's group for its socket.
    fn command(&self, program: &Path) -> Command {
        let mut command = self.root_command(program);
        switch_user(command.env("USER", "postgres"), &self.installation.user, vec![getegid()]);
        command
    }

    /// Returns the IDs of all its units.
    pub(super) fn unit_ids(&self) -> Vec<UnitId> {
        let host = self.position;
        let parts = [Part::Server, Part::Agent, Part::Guard];
        Kind::ALL.into_iter().flat_map(|kind| parts.map(|part| UnitId { host, kind, part })).collect()
    }

    pub(super) fn log(&self, kind: Kind, part: Part) -> PathBuf {
        let part = format!("{part:?}").to_lowercase();
        self.logs.join(format!("{}-{}-{part}.log", self.name, kind.command()))
    }

    pub(super) fn unit(&self, id: UnitId) -> Unit {
        let UnitId { kind, part, .. } = id;
        let dir = self.dir.display();
        let installation = &self.installation;
        let agent = |verb: &str| {
            let config = format!("{dir}/etc/{}.toml", kind.command());
            (
                installation.agent.clone(),
                [verb, kind.command(), "--config", &config].map(str::to_owned).into(),
            )
        };
        let launcher = |as_user: fn(&Self, &Path) -> Command, (program, args): (PathBuf, Vec<String>)| {
            let host = self.clone();
            Box::new(move || {
                let mut command = as_user(&host, &program);
                command.args(&args);
                command
            }) as Launcher
        };
        let program = match (part, kind) {
            (Part::Agent, _) => agent("run"),
            (Part::Guard, _) => agent("guard"),
            (Part::Server, Kind::Valkey) => {
                (installation.valkey.clone(), vec![format!("{dir}/etc/valkey.conf")])
            }
            (Part::Server, Kind::Postgres) => (
                installation.postgres_dir.join("postgres"),
                vec![
                    "-D".to_owned(),
                    format!("{dir}/disk/postgres/main"),
                    "-c".to_owned(),
                    format!("config_file={dir}/etc/postgresql.conf"),
                ],
            ),
        };
        let check = ((part, kind) == (Part::Server, Kind::Postgres))
            .then(|| launcher(Self::root_command, agent("before-start")));
        Unit::new(id, self.log(kind, part), check, launcher(Self::command, program))
    }

    /// Creates the roles and tables of the load, and the rows 1 to `rows`.
    pub(super) fn create_tables(&self, rows: u64) -> Result<()> {
        let mut psql = self.command(&self.installation.postgres_dir.join("psql"));
        psql.args(["-X", "-v", "ON_ERROR_STOP=1", "-h"]).arg(self.dir.join("run/sockets"));
        // Without a unique index, a repeated row is visible.
        let statements = format!(
            "CREATE ROLE root LOGIN SUPERUSER; CREATE ROLE writer LOGIN PASSWORD '{}';\n\
             CREATE TABLE numbers AS SELECT generate_series(1, {rows})::bigint AS n;\n\
             GRANT INSERT ON numbers TO writer; CREATE TABLE probe (); CREATE TABLE report ();\n",
            self.installation.password
        );
        process::run(psql, &statements, COMMAND_TIMEOUT)?.ok("psql").map(drop)
    }

    /// Connects to the socket of its Postgres. Commits of this connection don't wait for standbys.
    pub(super) async fn postgres(&self) -> Result<LocalPostgres, LocalServerError> {
        LocalPostgres::connect(&self.dir.join("run/sockets"), POSTGRES_PORT, "root").await
    }

    /// Installs a locale on this host only.
    pub(super) fn add_locale(&self, name: &str) -> Result<()> {
        let source = ["/usr/lib/locale/C.utf8", "/usr/lib/locale/C.UTF-8"]
            .into_iter()
            .find(|dir| Path::new(dir).exists());
        Ok(symlink(
            source.context("the files of the locale C.UTF-8 are missing")?,
            self.dir.join("locales").join(name),
        )?)
    }

    pub(super) fn remove_locale(&self, name: &str) -> Result<()> {
        let link = self.dir.join("locales").join(name);
        if link.is_symlink() {
            fs::remove_file(link)?;
        }
        Ok(())
    }

    /// Returns the path of a file that fills the disk.
    pub(super) fn ballast(&self) -> PathBuf {
        self.dir.join("disk/ballast")
    }

    /// Deletes what the agents have moved aside. Returns the numbers of rewinds and copies of Postgres that left it.
    pub(super) fn delete_old_data(&self) -> Result<(usize, usize)> {
        let mut rewinds = 0;
        let mut copies = 0;
        let entries = |dir: &str| fs::read_dir(self.dir.join(dir));
        for entry in entries("disk/postgres")?.chain(entries("disk/valkey-agent")?) {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_wal = name.starts_with("main.wal-");
            let is_data = name.starts_with("main.aside-");
            (rewinds, copies) = (rewinds + usize::from(is_wal), copies + usize::from(is_data));
            if is_wal || is_data {
                fs::remove_dir_all(entry.path())?;
            } else if name.starts_with("aside-") {
                fs::remove_file(entry.path())?;
            }
        }
        Ok((rewinds, copies))
    }
}
