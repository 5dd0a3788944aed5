//! Selects and opens the tunnel backend.

use std::{
    fmt, io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use ipnet::Ipv4Net;
use tokio::time::sleep;

use super::{TunnelConfig, dial::NodeNetwork, network_test::NetworkTest, run::ProbePort};
use crate::{
    error::TunnelError,
    stack::Stack,
    wireguard::{self, Device, FromStack, KernelDevice, PacketFilter, ToStack, Userspace},
};

/// How long a closed device can take to release its port.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// The configured backend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BackendChoice {
    /// The first one that works: kernel if the node listens on all addresses, then TUN, then in-process. An interface does not
    /// work if the host drops the packets of the tunnel network.
    #[default]
    Auto,
    /// The kernel's WireGuard. It listens on all addresses of the host, whatever the configuration says.
    Kernel,
    /// Userspace WireGuard with a TUN interface and the kernel's TCP.
    Tun,
    /// Userspace WireGuard and TCP. Needs no privileges.
    InProcess,
}

/// The backend in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backend {
    /// The kernel's WireGuard.
    Kernel,
    /// Userspace WireGuard with a TUN interface and the kernel's TCP.
    Tun,
    /// Userspace WireGuard and TCP.
    InProcess,
}

impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kernel => "kernel",
            Self::Tun => "tun",
            Self::InProcess => "in-process",
        })
    }
}

/// An open device with its interfaces to the rest of the layer.
pub(super) struct Opened {
    pub backend: Backend,
    pub listen: SocketAddr,
    pub device: Device,
    pub node_network: NodeNetwork,
    pub probes: ProbePort,
}

pub(super) async fn open(
    config: &TunnelConfig,
    address: Ipv4Addr,
    network: Ipv4Net,
) -> Result<Opened, TunnelError> {
    let opened = match config.backend {
        BackendChoice::Kernel => open_kernel(config, address, network).await,
        BackendChoice::Tun => open_tun(config, address, network),
        BackendChoice::InProcess => open_in_process(config, address),
        BackendChoice::Auto => return open_best(config, address, network).await,
    };
    opened.inspect(|opened| log_backend(opened, ""))
}

async fn open_best(
    config: &TunnelConfig,
    address: Ipv4Addr,
    network: Ipv4Net,
) -> Result<Opened, TunnelError> {
    let (mut opened, mut rejected) = open_first_available(config, address, network).await?;
    if opened.backend != Backend::InProcess
        && let Ok(test) = NetworkTest::open(address).await
        && test.is_dropped().await
    {
        rejected = format!("{}: this host drops packets from {network}, as Tailscale does", opened.backend);
        opened.device.close().await;
        drop(opened);
        opened = reopen_in_process(config, address).await?;
    }
    log_backend(&opened, &rejected);
    Ok(opened)
}

/// The tasks of a closed device can still have its port for a moment.
async fn reopen_in_process(config: &TunnelConfig, address: Ipv4Addr) -> Result<Opened, TunnelError> {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    loop {
        match open_in_process(config, address) {
            Err(TunnelError::Listen { .. }) if Instant::now() < deadline => {
                sleep(RELEASE_TIMEOUT / 100).await
            }
            opened => return opened,
        }
    }
}

/// Also returns why the better backends are not available.
async fn open_first_available(
    config: &TunnelConfig,
    address: Ipv4Addr,
    network: Ipv4Net,
) -> Result<(Opened, String), TunnelError> {
    // The kernel listens on all addresses, so don't use it if a single one is configured.
    let kernel = if config.listen.ip().is_unspecified() {
        match open_kernel(config, address, network).await {
            Err(TunnelError::Kernel { reason, .. }) => reason,
            other => return other.map(|opened| (opened, String::new())),
        }
    } else {
        format!("it can't listen only on {}", config.listen.ip())
    };
    let kernel_problem = format!("kernel: {kernel}");
    match open_tun(config, address, network) {
        Err(TunnelError::Interface { source, .. }) if !is_configuration_error(&source) => {
            let why = format!("{kernel_problem}; tun: {source}");
            open_in_process(config, address).map(|opened| (opened, why))
        }
        other => other.map(|opened| (opened, kernel_problem)),
    }
}

