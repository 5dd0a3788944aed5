//! Separate hosts for tested programs: a network namespace and environment variables.

use std::{
    ffi::OsString,
    fs::File,
    os::{fd::AsFd, unix::process::CommandExt},
    path::PathBuf,
    process::Command,
    sync::Arc,
    thread::JoinHandle,
};

use anyhow::{Context, Result};
use nix::unistd::{Gid, User, setgid, setgroups, setuid};

use crate::kernel;

/// A network namespace without a name. It exists as long as a handle to it or a process in it.
#[derive(Clone, Debug)]
pub struct Network {
    namespace: Arc<File>,
}

impl Network {
    /// Creates an empty network namespace.
    ///
    /// # Errors
    /// This process is not root.
    pub fn new() -> Result<Self> {
        let namespace = kernel::create_network_namespace()
            .context("can't create a network namespace (this needs root)")?;
        Ok(Self { namespace: Arc::new(namespace) })
    }

    /// Returns a path to the namespace for other programs, which is valid as long as this process runs.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        use std::os::fd::AsRawFd;
        format!("/proc/{}/fd/{}", std::process::id(), self.namespace.as_raw_fd()).into()
    }

    /// Configures a program to run in the namespace.
    pub fn enter(&self, command: &mut Command) {
        let namespace = Arc::clone(&self.namespace);
        #[expect(unsafe_code, reason = "a namespace can only be entered between fork and exec")]
        // SAFETY: the closure makes one system call and touches no memory of the parent's.
        unsafe {
            command.pre_exec(move || kernel::enter_network_namespace(namespace.as_fd()));
        }
    }

    /// Moves the calling thread into the namespace, with the threads and programs that it starts later.
    ///
    /// # Errors
    /// This process is not root.
    pub fn enter_now(&self) -> Result<()> {
        kernel::enter_network_namespace(self.namespace.as_fd()).context("entering a network namespace")
    }

    /// Runs `work` on a thread in the namespace. All its sockets belong to the namespace.
    ///
    /// # Errors
    /// The thread can't be started.
    pub fn spawn<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<JoinHandle<Result<T>>> {
        let namespace = Arc::clone(&self.namespace);
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            kernel::enter_network_namespace(namespace.as_fd()).context("entering a network namespace")?;
            work()
        });
        thread.context("starting a thread")
    }

    /// Runs `work` on a thread in the namespace, and waits until it has finished.
    ///
    /// # Errors
    /// Errors of `work`.
    pub fn within<T: Send + 'static>(&self, work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
        let thread = self.spawn("within", work)?;
        thread.join().map_err(|_| anyhow::anyhow!("a thread in a network namespace has panicked"))?
    }
}

/// Configures a program to run as a user with these supplementary groups. Call this after [`Network::enter`].
pub(crate) fn switch_user(command: &mut Command, user: &User, groups: Vec<Gid>) {
    let uid = user.uid;
    let gid = user.gid;
    #[expect(
        unsafe_code,
        reason = "`Command::uid` takes effect before the namespace is entered, which needs root"
    )]
    // SAFETY: the closure only makes system calls.
    unsafe {
        command.pre_exec(move || {
            Ok(setgroups(&groups).and_then(|()| setgid(gid)).and_then(|()| setuid(uid))?)
        });
    }
}

/// Network and environment of a program. The default is that of this process.
#[derive(Clone, Debug, Default)]
pub struct Host {
    /// Network namespace; none = that of this process.
    pub network: Option<Network>,
    /// Additional environment variables.
    pub environment: Vec<(OsString, OsString)>,
}

/// A variable with which the C library asks no name server. A connector looks up its control host, which tests don't need, and the
/// question would leave this host.
pub const NO_NAME_SERVERS: (&str, &str) = ("RES_OPTIONS", "attempts:0");

impl Host {
    /// Returns this host with [`NO_NAME_SERVERS`].
    #[must_use]
    pub fn without_name_servers() -> Self {
        Self { network: None, environment: vec![(NO_NAME_SERVERS.0.into(), NO_NAME_SERVERS.1.into())] }
    }

    /// Configures a program to run on this host.
    pub fn configure(&self, command: &mut Command) {
        if let Some(network) = &self.network {
            network.enter(command);
        }
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
    }
}
