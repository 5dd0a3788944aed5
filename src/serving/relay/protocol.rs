//! The beginning of a stream between two nodes that relays a connection: the sender names the target, and the receiver accepts
//! or refuses.
//!
//! A header and the reason of a refusal have their length in front, two bytes in network byte order.

use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use pangolin_core::{
    FeatureLevel, SiteId,
    values::{codec, feature},
};
use pangolin_edge::DialError;
use pangolin_peer::PeerStream;
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

/// How long the relaying node can take to respond, including its own connection attempt.
pub(super) const RELAY_TIMEOUT: Duration = Duration::from_millis(2500);
/// Largest header or refusal.
const HEADER_MAX: usize = 1024;
/// First byte of the response.
const ACCEPTED: u8 = 0;
const REFUSED: u8 = 1;
/// The relaying node has reached the site, but the target refuses the connection.
const TARGET_REFUSED: u8 = 2;

/// The target of a stream, for connections and for datagrams.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RelayHeader {
    pub(super) site: SiteId,
    pub(super) port: u16,
    /// Whether it carries a port or a WebSocket. It is sent from feature level 8 on.
    pub(super) is_session: bool,
    /// Whether a [report](pangolin_tunnel::reached) must follow the acceptance. It is sent from feature level 8 on.
    pub(super) needs_report: bool,
}

impl RelayHeader {
    pub(super) fn new(site: SiteId, port: u16) -> Self {
        Self { site, port, is_session: false, needs_report: false }
    }
}

/// The response of the relaying node.
pub(super) enum RelayResponse {
    Accepted,
    Refused(String),
    TargetRefused(String),
}

pub(super) async fn write_header(
    stream: &mut PeerStream,
    header: &RelayHeader,
    level: FeatureLevel,
) -> anyhow::Result<()> {
    let bytes = if level >= feature::EIGHTH {
        codec::encode(header)?
    } else {
        codec::encode(&(header.site, header.port))?
    };
    let length = u16::try_from(bytes.len())?;
    let mut frame = length.to_be_bytes().to_vec();
    frame.extend(bytes);
    stream.write_all(&frame).await?;
    Ok(stream.flush().await?)
}

pub(super) async fn read_header(stream: &mut PeerStream) -> anyhow::Result<RelayHeader> {
    let frame = timeout(RELAY_TIMEOUT, read_frame(stream)).await.context("received no header")??;
    Ok(codec::decode_grown(&frame, HEADER_MAX)?)
}

async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> anyhow::Result<Vec<u8>> {
    let length = usize::from(stream.read_u16().await?);
    if length > HEADER_MAX {
        bail!("{length} bytes of header; {HEADER_MAX} are allowed");
    }
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

pub(super) async fn read_response(stream: &mut (impl AsyncRead + Unpin)) -> anyhow::Result<RelayResponse> {
    let response = stream.read_u8().await?;
    if response == ACCEPTED {
        return Ok(RelayResponse::Accepted);
    }
    let reason = String::from_utf8_lossy(&read_frame(stream).await?).into_owned();
    Ok(if response == TARGET_REFUSED {
        RelayResponse::TargetRefused(reason)
    } else {
        RelayResponse::Refused(reason)
    })
}

pub(super) async fn accept(stream: &mut PeerStream) -> anyhow::Result<()> {
    stream.write_u8(ACCEPTED).await?;
    Ok(stream.flush().await?)
}

/// Sends the reason, and returns it as an error for the log.
pub(super) async fn refuse(stream: &mut PeerStream, error: &DialError) -> anyhow::Result<()> {
    let text: String = error.reason.chars().take(HEADER_MAX / 4).collect();
    let length = u16::try_from(text.len())?;
    let mut frame = vec![if error.by_target() { TARGET_REFUSED } else { REFUSED }];
    frame.extend(length.to_be_bytes());
    frame.extend(text.as_bytes());
    stream.write_all(&frame).await?;
    stream.shutdown().await?;
    Err(anyhow!(text))
}

/// See [`crate::fuzz`].
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(bytes: &[u8]) {
    use futures_util::FutureExt as _;

    // All bytes are available, so the functions never wait.
    for header in [&mut &*bytes, &mut &*[&(bytes.len() as u16).to_be_bytes(), bytes].concat()] {
        if let Some(Ok(frame)) = read_frame(header).now_or_never() {
            let _ = codec::decode_grown::<RelayHeader>(&frame, HEADER_MAX);
        }
    }
    let _ = read_response(&mut &*bytes).now_or_never();
}