fn log_backend(opened: &Opened, rejected: &str) {
    tracing::info!(backend = %opened.backend, listen = %opened.listen, rejected, "selected a tunnel backend");
}

/// An invalid name or one that is in use is a configuration error, so don't fall back to another backend.
fn is_configuration_error(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ResourceBusy | io::ErrorKind::InvalidInput)
}

fn bind(config: &TunnelConfig) -> Result<(wireguard::BoundSocket, SocketAddr), TunnelError> {
    let bound = wireguard::bind(config.listen).and_then(|mut socket| {
        for address in &config.more_addresses {
            if let Err(error) = socket.add(*address) {
                tracing::warn!(%address, %error, "failed to listen for WireGuard; tunnels to this address use TLS");
            }
        }
        let address = socket.local_address()?;
        Ok((socket, address))
    });
    bound.map_err(|source| TunnelError::Listen { address: config.listen, source })
}

async fn open_kernel(
    config: &TunnelConfig,
    address: Ipv4Addr,
    network: Ipv4Net,
) -> Result<Opened, TunnelError> {
    check_name(&config.interface)?;
    // The kernel binds the port itself. This test gives a better error message.
    let (socket, listen) = bind(config)?;
    let mut device = KernelDevice::create(&config.interface).await?;
    drop(socket);
    device.filter(address).await?;
    device.configure(&config.key, listen.port(), address, network, config.mtu).await?;
    let probes = match ProbePort::interface(&config.interface, address) {
        Ok(probes) => probes,
        Err(error) => {
            device.close().await;
            return Err(error);
        }
    };
    Ok(Opened {
        backend: Backend::Kernel,
        listen,
        device: Device::Kernel(device),
        node_network: NodeNetwork::Interface { name: config.interface.clone(), filter: None },
        probes,
    })
}

fn open_tun(config: &TunnelConfig, address: Ipv4Addr, network: Ipv4Net) -> Result<Opened, TunnelError> {
    check_name(&config.interface)?;
    let (socket, listen) = bind(config)?;
    let filter = PacketFilter::new(address);
    let (to_tun, from_tun) =
        wireguard::open_tun(&config.interface, address, network, config.mtu, Arc::clone(&filter))?;
    let device = Userspace::start(socket, &config.key, to_tun, from_tun)?;
    Ok(Opened {
        backend: Backend::Tun,
        listen,
        device: Device::Userspace(device),
        node_network: NodeNetwork::Interface { name: config.interface.clone(), filter: Some(filter) },
        probes: ProbePort::interface(&config.interface, address)?,
    })
}

fn open_in_process(config: &TunnelConfig, address: Ipv4Addr) -> Result<Opened, TunnelError> {
    let (socket, listen) = bind(config)?;
    let (stack, queues) = Stack::new(address, config.mtu);
    let from_stack = FromStack::new(queues.out, config.mtu).with_probes(queues.out_probes);
    let device = Userspace::start(socket, &config.key, ToStack(stack.clone()), from_stack)?;
    Ok(Opened {
        backend: Backend::InProcess,
        listen,
        device: Device::Userspace(device),
        node_network: NodeNetwork::Stack(stack.clone()),
        probes: ProbePort::Stack(stack, queues.probes),
    })
}

/// Checks the name of an interface by the rules of Linux.
fn check_name(name: &str) -> Result<(), TunnelError> {
    let valid = (1..16).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_graphic() && !matches!(byte, b'/' | b':' | b'%'))
        && name != "."
        && name != "..";
    if valid {
        return Ok(());
    }
    let text = "an interface name has 1 to 15 letters, digits or dashes";
    let source = io::Error::new(io::ErrorKind::InvalidInput, text);
    Err(TunnelError::Interface { name: name.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interface_names_follow_the_rules_of_linux() {
        for name in ["pg0", "wg-pangolin.1", "abcdefghijklmno"] {
            assert!(check_name(name).is_ok(), "{name}");
        }
        for name in ["", ".", "..", "a/b", "a b", "tün", "abcdefghijklmnop", "pg%d"] {
            assert!(check_name(name).is_err(), "{name}");
        }
    }
}
