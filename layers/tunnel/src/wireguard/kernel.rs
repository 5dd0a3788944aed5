//! Controls the kernel's WireGuard through netlink.
//!
//! The calls of the library block and have no timeout. So each device has a thread that executes them one after the
//! other, and callers wait no longer than [`DEADLINE`]. A call that never returns blocks only this thread, and does not
//! prevent the process from exiting.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel},
    thread,
    time::{Duration, SystemTime},
};

use base64::Engine;
use defguard_wireguard_rs::{
    InterfaceConfiguration, Kernel, WGApi, WireguardInterfaceApi, error::WireguardInterfaceError, key::Key,
    net::IpAddrMask, peer::Peer as KernelPeer,
};
use ipnet::Ipv4Net;
use nix::net::if_::if_nametoindex;
use pangolin_core::model::record::TunnelKey;
use tokio::{sync::oneshot, time::timeout};

use super::{Peer, PeerChange, PeerState, firewall::Firewall, link};
use crate::{error::TunnelError, key::SecretKey};

/// Timeout of a call. Five thousand peers need one or two seconds, and more on a busy host.
const DEADLINE: Duration = Duration::from_secs(10);
/// Maximum number of waiting calls. Others fail immediately. There is one call per second, and one for each change of
/// the plan.
const QUEUE: usize = 16;

/// An interface of the kernel's WireGuard. Unlike a TUN interface, it continues to exist after the process was killed.
/// The next start removes it ([`KernelDevice::remove_previous`]).
pub(crate) struct KernelDevice {
    name: String,
    /// The state of the interface, if it existed already.
    previous: Option<Previous>,
    firewall: Option<Firewall>,
    deadline: Duration,
    jobs: SyncSender<Job>,
}

/// The state of an existing interface.
struct Previous {
    /// Its public key; none if it was never configured.
    key: Option<TunnelKey>,
    endpoints: BTreeMap<TunnelKey, SocketAddr>,
}

enum Job {
    Call(Box<dyn FnOnce(&dyn WireguardInterfaceApi) + Send>),
    /// Removes the interface and ends the thread.
    End(oneshot::Sender<()>),
}

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
enum CallError {
    #[error("{0}")]
    Library(#[from] WireguardInterfaceError),
    #[error("cannot bring it up: {0}")]
    Link(io::Error),
    #[error("another interface has this name, but it is not a WireGuard interface")]
    NameInUse,
    #[error("no answer in time")]
    Timeout,
    #[error("it does not respond, and {QUEUE} calls are already waiting")]
    Busy,
    #[error("it has ended")]
    Ended,
}

impl KernelDevice {
    /// Creates the interface without an address. Fails quickly if the kernel does not support WireGuard.
    pub(crate) async fn create(name: &str) -> Result<Self, TunnelError> {
        Self::with_api(name, DEADLINE, |name| WGApi::<Kernel>::new(name)).await
    }

    /// The same with any implementation of the library's interface.
    async fn with_api<Api: WireguardInterfaceApi + 'static>(
        name: &str,
        deadline: Duration,
        new_api: impl FnOnce(&str) -> Result<Api, WireguardInterfaceError> + Send + 'static,
    ) -> Result<Self, TunnelError> {
        let (jobs, queue) = sync_channel(QUEUE);
        let (created, result) = oneshot::channel();
        let mut device = Self { name: name.to_owned(), previous: None, firewall: None, deadline, jobs };
        let name = name.to_owned();
        let call = move || match new_api(&name)
            .map_err(CallError::from)
            .and_then(|api| create_interface(&name, api))
        {
            Err(error) => drop(created.send(Err(error))),
            Ok((api, previous)) => match created.send(Ok(previous)) {
                Ok(()) => run_jobs(&name, &api, &queue),
                // The caller has stopped waiting, so the new interface will not be used.
                Err(Ok(None)) => remove(&name),
                Err(_) => {}
            },
        };
        let started = thread::Builder::new().name("wireguard".to_owned()).spawn(call);
        started.map_err(|error| device.unusable(&error))?;
        match timeout(deadline, result).await {
            Ok(Ok(Ok(previous))) => {
                device.previous = previous;
                Ok(device)
            }
            Ok(Ok(Err(error))) => Err(device.unusable(&error)),
            Ok(Err(_)) => Err(device.unusable(&CallError::Ended)),
            Err(_) => Err(device.unusable(&CallError::Timeout)),
        }
    }

