//! Flows in which the connector reports that it has reached the target (decision 0078).
//!
//! A connector accepts a flow before it connects to the target. A node that must not send anything before that connects to
//! [`REACHED_PORT`] instead, and begins with the tunnel port of the target (two bytes). The connector sends one byte when it has reached
//! the target, or resets the flow. The bytes of the application follow. Newt and connectors of 0.7 don't listen on this port.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// TCP port on a site's tunnel address for these flows.
pub const REACHED_PORT: u16 = 7425;

/// Reports that the target was reached.
///
/// # Errors
/// The flow has failed.
pub async fn report(stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
    stream.write_u8(0).await?;
    stream.flush().await
}

/// Waits for the report. The caller sets a timeout.
///
/// # Errors
/// The flow has ended without it.
pub async fn wait(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
    stream.read_u8().await.map(drop)
}
