//! Firewall rules for an interface of the kernel's WireGuard. Its packets never reach this process, so nftables applies
//! the same rules as the packet filter of the other backends.
//!
//! Many hosts delete all tables when they load their own firewall (`flush ruleset`). The kernel announces each change,
//! so the rules are restored immediately.

use std::{
    fmt::Write as _,
    io,
    net::Ipv4Addr,
    os::fd::{AsRawFd as _, OwnedFd},
    process::Stdio,
    time::Duration,
};

use nix::{
    errno::Errno,
    sys::socket::{AddressFamily, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, socket},
};
use tokio::{
    io::{Interest, unix::AsyncFd},
    process::Command,
    time::timeout,
};

use super::tun::register;
use crate::probe::PROBE_PORT;

/// Directories of system programs that might be missing in `PATH`.
const SYSTEM_PATHS: &str = "/usr/sbin:/sbin";
/// Timeout of `nft`. It usually needs some milliseconds, and longer if the kernel has to load modules.
const NFT_TIMEOUT: Duration = Duration::from_secs(10);
/// The host might delete the rules again while they are being installed. This is the number of attempts.
const ATTEMPTS: usize = 3;
/// The netlink group for changes of nftables, `NFNLGRP_NFTABLES`, as a bit mask.
const CHANGES_GROUP: u32 = 1 << (7 - 1);
/// Maximum length of a notification (`NLMSG_GOODSIZE`).
const NOTIFICATION_MAX: usize = 8192;
/// Priority of the chain that receives fragments. Connection tracking reassembles them at -400.
const BEFORE_REASSEMBLY: i32 = -450;

/// The nftables table of an interface. If a node was killed, its next start replaces the table.
pub(crate) struct Firewall {
    table: String,
    rules: String,
    /// The intact table, as `nft` prints it.
    listing: String,
    changes: AsyncFd<OwnedFd>,
}

impl Firewall {
    /// Accepts only packets that the node with this address has requested, and forwards nothing.
    ///
    /// # Errors
    /// `nft` is missing or has no permission, or the interface name is not allowed in rules.
    pub(crate) async fn install(interface: &str, own: Ipv4Addr) -> io::Result<Self> {
        if !is_valid_name(interface) {
            let text = "invalid interface name for firewall rules: use letters, digits, dots, dashes and underscores";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        // Before the rules exist, so that no change is missed.
        let changes = subscribe()?;
        let table = table(interface);
        let rules = rules(interface, own);
        let listing = load(&table, &rules).await?;
        Ok(Self { table, rules, listing, changes })
    }

    /// Restores the rules whenever another program deletes or changes them. Returns only if this fails. The caller must
    /// then remove the interface.
    pub(crate) async fn keep(&self) -> io::Error {
        loop {
            if let Err(error) = self.restore_after_change().await {
                return error;
            }
        }
    }

    /// Deletes the rules of an interface, if there are any.
    pub(crate) async fn remove(interface: &str) {
        if is_valid_name(interface)
            && let Err(error) = nft(&format!("delete table inet {}", table(interface))).await
        {
            tracing::debug!(interface, %error, "failed to delete the firewall rules of the interface");
        }
    }

    async fn restore_after_change(&self) -> io::Result<()> {
        self.changes.async_io(Interest::READABLE | Interest::ERROR, |_| self.read_changes()).await?;
        if !list(&self.table).await.is_ok_and(|listing| listing == self.listing) {
            load(&self.table, &self.rules).await?;
            tracing::warn!(
                table = self.table,
                "another program changed the filter for packets from sites; restored it"
            );
        }
        Ok(())
    }

    /// Reads all waiting notifications. Returns `WouldBlock` if none is about this table.
    fn read_changes(&self) -> io::Result<()> {
        let name = self.table.as_bytes();
        let mut buffer = [0; NOTIFICATION_MAX];
        let mut is_changed = false;
        loop {
            match nix::unistd::read(self.changes.get_ref(), &mut buffer) {
                // A notification about a table, chain or rule contains the name of the table.
                Ok(length) => is_changed |= buffer[..length].windows(name.len()).any(|part| part == name),
                // Notifications were lost.
                Err(Errno::ENOBUFS) => is_changed = true,
                Err(Errno::EAGAIN) if is_changed => return Ok(()),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// Opens a socket that receives a notification for each change of nftables.
fn subscribe() -> io::Result<AsyncFd<OwnedFd>> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let socket = socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkNetFilter)?;
    bind(socket.as_raw_fd(), &NetlinkAddr::new(0, CHANGES_GROUP))?;
    register(socket)
}

fn table(interface: &str) -> String {
    format!("pangolin-{interface}")
}

fn is_valid_name(interface: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_');
    !interface.is_empty() && interface.bytes().all(plain)
}

/// The commands for `nft`. They are applied completely or not at all, and replace an older table with the same name.
///
/// *Related* packets are ICMP errors about flows of this node. Only replies are accepted, so that a connection that a
/// site has opened while the table was missing does not continue. Accepted packets still have to pass the other rules
/// of the host.
fn rules(interface: &str, own: Ipv4Addr) -> String {
    let table = table(interface);
    let mut rules = format!("table inet {table}\ndelete table inet {table}\n");
    let chains = [
        (
            "input",
            0,
            format!(
                "ip daddr {own} ct state established,related ct direction reply accept; \
                 ip daddr {own} udp dport {PROBE_PORT} accept; \
                 ip daddr {own} icmp type echo-request accept; "
            ),
        ),
        ("forward", 0, String::new()),
        // Before routing, so that the kernel sends no ICMP redirects. It drops IP options, and fragments of other
        // protocols than UDP. The chain `input` receives the reassembled datagrams.
        (
            "prerouting",
            BEFORE_REASSEMBLY,
            format!(
                "ip daddr {own} ip hdrlength 5 ip frag-off & 0x3fff == 0 accept; \
                 ip daddr {own} ip hdrlength 5 ip protocol udp accept; "
            ),
        ),
    ];
    let _ = writeln!(rules, "table inet {table} {{");
    for (chain, priority, accepted) in chains {
        let _ = writeln!(
            rules,
            "chain {chain} {{ type filter hook {chain} priority {priority}; policy accept; \
             iifname != \"{interface}\" accept; {accepted}counter drop; }}"
        );
    }
    rules.push_str("}\n");
    rules
}

/// Installs the rules and returns their listing.
async fn load(table: &str, rules: &str) -> io::Result<String> {
    let drops = |text: &str| text.matches("counter drop").count();
    let mut result = Ok(String::new());
    for _ in 0..ATTEMPTS {
        nft(rules).await?;
        result = list(table).await.and_then(|listing| match drops(&listing) == drops(rules) {
            true => Ok(listing),
            false => Err(io::Error::other("another program deletes the rules repeatedly")),
        });
        if result.is_ok() {
            break;
        }
    }
    result
}

async fn list(table: &str) -> io::Result<String> {
    nft(&format!("list table inet {table}")).await
}

/// Executes commands and returns their output, without the values of counters.
async fn nft(commands: &str) -> io::Result<String> {
    let path = std::env::var("PATH").unwrap_or_default();
    let output = Command::new("nft")
        .args(["--stateless", commands])
        .env("PATH", format!("{path}:{SYSTEM_PATHS}"))
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = timeout(NFT_TIMEOUT, output)
        .await
        .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "nft does not respond"))?
        .map_err(|error| {
            io::Error::new(error.kind(), format!("cannot start nft (package nftables): {error}"))
        })?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("nft: {}", errors.lines().next().unwrap_or("failed"))))
}

#[cfg(test)]
mod tests;
