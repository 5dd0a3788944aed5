//! Streams through a tunnel. The node always opens them, and the site is the far end.
//!
//! A stream starts with a preface, which contains its job and its maximum rate. The far end runs as threads on plain sockets,
//! or as tasks on the streams of `pangolin-connector`, with the same behaviour.

use std::{
    io::{Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use pangolin_chaos::host::Network;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::sample::Sample;

/// Port of the far end.
pub(super) const PORT: u16 = 7777;
/// Size of a read or write in bytes.
const BLOCK: usize = 128 * 1024;
/// Length of an echoed message in bytes.
const ECHO: usize = 64;
/// Time limit for connections, reads and writes, and until the far end is reachable.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Length of the preface in bytes.
const PREFACE_LEN: usize = 9;

/// Direction of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Direction {
    NodeToSite,
    SiteToNode,
}

impl Direction {
    pub(super) const ALL: [Self; 2] = [Self::NodeToSite, Self::SiteToNode];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::NodeToSite => "node->site",
            Self::SiteToNode => "site->node",
        }
    }
}

/// Job of the far end of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Job {
    /// Count the received bytes, and return their number.
    Sink,
    /// Send until the stream is closed.
    Source,
    /// Return one message.
    Echo,
}

fn preface(job: Job, bytes_per_second: u64) -> [u8; PREFACE_LEN] {
    let mut bytes = [0; PREFACE_LEN];
    bytes[0] = match job {
        Job::Sink => 1,
        Job::Source => 2,
        Job::Echo => 3,
    };
    bytes[1..].copy_from_slice(&bytes_per_second.to_be_bytes());
    bytes
}

fn parse_preface(bytes: &[u8; PREFACE_LEN]) -> Option<(Job, u64)> {
    let [kind, rate @ ..] = *bytes;
    let job = match kind {
        1 => Job::Sink,
        2 => Job::Source,
        3 => Job::Echo,
        _ => return None,
    };
    Some((job, u64::from_be_bytes(rate)))
}

/// Limits the rate of a stream; 0 = unlimited.
struct Pacer {
    began: Instant,
    bytes_per_second: u64,
    sent: u64,
}

impl Pacer {
    fn new(bytes_per_second: u64) -> Self {
        Self { began: Instant::now(), bytes_per_second, sent: 0 }
    }

    /// Counts sent bytes, and returns the time to wait before the next block.
    fn wait(&mut self, sent: usize) -> Duration {
        self.sent += sent as u64;
        if self.bytes_per_second == 0 {
            return Duration::ZERO;
        }
        let due = Duration::from_secs_f64(self.sent as f64 / self.bytes_per_second as f64);
        due.saturating_sub(self.began.elapsed())
    }

    /// Returns the size of a block. It is smaller with a rate limit, so that the rate is even.
    fn block_size(&self) -> usize {
        if self.bytes_per_second == 0 { BLOCK } else { BLOCK / 8 }
    }
}

/// Starts the far end on plain sockets. Its threads end with their streams, and the listener ends with the process.
pub(super) fn serve(network: &Network) -> Result<()> {
    serve_at(network, PORT)
}

/// Like [`serve`], at another port.
pub(super) fn serve_at(network: &Network, port: u16) -> Result<()> {
    let listener = network.within(move || Ok(TcpListener::bind(("0.0.0.0", port))?))?;
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            // The other end reports errors of the stream.
            std::thread::spawn(move || drop(serve_stream(stream)));
        }
    });
    Ok(())
}

fn serve_stream(mut stream: TcpStream) -> Result<()> {
    stream.set_nodelay(true)?;
    let mut first = [0; PREFACE_LEN];
    stream.read_exact(&mut first)?;
    let (job, rate) = parse_preface(&first).context("invalid preface")?;
    let mut block = vec![0; BLOCK];
    match job {
        Job::Sink => {
            let mut count = 0_u64;
            loop {
                match stream.read(&mut block)? {
                    0 => break,
                    read => count += read as u64,
                }
            }
            stream.write_all(&count.to_be_bytes())?;
        }
        Job::Source => send(&mut stream, rate, |_| true)?,
        Job::Echo => {
            stream.read_exact(&mut block[..ECHO])?;
            stream.write_all(&block[..ECHO])?;
        }
    }
    Ok(())
}

fn send(stream: &mut TcpStream, rate: u64, mut continues: impl FnMut(u64) -> bool) -> std::io::Result<()> {
    let mut pacer = Pacer::new(rate);
    let block = vec![0; pacer.block_size()];
    while continues(pacer.sent) {
        stream.write_all(&block)?;
        std::thread::sleep(pacer.wait(block.len()));
    }
    Ok(())
}