    /// Removes the interface that a killed process with this key has left, so that any backend can use its name and its
    /// port. Returns the endpoints of its peers. Other interfaces are not changed.
    pub(crate) async fn remove_previous(name: &str, own: TunnelKey) -> BTreeMap<TunnelKey, SocketAddr> {
        if if_nametoindex(name).is_err() {
            return BTreeMap::new();
        }
        match Self::create(name).await {
            Ok(device) => device.remove_if_own(own).await,
            // The backend reports the conflict, if it needs this name.
            Err(_) => BTreeMap::new(),
        }
    }

    async fn remove_if_own(self, own: TunnelKey) -> BTreeMap<TunnelKey, SocketAddr> {
        if self.previous.as_ref().and_then(|previous| previous.key).is_some_and(|key| key != own) {
            return BTreeMap::new();
        }
        tracing::info!(interface = self.name, "removing the WireGuard interface of an earlier process");
        self.close().await;
        self.previous.map(|previous| previous.endpoints).unwrap_or_default()
    }

    /// Sets the key, port, address and the route to the tunnel network. The kernel's WireGuard always listens on all
    /// addresses of the host. If this fails, the interface is removed, so that another backend can use its name.
    pub(crate) async fn configure(
        &self,
        key: &SecretKey,
        port: u16,
        address: Ipv4Addr,
        network: Ipv4Net,
        mtu: u16,
    ) -> Result<(), TunnelError> {
        let config = InterfaceConfiguration {
            name: self.name.clone(),
            prvkey: base64::engine::general_purpose::STANDARD.encode(*key.to_bytes()),
            addresses: vec![IpAddrMask::new(IpAddr::V4(address), network.prefix_len())],
            port,
            peers: Vec::new(),
            mtu: Some(u32::from(mtu)),
            fwmark: None,
        };
        let configured = self.call(move |api| {
            api.configure_interface(&config)?;
            link::configure(&config.name).map_err(CallError::Link)
        });
        let configured = configured.await;
        if let Err(error) = configured {
            self.close().await;
            return Err(self.unusable(&error));
        }
        Ok(())
    }

    /// Installs firewall rules that accept only packets requested by the node with this address. If this fails, the
    /// interface is removed, because sites could reach services of the host through it.
    pub(crate) async fn filter(&mut self, own: Ipv4Addr) -> Result<(), TunnelError> {
        match Firewall::install(&self.name, own).await {
            Ok(firewall) => {
                self.firewall = Some(firewall);
                Ok(())
            }
            Err(error) => {
                self.close().await;
                Err(self.unusable(&format!("cannot filter packets from sites: {error}")))
            }
        }
    }

    /// Restores the firewall rules whenever another program deletes them. If this fails, it removes the interface and
    /// returns.
    pub(crate) async fn keep_filter(&self) -> TunnelError {
        let Some(firewall) = &self.firewall else { return std::future::pending().await };
        let source = firewall.keep().await;
        // Not on the thread of the device, which might be busy.
        remove(&self.name);
        TunnelError::FilterGone { name: self.name.clone(), source }
    }

    pub(crate) async fn change(&self, change: PeerChange) -> Result<(), TunnelError> {
        let changed = self.call(move |api| {
            for key in &change.remove {
                if let Err(error) = api.remove_peer(&Key::new(key.0)) {
                    tracing::debug!(%error, "the WireGuard peer was already removed");
                }
            }
            Ok(change.add.iter().try_for_each(|peer| api.configure_peer(&kernel_peer(peer)))?)
        });
        changed.await.map_err(TunnelError::from)
    }

