//! The configuration of this host: the existing file, or a new one.

use std::{
    fs::{self, OpenOptions, Permissions},
    io::{ErrorKind, Write as _},
    net::{IpAddr, SocketAddr},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use clap::Args;
use pangolin_core::{Slug, decode_text, values::typed::short_name};
use pangolin_node::node::config::{Config, Interfaces, TimingChoice, is_private};
use serde::Deserialize;
use toml::Spanned;

use super::{ask, is_interactive, remark};

/// Start of each configuration file that a command has written. Other files were created manually.
const MARK: &str = "# Written by pangolinctl.";

/// The section of a configuration for `--behind-web-server`.
const BEHIND_WEB_SERVER: &str = "
[edge]
# The web server of this host forwards to these addresses: /usr/share/doc/pangolin-cluster/web-server.md
https = [\"127.0.0.1:7443\"]
http = [\"127.0.0.1:7480\"]
public_port = 443
";

/// The section of all other new configurations.
const WITH_HTTP3: &str = "
[edge]
# Browsers can also use HTTP/3, on UDP port 443. If a firewall blocks it, they use TCP.
http3 = true
";

/// The section of a new configuration for a host that is far from other nodes.
const DISTANT: &str = "
[peer]
# Other nodes are far away: /usr/share/doc/pangolin-cluster/nodes.md
timing = \"wan\"
";

/// Settings of this host for a new configuration.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct HostArgs {
    /// Name of this node [default: from the host name]
    #[arg(long, value_parser = short_name)]
    name: Option<Slug>,
    /// Public address under which visitors and other nodes reach this host; can be given several times [default: found
    /// out]
    #[arg(long = "address", value_name = "IP", value_parser = address)]
    addresses: Vec<IpAddr>,
    /// Region of this host: sites of the same region use this node first
    #[arg(long, value_parser = short_name)]
    region: Option<Slug>,
    /// Select how this node runs WireGuard; kernel needs the program nft [default: auto, which uses tun]
    #[arg(long, value_name = "BACKEND", value_parser = ["auto", "kernel", "tun", "in-process"])]
    tunnel_backend: Option<String>,
    /// Leave ports 80 and 443 to nginx or Caddy on this host, which forwards to 127.0.0.1:7480 and 7443 (see web-server.md)
    #[arg(long)]
    behind_web_server: bool,
}

/// Parses an address. Accepts surrounding spaces and brackets.
pub(super) fn address(text: &str) -> anyhow::Result<IpAddr> {
    let text = text.trim().trim_start_matches('[').trim_end_matches(']');
    text.parse().with_context(|| format!("use an address such as 203.0.113.7, not {text:?}"))
}

/// This host and its configuration.
#[derive(Debug)]
pub(crate) struct Host {
    /// The configuration.
    pub(crate) config: Config,
    /// Whether `init` or `join` has written the configuration, or will write it. If so, the command also starts the node.
    pub(crate) is_new: bool,
    /// Text of a new configuration file. None if the file exists.
    text: Option<String>,
}

impl Host {
    /// Reads the configuration. None if there is no file.
    ///
    /// # Errors
    /// The file is invalid, or contradicts the options.
    pub(crate) fn existing(path: &Path, args: &HostArgs) -> anyhow::Result<Option<Self>> {
        if !path.try_exists().unwrap_or(true) {
            return Ok(None);
        }
        let config = Config::load(path)?;
        let text = decode_text(&fs::read(path)?)?;
        if let Some(difference) = difference(&text, args) {
            anyhow::bail!("{}{difference}, or leave the option out", path.display());
        }
        anyhow::ensure!(
            !args.behind_web_server || config.public_port.is_some(),
            "{} contradicts --behind-web-server: use this section instead of its [edge], or leave the option out\n{BEHIND_WEB_SERVER}",
            path.display()
        );
        Ok(Some(Self { config, is_new: text.starts_with(MARK), text: None }))
    }

    /// Creates the configuration of a new host. `seen` is the address of the host as its cluster sees it, and `nodes` contains
    /// the names and addresses of the nodes.
    ///
    /// # Errors
    /// There is no usable name or address.
    pub(crate) fn new(
        path: &Path,
        args: &HostArgs,
        seen: Option<IpAddr>,
        nodes: &[(Slug, SocketAddr)],
    ) -> anyhow::Result<Self> {
        let interfaces = Interfaces::read();
        let addresses = match &args.addresses[..] {
            [] => vec![public_address(&interfaces, seen, nodes.is_empty())?],
            given => given.to_vec(),
        };
        // A node with the address of this host is an earlier installation of it, and its name is no reason for a number.
        let others = nodes.iter().filter(|(_, address)| !addresses.contains(&address.ip()));
        let taken: Vec<Slug> = others.map(|(name, _)| name.clone()).collect();
        let name = args.name.clone().or_else(|| free_name(&pangolin_host::host_name(), &taken)).context(
            "the host name is not a valid node name: add --name NAME, with a-z, 0-9 and inner hyphens",
        )?;
        let text = file(&name, &addresses, args.region.as_ref(), interfaces.main_address(true))
            + &tunnel_section(args)
            + if args.behind_web_server { BEHIND_WEB_SERVER } else { WITH_HTTP3 };
        let config = Config::of_host(&text, path)?;
        Ok(Self { config, is_new: true, text: Some(text) })
    }

    /// Adds the timing `wan` to a new configuration. Returns false for an existing file, which stays as it is.
    pub(crate) fn add_wan_timing(&mut self) -> bool {
        let Some(text) = &mut self.text else { return false };
        text.push_str(DISTANT);
        self.config.timing = Some(TimingChoice::Wan);
        true
    }

    /// Writes the configuration if it is new. Without a call of [`NewFile::keep`], the file is deleted again.
    ///
    /// # Errors
    /// The file can't be written.
    pub(crate) fn write(&self) -> anyhow::Result<NewFile> {
        let Some(text) = &self.text else { return Ok(NewFile(None)) };
        let path = &self.config.path;
        let write = || {
            if let Some(dir) = path.parent().filter(|dir| !dir.as_os_str().is_empty() && !dir.exists()) {
                fs::create_dir_all(dir)?;
                // The user of the node must be able to read the file, also with a strict umask of root.
                fs::set_permissions(dir, Permissions::from_mode(0o755))?;
            }
            let mut file = OpenOptions::new().write(true).create_new(true).open(path)?;
            let written = NewFile(Some(path.clone()));
            file.write_all(text.as_bytes())?;
            file.set_permissions(Permissions::from_mode(0o644))?;
            file.sync_all()?;
            Ok(written)
        };
        write().map_err(|error: std::io::Error| {
            let hint =
                if error.kind() == ErrorKind::PermissionDenied { ": run the command with sudo" } else { "" };
            anyhow::anyhow!("cannot write {}: {error}{hint}", path.display())
        })
    }
}

/// A new configuration file, which is deleted if the command fails.
#[derive(Debug)]
#[must_use]
pub(crate) struct NewFile(Option<PathBuf>);

impl NewFile {
    /// Keeps the file, because the command was successful.
    pub(crate) fn keep(mut self) {
        self.0 = None;
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        if let Some(path) = &self.0 {
            // If this fails, the next attempt finds the file and checks it.
            let _ = fs::remove_file(path);
        }
    }
}

/// Returns the name that the node of this host gets if no other node has it.
pub(super) fn usual_name() -> Option<Slug> {
    free_name(&pangolin_host::host_name(), &[])
}

/// Returns a name for the node, based on the name of the host. Appends a number if another node has the same name.
fn free_name(host: &str, taken: &[Slug]) -> Option<Slug> {
    let label = host.trim().split('.').next().filter(|label| *label != "localhost").unwrap_or("node");
    let name = Slug::from_title(label)?;
    let numbered = (2..=taken.len() + 1).filter_map(|number| {
        let end = format!("-{number}");
        let room = pangolin_core::values::SLUG_MAX - end.len();
        format!("{}{end}", &name.as_str()[..name.as_str().len().min(room)]).parse().ok()
    });
    std::iter::once(name.clone()).chain(numbered).find(|name| !taken.contains(name))
}

/// Returns the address at which other hosts can most likely reach this one.
fn probable_address(own: Option<IpAddr>, seen: Option<IpAddr>) -> Option<IpAddr> {
    let is_public = |ip: &IpAddr| !is_private(*ip);
    own.filter(is_public).or(seen.filter(is_public)).or(own).or(seen)
}

/// Returns the public address of this host. If there are only private ones, asks for it on the first host of a cluster.
fn public_address(interfaces: &Interfaces, seen: Option<IpAddr>, is_first: bool) -> anyhow::Result<IpAddr> {
    let own = interfaces.main_address(false).or_else(|| interfaces.main_address(true));
    let found = probable_address(own, seen).context(
        "this host has no address that others can reach: connect it to a network, or add --address IP",
    )?;
    if !is_private(found) {
        return Ok(found);
    }
    if !is_first || !is_interactive() {
        remark(&format!(
            "This host has no public address: {found} is used, which only hosts of the same network reach. If a router \
             or a cloud forwards a public one, run `pangolinctl node set-address ADDRESS` afterwards."
        ));
        return Ok(found);
    }
    remark(&format!(
        "This host has the private address {found}. If visitors come from the internet, enter the public address that your \
         router or cloud forwards to it. Press Enter only if all visitors are in this private network."
    ));
    loop {
        match &*ask(&format!("Public address [{found}]:"))? {
            "" => return Ok(found),
            text => match address(text) {
                Ok(address) => return Ok(address),
                Err(problem) => remark(&problem.to_string()),
            },
        }
    }
}

/// Returns the text of a new configuration file.
fn file(name: &Slug, addresses: &[IpAddr], region: Option<&Slug>, ipv6: Option<IpAddr>) -> String {
    let list = |addresses: &[IpAddr]| {
        let quoted: Vec<String> = addresses.iter().map(|address| format!("\"{address}\"")).collect();
        quoted.join(", ")
    };
    let other = ipv6.filter(|ip| !is_private(*ip) && !addresses.contains(ip));
    let other = other.map_or_else(String::new, |ip| {
        format!("# This host also has an IPv6 address. To use it: [{}]\n", list(&[addresses, &[ip]].concat()))
    });
    let region =
        region.map_or_else(|| "# region = \"eu\"".to_owned(), |region| format!("region = \"{region}\""));
    format!(
        "{MARK} All settings: /usr/share/doc/pangolin-cluster/configuration.md
# `pangolind config` checks this file and prints every setting. Changes apply after `systemctl restart pangolin`.
version = 1

[node]
# The name of this node in the cluster and in its DNS zone. It can't be changed later.
name = \"{name}\"
# The addresses under which visitors, connectors and other nodes reach this host. If a router or a cloud forwards one of
# them (NAT), the node listens on the host's own address.
{other}public_addresses = [{}]
# Sites of the same region use this node first.
{region}

[log]
# text or json
format = \"text\"
",
        list(addresses)
    )
}

/// Returns the section of a new configuration file that selects the tunnel backend. It is empty without that option.
fn tunnel_section(args: &HostArgs) -> String {
    let section =
        |backend| format!("\n[tunnel]\n# auto, kernel, tun or in-process\nbackend = \"{backend}\"\n");
    args.tunnel_backend.as_ref().map(section).unwrap_or_default()
}

/// The settings for which there are also options, with their positions in the text.
#[derive(Debug, Deserialize)]
struct SpannedConfig {
    node: SpannedNode,
    tunnel: Option<SpannedTunnel>,
}

#[derive(Debug, Deserialize)]
struct SpannedTunnel {
    backend: Option<Spanned<String>>,
}

#[derive(Debug, Deserialize)]
struct SpannedNode {
    name: Spanned<String>,
    public_addresses: Spanned<Vec<IpAddr>>,
    region: Option<Spanned<String>>,
}

/// Returns the public addresses in a configuration, with their position.
pub(super) fn public_addresses(text: &str) -> Option<Spanned<Vec<IpAddr>>> {
    toml::from_str::<SpannedConfig>(text).ok().map(|config| config.node.public_addresses)
}

/// Returns the first line of a valid configuration that contradicts the options, with advice.
fn difference(text: &str, args: &HostArgs) -> Option<String> {
    let SpannedConfig { node, tunnel } = toml::from_str(text).ok()?;
    let change = |at: usize, option: &str, wanted: &dyn std::fmt::Display| {
        let before = text[..at].matches('\n').count();
        let line = text.lines().nth(before).unwrap_or_default().trim();
        Some(format!(", line {}: {line} contradicts {option} {wanted}: change the line", before + 1))
    };
    if let Some(name) = args.name.as_ref().filter(|name| name.as_str() != node.name.get_ref()) {
        return change(node.name.span().start, "--name", name);
    }
    let addresses = node.public_addresses.get_ref();
    if let Some(address) = args.addresses.iter().find(|address| !addresses.contains(address)) {
        return change(node.public_addresses.span().start, "--address", address);
    }
    match (&args.tunnel_backend, tunnel.and_then(|tunnel| tunnel.backend)) {
        (Some(wanted), Some(backend)) if wanted != backend.get_ref() => {
            return change(backend.span().start, "--tunnel-backend", wanted);
        }
        (Some(wanted), None) if wanted != "auto" => {
            return Some(format!(" names no backend: add backend = \"{wanted}\" below [tunnel]"));
        }
        _ => {}
    }
    match (&args.region, &node.region) {
        (Some(wanted), Some(region)) if wanted.as_str() != region.get_ref() => {
            change(region.span().start, "--region", wanted)
        }
        (Some(wanted), None) => Some(format!(" names no region: add region = \"{wanted}\" below [node]")),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
