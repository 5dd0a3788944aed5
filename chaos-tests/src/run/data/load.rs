//! Writers that use the agents' ports, probes that write directly to each server, and visitors of the published page.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow};
use pangolin_core::model::database::Kind;
use pangolin_storage::supervised::{LocalServerError, LocalValkey};
use parking_lot::Mutex;
use tokio::{
    task::spawn_local,
    time::{sleep, timeout},
};
use tokio_postgres::NoTls;
use tokio_util::task::AbortOnDropHandle;

use super::{
    checks::DirectWrite,
    host::{DatabaseHost, VALKEY_PORT},
};
use crate::{
    load::{Worker, visitors},
    prober,
    testbed::bed::{TestBed, VISITORS_HOST},
};

/// The agents' ports that lead to the primaries.
const POSTGRES_PRIMARY_PORT: u16 = 7432;
const VALKEY_PRIMARY_PORT: u16 = 7479;
/// Number of writers to Postgres, and the pause of each: 25 commits a second in total.
const WRITERS: usize = 4;
const WRITE_PAUSE: Duration = Duration::from_millis(160);
/// Longer than every allowed interruption, so that the agents must close connections to a former primary.
const WRITE_TIMEOUT: Duration = Duration::from_secs(25);
const PROBE_PAUSE: Duration = Duration::from_millis(100);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const VISIT_PAUSE: Duration = Duration::from_millis(500);
/// Returns the timeline of a primary.
pub(super) const TIMELINE: &str = "substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)";
/// Writes a key, and returns the replication ID, which changes with each promotion.
const VALKEY_PROBE: &str = "redis.call('SET', 'probe', '1') \
    return string.match(redis.call('INFO', 'replication'), 'master_replid:(%x+)')";

/// A request for the published page.
#[derive(Clone, Debug)]
pub(super) struct Visit {
    pub(super) node: usize,
    pub(super) sent: Instant,
    pub(super) problem: Option<String>,
}

/// The results for one database.
#[derive(Debug, Default)]
pub(super) struct Writes {
    /// The numbers that were acknowledged, with the time of the response, in this order.
    pub(super) acknowledged: Vec<(Instant, u64)>,
    /// The successful writes of the probes.
    pub(super) direct: Vec<DirectWrite>,
    /// The latest error of a writer.
    pub(super) last_error: String,
}

/// The results of the load.
#[derive(Debug, Default)]
pub(super) struct Results {
    /// The highest number that was sent.
    pub(super) last_number: u64,
    pub(super) visits: Vec<Visit>,
    postgres: Writes,
    valkey: Writes,
}

