//! Keystrokes at a TCP port while downloads fill the line of the site.

use std::{
    sync::atomic::Ordering::Relaxed,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow};

use super::{
    echoes::{Echoes, Protocol},
    load::{self, Direction},
    services::bulk_address,
    transfers::{Counter, Transfer},
};
use crate::{edge::client::Client, sample::Sample};

/// One session of SSH, in which a key needs 36 bytes.
const TYPING: Echoes =
    Echoes { protocol: Protocol::Tcp, clients: 1, size: 36, pause: Some(Duration::from_millis(20)) };
const DOWNLOADS: usize = 4;
/// Time in which the downloads fill the buffers.
const WARM_UP: Duration = Duration::from_secs(2);

/// The source of the downloads.
#[derive(Clone, Copy, Debug)]
pub(super) enum Downloads {
    Http,
    Port,
}

/// Results of a run.
pub(super) struct Typed {
    pub(super) echoes: Sample,
    /// Rate of all downloads together, including their start.
    pub(super) mbit: f64,
}

/// Types for `span`.
///
/// # Errors
/// The session or a download fails.
pub(super) fn measure(client: &Client, downloads: Downloads, span: Duration) -> Result<Typed> {
    thread::scope(|scope| {
        let typing = scope.spawn(|| {
            thread::sleep(WARM_UP);
            TYPING.send(client, span)
        });
        let began = Instant::now();
        let bytes = download(client, downloads, WARM_UP + span)?;
        let mbit = bytes as f64 * 8e-6 / began.elapsed().as_secs_f64();
        Ok(Typed { echoes: typing.join().map_err(|_| anyhow!("the client has panicked"))??, mbit })
    })
}

/// Downloads for `span`, and returns the number of received bytes.
fn download(client: &Client, downloads: Downloads, span: Duration) -> Result<u64> {
    match downloads {
        Downloads::Http => {
            let received = Counter::default();
            let start = |_| Transfer::download(client, &received);
            let transfers: Vec<_> = (0..DOWNLOADS).map(start).collect::<Result<_>>()?;
            thread::sleep(span);
            transfers.into_iter().try_for_each(Transfer::stop)?;
            Ok(received.load(Relaxed))
        }
        Downloads::Port => {
            let port = bulk_address(client.proxy.ip());
            Ok(load::transfer(client.network()?, port, Direction::SiteToNode, DOWNLOADS, span, 0)?.0)
        }
    }
}
