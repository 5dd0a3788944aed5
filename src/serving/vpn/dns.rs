//! The DNS server for devices. It sees all names that people look up, so it logs nothing.

use std::{io, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use pangolin_core::{model::access::profile_id, plan::vpn::gateway_answer};
use pangolin_dns::{DeviceQuery, Resolvers, Transport};
use pangolin_host::{
    connections::ConnectionLimiter,
    refusals::{Limit, LimitRefusal},
};
use pangolin_tunnel::{
    TunnelStream,
    gateway::{Device, DeviceDatagrams, FlowKind, NewFlow, admit_with_reserve},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::VpnTask;
use crate::node::VisitorContext;

/// Most queries that wait for a resolver, and most of one device. Each needs a socket.
const FORWARDED_MAX: usize = 2048;
const DEVICE_FORWARDED_MAX: usize = 512;
/// A UDP flow ends after this time without a query. Most have only one or two.
const UDP_IDLE: Duration = Duration::from_millis(500);
/// Longest time for one exchange over TCP, including the wait for the query.
const TCP_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct DeviceDns {
    ctx: VisitorContext,
    index: usize,
    stopping: CancellationToken,
    resolvers: Resolvers,
    forwarded: Arc<ConnectionLimiter>,
}

impl DeviceDns {
    pub(super) fn new(task: &VpnTask, index: usize) -> Self {
        Self {
            ctx: task.ctx.clone(),
            index,
            stopping: task.stopping.clone(),
            resolvers: Resolvers::new(task.config.dns_resolvers.clone()),
            forwarded: ConnectionLimiter::new(FORWARDED_MAX, DEVICE_FORWARDED_MAX),
        }
    }

    pub(super) async fn serve(&self, NewFlow { device, kind, .. }: NewFlow) {
        match kind {
            FlowKind::Udp(datagrams) => self.serve_udp(&device, &datagrams).await,
            FlowKind::Tcp(connection) => {
                let Some((mut stream, _handle)) = connection.accept() else { return };
                while let Ok(Ok(())) = timeout(TCP_TIMEOUT, self.exchange_tcp(&device, &mut stream)).await {}
            }
        }
    }

    async fn serve_udp(&self, device: &Device, datagrams: &DeviceDatagrams) {
        let mut open = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(()) = open.next() => {}
                query = datagrams.next() => {
                    let Ok(query) = query else { return };
                    open.push(async move {
                        self.reply(device, &query, Transport::Udp).await.iter().for_each(|reply| datagrams.send(reply));
                    });
                }
                () = sleep(UDP_IDLE), if open.is_empty() => return,
            }
        }
    }

    async fn exchange_tcp(&self, device: &Device, stream: &mut TunnelStream) -> io::Result<()> {
        let mut buffer = [0; DeviceQuery::LENGTH_MAX];
        let query =
            buffer.get_mut(..usize::from(stream.read_u16().await?)).ok_or(io::ErrorKind::InvalidData)?;
        stream.read_exact(query).await?;
        let reply = self.reply(device, query, Transport::Tcp).await.ok_or(io::ErrorKind::InvalidData)?;
        let length = u16::try_from(reply.len()).map_err(io::Error::other)?;
        stream.write_all(&[&length.to_be_bytes(), &reply[..]].concat()).await
    }

    /// Returns `None` for an invalid query, and above the limits.
    async fn reply(&self, device: &Device, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let query = DeviceQuery::read(query).filter(|_| device.admit_query())?;
        let private = {
            let state = self.ctx.cluster.effective_state();
            let profile = state.vpn().profiles.get(&profile_id(device.key))?;
            let responds = |node| {
                !if node == self.ctx.node {
                    self.stopping.is_cancelled()
                } else {
                    self.ctx.peers.is_suspect(node)
                }
            };
            query.host().and_then(|name| gateway_answer(&state, self.index, responds, profile, &name))
        };
        if private.is_some() && query.is_for_address() {
            return query.reply(private);
        }
        let Some(_permit) =
            admit_with_reserve(&self.forwarded, device.address, FORWARDED_MAX, DEVICE_FORWARDED_MAX)
        else {
            LimitRefusal::at(Limit::VpnQueries).client(device.address).record();
            return None;
        };
        query.forward(&self.resolvers, transport, private).await
    }
}