impl Results {
    pub(super) fn of(&mut self, kind: Kind) -> &mut Writes {
        match kind {
            Kind::Postgres => &mut self.postgres,
            Kind::Valkey => &mut self.valkey,
        }
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

pub(super) type SharedResults = Arc<Mutex<Results>>;

/// Starts the load. Dropping the workers ends it.
pub(super) fn start(bed: &TestBed, hosts: &[DatabaseHost], results: &SharedResults) -> Result<Vec<Worker>> {
    let mut workers = Vec::new();
    for host in hosts {
        let writers = (0..WRITERS).filter(|writer| writer % hosts.len() == host.position).count();
        let own = host.clone();
        let results = Arc::clone(results);
        workers.push(Worker::start(&host.name, Some(&host.network), move |stop| async move {
            for kind in std::iter::repeat_n(Kind::Postgres, writers).chain([Kind::Valkey]) {
                spawn_local(write(kind, own.installation.password.clone(), Arc::clone(&results)));
            }
            for kind in Kind::ALL {
                spawn_local(probe(kind, own.clone(), Arc::clone(&results)));
            }
            stop.cancelled().await;
        })?);
    }
    let https = bed.https.clone();
    let page = bed.site.host.clone();
    let results = Arc::clone(results);
    let members = bed.registry.members();
    workers.push(Worker::start("visitors", Some(&bed.network(VISITORS_HOST)?), move |stop| async move {
        while stop.run_until_cancelled(sleep(VISIT_PAUSE)).await.is_some() {
            for (node, _, entry) in &members {
                let node = *node;
                let address = entry.https;
                let https = https.clone();
                let page = page.clone();
                let results = Arc::clone(&results);
                spawn_local(async move {
                    let probe = prober::probe(&https, address, &page).await;
                    results.lock().visits.push(Visit { node, sent: probe.sent, problem: probe.result.err() });
                });
            }
        }
    })?);
    Ok(workers)
}

/// Writes numbers through the port of this host. Each number is sent once.
async fn write(kind: Kind, password: String, results: SharedResults) {
    loop {
        let ended = match kind {
            Kind::Postgres => write_rows(&password, &results).await,
            Kind::Valkey => write_members(&password, &results).await,
        };
        if let Err(error) = ended {
            results.lock().of(kind).last_error = format!("{error:#}");
        }
        sleep(WRITE_PAUSE).await;
    }
}

async fn write_rows(password: &str, results: &SharedResults) -> Result<()> {
    let mut config = tokio_postgres::Config::new();
    config.host("127.0.0.1").port(POSTGRES_PRIMARY_PORT).user("writer").password(password).dbname("postgres");
    let (client, connection) = timeout(WRITE_TIMEOUT, config.connect(NoTls)).await??;
    let _connection = AbortOnDropHandle::new(spawn_local(connection));
    loop {
        let number = results.lock().next_number();
        timeout(WRITE_TIMEOUT, client.batch_execute(&format!("INSERT INTO numbers VALUES ({number})")))
            .await??;
        results.lock().postgres.acknowledged.push((Instant::now(), number));
        sleep(WRITE_PAUSE).await;
    }
}

async fn write_members(password: &str, results: &SharedResults) -> Result<()> {
    let valkey = within(WRITE_TIMEOUT, LocalValkey::connect(VALKEY_PRIMARY_PORT, Some(password))).await?;
    loop {
        let number = results.lock().next_number();
        within(WRITE_TIMEOUT, valkey.command(&["SADD", "numbers", &number.to_string()])).await?;
        results.lock().valkey.acknowledged.push((Instant::now(), number));
        sleep(WRITE_PAUSE * 2).await;
    }
}

/// Tries to write to the server of this host, whatever its role is.
async fn probe(kind: Kind, host: DatabaseHost, results: SharedResults) {
    let record = |began: Instant, history: Option<&String>| {
        let history = history.cloned().unwrap_or_default();
        let write = DirectWrite { host: host.position, history, began, ended: Instant::now() };
        results.lock().of(kind).direct.push(write);
    };
    loop {
        // Errors are normal: the server can be stopped at any time.
        let _ = match kind {
            Kind::Postgres => probe_postgres(&host, &record).await,
            Kind::Valkey => probe_valkey(&host, &record).await,
        };
        sleep(PROBE_PAUSE).await;
    }
}

async fn probe_postgres(host: &DatabaseHost, record: &impl Fn(Instant, Option<&String>)) -> Result<()> {
    let postgres = within(PROBE_TIMEOUT, host.postgres()).await?;
    // A standby would log each refusal.
    within(PROBE_TIMEOUT, postgres.query("SET log_min_messages = fatal")).await?;
    let insert = format!("INSERT INTO public.probe DEFAULT VALUES RETURNING {TIMELINE}");
    loop {
        let began = Instant::now();
        match within(PROBE_TIMEOUT, postgres.query(&insert)).await {
            Ok(rows) => record(began, rows.iter().flatten().next()),
            Err(error) if error.to_string().contains("read-only") => {}
            Err(error) => return Err(error),
        }
        sleep(PROBE_PAUSE).await;
    }
}

async fn probe_valkey(host: &DatabaseHost, record: &impl Fn(Instant, Option<&String>)) -> Result<()> {
    let password = Some(host.installation.password.as_str());
    let valkey = within(PROBE_TIMEOUT, LocalValkey::connect(VALKEY_PORT, password)).await?;
    loop {
        let began = Instant::now();
        match within(PROBE_TIMEOUT, valkey.command(&["EVAL", VALKEY_PROBE, "0"])).await {
            Ok(texts) => record(began, texts.first()),
            Err(error) if error.to_string().contains("read only") => {}
            Err(error) => return Err(error),
        }
        sleep(PROBE_PAUSE).await;
    }
}

/// Waits for a request to a server, at most for `limit`.
async fn within<T>(limit: Duration, request: impl Future<Output = Result<T, LocalServerError>>) -> Result<T> {
    timeout(limit, request).await?.map_err(|error| anyhow!("{error}"))
}

/// Sends a statement, or a command with spaces between its words, directly to a server. Returns all values.
pub(super) async fn ask(kind: Kind, host: &DatabaseHost, request: &str) -> Result<Vec<String>> {
    if kind == Kind::Postgres {
        let asking = async { host.postgres().await?.query(request).await };
        return Ok(within(WRITE_TIMEOUT, asking).await?.concat());
    }
    let password = host.installation.password.clone();
    let request = request.to_owned();
    let thread = host.network.spawn("valkey client", move || {
        let words: Vec<&str> = request.split(' ').collect();
        let asking =
            async { LocalValkey::connect(VALKEY_PORT, Some(&password)).await?.command(&words).await };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(within(WRITE_TIMEOUT, asking))
    })?;
    visitors::join(thread).await
}
