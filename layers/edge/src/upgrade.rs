//! Upgraded connections, such as WebSockets: copies bytes in both directions until both sides or the access end.

use std::sync::Arc;

use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use pangolin_host::stream::{ByteStream as _, CarryLimits, End, KernelStream, TLS_BUFFER_MAX, carry};
use pangolin_http::{BoundConnection, ChannelBinding};

use crate::{
    access::open::OpenRequest,
    admission::ClientPermit,
    connection::ClientStream,
    context::EdgeContext,
    pool::Lease,
    ports::PrefixedStream,
    request_log::CountedStream,
    transport::{ClientTls, Transport},
};

/// Connects both sides after the upgrade. The client's permit and the target's connection stay in use until the end.
pub(crate) fn join(
    context: &Arc<EdgeContext>,
    client: OnUpgrade,
    lease: Lease,
    open: Arc<OpenRequest>,
    permit: Arc<ClientPermit>,
) {
    permit.begin_session();
    let close = context.close.clone();
    let stalls = Arc::clone(&context.stalls);
    // A silent WebSocket needs almost no memory, and can stay.
    let blocked = Some(context.limits.stream_timeout);
    let held = (permit, Arc::clone(&lease.upstream), lease.pool.begin());
    context.background.spawn(async move {
        let _held = held;
        let (client, Some(mut target)) = tokio::join!(client, lease.into_upgraded()) else { return };
        let Some(client) = client.ok().and_then(into_stream) else { return target.reset() };
        let mut client = CountedStream { inner: client, trace: &open.trace };
        let limits = CarryLimits { idle: None, blocked, stalls: Some(open.stall_account(&stalls)) };
        tokio::select! {
            carried = carry(&mut client, &mut target, limits) => match carried.end {
                End::Complete => {}
                end @ End::Stalled => open.trace.failed(&end.to_string()),
                end => tracing::debug!(%end, "an upgraded connection was reset"),
            },
            () = close.cancelled() => {}
            () = open.withdrawn() => {}
        }
    });
}

/// Returns an upgraded connection of the control host that carries much traffic. It reads in large pieces, and `prepare` sets
/// the options of its socket.
#[must_use]
pub fn bulk_connection(upgraded: Upgraded, prepare: fn(&mut KernelStream)) -> BoundConnection {
    let parts = match upgraded.downcast::<TokioIo<ClientStream<Box<ClientTls>>>>() {
        Ok(parts) => parts,
        Err(other) => return BoundConnection::unbound(TokioIo::new(other)),
    };
    let mut stream = parts.io.into_inner().upgraded();
    let (transport, session) = stream.io_mut().get_mut();
    let binding = ChannelBinding::of(session);
    session.set_buffer_limit(Some(TLS_BUFFER_MAX));
    transport.read_ahead();
    if let Transport::Tcp(tcp) = transport.inner_mut() {
        prepare(tcp);
    }
    BoundConnection { io: Box::new(PrefixedStream::new(parts.read_buf.to_vec().into(), stream)), binding }
}

/// Returns the stream of the client. Only HTTP/1.1 over TLS has upgrades.
fn into_stream(upgraded: Upgraded) -> Option<PrefixedStream<ClientStream<Box<ClientTls>>>> {
    let parts = upgraded.downcast::<TokioIo<ClientStream<Box<ClientTls>>>>().ok()?;
    // A copy, because the original keeps the whole buffer of the connection.
    Some(PrefixedStream::new(parts.read_buf.to_vec().into(), parts.io.into_inner().upgraded()))
}
