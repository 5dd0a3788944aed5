//! Tunnels that forward ports of the node to the servers at the site over TCP: rathole, and `ssh -R`.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::Path,
    process::Command,
};

use anyhow::{Context as _, Result, bail};
use pangolin_chaos::{cluster::COMMAND_TIMEOUT, process, testbed::network::VirtualHost};
use pangolin_wire::random_secret;

use super::{
    echoes,
    services::{BULK_PORT, GRPC_PORT, node_port},
    setup::{APPLICATION_PORT, host_in, program_in},
};
use crate::edge::{
    client::HOST,
    servers::{self, Server},
};

/// Environment variable with the path of rathole.
pub(super) const RATHOLE_VARIABLE: &str = "RATHOLE_BIN";
/// Address on the node that leads to the application.
pub(super) const FORWARDED: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), node_port(APPLICATION_PORT));
/// The TCP ports of the site that the node forwards.
const TCP_PORTS: [u16; 4] = [GRPC_PORT, BULK_PORT, echoes::PORT, APPLICATION_PORT];
/// The default pattern of rathole, with AES-GCM instead of ChaCha20-Poly1305.
const NOISE_PATTERN: &str = "Noise_NK_25519_AESGCM_BLAKE2s";
/// Port of the node to which the site connects.
const TUNNEL_PORT: u16 = 2333;
/// Adds the account of the tunnel, and keeps its login out of the records of this host. sshd needs `/run/sshd`.
const SSHD_PREPARATION: &str = r#"mount --bind "$HOME/passwd" /etc/passwd
mount -t tmpfs tmpfs /var/log
mount -t tmpfs tmpfs /run
mkdir /run/sshd"#;

/// A program that forwards ports.
#[derive(Clone, Copy, Debug)]
pub(super) enum Forwarder {
    RatholeNoise,
    /// Its library fixes TLS 1.2 with ChaCha20-Poly1305, but uses the optimised code of OpenSSL for it.
    RatholeTls,
    Ssh,
    SshCompressed,
}

/// The running ends of a tunnel.
pub(super) struct Ends {
    pub(super) node: Server,
    pub(super) site: Server,
}

/// The values of `transport` in the configurations of rathole.
struct Transports {
    server: String,
    client: String,
}

impl Forwarder {
    /// Starts both ends, and waits until the node accepts connections at the [`node_port`] of each server.
    ///
    /// # Errors
    /// A program is missing or does not start.
    pub(super) fn start(self, node: &VirtualHost, site: &VirtualHost) -> Result<Ends> {
        let mut ends = match self {
            Self::RatholeNoise => start_rathole(node, site, &create_noise_transports()?)?,
            Self::RatholeTls => {
                // rathole reads these files only at its start.
                let certificate = servers::create_certificate()?;
                start_rathole(node, site, &create_tls_transports(certificate.path())?)?
            }
            Self::Ssh => start_ssh(node, site, "no")?,
            Self::SshCompressed => start_ssh(node, site, "yes")?,
        };
        for port in TCP_PORTS {
            let address = (Ipv4Addr::LOCALHOST, node_port(port)).into();
            ends.site = ends.site.wait_for_port(&host_in(&node.network), address)?;
        }
        Ok(ends)
    }
}

