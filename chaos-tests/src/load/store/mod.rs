//! An application that stores values, and visitors who write them through the nodes.
//!
//! The `application` and the `writer`s record their steps in one history, which [`last_write`](crate::invariants::last_write)
//! checks. They share one thread, and a writer pauses before each request. So a busy machine can't delay only the application: it
//! has executed each request that it has received in full before the next one is sent.

mod application;
mod connection;
mod writer;

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use anyhow::Result;
use tokio::task::spawn_local;

use self::{connection::Protocol, writer::Writer};
use super::Worker;
use crate::{
    cluster::Cluster,
    host::Network,
    https::Https,
    rng::SeededRng,
    site::{Owner, Site},
    testbed::{
        bed::{SITE_HOST, TestBed, VISITORS_HOST},
        recorder::Recorder,
    },
};

/// Average time limit of a patient writer. It is longer than a node waits for a site or for a response.
const PATIENT: Duration = Duration::from_secs(600);
/// Average time limit of an impatient writer. It is shorter than the shortest outage.
const IMPATIENT: Duration = Duration::from_secs(2);

/// The hosts and the writers of a [`Store`].
#[derive(Debug)]
pub struct StoreOptions<'a> {
    /// The site that publishes the application.
    pub site: &'a Site,
    /// The host of the site's connector.
    pub site_host: &'a Network,
    /// The host of the writers.
    pub visitor_host: &'a Network,
    /// The HTTPS addresses of the nodes. A patient writer starts at each one.
    pub nodes: Vec<SocketAddr>,
    /// Whether each node also has a writer that gives up after a few seconds, and then writes its next value.
    pub has_impatient_writers: bool,
    /// Seed of the requests.
    pub seed: u64,
}

/// A running application with its writers.
#[derive(Debug)]
pub struct Store {
    worker: Worker,
    confirmations: Vec<Arc<AtomicUsize>>,
}

/// What the writers of a store share.
#[derive(Clone)]
struct Destination {
    https: Https,
    host: String,
    nodes: Vec<SocketAddr>,
}

impl Store {
    /// Publishes the application, and starts it with its writers.
    ///
    /// # Errors
    /// The API returns an error, or the thread can't be started.
    pub async fn start(cluster: &Cluster, options: StoreOptions<'_>, recorder: &Recorder) -> Result<Self> {
        let listener = options.site_host.within(|| Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?))?;
        listener.set_nonblocking(true)?;
        let site = options.site.id;
        let label = format!("store-{site}");
        let host = Owner::of_zone(cluster).publish(cluster, site, &label, listener.local_addr()?).await?;
        let destination = Destination { https: cluster.https_client().await?, host, nodes: options.nodes };

        let mut rng = SeededRng::new(options.seed);
        let mut writers = Vec::new();
        let patiences: &[Duration] =
            if options.has_impatient_writers { &[PATIENT, IMPATIENT] } else { &[PATIENT] };
        for patience in patiences {
            for node in 0..destination.nodes.len() {
                let number = writers.len();
                writers.push(Writer {
                    destination: destination.clone(),
                    path: format!("/{label}/{number}"),
                    protocol: if rng.random_bool(0.5) { Protocol::Http1 } else { Protocol::Http2 },
                    patience: *patience,
                    first_node: node,
                    rng: SeededRng::new(rng.number()),
                    recorder: recorder.clone(),
                    confirmations: Arc::default(),
                });
            }
        }
        let confirmations = writers.iter().map(|writer| Arc::clone(&writer.confirmations)).collect();
        let recorder = recorder.clone();
        let worker = Worker::start("store", Some(options.visitor_host), move |stop| async move {
            spawn_local(application::serve(listener, recorder));
            for writer in writers {
                spawn_local(writer.run());
            }
            stop.cancelled().await;
        })?;
        Ok(Self { worker, confirmations })
    }

    /// Returns the number of confirmed writes of each writer.
    #[must_use]
    pub fn confirmations(&self) -> Vec<usize> {
        self.confirmations.iter().map(|count| count.load(Ordering::Relaxed)).collect()
    }

    /// Stops the application and the writers. Open requests have no outcome.
    ///
    /// # Errors
    /// The thread has panicked.
    pub fn stop(self) -> Result<()> {
        self.worker.stop()
    }
}

/// Starts a store in a test bed. Its writers are patient, because the faults there also stop nodes and cut visitors off. A node
/// then receives a request only after an impatient writer has left, and can't know that.
///
/// # Errors
/// The store can't be started.
pub async fn start_in(bed: &TestBed, seed: u64) -> Result<Store> {
    let options = StoreOptions {
        site: &bed.site,
        site_host: &bed.network(SITE_HOST)?,
        visitor_host: &bed.network(VISITORS_HOST)?,
        nodes: bed.cluster.nodes.iter().map(|node| node.https()).collect(),
        has_impatient_writers: false,
        seed,
    };
    Store::start(&bed.cluster, options, &bed.recorder).await
}
