//! Sites.

use pangolin_core::{
    ClusterState, Object, SiteId,
    model::{self, Key, SiteSpec, record},
};
use pangolin_wire::{
    ChangeSiteSecret, Code, Connector, CreateSite, CreatedSite, Site, SiteList,
    endpoints::{
        DeleteSite, GetSite, GetSiteByName, GetSites, PostSite, PostSiteSecret, PutSite, SiteSecretQuery,
    },
};

use super::{
    credentials::{self, Credential, Secret},
    pangolin,
    patch::patch_of,
};
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    view::View,
    write::AppliedChange,
};

/// Default port of `https://`.
const HTTPS_PORT: u16 = 443;

pub(super) fn routes(routes: &mut Routes) {
    routes.add(create);
    routes.add(list);
    routes.add(show_by_name);
    routes.add(show);
    routes.add(update);
    routes.add(remove);
    routes.add(change_secret);
}

async fn create(call: CallTo<PutSite>) -> Reply<PutSite> {
    let PutSite(org) = call.path();
    let (CreateSite { name, kind: _, nice_id, newt_id, secret, enabled }, _) =
        call.body_with(pangolin::new_site)?;
    let Credential { id: connector_id, secret } =
        Credential::given_or_new(newt_id, secret, "newtId", || call.generate_credential())?;
    let spec = SiteSpec {
        nice_id,
        enabled: enabled.unwrap_or(true),
        connector_secret: Some(model::Secret(secret.digest())),
        ..SiteSpec::new(org, name, connector_id)
    };
    let changed = call.create_object(|id| Key::Site(SiteId(id)), spec.into()).await?;
    let id = changed.created(|object| match object {
        Object::Site(id) => Some(*id),
        _ => None,
    })?;
    let site = with_secret(&call, &changed, id, secret)?;
    let message = format!("site {} created with id {id}", site.site.nice_id);
    Ok(ApiResponse::new(changed.revision, credentials::message(&message, site.secret.as_ref()), site))
}

async fn list(call: CallTo<GetSites>) -> Reply<GetSites> {
    let GetSites(org) = call.path();
    let is_found = pangolin::search(&call);
    let sites = call
        .state
        .sites()
        .values()
        .filter(|site| site.org == org && is_found(&[&site.name, site.nice_id.as_str()]));
    let (sites, pagination) = call.list(sites, |site| site.id, |site| render(&call.state, site))?;
    Ok(ApiResponse::new(call.state.revision(), format!("sites of org {org}"), SiteList { sites, pagination }))
}

async fn show_by_name(call: CallTo<GetSiteByName>) -> Reply<GetSiteByName> {
    let GetSiteByName(org, nice_id) = call.path();
    let site = call.state.sites().values().find(|site| site.org == org && site.nice_id == nice_id);
    let site = site
        .ok_or_else(|| ApiFailure::new(Code::NotFound, format!("there is no site {nice_id} in org {org}")))?;
    Ok(ApiResponse::new(call.state.revision(), format!("site {}", site.id), detailed(call.view(), site.id)?))
}

async fn show(call: CallTo<GetSite>) -> Reply<GetSite> {
    let GetSite(id) = call.path();
    let site = detailed(call.view(), id)?;
    Ok(ApiResponse::new(call.state.revision(), format!("site {id}"), site))
}

async fn update(call: CallTo<PostSite>) -> Reply<PostSite> {
    let PostSite(id) = call.path();
    let (update, more) = call.body_with(pangolin::site_change)?;
    let patch = patch_of(update, more.as_ref())?;
    let change = |site: &mut SiteSpec| {
        call.patch_spec(site, &patch)?;
        more.iter().try_for_each(|more| more.apply(&call, &Key::Site(id), site))
    };
    let changed = call.update(Key::Site(id), change).await?;
    let site = detailed(call.view_of(&changed), id)?;
    Ok(ApiResponse::new(
        changed.revision,
        format!("{} updated", call.view_of(&changed).name(&Key::Site(id))),
        site,
    ))
}

async fn remove(call: CallTo<DeleteSite>) -> Reply<DeleteSite> {
    let DeleteSite(id) = call.path();
    pangolin::delete(&call, Key::Site(id)).await
}

