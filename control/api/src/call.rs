//! An authenticated request, with the state that is used for its response.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderValue, Method};
use pangolin_core::{
    Actor, Cause, ClusterState, RequestId, Revision, Timestamp, access::principal::Principal, model::Key,
    values::ClientId,
};
use pangolin_raft::Cluster;
use pangolin_wire::{ApiWrite, ChangePreview, Code};
use uuid::Uuid;

use crate::{
    caller::{self, Caller, Credentials},
    deadlines::DeadlineOutcome,
    failure::ApiFailure,
    node_port::NodePort,
    routes::Forecasts,
    tags,
    view::View,
    write::{AppliedChange, Confirmed, SharedFindings, Turns, UnshownSecrets},
};

/// How long a node waits until it has applied a revision that the client has already seen or has just written.
pub(crate) const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Longest path in the journal, in characters. All routes are shorter.
const PATH_MAX: usize = 256;

/// How new the state must be for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// The current state of this node.
    Any,
    /// Like `Latest` if this node can reach the leader, otherwise like `Any`.
    LatestIfPossible,
    /// At least this revision.
    AtLeast(Revision),
    /// Contains all changes that were acknowledged before the request.
    Latest,
}

/// A request before authentication.
#[derive(Clone, Debug)]
pub(crate) struct ApiRequest {
    pub(crate) caller: Caller,
    pub(crate) authorization: Option<HeaderValue>,
    pub(crate) if_match: Option<HeaderValue>,
    /// The harms that the caller accepts.
    pub(crate) confirmed: Confirmed,
    /// What the caller has written about the change.
    pub(crate) message: pangolin_wire::ChangeMessage,
    pub(crate) freshness: Freshness,
    /// How long the response can wait until its revision is served.
    pub(crate) until_served: Option<Duration>,
    /// The revision of the first proposal of its handler that has succeeded.
    pub(crate) first_proposal: OnceLock<Revision>,
    /// The id from the header `Pangolin-Request-Id`, or a new one.
    pub(crate) uuid: Uuid,
    pub(crate) id: RequestId,
    pub(crate) method: Method,
    /// The client has sent the request below [`pangolin_wire::PANGOLIN_BASE_PATH`].
    pub(crate) is_pangolin: bool,
    /// The time in the prefix of the path, after which the change is reverted.
    pub(crate) revert_after: Option<Duration>,
    /// What the handler has done about this time.
    pub(crate) deadline: OnceLock<DeadlineOutcome>,
    /// The path has the prefix of a preview, so the request must change nothing.
    pub(crate) is_preview: bool,
    /// What its change would do.
    pub(crate) preview: OnceLock<ChangePreview>,
    /// The path of the route.
    pub(crate) path: String,
    /// The same with the prefix of a deadline, for the history and the journal.
    pub(crate) full_path: String,
    pub(crate) query: String,
    pub(crate) body: Bytes,
}

/// Shared by all handlers.
pub(crate) struct App {
    pub(crate) cluster: Cluster,
    pub(crate) node: Arc<dyn NodePort>,
    pub(crate) turns: Turns,
    pub(crate) unshown: UnshownSecrets,
    /// Held while a long batch is stored in parts. The state has room for only one.
    pub(crate) staging: tokio::sync::Mutex<()>,
    pub(crate) forecasts: Forecasts,
    pub(crate) mailed: crate::routes::member::Mailed,
    pub(crate) status_pages: crate::routes::status_page::StatusPages,
}

/// An authenticated request with a state that is new enough.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) app: Arc<App>,
    /// The caller, with the rights that count for this request: for a change, only those to administer.
    pub(crate) principal: Principal,
    /// For a read, the [effective state](Cluster::effective_state). A change needs the applied one.
    pub(crate) state: Arc<ClusterState>,
    pub(crate) request: Arc<ApiRequest>,
    /// Names and texts of the parameters in the path.
    pub(crate) parameters: Vec<(&'static str, String)>,
    /// The object in the path, if it has an `ETag`.
    pub(crate) object: Option<Key>,
    pub(crate) findings: SharedFindings,
}

