//! Share links: opening one signs a browser in.

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use pangolin_core::{
    Actor, Body, Cause, ClusterState, Fence, RequestId, ResourceId,
    access::Pass,
    model::access::{AccessChange, AccessKey, AccessKeyKind, read_access_key},
    values::ClientId,
};
use pangolin_edge::{PageReader, Visit, Visitor};
use pangolin_languages::tr;
use pangolin_raft::Proposal;
use tracing::info;

use super::{
    NodeGate,
    response::{html, message, other_site, refused},
    visited,
};
use crate::{APPLY_TIMEOUT, clock, form::is_same_origin, templates::visitor::Message};

/// Returns the ID and the key of a link, if its text is correct and it has not expired.
fn find(state: &ClusterState, resource: ResourceId, text: &str) -> Option<(String, AccessKey)> {
    let (id, secret) = read_access_key(text)?;
    let (id, key) = state.accesses().keys.get_key_value(id).filter(|(_, key)| key.resource == resource)?;
    let is_same = aws_lc_rs::constant_time::verify_slices_are_equal(&key.secret.0, &secret.0).is_ok();
    let is_valid = key.until.is_none_or(|until| until > clock::now());
    (key.kind == AccessKeyKind::Link && is_same && is_valid).then(|| (id.clone(), key.clone()))
}

/// Checks a link that was opened in this browser.
pub(super) fn opened(state: &ClusterState, resource: ResourceId, id: &str) -> Pass {
    let link = state
        .accesses()
        .keys
        .get(id)
        .filter(|key| key.resource == resource && key.kind == AccessKeyKind::Link);
    link.map_or(Pass::Unknown, |key| Pass::Known { until: key.until, has_uses: true })
}

impl NodeGate {
    /// Opens a link, `ID.SECRET`. Links whose uses are counted have a button, because chat programs and mail servers open
    /// every link to show a preview.
    pub(super) async fn open_link(
        &self,
        visitor: &Visitor<'_>,
        former: Option<Visit>,
        request: &Request<Bytes>,
        text: &str,
    ) -> Response<String> {
        let found = self.cluster.find(|state| find(state, visitor.resource, text)).await;
        let Some((id, key)) = found else {
            let text = tr!("It was revoked, has expired, or is incomplete. Ask for a new one.");
            return message(visitor, StatusCode::NOT_FOUND, tr!("This link is not valid"), text);
        };
        let visit = Visit::Link(id.clone());
        if key.uses_left.is_none() || former.as_ref() == Some(&visit) {
            return self.enter(visitor, request, &visit, key.until, "/");
        }
        if key.uses_left == Some(0) {
            return used_up(visitor);
        }
        if *request.method() != Method::POST {
            let state = self.cluster.effective_state();
            let application = visited(&state, visitor, PageReader::Authorised);
            let title = tr!("Open {name}", name = application.name());
            let text = tr!(
                "This link works only a limited number of times. After you open it, it works in this browser until it expires."
            );
            let button = Some(tr!("Open"));
            let request_id = visitor.request_id;
            return html(
                StatusCode::OK,
                Message { title: &title, application, text, button, request_id, ..Message::default() }.page(),
            );
        }
        if !is_same_origin(visitor.authority, request.headers()) {
            return other_site(visitor);
        }
        match self.use_link(&id).await {
            Ok(true) => self.enter(visitor, request, &visit, key.until, "/"),
            Ok(false) => used_up(visitor),
            Err(reason) => {
                info!(
                    request = visitor.request_id,
                    link = id,
                    reason,
                    "failed to record the use of a share link"
                );
                refused(visitor, StatusCode::SERVICE_UNAVAILABLE)
            }
        }
    }

    /// Consumes one use. False if there is none left.
    async fn use_link(&self, id: &str) -> Result<bool, String> {
        let body = Body::Access(Box::new(AccessChange::LinkUsed(id.to_owned())));
        let cause = Cause::new(Actor::Node(self.cluster.status().node), "a visitor opened a share link");
        let request = Some(RequestId { client: ClientId(uuid::Uuid::new_v4().into_bytes()), serial: 0 });
        let proposal = Proposal { request, cause, fence: Fence::None, body };
        let committed = self.cluster.propose(proposal).await.map_err(|error| error.to_string())?;
        // Then this node counts right for the next visitor. The use is recorded in any case.
        let _ = self.cluster.wait_applied(committed.revision, APPLY_TIMEOUT).await;
        Ok(committed.outcome.into_result().is_ok())
    }
}

fn used_up(visitor: &Visitor<'_>) -> Response<String> {
    let text = tr!("It was opened as often as possible. Ask for a new one.");
    message(visitor, StatusCode::FORBIDDEN, tr!("This link was already used"), text)
}