async fn change_secret(call: CallTo<PostSiteSecret>) -> Reply<PostSiteSecret> {
    let PostSiteSecret(id) = call.path();
    let ChangeSiteSecret { secret } = call.body()?;
    let SiteSecretQuery { inactive } = call.query()?;
    let secret = Secret::given(secret.unwrap_or_else(|| call.generate_credential().secret))?;
    if inactive == Some(true) {
        let site = CreatedSite {
            site: render(&call.state, call.view().site(id)?),
            secret: Some(secret.into_text()),
            endpoint: endpoint(&call.state),
            internal_certificate: has_internal_certificate(&call.state),
        };
        let message = format!(
            "the new secret of {} is not active yet: send it without inactive",
            call.name(&Key::Site(id))
        );
        return Ok(ApiResponse::new(call.state.revision(), message, site));
    }
    let change = |site: &mut SiteSpec| site.connector_secret = Some(model::Secret(secret.digest()));
    let changed = call.set(Key::Site(id), change).await?;
    let site = with_secret(&call, &changed, id, secret)?;
    let message = credentials::message(
        &format!("{} has a new secret", call.name(&Key::Site(id))),
        site.secret.as_ref(),
    );
    Ok(ApiResponse::new(changed.revision, message, site))
}

fn with_secret(
    call: &Call,
    changed: &AppliedChange,
    id: SiteId,
    secret: Secret,
) -> Result<CreatedSite, ApiFailure> {
    let site = call.view_of(changed).site(id)?;
    Ok(CreatedSite {
        site: render(&changed.state, site),
        secret: secret.if_stored_as(site.connector_secret),
        endpoint: endpoint(&changed.state),
        internal_certificate: has_internal_certificate(&changed.state),
    })
}

/// Address to which connectors connect.
pub(super) fn endpoint(state: &ClusterState) -> String {
    let host = state.settings().map(|settings| settings.control_host.as_str()).unwrap_or_default();
    format!("https://{host}{}", port_suffix(state))
}

/// The HTTPS port with a colon, or nothing for the usual one.
pub(super) fn port_suffix(state: &ClusterState) -> String {
    match https_port(state) {
        HTTPS_PORT => String::new(),
        port => format!(":{port}"),
    }
}

/// Whether the control host still uses a certificate from the internal issuer.
pub(super) fn has_internal_certificate(state: &ClusterState) -> bool {
    let Some(settings) = state.settings() else { return true };
    let served = pangolin_core::decide::certificates::served_certificate(state, &settings.control_host);
    served.is_none_or(|certificate| !state.issuance().sources.contains_key(&certificate.id))
}

/// The HTTPS port of the control host. Nodes only have different ports if several run on one host. In this case, any of
/// them works.
pub(super) fn https_port(state: &ClusterState) -> u16 {
    let data = state.nodes().values().find(|node| node.spec.role == record::NodeRole::Data);
    data.map_or(HTTPS_PORT, |node| node.spec.https_port)
}

fn detailed(view: View<'_>, id: SiteId) -> Result<Site, ApiFailure> {
    Ok(Site { settings: view.settings(&Key::Site(id)).ok(), ..render(view.state, view.site(id)?) })
}

pub(super) fn render(state: &ClusterState, site: &record::Site) -> Site {
    let local = state.local_nodes(site.id);
    let connector = state.registrations().get(&site.id).map(|connector| Connector {
        version: connector.version.clone(),
        multi_homed: connector.multi_homed,
        since: connector.since.into(),
    });
    let allowed = pangolin_core::edit::blueprint::permission(state, site.id);
    let placement = state.placements().get(&site.id);
    Site {
        site_id: site.id,
        nice_id: site.nice_id.clone(),
        org_id: site.org.clone(),
        name: site.name.clone(),
        newt_id: site.connector_id.clone(),
        address: site.address,
        enabled: site.enabled,
        connector,
        home: placement.map(|placement| placement.home),
        epoch: placement.map(|placement| placement.epoch.0),
        standbys: placement.map(|placement| placement.standbys.clone()).unwrap_or_default(),
        created_at: site.created_at.into(),
        local: local.map(|nodes| nodes.iter().copied().collect()),
        region: state.site_spec(site.id).and_then(|spec| spec.region.clone()),
        settings: None,
        blueprints: allowed.cloned().map(Into::into),
        blueprint_private_ports: allowed
            .filter(|allowed| allowed.private_resources)
            .map(|allowed| allowed.private_ports.clone()),
        blueprint_networks: allowed.is_some_and(|allowed| allowed.private_resources && allowed.networks),
        blueprint_warnings: pangolin_core::edit::blueprint::warnings(state, site.id),
    }
}
