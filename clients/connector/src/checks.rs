//! Runs the health checks of the site's targets.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use pangolin_core::values::BoxError;
use pangolin_tunnel::{
    checks::{BoxConnection, CheckUrl, Checker, Dial, Healths},
    control::messages::Check,
};
use tokio::sync::watch;

use crate::{
    desired::DesiredState,
    dial::{Tls, tcp},
    now,
};

/// Runs the configured checks and writes their results to `healths`.
pub(crate) async fn run(desired: watch::Receiver<DesiredState>, healths: watch::Sender<Healths>, tls: Tls) {
    let agent = concat!("pangolin-connector/", env!("CARGO_PKG_VERSION"));
    let checker = Checker { dial: SiteDial(tls), clock: now, agent };
    let checks: fn(&DesiredState) -> &BTreeMap<u64, Check> = |desired| &desired.checks;
    checker.run(desired, checks, healths).await;
}

/// Connects to targets from the site's network.
#[derive(Clone)]
struct SiteDial(Tls);

impl Dial for SiteDial {
    fn dial<'a>(
        &'a self,
        check: &'a Check,
        url: &'a CheckUrl,
    ) -> BoxFuture<'a, Result<BoxConnection, BoxError>> {
        Box::pin(async move {
            let stream = tcp(&url.host, url.port).await?;
            if !url.tls {
                return Ok(Box::new(stream) as BoxConnection);
            }
            self.0.unverified(stream, url.server_name(check)).await.map_err(BoxError::from)
        })
    }
}