impl Call {
    /// Authenticates the caller, and waits for the revision that the client requires.
    pub(crate) async fn authenticate(
        app: Arc<App>,
        request: Arc<ApiRequest>,
        path: &'static str,
        parameters: Vec<(&'static str, String)>,
    ) -> Result<Self, ApiFailure> {
        let credentials = &request.caller.credentials;
        let authorization = request.authorization.as_ref();
        match credentials {
            // Requests without a key must not wait.
            Credentials::Bearer => drop(caller::bearer_token(authorization)?),
            Credentials::Session(..) | Credentials::ConfirmedSession(..) | Credentials::Cookie(..) => {
                caller::check_contact(&app.cluster)?
            }
            Credentials::LocalOperator(_) => {}
        }
        if let Err(stale) = catch_up(&app.cluster, request.freshness).await {
            credentials.verify(authorization, &app.cluster.effective_state(), app.cluster.log_time())?;
            return Err(stale);
        }
        // Temporary rights end at their deadline, even if the revert is not committed yet.
        let mut state = app.cluster.effective_state();
        let principal = match credentials.verify(authorization, &state, app.cluster.log_time()) {
            // Another node might have created the key or the session a moment ago.
            Err(_) if app.cluster.catch_up(state.revision()).await => {
                state = app.cluster.effective_state();
                credentials.verify(authorization, &state, app.cluster.log_time())?
            }
            checked => checked?,
        };
        if !request.method.is_safe() && state.history().next_deadline().is_some() {
            state = app.cluster.state();
        }
        // A host must be able to leave its cluster without another node.
        let leaves = request.path.ends_with("/cluster/leave");
        if !request.method.is_safe() && !leaves && !app.node.accepts_changes() {
            return Err(ApiFailure::new(
                Code::Conflict,
                "this node is a witness: it votes, but accepts no changes",
            )
            .hint("Use a data node: run pangolinctl there, or add --endpoint https://HOST."));
        }
        let object = tags::object(path, &parameters);
        if object.is_none() && !request.method.is_safe() && !tags::is_manifest(path) {
            tags::condition(request.if_match.as_ref(), None, &state)?;
        }
        Ok(Self { app, principal, state, request, parameters, object, findings: SharedFindings::default() })
    }

    /// Returns a call with a new ID and the current state, for a handler that makes several independent changes. Such a
    /// handler must skip those that an earlier attempt has made.
    pub(crate) fn next_step(&self) -> Result<Self, ApiFailure> {
        self.check_again()?;
        let id = RequestId { client: ClientId(Uuid::new_v4().into_bytes()), serial: 1 };
        let request = Arc::new(ApiRequest { id, ..(*self.request).clone() });
        Ok(Self { request, state: self.app.cluster.state(), ..self.clone() })
    }

    /// The part of the state to which the caller has access.
    pub(crate) fn view(&self) -> View<'_> {
        View { state: &self.state, principal: &self.principal }
    }

    /// The same after a change.
    pub(crate) fn view_of<'a>(&'a self, changed: &'a AppliedChange) -> View<'a> {
        View { state: &changed.state, principal: &self.principal }
    }

    /// Returns the text for an object in a message, such as `site home`, with its name from before the request.
    pub(crate) fn name(&self, key: &Key) -> String {
        self.view().name(key)
    }

    /// Rejects callers without rights for the whole cluster.
    pub(crate) fn require_cluster(&self) -> Result<(), ApiFailure> {
        self.principal.can_read_cluster().then_some(()).ok_or_else(needs_cluster)
    }

    /// Rejects callers who can't change the whole cluster, even if this request only reads.
    pub(crate) fn require_administrator(&self) -> Result<(), ApiFailure> {
        self.principal.is_administrator().then_some(()).ok_or_else(needs_cluster)
    }

    /// Rejects a caller whose key, session or rights have ended while the request has waited.
    pub(crate) fn check_again(&self) -> Result<(), ApiFailure> {
        let effective = self.app.cluster.effective_state();
        let state = &*effective;
        let credentials = &self.request.caller.credentials;
        let authorization = self.request.authorization.as_ref();
        let mut rights = credentials.verify(authorization, state, self.app.cluster.log_time())?.rights;
        if let Some((_, session)) = credentials.session(state) {
            rights = rights.for_session(state, session, crate::routes::now());
        }
        match rights.includes(&self.principal.rights) {
            true => Ok(()),
            // Clients repeat the request, and the remaining rights decide about it.
            false => {
                Err(ApiFailure::new(Code::Behind, "your rights have changed").hint("Repeat the request."))
            }
        }
    }

    /// When the caller's API key expires, if it has one that does.
    pub(crate) fn key_expiry(&self) -> Option<Timestamp> {
        let Actor::ApiKey(id) = &self.principal.actor else { return None };
        self.state.api_key_expiry(id)
    }

    /// The email address of the user, or of the owner of the API key.
    pub(crate) fn email(&self) -> Option<&str> {
        Some(&self.state.users().get(&self.state.person_of(&self.principal.actor)?)?.email)
    }

    /// The decoded names and values in the query.
    pub(crate) fn query_pairs(&self) -> Vec<(String, String)> {
        form_urlencoded::parse(self.request.query.as_bytes()).into_owned().collect()
    }

    /// The id of the request in the log.
    pub(crate) fn request_id(&self) -> RequestId {
        self.request.id
    }

