//! The first sign-in of a connector whose secret has an imported hash.

use std::time::Duration;

use pangolin_core::{
    Actor, Body, Cause, Fence,
    access::principal,
    model::{Batch, Key, Secret, SiteSpec},
    values::BoxError,
};
use pangolin_identity::password::{self, Caller};
use pangolin_raft::Proposal;

use crate::node::NodeContext;

/// Time limit until this node has applied the new digest.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Replaces the imported hash of a site with the digest of this secret, if they match. So only one sign-in is slow.
pub(super) async fn accept(ctx: &NodeContext, connector_id: &str, secret: &str) -> Result<(), BoxError> {
    let state = ctx.cluster.state();
    let Some(id) = state.site_of_connector(connector_id).map(|site| site.id) else { return Ok(()) };
    let site = state.site_spec(id).filter(|site| site.enabled && site.connector_secret.is_none());
    let Some((site, Secret(hash))) = site.and_then(|site| Some((site, site.imported_secret.as_ref()?)))
    else {
        return Ok(());
    };
    if !password::check(Caller::Connectors, secret, Some(hash)).await? {
        return Ok(());
    }
    let connector_secret = Some(Secret(principal::digest(secret)));
    let mut batch = Batch::default();
    batch.put(
        &state,
        Key::Site(id),
        &SiteSpec { connector_secret, imported_secret: None, ..site.clone() }.into(),
    );
    let proposal = Proposal {
        request: None,
        cause: Cause::new(Actor::Connector(id), "it signed in with its imported secret".to_owned()),
        fence: Fence::None,
        body: Body::Batch(Box::new(batch)),
    };
    // The batch is refused if the site has changed since. The caller then checks the secret against the new state.
    let committed = ctx.cluster.propose(proposal).await?;
    ctx.cluster.wait_applied(committed.revision, APPLY_TIMEOUT).await.map_err(BoxError::from)
}