    pub(crate) async fn read(&self) -> Result<Vec<PeerState>, TunnelError> {
        let host = self.call(|api| Ok(api.read_interface_data()?)).await?;
        let now = SystemTime::now();
        Ok(host
            .peers
            .into_values()
            .map(|peer| PeerState {
                key: TunnelKey(peer.public_key.as_array()),
                endpoint: peer.endpoint,
                last_handshake: peer
                    .last_handshake
                    .filter(|at| *at > SystemTime::UNIX_EPOCH)
                    .map(|at| now.duration_since(at).unwrap_or_default()),
                received: peer.rx_bytes,
                sent: peer.tx_bytes,
            })
            .collect())
    }

    /// Removes the interface and its firewall rules.
    pub(crate) async fn close(&self) {
        let (ended, result) = oneshot::channel();
        let sent = self.jobs.try_send(Job::End(ended)).is_ok();
        if sent && timeout(self.deadline, result).await.is_err() {
            tracing::warn!(
                interface = self.name,
                "the WireGuard interface might still exist: {}",
                CallError::Timeout
            );
        }
        // An interface that still exists needs its rules.
        if (self.firewall.is_some() || self.previous.is_some()) && super::is_interface_gone(&self.name) {
            Firewall::remove(&self.name).await;
        }
    }

    async fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&dyn WireguardInterfaceApi) -> Result<T, CallError> + Send + 'static,
    ) -> Result<T, CallError> {
        let (done, answer) = oneshot::channel();
        let job = move |api: &dyn WireguardInterfaceApi| {
            // If the caller has stopped waiting, it will try again.
            if !done.is_closed() {
                drop(done.send(call(api)));
            }
        };
        match self.jobs.try_send(Job::Call(Box::new(job))) {
            Ok(()) => {}
            Err(TrySendError::Full(_)) => return Err(CallError::Busy),
            Err(TrySendError::Disconnected(_)) => return Err(CallError::Ended),
        }
        match timeout(self.deadline, answer).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(CallError::Ended),
            Err(_) => Err(CallError::Timeout),
        }
    }

    fn unusable(&self, reason: &impl ToString) -> TunnelError {
        TunnelError::Kernel { name: self.name.clone(), reason: reason.to_string() }
    }
}

impl From<CallError> for TunnelError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Ended => Self::Closed,
            error => Self::Device(error.to_string()),
        }
    }
}

/// Creates the interface. If it existed already, returns its state. The library would take over an interface of any type
/// and remove its addresses.
fn create_interface<Api: WireguardInterfaceApi>(
    name: &str,
    mut api: Api,
) -> Result<(Api, Option<Previous>), CallError> {
    let existed = if_nametoindex(name).is_ok();
    api.create_interface()?;
    if !existed {
        return Ok((api, None));
    }
    let host = api.read_interface_data().map_err(|_| CallError::NameInUse)?;
    let endpoints = host.peers.into_values().filter_map(|peer| {
        let key = TunnelKey(peer.public_key.as_array());
        peer.endpoint.map(|endpoint| (key, endpoint))
    });
    let key = host.private_key.map(|key| SecretKey::from_bytes(key.as_array()).public());
    Ok((api, Some(Previous { key, endpoints: endpoints.collect() })))
}

fn run_jobs(name: &str, api: &dyn WireguardInterfaceApi, queue: &Receiver<Job>) {
    while let Ok(job) = queue.recv() {
        match job {
            Job::Call(call) => call(api),
            Job::End(ended) => {
                remove(name);
                // The caller might have stopped waiting.
                let _ = ended.send(());
                return;
            }
        }
    }
}

/// Removes the interface. The library would first restore the host's DNS settings, and fail if it finds no tool for that.
fn remove(name: &str) {
    if let Err(error) = link::delete(name)
        && if_nametoindex(name).is_ok()
    {
        tracing::warn!(interface = name, %error, "failed to delete the WireGuard interface; delete it with ip link delete");
    }
}

fn kernel_peer(peer: &Peer) -> KernelPeer {
    let mut kernel_peer = KernelPeer::new(Key::new(peer.key.0));
    kernel_peer.endpoint = peer.endpoint;
    kernel_peer.allowed_ips = vec![IpAddrMask::host(IpAddr::V4(peer.address))];
    kernel_peer
}

#[cfg(test)]
mod tests;
