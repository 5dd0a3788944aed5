//! A visitor that sends a request every 50 ms, each on a new connection with a full TLS handshake.

use std::{
    net::{IpAddr, SocketAddr},
    rc::Rc,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use pangolin_chaos::{
    dns::{self, Kind},
    host::Network,
    https::{Https, Response},
    load::Worker,
    prober::{INTERVAL, Probe, TIMEOUT, VIA_HEADER},
};
use tokio::{
    net::TcpStream,
    task::JoinSet,
    time::{MissedTickBehavior, interval, timeout},
};

/// Time limit for a connection attempt, after which the next address is tried (recommended by RFC 8305 §5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// How the visitor chooses the address for a connection.
#[derive(Clone, Debug)]
pub(crate) enum AddressChoice {
    /// Always this address.
    Fixed(SocketAddr),
    /// The first of these addresses that accepts connections. Like a browser, the visitor continues to use this one.
    FirstReachable(Vec<SocketAddr>),
    /// The first address from this resolver that accepts a connection. Like many programs, the visitor resolves the name
    /// for each connection.
    Resolver(SocketAddr),
}

/// Sends requests until it is stopped.
pub(crate) struct Visitor {
    probes: Arc<Mutex<Vec<Probe>>>,
    worker: Worker,
}

struct Requester {
    https: Https,
    address_choice: AddressChoice,
    host: String,
    /// Position of the address that accepted the last connection.
    current: AtomicUsize,
}

impl Visitor {
    /// Starts to request `https://HOST/` from a network namespace.
    ///
    /// # Errors
    /// The thread can't be started.
    pub(crate) fn start(
        network: &Network,
        https: Https,
        address_choice: AddressChoice,
        host: &str,
    ) -> Result<Self> {
        let probes = Arc::<Mutex<Vec<Probe>>>::default();
        let finished = Arc::clone(&probes);
        let host = host.to_owned();
        let worker = Worker::start("visitor", Some(network), move |stop| async move {
            let requester = Rc::new(Requester { https, address_choice, host, current: AtomicUsize::new(0) });
            let mut ticks = interval(INTERVAL);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            let mut outstanding = JoinSet::new();
            while stop.run_until_cancelled(ticks.tick()).await.is_some() {
                let requester = Rc::clone(&requester);
                let finished = Arc::clone(&finished);
                outstanding.spawn_local(async move {
                    let probe = requester.probe().await;
                    finished.lock().unwrap_or_else(PoisonError::into_inner).push(probe);
                });
                while outstanding.try_join_next().is_some() {}
            }
            outstanding.join_all().await;
        })?;
        Ok(Self { probes, worker })
    }

    /// Returns the finished requests.
    pub(crate) fn so_far(&self) -> Vec<Probe> {
        self.probes.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Stops the requests, waits for outstanding responses, and returns all results.
    ///
    /// # Errors
    /// The thread has failed.
    pub(crate) fn stop(self) -> Result<Vec<Probe>> {
        self.worker.stop()?;
        Ok(std::mem::take(&mut self.probes.lock().unwrap_or_else(PoisonError::into_inner)))
    }
}

impl Requester {
    async fn probe(&self) -> Probe {
        let sent = Instant::now();
        let result = match timeout(TIMEOUT, self.request()).await {
            Ok(Ok(response)) if response.status.is_success() => {
                Ok(response.header(VIA_HEADER).map(str::to_owned))
            }
            Ok(Ok(response)) => Err(format!("status {}", response.status.as_u16())),
            Ok(Err(error)) => Err(format!("{error:#}")),
            Err(_) => Err(format!("no response within {TIMEOUT:?}")),
        };
        Probe { sent, took: sent.elapsed(), result }
    }

    async fn request(&self) -> Result<Response> {
        let (addresses, first) = match &self.address_choice {
            AddressChoice::Fixed(at) => return self.https.get(*at, &self.host, "/", TIMEOUT).await,
            AddressChoice::FirstReachable(addresses) => {
                (addresses.clone(), self.current.load(Ordering::Relaxed))
            }
            AddressChoice::Resolver(resolver) => (resolve(*resolver, &self.host).await?, 0),
        };
        for step in 0..addresses.len() {
            let index = (first + step) % addresses.len();
            let Ok(Ok(stream)) = timeout(ATTEMPT_DELAY, TcpStream::connect(addresses[index])).await else {
                continue;
            };
            self.current.store(index, Ordering::Relaxed);
            return self.https.get_on(stream, &self.host, "/", TIMEOUT).await;
        }
        bail!("none of {addresses:?} accepts a connection")
    }
}

/// Returns the addresses of a name from a resolver, in its order.
///
/// # Errors
/// The resolver does not answer, or has no address.
pub(super) async fn resolve(resolver: SocketAddr, host: &str) -> Result<Vec<SocketAddr>> {
    let answer = dns::resolve(resolver, host, Kind::A).await.context("querying the resolver")?;
    ensure!(answer.code == 0 && !answer.addresses.is_empty(), "the resolver has no address: {answer:?}");
    let address = |ip: &IpAddr| SocketAddr::new(*ip, 443);
    Ok(answer.addresses.iter().map(address).collect())
}