    /// The revision of the first change that the request has made, also through the node or in an earlier attempt.
    pub(crate) fn first_change(&self) -> Option<Revision> {
        let stored =
            || self.app.cluster.state().history().outcome_of(self.request_id()).map(|(revision, _)| revision);
        self.request.first_proposal.get().copied().or_else(stored)
    }

    /// Who sent the request, and what it is.
    pub(crate) fn cause(&self) -> Cause {
        let ApiRequest { method, full_path: path, caller, .. } = &*self.request;
        // The text contains the name and the owner of the key, because the key can be deleted later.
        let key = match &self.principal.actor {
            Actor::ApiKey(id) => self.state.api_keys().get(id),
            _ => None,
        };
        let owner = self.email().map(|email| format!(" of {email}")).unwrap_or_default();
        let key = key.map(|key| format!(" with the API key {:?}{owner}", key.name)).unwrap_or_default();
        let from = caller.remote.map(|remote| format!(" from {}", remote.ip())).unwrap_or_default();
        let cause = Cause::new(self.actor(), format!("{method} {path}{key}{from}"));
        Cause { message: self.stored_message(), ..cause }
    }

    pub(crate) fn actor(&self) -> Actor {
        self.principal.actor.clone()
    }

    /// What the node records when the request has a response; none for reads.
    pub(crate) fn audit(&self) -> Option<Audit> {
        let ApiRequest { method, full_path: path, .. } = &*self.request;
        if method.is_safe() || self.request.is_preview {
            return None;
        }
        let write = ApiWrite {
            who: match (&self.principal.actor, self.email()) {
                (Actor::User(_), Some(email)) => format!("user {email}"),
                (actor, Some(email)) => format!("{actor} of {email}"),
                (actor, None) => actor.to_string(),
            },
            remote: self.request.caller.remote.map(|remote| remote.ip()),
            verb: method.to_string(),
            path: path.chars().take(PATH_MAX).collect(),
            status: None,
            request_id: self.request.uuid.to_string(),
        };
        Some(Audit { app: self.app.clone(), write })
    }

    /// Rejects the removal of an object that the caller can't see. If this is a
    /// repeated request that has already removed it, the caller gets the first response.
    pub(crate) fn check_removal(
        &self,
        check: impl FnOnce(View<'_>) -> Result<(), ApiFailure>,
    ) -> Result<(), ApiFailure> {
        if self.state.history().outcome_of(self.request_id()).is_some() { Ok(()) } else { check(self.view()) }
    }

    /// Whether the client has sent the tag of the object that it has read.
    pub(crate) fn has_condition(&self) -> bool {
        self.request.if_match.as_ref().is_some_and(|header| header.as_bytes().trim_ascii() != b"*")
    }

    pub(crate) fn condition(&self) -> Result<(), ApiFailure> {
        if self.state.history().outcome_of(self.request_id()).is_some() {
            // A repeated request gets its first response.
            return Ok(());
        }
        tags::condition(self.request.if_match.as_ref(), self.object.as_ref(), &self.state)
    }

    /// The state of this node after it has caught up with the leader, if there is one.
    pub(crate) async fn latest(&self) -> Arc<ClusterState> {
        self.app.cluster.catch_up(self.state.revision()).await;
        self.app.cluster.state()
    }
}

/// A write request that the node records when this is dropped. So it is also recorded if the caller disconnects before
/// the response, and doesn't know the result.
pub(crate) struct Audit {
    app: Arc<App>,
    write: ApiWrite,
}

impl Audit {
    /// Records the request with the status of its response.
    pub(crate) fn finish(mut self, status: u16) {
        self.write.status = Some(status);
    }
}

impl Drop for Audit {
    fn drop(&mut self) {
        self.app.node.audit(self.write.clone());
    }
}

/// Waits until this node's state is new enough.
pub(crate) async fn catch_up(cluster: &Cluster, freshness: Freshness) -> Result<(), ApiFailure> {
    let stale = match freshness {
        Freshness::Any => return Ok(()),
        Freshness::LatestIfPossible => {
            cluster.catch_up(cluster.state().revision()).await;
            return Ok(());
        }
        Freshness::AtLeast(revision) => match cluster.wait_applied(revision, APPLY_TIMEOUT).await {
            Ok(()) => return Ok(()),
            Err(_) => {
                let applied = cluster.state().revision();
                format!("this node has applied revision {applied}, but the request needs {revision}")
            }
        },
        Freshness::Latest => match cluster.read_barrier(APPLY_TIMEOUT).await {
            Ok(_) => return Ok(()),
            Err(not_yet) => format!("this node can't read the latest state: {not_yet}"),
        },
    };
    Err(ApiFailure::new(Code::Behind, stale).hint("Repeat the request, or use another node."))
}

fn needs_cluster() -> ApiFailure {
    ApiFailure::new(Code::Forbidden, "this request needs access to the whole cluster")
        .hint("Use an API key with the scope cluster, or the local socket of a node.")
}
