//! Reports why a connector could not reach a target.
//!
//! A connector accepts a connection from a node before it has reached the target, and resets it if that fails. The node
//! can then connect to [`REASON_PORT`] of the site and send the tunnel port of the target (two bytes). The connector
//! responds with the reason as text, or with an empty text if there is none, and closes the connection. Newt does not
//! listen on this port.

use std::{
    collections::BTreeMap,
    io,
    time::{Duration, Instant},
};

use pangolin_core::values::url_host;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// TCP port on a site's tunnel address for the reasons.
pub const REASON_PORT: u16 = 7422;

/// How long a reason is stored. Nodes request it immediately.
const LIFETIME: Duration = Duration::from_secs(10);
/// Maximum length of a reason, in bytes.
const REASON_MAX: usize = 512;

/// The latest failures of a connector, by tunnel port.
#[derive(Debug, Default)]
pub struct Reasons(Mutex<BTreeMap<u16, (Instant, String)>>);

impl Reasons {
    /// Stores why the target of a tunnel port was not reached.
    pub fn keep(&self, port: u16, reason: String) {
        let now = Instant::now();
        let mut reasons = self.0.lock();
        reasons.retain(|_, (at, _)| now.saturating_duration_since(*at) < LIFETIME);
        reasons.insert(port, (now, reason));
    }

    /// Deletes the reason after the target was reached again.
    pub fn forget(&self, port: u16) {
        self.0.lock().remove(&port);
    }

    fn get(&self, port: u16) -> Option<String> {
        let reasons = self.0.lock();
        reasons.get(&port).filter(|(at, _)| at.elapsed() < LIFETIME).map(|(_, reason)| reason.clone())
    }

    /// Responds to a node that has connected to [`REASON_PORT`].
    ///
    /// # Errors
    /// The connection failed, or the node sent no port.
    pub async fn answer(&self, stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<()> {
        let port = stream.read_u16().await?;
        stream.write_all(self.get(port).unwrap_or_default().as_bytes()).await?;
        stream.shutdown().await
    }
}

/// Requests the reason for a tunnel port over a connection to [`REASON_PORT`]; none if the connector does not know it.
pub async fn ask(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), port: u16) -> Option<String> {
    let mut bytes = Vec::new();
    stream.write_u16(port).await.ok()?;
    stream.flush().await.ok()?;
    stream.take(REASON_MAX as u64).read_to_end(&mut bytes).await.ok()?;
    let text: String = String::from_utf8_lossy(&bytes).chars().filter(|c| !c.is_control()).collect();
    (!text.is_empty()).then_some(text)
}

/// Describes why `host:port` was not reached.
#[must_use]
pub fn describe(host: &str, port: u16, error: &io::Error) -> String {
    let at = format!("{}:{port}", url_host(host));
    match error.kind() {
        io::ErrorKind::ConnectionRefused => format!("connection refused by {at}"),
        io::ErrorKind::TimedOut => format!("no answer from {at}"),
        io::ErrorKind::HostUnreachable | io::ErrorKind::NetworkUnreachable => format!("no route to {at}"),
        _ => format!("cannot connect to {at}: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio::io::duplex;

    use super::*;

    #[test]
    fn failures_are_described_with_the_address() {
        for (host, kind, text) in [
            ("127.0.0.1", io::ErrorKind::ConnectionRefused, "connection refused by 127.0.0.1:80"),
            ("::1", io::ErrorKind::ConnectionRefused, "connection refused by [::1]:80"),
            ("nas.lan", io::ErrorKind::TimedOut, "no answer from nas.lan:80"),
            ("nas.lan", io::ErrorKind::HostUnreachable, "no route to nas.lan:80"),
            ("nas.lan", io::ErrorKind::NotFound, "cannot connect to nas.lan:80: entity not found"),
        ] {
            assert_eq!(describe(host, 80, &kind.into()), text);
        }
    }

    #[tokio::test]
    async fn a_node_gets_the_reason_for_the_requested_port() {
        let reasons = Reasons::default();
        reasons.keep(40_000, "connection refused by 127.0.0.1:80".to_owned());
        for (port, expected) in [(40_000, Some("connection refused by 127.0.0.1:80")), (40_001, None)] {
            let (mut node, mut connector) = duplex(64);
            let (asked, answered) = tokio::join!(ask(&mut node, port), reasons.answer(&mut connector));
            answered.expect("answered");
            assert_eq!(asked.as_deref(), expected);
        }
    }

    proptest! {
        #[test]
        fn control_characters_are_removed_from_reasons(bytes in prop::collection::vec(any::<u8>(), 0..2000)) {
            let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
            let asked = runtime.block_on(async {
                let (mut node, mut connector) = duplex(4096);
                connector.write_all(&bytes).await.expect("written");
                connector.shutdown().await.expect("shut down");
                ask(&mut node, 1).await
            });
            if let Some(text) = asked {
                prop_assert!(!text.is_empty() && !text.contains(char::is_control) && text.len() <= 3 * REASON_MAX);
            }
        }
    }
}