/// The far end on a stream of `pangolin-connector`.
pub(super) async fn serve_flow(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> Result<()> {
    let mut first = [0; PREFACE_LEN];
    stream.read_exact(&mut first).await?;
    let (job, rate) = parse_preface(&first).context("invalid preface")?;
    let mut block = vec![0; BLOCK];
    match job {
        Job::Sink => {
            let mut count = 0_u64;
            loop {
                match stream.read(&mut block).await? {
                    0 => break,
                    read => count += read as u64,
                }
            }
            stream.write_all(&count.to_be_bytes()).await?;
            stream.shutdown().await?;
        }
        Job::Source => {
            let mut pacer = Pacer::new(rate);
            let block = &block[..pacer.block_size()];
            loop {
                stream.write_all(block).await?;
                let wait = pacer.wait(block.len());
                if wait > Duration::ZERO {
                    tokio::time::sleep(wait).await;
                }
            }
        }
        Job::Echo => {
            stream.read_exact(&mut block[..ECHO]).await?;
            stream.write_all(&block[..ECHO]).await?;
            stream.shutdown().await?;
        }
    }
    Ok(())
}

fn open(to: SocketAddr, job: Job, rate: u64) -> Result<TcpStream> {
    let mut stream = TcpStream::connect_timeout(&to, TIMEOUT)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    stream.write_all(&preface(job, rate))?;
    Ok(stream)
}

fn echo(to: SocketAddr) -> Result<()> {
    let mut stream = open(to, Job::Echo, 0)?;
    stream.write_all(&[7; ECHO])?;
    let mut reply = [0; ECHO];
    stream.read_exact(&mut reply)?;
    // Closes the connection with a reset, so that no port stays in the state TIME_WAIT.
    let linger = nix::libc::linger { l_onoff: 1, l_linger: 0 };
    nix::sys::socket::setsockopt(&stream, nix::sys::socket::sockopt::Linger, &linger)?;
    Ok(())
}

/// Waits until the far end responds.
///
/// # Errors
/// The far end does not respond.
pub(super) fn wait_until_reachable(network: &Network, to: SocketAddr) -> Result<()> {
    network.within(move || {
        let until = Instant::now() + TIMEOUT;
        loop {
            match echo(to) {
                Ok(()) => return Ok(()),
                Err(error) if Instant::now() >= until => {
                    return Err(error.context(format!("{to} does not respond")));
                }
                Err(_) => std::thread::sleep(Duration::from_millis(50)),
            }
        }
    })
}

/// Transfers data for `span`. Returns the number of received bytes, and the duration.
///
/// # Errors
/// A stream fails.
pub(super) fn transfer(
    network: &Network,
    to: SocketAddr,
    direction: Direction,
    streams: usize,
    span: Duration,
    bytes_per_second: u64,
) -> Result<(u64, Duration)> {
    let rate = bytes_per_second / streams as u64;
    let began = Instant::now();
    let threads: Vec<JoinHandle<Result<u64>>> = (0..streams)
        .map(|_| network.spawn("load", move || transfer_stream(to, direction, began + span, rate)))
        .collect::<Result<_>>()?;
    let mut bytes = 0;
    for thread in threads {
        match thread.join() {
            Ok(count) => bytes += count?,
            Err(_) => bail!("a thread of the load has panicked"),
        }
    }
    Ok((bytes, began.elapsed()))
}

fn transfer_stream(to: SocketAddr, direction: Direction, until: Instant, rate: u64) -> Result<u64> {
    match direction {
        Direction::NodeToSite => {
            let mut stream = open(to, Job::Sink, 0)?;
            send(&mut stream, rate, |_| Instant::now() < until)?;
            stream.shutdown(Shutdown::Write)?;
            let mut count = [0; 8];
            stream.read_exact(&mut count)?;
            Ok(u64::from_be_bytes(count))
        }
        Direction::SiteToNode => {
            let mut stream = open(to, Job::Source, rate)?;
            let mut block = vec![0; BLOCK];
            let mut count = 0;
            while Instant::now() < until {
                let read = stream.read(&mut block)?;
                ensure!(read > 0, "the far end has closed the stream");
                count += read as u64;
            }
            Ok(count)
        }
    }
}

/// Opens connections one after the other in `parallel` threads. Each of them echoes one message.
///
/// # Errors
/// A connection fails.
pub(super) fn open_connections(
    network: &Network,
    to: SocketAddr,
    parallel: usize,
    span: Duration,
) -> Result<Sample> {
    let began = Instant::now();
    let failed = Arc::new(AtomicBool::new(false));
    let threads: Vec<JoinHandle<Result<Vec<u64>>>> = (0..parallel)
        .map(|_| {
            let failed = Arc::clone(&failed);
            network.spawn("connections", move || {
                let mut micros = Vec::new();
                while began.elapsed() < span && !failed.load(Ordering::Relaxed) {
                    let opened = Instant::now();
                    echo(to).inspect_err(|_| failed.store(true, Ordering::Relaxed))?;
                    micros.push(u64::try_from(opened.elapsed().as_micros())?);
                }
                Ok(micros)
            })
        })
        .collect::<Result<_>>()?;
    let mut micros = Vec::new();
    for thread in threads {
        match thread.join() {
            Ok(more) => micros.extend(more?),
            Err(_) => bail!("a thread of the load has panicked"),
        }
    }
    Ok(Sample::new(micros, Duration::ZERO, began.elapsed(), 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preface_is_parsed() {
        for job in [Job::Sink, Job::Source, Job::Echo] {
            assert_eq!(parse_preface(&preface(job, 25_000_000)), Some((job, 25_000_000)));
        }
        assert_eq!(parse_preface(&[9; PREFACE_LEN]), None);
    }

    #[test]
    fn both_far_ends_do_all_jobs() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let to = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            for (index, stream) in listener.incoming().flatten().enumerate() {
                if index % 2 == 0 {
                    drop(serve_stream(stream));
                } else {
                    runtime.block_on(async {
                        stream.set_nonblocking(true).unwrap();
                        drop(serve_flow(tokio::net::TcpStream::from_std(stream).unwrap()).await);
                    });
                }
            }
        });
        for _ in 0..2 {
            echo(to).unwrap();
        }
        for direction in
            [Direction::NodeToSite, Direction::NodeToSite, Direction::SiteToNode, Direction::SiteToNode]
        {
            let until = Instant::now() + Duration::from_millis(100);
            assert!(transfer_stream(to, direction, until, 10_000_000).unwrap() > 0, "{direction:?}");
        }
    }
}
