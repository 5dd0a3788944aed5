//! Measures the whole path of a visitor while the line of the site has a limited rate, a delay and loss.

use std::{
    collections::BTreeMap,
    sync::atomic::Ordering::Relaxed,
    thread::{self, sleep},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow};
use clap::Args;
use pangolin_chaos::wire::{Quality, Wire};
use serde_json::json;

use super::{
    hosts::{Conditions, SITE, VISITOR, set_segmentation},
    setup::{self, Setup, System},
    transfers::{self, Counter, Transfer},
};
use crate::{check::Check, edge::http3, print_line, sample::round};

/// Rates of the lines in Mbit/s, including all headers.
pub(super) const FAST_LINE: f64 = 200.0;
pub(super) const SLOW_LINE: f64 = 20.0;
const USUAL: Conditions = Conditions { loss: 0.0, delay_ms: 20 };
/// The systems that have targets.
const OURS: [System; 3] = [System::Connector, System::Container, System::InProcess];
/// Minimum ratio to a peer. If both fill the line, either can be a little ahead.
const RATIO_MIN: f64 = 0.95;
/// Minimum rate of one stream without loss, in Mbit/s.
const STREAM_MIN: f64 = 180.0;
/// Longest additional time for a small request during a download, in milliseconds.
const WAIT_MAX: f64 = 50.0;
/// Time in which the buffers of a stopped transfer empty.
const DRAIN_TIME: Duration = Duration::from_millis(300);

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Duration of each measurement in seconds. It begins 0.5 s and 15 round trips after the transfers
    #[arg(long, default_value_t = 5)]
    seconds: u32,
    /// Measure only these systems; newt needs $NEWT_BIN
    #[arg(
        long,
        value_delimiter = ',',
        value_enum,
        default_value = "container,in-process,streams,newt,wireguard-go"
    )]
    systems: Vec<System>,
    /// Round trips in milliseconds
    #[arg(long, value_delimiter = ',', default_values_t = [0, 20, 80])]
    delays: Vec<u64>,
    /// Shares of lost packets in each direction, from 0 to 1
    #[arg(long, value_delimiter = ',', default_values_t = [0.0, 0.001, 0.01])]
    losses: Vec<f64>,
    /// Numbers of parallel transfers
    #[arg(long, value_delimiter = ',', default_values_t = [1, 8])]
    streams: Vec<usize>,
}

/// A system with the line of its site.
struct Path {
    system: System,
    line: Wire,
    setup: Setup,
    received: Counter,
    seconds: u32,
    /// The line between measurements. Only streams keep its rate and delay, because their connections stay open.
    lasting: Quality,
}

/// Measures, prints the results, and returns whether they are within the limits.
///
/// # Errors
/// This host lacks a requirement, or a transfer fails.
pub(crate) async fn run(options: &Options) -> Result<bool> {
    let counters = std::cell::RefCell::new(Vec::new());
    let application = |site: &_| {
        let counter = Counter::default();
        counters.borrow_mut().push(counter.clone());
        transfers::serve(site, counter).map(|()| Vec::new())
    };
    let setups = setup::start(&options.systems, &application, None).await?;
    let mut paths = Vec::new();
    for ((system, setup), received) in setups.into_iter().zip(counters.take()) {
        setup.hosts().plugs.iter().try_for_each(|plug| set_segmentation(&plug.network, false))?;
        paths.push(Path {
            system,
            line: setup.hosts().wire(SITE)?,
            setup,
            received,
            seconds: options.seconds,
            lasting: Quality::default(),
        });
    }

    let mut results = BTreeMap::new();
    let mut checks = Vec::new();
    let mut measure = |name: &str, figure: &dyn Fn(&mut Path) -> Result<f64>| {
        let of = |path: &mut Path| {
            Ok((path.system, round(figure(path).with_context(|| format!("{name}, {:?}", path.system))?)))
        };
        let figures: BTreeMap<System, f64> = paths.iter_mut().map(of).collect::<Result<_>>()?;
        print_line(&format!("{name}: {figures:?}"));
        results.insert(name.to_owned(), figures.clone());
        anyhow::Ok(figures)
    };
    let name = "additional ms for a small request during a download (p99)";
    let waits = measure(name, &Path::additional_wait)?;
    for (system, wait) in ours(&waits).chain(waits.get(&System::Streams).map(|wait| (System::Streams, *wait)))
    {
        checks.push(Check::at_most(format!("{name}, {system:?}"), wait, WAIT_MAX));
    }
    for conditions in options
        .delays
        .iter()
        .flat_map(|&delay_ms| options.losses.iter().map(move |&loss| Conditions { loss, delay_ms }))
    {
        for (streams, is_upload) in
            options.streams.iter().flat_map(|&streams| [(streams, false), (streams, true)])
        {
            let name =
                format!("Mbit/s, {}, {streams} {}", conditions.name(), if is_upload { "up" } else { "down" });
            let rates = measure(&name, &|path| path.throughput(conditions, streams, is_upload))?;
            for (system, rate) in ours(&rates) {
                let what = format!("{name}, {system:?}");
                let compared = |newt| {
                    Check::at_least(format!("{what}, compared with Newt"), round(rate / newt), RATIO_MIN)
                };
                checks.extend(rates.get(&System::Newt).map(compared));
                checks.extend(
                    (conditions == USUAL && streams == 1).then(|| Check::at_least(what, rate, STREAM_MIN)),
                );
            }
        }
    }
    if let Some(path) = paths.iter().find(|path| OURS.contains(&path.system)) {
        checks.push(path.compare_http_versions()?);
    }
    checks.iter().filter(|check| !check.ok).for_each(|check| print_line(&check.line()));
    let ok = checks.iter().all(|check| check.ok);
    print_line(&json!({ "bench": "line", "results": results, "checks": checks, "ok": ok }).to_string());
    Ok(ok)
}