fn create_noise_transports() -> Result<Transports> {
    let mut command = Command::new(program_in(RATHOLE_VARIABLE)?);
    command.arg("--genkey");
    let keys = process::run(command, "", COMMAND_TIMEOUT)?.ok("rathole --genkey")?.stdout;
    let words: Vec<&str> = keys.split_whitespace().collect();
    let ["Private", "Key:", private, "Public", "Key:", public] = words[..] else {
        bail!("rathole --genkey has printed no pair of keys");
    };
    let transport = |name, key| {
        format!(r#"{{ type = "noise", noise = {{ pattern = "{NOISE_PATTERN}", {name} = "{key}" }} }}"#)
    };
    Ok(Transports {
        server: transport("local_private_key", private),
        client: transport("remote_public_key", public),
    })
}

/// Converts the certificate in a directory into the format of rathole.
fn create_tls_transports(dir: &Path) -> Result<Transports> {
    let mut command = Command::new("openssl");
    command.args("pkcs12 -export -in cert.pem -inkey key.pem -out both.p12 -passout pass:bench".split(' '));
    command.current_dir(dir);
    process::run(command, "", COMMAND_TIMEOUT)?.ok("openssl pkcs12")?;
    let dir = dir.display();
    Ok(Transports {
        server: format!(
            r#"{{ type = "tls", tls = {{ pkcs12 = "{dir}/both.p12", pkcs12_password = "bench" }} }}"#
        ),
        client: format!(
            r#"{{ type = "tls", tls = {{ trusted_root = "{dir}/cert.pem", hostname = "{HOST}" }} }}"#
        ),
    })
}

fn start_rathole(node: &VirtualHost, site: &VirtualHost, transports: &Transports) -> Result<Ends> {
    let program = program_in(RATHOLE_VARIABLE)?;
    let address = SocketAddr::new(node.address, TUNNEL_PORT);
    let token = random_secret();
    let mut server = format!("[server]\nbind_addr = \"{address}\"\ntransport = {}\n", transports.server);
    let mut client = format!("[client]\nremote_addr = \"{address}\"\ntransport = {}\n", transports.client);
    for (kind, port) in [("udp", echoes::PORT)].into_iter().chain(TCP_PORTS.map(|port| ("tcp", port))) {
        let service = |name, address| {
            format!(
                "services.{kind}{port} = {{ type = '{kind}', token = '{token}', {name} = '{address}', nodelay = true }}\n"
            )
        };
        server += &service("bind_addr", format!("0.0.0.0:{}", node_port(port)));
        client += &service("local_addr", format!("127.0.0.1:{port}"));
    }
    let node_host = host_in(&node.network);
    let node = Server::spawn(&node_host, tempfile::tempdir()?, &[&program], &server)?;
    let node = node.wait_for_port(&node_host, address)?;
    let site = Server::spawn(&host_in(&site.network), tempfile::tempdir()?, &[&program], &client)?;
    Ok(Ends { node, site: site.wait_for_port(&node_host, FORWARDED)? })
}

/// Starts sshd on the node, and ssh with AES-GCM at the site. `compression` is `yes` or `no`.
fn start_ssh(node: &VirtualHost, site: &VirtualHost, compression: &str) -> Result<Ends> {
    let server_dir = tempfile::tempdir()?;
    let client_dir = tempfile::tempdir()?;
    let host_key = create_ssh_key(server_dir.path())?;
    let user_key = create_ssh_key(client_dir.path())?;
    fs::write(client_dir.path().join("known_hosts"), format!("node {host_key}"))?;
    fs::write(server_dir.path().join("authorized_keys"), user_key)?;
    // The account of root might be locked, or have another shell.
    let accounts = fs::read_to_string("/etc/passwd")?;
    fs::write(server_dir.path().join("passwd"), format!("{accounts}bench-tunnel:*:0:0::/:/bin/sh\n"))?;
    let address = SocketAddr::new(node.address, TUNNEL_PORT);
    let server = format!(
        "ListenAddress {address}\nHostKey {path}/key\nAuthorizedKeysFile {path}/authorized_keys\n\
         AllowUsers bench-tunnel\nAuthenticationMethods publickey\nStrictModes no\nPidFile none\n\
         GatewayPorts clientspecified\n",
        path = server_dir.path().display()
    );
    let forwards = TCP_PORTS
        .map(|port| format!("RemoteForward 0.0.0.0:{} 127.0.0.1:{port}\n", node_port(port)))
        .concat();
    // OpenSSH 9.2 sets TCP_NODELAY at both ends only for a session with a terminal. With `-N` instead, a large response waits
    // for a delayed acknowledgement.
    let client = format!(
        "HostName {ip}\nPort {TUNNEL_PORT}\nUser bench-tunnel\nIdentityFile {path}/key\nIdentitiesOnly yes\n\
         IdentityAgent none\nHostKeyAlias node\nUserKnownHostsFile {path}/known_hosts\nBatchMode yes\n\
         Ciphers aes128-gcm@openssh.com\nCompression {compression}\nRequestTTY force\nRemoteCommand exec sleep infinity\n\
         {forwards}ExitOnForwardFailure yes\n",
        ip = address.ip(),
        path = client_dir.path().display()
    );
    let node_host = host_in(&node.network);
    // sshd refuses to start without an absolute path.
    let sshd = ["/usr/sbin/sshd", "-D", "-e", "-f"];
    let node = Server::spawn_contained(&node_host, server_dir, SSHD_PREPARATION, &sshd, &server)?;
    let node = node.wait_for_port(&node_host, address)?;
    let site = Server::spawn(&host_in(&site.network), client_dir, &["ssh", "node", "-F"], &client)?;
    Ok(Ends { node, site })
}

/// Creates the file `key` in a directory, and returns the public key.
fn create_ssh_key(dir: &Path) -> Result<String> {
    let mut command = Command::new("ssh-keygen");
    command.args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(dir.join("key"));
    let created = process::run(command, "", COMMAND_TIMEOUT);
    created.context("is OpenSSH installed? (Debian: apt-get install openssh-server)")?.ok("ssh-keygen")?;
    Ok(fs::read_to_string(dir.join("key.pub"))?)
}
