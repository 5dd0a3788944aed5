//! Serves the control host: the control channel of connectors, the dashboard, the account pages, icons and the API.

use std::{net::SocketAddr, sync::Arc};

use futures_util::future::BoxFuture;
use http::{
    HeaderValue, Request, Response, StatusCode, header,
    uri::{Authority, PathAndQuery},
};
use http_body_util::{BodyExt as _, Full};
use pangolin_api::{Api, Caller, Credentials};
use pangolin_core::HostName;
use pangolin_dashboard::{CallApi, Dashboard, ManualFiles};
use pangolin_edge::{EdgeBody, LocalService, RequestBody, UntrustedProxy, bulk_connection};
use pangolin_raft::EffectiveCluster;
use pangolin_tunnel::{
    control::{BulkUpgrade, ControlService, Proxied, RemoteAddress},
    streams::prepare_socket,
};
use pangolin_web::{
    accounts::{AccountPages, ReadStates, RecordSignIn},
    gate::NodeGate,
    icons::Icons,
};
use tokio_util::sync::CancellationToken;

use super::packages::{DOWNLOAD_PATH, Packages};
use crate::{node::NodeContext, watching::traffic::Traffic};

/// Browsers then use only HTTPS for the control host, for a year. Names below it are not affected.
const HTTPS_ONLY: HeaderValue = HeaderValue::from_static("max-age=31536000");

/// The files that come with this node.
pub(crate) struct ServedFiles {
    pub(crate) packages: Packages,
    pub(crate) manual: ManualFiles,
}

/// Passes each request to the part that serves its path.
#[derive(Clone)]
pub(crate) struct ControlHost {
    control: Arc<ControlService>,
    accounts: Arc<AccountPages>,
    dashboard: Arc<Dashboard>,
    pub(crate) icons: Arc<Icons>,
    api: Api,
    cluster: EffectiveCluster,
    packages: Packages,
}

impl ControlHost {
    pub(crate) fn new(
        control: Arc<ControlService>,
        gate: &NodeGate,
        api: Api,
        files: ServedFiles,
        traffic: Traffic,
        ctx: &NodeContext,
        shutdown: CancellationToken,
    ) -> Self {
        let ServedFiles { packages, manual } = files;
        let accounts = Arc::new(AccountPages::new(gate, states_from(api.clone()), sign_ins_in(traffic)));
        let dashboard = Arc::new(Dashboard::new(
            ctx.cluster.clone(),
            ctx.peers.clone(),
            for_pages(api.clone(), accounts.clone()),
            accounts.clone(),
            manual,
            shutdown,
        ));
        let icons = Arc::new(Icons::new(ctx.cluster.effective()));
        Self { control, accounts, dashboard, icons, api, packages, cluster: ctx.cluster.effective() }
    }

    /// Returns the name in a request, if it is an additional name of the control host, and the same page at the control host.
    fn alias_of(&self, request: &Request<RequestBody>) -> Option<(HostName, HeaderValue)> {
        let field = || Authority::try_from(request.headers().get(header::HOST)?.as_bytes()).ok();
        let authority = request.uri().authority().cloned().or_else(field)?;
        let state = self.cluster.effective_state();
        let host = authority.host().trim_end_matches('.');
        let alias = state.control_aliases().find(|alias| alias.as_str().eq_ignore_ascii_case(host))?;
        let port = authority.port_u16().map(|port| format!(":{port}")).unwrap_or_default();
        // The paths of other aliases are those of another program.
        let path =
            request.uri().path_and_query().filter(|_| state.setup().former_control_host() == Some(alias));
        let path = path.map(PathAndQuery::as_str).filter(|path| path.starts_with('/')).unwrap_or("/");
        Some((alias.clone(), format!("https://{}{port}{path}", state.settings()?.control_host).parse().ok()?))
    }

