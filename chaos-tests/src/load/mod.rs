//! The load in a test bed during the faults: clients that write and read, visitors, resolvers, an application that
//! stores values, and a monitor of the nodes. Each runs on its own thread in its own network, and records its results.

pub mod clients;
pub mod monitor;
pub mod problems;
pub mod rest;
pub mod store;
pub mod visitors;

use std::thread::JoinHandle;

use anyhow::{Context, Result};
use tokio_util::sync::CancellationToken;

use crate::host::Network;

/// A thread with its own runtime in a network namespace. It runs until it is stopped.
#[derive(Debug)]
pub struct Worker {
    stop: CancellationToken,
    thread: Option<JoinHandle<Result<()>>>,
}

impl Worker {
    /// Starts `work` in a network namespace; none = that of this process.
    ///
    /// # Errors
    /// The thread can't be started.
    pub fn start<F: Future<Output = ()>>(
        name: &str,
        network: Option<&Network>,
        work: impl FnOnce(CancellationToken) -> F + Send + 'static,
    ) -> Result<Self> {
        let stop = CancellationToken::new();
        let cancelled = stop.clone();
        let run = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            // Unfinished tasks end with the runtime.
            runtime.block_on(tokio::task::LocalSet::new().run_until(work(cancelled)));
            Ok(())
        };
        let thread = match network {
            Some(network) => network.spawn(name, run)?,
            None => std::thread::Builder::new().name(name.to_owned()).spawn(run)?,
        };
        Ok(Self { stop, thread: Some(thread) })
    }

    /// Stops the thread and waits for it.
    ///
    /// # Errors
    /// The thread has failed or panicked.
    pub fn stop(mut self) -> Result<()> {
        self.stop.cancel();
        let thread = self.thread.take().context("it was stopped already")?;
        thread.join().map_err(|_| anyhow::anyhow!("a thread of the load has panicked"))?
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.stop.cancel();
        if let Some(thread) = self.thread.take() {
            // The result is not needed any more.
            let _ = thread.join();
        }
    }
}