fn ours(figures: &BTreeMap<System, f64>) -> impl Iterator<Item = (System, f64)> {
    OURS.into_iter().filter_map(|system| Some((system, *figures.get(&system)?)))
}

pub(super) fn quality(mbit: f64, Conditions { loss, delay_ms }: Conditions) -> Quality {
    Quality {
        delay: Duration::from_millis(delay_ms) / 2,
        loss,
        rate: Some(mbit * 1e6 / 8.0),
        ..Quality::default()
    }
}

fn warm_up(conditions: Conditions) -> Duration {
    Duration::from_millis(500 + 15 * conditions.delay_ms)
}

impl Path {
    /// Returns the rate of the running transfers in Mbit/s.
    fn rate(&self, conditions: Conditions) -> f64 {
        sleep(warm_up(conditions));
        let start = Instant::now();
        let before = self.received.load(Relaxed);
        sleep(Duration::from_secs(self.seconds.into()));
        (self.received.load(Relaxed) - before) as f64 * 8e-6 / start.elapsed().as_secs_f64()
    }

    /// Changes the line of the site. Streams get new connections on it, because BBR remembers the rate and the round trip that
    /// a connection had at its start.
    fn set_line(&mut self, quality: Quality) -> Result<()> {
        let lasting = Quality { loss: 0.0, ..quality };
        if self.system.has_streams() && std::mem::replace(&mut self.lasting, lasting) != lasting {
            self.line.set_quality(lasting);
            self.setup.reopen_streams()?;
        }
        self.line.set_quality(quality);
        Ok(())
    }

    fn stop(&self, transfers: Vec<Transfer>) -> Result<()> {
        transfers.into_iter().try_for_each(Transfer::stop)?;
        self.line.set_quality(self.lasting);
        sleep(DRAIN_TIME);
        Ok(())
    }

    fn download(&self) -> Result<Transfer> {
        Transfer::download(&self.setup.client, &self.received)
    }

    fn throughput(&mut self, conditions: Conditions, streams: usize, is_upload: bool) -> Result<f64> {
        self.set_line(quality(FAST_LINE, conditions))?;
        let start = |_| if is_upload { Transfer::upload(&self.setup.client) } else { self.download() };
        let transfers = (0..streams).map(start).collect::<Result<_>>()?;
        let rate = self.rate(conditions);
        self.stop(transfers).map(|()| rate)
    }

    fn additional_wait(&mut self) -> Result<f64> {
        self.set_line(quality(SLOW_LINE, USUAL))?;
        let idle = self.setup.client.measure_latency(1)?.figures().p50_ms;
        let download = self.download()?;
        sleep(warm_up(USUAL));
        // The download might use the only idle connection to the application, so that a request must open another one.
        let first = self.setup.client.measure_latency(1)?.figures().max_ms;
        print_line(&format!(
            "{:?}: {idle} ms on an idle line, up to {first} ms at the start of a download",
            self.system
        ));
        let busy = self.setup.client.measure_latency(self.seconds * 3)?.figures().p99_ms;
        self.stop(vec![download]).map(|()| busy - idle)
    }

    /// Compares downloads with HTTP/3 and HTTP/2. Here, the line of the visitor is the limit.
    fn compare_http_versions(&self) -> Result<Check> {
        let line = self.setup.hosts().wire(VISITOR)?;
        line.set_quality(quality(FAST_LINE, USUAL));
        let download = self.download()?;
        let http2 = self.rate(USUAL);
        self.stop(vec![download])?;
        let client = &self.setup.client;
        let received = &self.received;
        let seconds = self.seconds + 1;
        let http3 = thread::scope(|scope| {
            let download = scope.spawn(|| http3::request(client, http3::ENDLESS, seconds, received));
            let rate = self.rate(USUAL);
            download.join().map_err(|_| anyhow!("the client has panicked"))?.map(|_| rate)
        })?;
        print_line(&format!("Mbit/s on the line of the visitor: HTTP/2 {http2:.0}, HTTP/3 {http3:.0}"));
        Ok(Check::at_least("download with HTTP/3, compared with HTTP/2", round(http3 / http2), RATIO_MIN))
    }
}
