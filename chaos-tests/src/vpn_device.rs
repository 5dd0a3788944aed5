//! A computer that uses a VPN profile with the unmodified `wg-quick`.

use std::{
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use tempfile::TempDir;

use crate::{
    cluster::COMMAND_TIMEOUT,
    host::Network,
    leftovers,
    process::{self, Output, Process},
    server::find_program,
    testbed::network,
};

/// The first process of the device. It has its own `/run` and `/etc/resolv.conf`, which a stand-in for `resolvconf` writes.
const START: &str = r#"set -e
touch resolv.conf
mount -t tmpfs none /run
target="$(readlink -m /etc/resolv.conf)"
[ -e "$target" ] || install -D /dev/null "$target"
mount --bind resolv.conf "$target"
printf '#!/bin/sh\n[ "$1" != -a ] || cat > /etc/resolv.conf\n' > resolvconf
chmod +x resolvconf
touch ready
exec sleep infinity"#;

/// A device. Dropping it ends all its programs.
#[derive(Debug)]
pub struct VpnDevice {
    /// Its network.
    pub network: Network,
    process: Process,
    dir: TempDir,
}

impl VpnDevice {
    /// Returns what this system lacks for a device.
    #[must_use]
    pub fn missing() -> Option<String> {
        let program =
            ["wg-quick", "wireguard-go", "curl"].into_iter().find(|name| find_program(&[name]).is_none());
        network::missing().or(program.map(|name| format!("{name} is not installed")))
    }

    /// Starts a device without a tunnel.
    ///
    /// # Errors
    /// This process is not root.
    pub fn new(network: Network) -> Result<Self> {
        let dir = leftovers::create_folder()?;
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "--pid", "--kill-child", "--mount-proc", "sh", "-c", START])
            .current_dir(dir.path());
        network.enter(&mut command);
        let process = Process::spawn("device", command, &dir.path().join("log"))?;
        let end = Instant::now() + COMMAND_TIMEOUT;
        while !dir.path().join("ready").exists() {
            ensure!(Instant::now() < end, "the device does not start\n{}", process.tail());
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(Self { network, process, dir })
    }

    /// Returns the command for a shell script on the device, in its own directory.
    #[must_use]
    pub fn command(&self, script: &str) -> Command {
        let pid = self.process.pid();
        let dir = self.dir.path().display();
        let mut command = Command::new("nsenter");
        command.args([format!("--target={pid}"), format!("--pid=/proc/{pid}/ns/pid_for_children")]);
        command.args(["--mount", "--net", "sh", "-c", &format!("cd {dir}\n{script}")]);
        command.env_clear().env("PATH", format!("{dir}:/usr/sbin:/usr/bin:/sbin:/bin"));
        command
    }

    /// Runs a shell script on the device.
    ///
    /// # Errors
    /// It does not end in time.
    pub fn run(&self, script: &str) -> Result<Output> {
        process::run(self.command(script), "", COMMAND_TIMEOUT)
    }

    /// Starts the tunnel `lab` with a profile, instead of an earlier one.
    ///
    /// # Errors
    /// `wg-quick` fails.
    pub fn connect(&self, profile: &str) -> Result<()> {
        self.run("wg-quick down ./lab.conf; while [ -e /run/wireguard/lab.sock ]; do sleep 0.05; done")?;
        std::fs::write(self.dir.path().join("lab.conf"), profile)?;
        self.run("wg-quick up ./lab.conf")?.ok("wg-quick").map(drop)
    }
}