    async fn respond(&self, request: Request<RequestBody>, peer: SocketAddr) -> Response<EdgeBody> {
        if let Some(path) = request.uri().path().strip_prefix(DOWNLOAD_PATH) {
            return self.packages.download(path).await;
        }
        let has_key = request.headers().contains_key(header::AUTHORIZATION);
        // Cookies and passkeys belong to one name, so browsers must use the control host itself.
        if !has_key && let Some((alias, location)) = self.alias_of(&request) {
            let is_former = self.cluster.effective_state().setup().former_control_host() == Some(&alias);
            if is_former && AccountPages::serves_at_former_name(request.uri().path()) {
                return self.accounts.handle(request, peer).await;
            }
            // An open page can't follow a redirect of its updates. Without a session, it asks the user to reload.
            if is_former && Dashboard::is_live(request.uri().path()) {
                return self.dashboard.handle(request, None, peer).await;
            }
            let mut response = Response::new(EdgeBody::new(Full::<bytes::Bytes>::default()));
            *response.status_mut() = StatusCode::FOUND;
            response.headers_mut().insert(header::LOCATION, location);
            return response;
        }
        if let Some(resource) = Icons::requested(request.method(), request.uri().path()) {
            // A live update can add an icon, so this is no use of the session.
            let session = self.accounts.session_of(request.headers(), None).await;
            return self.icons.respond(resource, session).await;
        }
        let session = match has_key && request.uri().path().starts_with(pangolin_wire::BASE_PATH) {
            true => None,
            // An open page that only receives updates is idle.
            false => {
                self.accounts
                    .session_of(
                        request.headers(),
                        (!Dashboard::is_live(request.uri().path())).then_some(peer),
                    )
                    .await
            }
        };
        if self.dashboard.serves(&request, session) {
            return self.dashboard.handle(request, session, peer).await;
        }
        if AccountPages::serves(request.uri().path()) {
            return self.accounts.handle(request, peer).await;
        }
        let credentials = session.map_or(Credentials::Bearer, |(user, id)| Credentials::Cookie(user, id));
        self.api.call(request, Caller { credentials, remote: Some(peer) }).await.map(EdgeBody::new)
    }
}

fn sign_ins_in(traffic: Traffic) -> RecordSignIn {
    Box::new(move |entry| traffic.record_sign_in(entry))
}

fn states_from(api: Api) -> ReadStates {
    Box::new(move |ids| {
        let api = api.clone();
        Box::pin(async move { api.public_states(&ids).await })
    })
}

/// Returns the function with which pages call the API as their user.
fn for_pages(api: Api, accounts: Arc<AccountPages>) -> CallApi {
    Box::new(move |request, session, peer| {
        let credentials = match session {
            Some((user, id)) if accounts.is_confirmed(user, id) => Credentials::ConfirmedSession(user, id),
            Some((user, id)) => Credentials::Session(user, id),
            None => Credentials::Bearer,
        };
        let api = api.clone();
        let caller = Caller { credentials, remote: Some(peer) };
        Box::pin(async move {
            let (head, body) = api.call(request.map(Full::new), caller).await.into_parts();
            Response::from_parts(head, body.collect().await.map(|body| body.to_bytes()).unwrap_or_default())
        })
    })
}

impl LocalService for ControlHost {
    fn call(
        &self,
        mut request: Request<RequestBody>,
        peer: SocketAddr,
    ) -> BoxFuture<'static, Response<EdgeBody>> {
        let host = self.clone();
        Box::pin(async move {
            if ControlService::serves(request.uri().path()) {
                request.extensions_mut().insert(RemoteAddress(peer));
                if request.extensions().get::<UntrustedProxy>().is_some() {
                    request.extensions_mut().insert(Proxied);
                }
                request
                    .extensions_mut()
                    .insert(BulkUpgrade(|upgraded| bulk_connection(upgraded, prepare_socket)));
                return host.control.handle(request).await.map(EdgeBody::new);
            }
            let mut response = host.respond(request, peer).await;
            response.headers_mut().insert(header::STRICT_TRANSPORT_SECURITY, HTTPS_ONLY);
            response
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_paths_that_pass_a_ban_belong_to_connectors() {
        for path in pangolin_edge::CONNECTOR_PATHS {
            assert!(ControlService::serves(path), "{path}");
        }
    }
}
