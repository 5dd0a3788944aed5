//! Tunnels that forward a port of the node to the application over TCP: rathole, and `ssh -R`.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::Path,
    process::Command,
};

use anyhow::{Context as _, Result, bail};
use pangolin_chaos::{cluster::COMMAND_TIMEOUT, process};
use pangolin_wire::random_secret;

use super::{
    hosts::Hosts,
    setup::{APPLICATION_PORT, host_in, program_in},
};
use crate::edge::servers::Server;

/// Environment variable with the path of rathole.
pub(super) const RATHOLE_VARIABLE: &str = "RATHOLE_BIN";
/// Address on the node that leads to the application.
pub(super) const FORWARDED: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8081);
/// Port of the node to which the site connects.
const TUNNEL_PORT: u16 = 2333;
/// Adds the account of the tunnel, and keeps its login out of the records of this host. sshd needs `/run/sshd`.
const SSHD_PREPARATION: &str = r#"mount --bind "$HOME/passwd" /etc/passwd
mount -t tmpfs tmpfs /var/log
mount -t tmpfs tmpfs /run
mkdir /run/sshd"#;

/// A program that forwards a port.
#[derive(Clone, Copy, Debug)]
pub(super) enum Forwarder {
    Rathole,
    Ssh,
}

/// The running ends of a tunnel.
pub(super) struct Ends {
    pub(super) node: Server,
    pub(super) site: Server,
}

impl Forwarder {
    /// Starts both ends, and waits until [`FORWARDED`] accepts connections.
    ///
    /// # Errors
    /// A program is missing or does not start.
    pub(super) fn start(self, hosts: &Hosts) -> Result<Ends> {
        match self {
            Self::Rathole => start_rathole(hosts),
            Self::Ssh => start_ssh(hosts),
        }
    }
}

/// Starts rathole with its default pattern of Noise, which encrypts with ChaCha20-Poly1305.
fn start_rathole(hosts: &Hosts) -> Result<Ends> {
    let program = program_in(RATHOLE_VARIABLE)?;
    let mut command = Command::new(&program);
    command.arg("--genkey");
    let keys = process::run(command, "", COMMAND_TIMEOUT)?.ok("rathole --genkey")?.stdout;
    let words: Vec<&str> = keys.split_whitespace().collect();
    let ["Private", "Key:", private, "Public", "Key:", public] = words[..] else {
        bail!("rathole --genkey has printed no pair of keys");
    };
    let address = SocketAddr::new(hosts.node().address, TUNNEL_PORT);
    let token = random_secret();
    let server = format!(
        r#"[server]
bind_addr = "{address}"
transport = {{ type = "noise", noise = {{ local_private_key = "{private}" }} }}
services.application = {{ token = "{token}", bind_addr = "{FORWARDED}", nodelay = true }}
"#
    );
    let client = format!(
        r#"[client]
remote_addr = "{address}"
transport = {{ type = "noise", noise = {{ remote_public_key = "{public}" }} }}
services.application = {{ token = "{token}", local_addr = "127.0.0.1:{APPLICATION_PORT}", nodelay = true }}
"#
    );
    let node_host = host_in(&hosts.node().network);
    let site_host = host_in(&hosts.site().network);
    let node = Server::spawn(&node_host, tempfile::tempdir()?, &[&program], &server)?;
    let node = node.wait_for_port(&node_host, address)?;
    let site = Server::spawn(&site_host, tempfile::tempdir()?, &[&program], &client)?;
    Ok(Ends { node, site: site.wait_for_port(&node_host, FORWARDED)? })
}

/// Starts sshd on the node, and ssh with AES-GCM at the site.
fn start_ssh(hosts: &Hosts) -> Result<Ends> {
    let server_dir = tempfile::tempdir()?;
    let client_dir = tempfile::tempdir()?;
    let host_key = create_ssh_key(server_dir.path())?;
    let user_key = create_ssh_key(client_dir.path())?;
    fs::write(client_dir.path().join("known_hosts"), format!("node {host_key}"))?;
    fs::write(server_dir.path().join("authorized_keys"), user_key)?;
    // The account of root might be locked, or have another shell.
    let accounts = fs::read_to_string("/etc/passwd")?;
    fs::write(server_dir.path().join("passwd"), format!("{accounts}bench-tunnel:*:0:0::/:/bin/sh\n"))?;
    let address = SocketAddr::new(hosts.node().address, TUNNEL_PORT);
    let server = format!(
        "ListenAddress {address}\nHostKey {path}/key\nAuthorizedKeysFile {path}/authorized_keys\n\
         AllowUsers bench-tunnel\nAuthenticationMethods publickey\nStrictModes no\nPidFile none\n",
        path = server_dir.path().display()
    );
    // OpenSSH 9.2 sets TCP_NODELAY at both ends only for a session with a terminal. With `-N` instead, a large response waits
    // for a delayed acknowledgement.
    let client = format!(
        "HostName {ip}\nPort {TUNNEL_PORT}\nUser bench-tunnel\nIdentityFile {path}/key\nIdentitiesOnly yes\n\
         IdentityAgent none\nHostKeyAlias node\nUserKnownHostsFile {path}/known_hosts\nBatchMode yes\n\
         Ciphers aes128-gcm@openssh.com\nCompression no\nRequestTTY force\nRemoteCommand exec sleep infinity\n\
         RemoteForward {FORWARDED} 127.0.0.1:{APPLICATION_PORT}\nExitOnForwardFailure yes\n",
        ip = address.ip(),
        path = client_dir.path().display()
    );
    let node_host = host_in(&hosts.node().network);
    // sshd refuses to start without an absolute path.
    let sshd = ["/usr/sbin/sshd", "-D", "-e", "-f"];
    let node = Server::spawn_contained(&node_host, server_dir, SSHD_PREPARATION, &sshd, &server)?;
    let node = node.wait_for_port(&node_host, address)?;
    let site = Server::spawn(&host_in(&hosts.site().network), client_dir, &["ssh", "node", "-F"], &client)?;
    Ok(Ends { node, site: site.wait_for_port(&node_host, FORWARDED)? })
}

/// Creates the file `key` in a directory, and returns the public key.
fn create_ssh_key(dir: &Path) -> Result<String> {
    let mut command = Command::new("ssh-keygen");
    command.args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(dir.join("key"));
    let created = process::run(command, "", COMMAND_TIMEOUT);
    created.context("is OpenSSH installed? (Debian: apt-get install openssh-server)")?.ok("ssh-keygen")?;
    Ok(fs::read_to_string(dir.join("key.pub"))?)
}
