//! The request for a page, and its user.

use std::{net::SocketAddr, ops::Deref, str::FromStr, sync::Arc};

use pangolin_core::{Revision, Slug, state::rights::Right};
use pangolin_web::form::Form;
use pangolin_wire::{
    CallerInfo, DeadlineInfo, Failure, Org, ProblemList,
    endpoints::{GetCaller, GetDeadlines, GetOrgs},
};
use tokio::sync::OnceCell;

use super::{
    Dashboard, SessionKey,
    api::{self, ApiCall},
    content::{PageError, Shown},
    pages::overview::optional,
    routes::{Handler, Parameters},
    shared_problems, text,
};

/// Everything that a page needs. Cheap to clone.
#[derive(Clone)]
pub(super) struct PageContext(Arc<ContextFields>);

pub(super) struct ContextFields {
    pub(super) dashboard: Arc<Dashboard>,
    pub(super) session: SessionKey,
    pub(super) peer: SocketAddr,
    /// The user, and the rights of the session.
    pub(super) caller: CallerInfo,
    /// The port of the control host with its colon, or nothing. Resources have the same one.
    pub(super) port: String,
    /// Path and query of the page.
    pub(super) address: String,
    pub(super) query: Form,
    pub(super) handler: Option<Handler>,
    /// Whether only the live parts of the page are used.
    pub(super) is_update: bool,
    parameters: Parameters,
    /// The revision at which the user had the rights in `caller`.
    revision: Option<Revision>,
    problems: OnceCell<Result<Arc<ProblemList>, Failure>>,
    pending_changes: OnceCell<Vec<DeadlineInfo>>,
}

impl Deref for PageContext {
    type Target = ContextFields;

    fn deref(&self) -> &ContextFields {
        &self.0
    }
}

impl PageContext {
    pub(super) async fn new(
        dashboard: &Arc<Dashboard>,
        session: SessionKey,
        peer: SocketAddr,
        authority: &str,
        address: &str,
        is_update: bool,
    ) -> Result<Self, Failure> {
        let reply = api::send(&dashboard.api, Some(session), peer, ApiCall::to(&GetCaller, &())).await?;
        let (path, query) = address.split_once('?').unwrap_or((address, ""));
        let (handler, parameters) = dashboard.routes.find(path).unzip();
        Ok(Self(Arc::new(ContextFields {
            dashboard: dashboard.clone(),
            session,
            peer,
            caller: reply.data()?,
            revision: reply.revision(),
            port: pangolin_web::gate::users::port_of(authority).to_owned(),
            address: address.to_owned(),
            query: Form::read(query.as_bytes()),
            handler: handler.cloned(),
            is_update,
            parameters: parameters.unwrap_or_default(),
            problems: OnceCell::new(),
            pending_changes: OnceCell::new(),
        })))
    }

    /// Runs the page, or shows the form.
    pub(super) async fn show(&self) -> Shown {
        match &self.handler {
            Some(Handler::Page(show)) => Ok(show(self.clone()).await?.live_by_default(&self.address)),
            Some(Handler::Form(prepare)) => Ok(prepare(self.clone()).await?.show(self)),
            None => Err(PageError::NotFound),
        }
    }

    pub(super) fn path(&self) -> &str {
        self.address.split('?').next().unwrap_or_default()
    }

    /// Returns a parameter of the path. If it is invalid, there is no such page.
    pub(super) fn parameter<T: FromStr>(&self, name: &str) -> Result<T, PageError> {
        let found = self.parameters.iter().find(|(known, _)| *known == name);
        found.and_then(|(_, text)| text.parse().ok()).ok_or(PageError::NotFound)
    }

    /// Returns a field of the query, without spaces around it. None if it is empty.
    pub(super) fn filter(&self, name: &str) -> Option<String> {
        Some(self.query.get(name).trim().to_owned()).filter(|text| !text.is_empty())
    }

    /// Returns the address of this page with other values in its query. Empty values are removed.
    pub(super) fn address_with(&self, changes: &[(&str, &str)]) -> String {
        let kept = self.query.fields().filter(|(name, _)| changes.iter().all(|(changed, _)| changed != name));
        text::address(self.path(), &kept.chain(changes.iter().copied()).collect::<Vec<_>>())
    }

    /// Whether the user can read the nodes and settings of the cluster, and all organisations.
    pub(super) fn sees_cluster(&self) -> bool {
        self.caller.cluster.is_some()
    }

    /// Whether the user can change the objects of an organisation. `None`: those of the cluster.
    pub(super) fn can_change(&self, org: Option<&Slug>) -> bool {
        self.caller.cluster.max(org.and_then(|org| self.caller.orgs.get(org).copied()))
            == Some(Right::Administer)
    }

    /// Whether the user can change the cluster, or any organisation.
    pub(super) fn can_change_anything(&self) -> bool {
        self.can_change(None) || self.caller.orgs.values().any(|right| *right == Right::Administer)
    }

    /// Returns all organisations that the user can read.
    pub(super) async fn orgs(&self) -> Result<Vec<Org>, Failure> {
        Ok(self.get_all(GetOrgs).await?.orgs)
    }

    /// Returns the temporary changes that still have an effect, the earliest deadline first. All parts of a page share one request,
    /// and are shown without these changes if it fails.
    pub(super) async fn pending_changes(&self) -> &[DeadlineInfo] {
        if self.dashboard.cluster.state().history().next_deadline().is_none() {
            return &[];
        }
        let read = Box::pin(async {
            let list = optional(self.get(GetDeadlines)).await;
            let mut pending = list.map(|list| list.deadlines).unwrap_or_default();
            pending.retain(|change| !change.changes.is_empty());
            pending
        });
        self.pending_changes.get_or_init(|| read).await.as_slice()
    }

    /// Returns the response to `GET /problems`, which the frame of every page needs, too.
    pub(super) async fn problems(&self) -> Result<&ProblemList, Failure> {
        let list = self.problems.get_or_init(|| shared_problems::get(self, self.revision)).await;
        list.as_deref().map_err(Clone::clone)
    }
}
