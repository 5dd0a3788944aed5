//! Upgraded connections, such as WebSockets: copies bytes in both directions until one side or the access ends.

use std::sync::Arc;

use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use pangolin_host::connections::Permit;
use tokio::io::copy_bidirectional;

use crate::{
    access::open::OpenRequest, context::EdgeContext, early_response::ReadToEnd, pool::Lease,
    request_log::CountedStream,
};

/// Connects both sides after the upgrade. The client's permit and the target's connection stay in use until the end.
pub(crate) fn join(
    context: &Arc<EdgeContext>,
    (client, lease): (OnUpgrade, Lease),
    open: Arc<OpenRequest>,
    permit: Arc<Permit>,
) {
    let close = context.close.clone();
    let held = (permit, Arc::clone(&lease.upstream), lease.pool.begin());
    context.background.spawn(async move {
        let _held = held;
        let (Ok(client), Some(target)) = tokio::join!(client, lease.into_upgraded()) else { return };
        let mut client = CountedStream { inner: TokioIo::new(client), trace: &open.trace };
        let mut target = ReadToEnd::new(target);
        tokio::select! {
            result = copy_bidirectional(&mut client, &mut target) => {
                if let Err(error) = result {
                    tracing::debug!(%error, "upgraded connection broke");
                }
            }
            () = close.cancelled() => {}
            () = open.withdrawn() => {}
        }
    });
}
