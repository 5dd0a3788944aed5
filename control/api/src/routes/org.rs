//! Organisations.

use pangolin_core::{
    ClusterState, Object, Slug,
    model::{Key, Limits, OrgSpec, record},
    state::tenancy::usage,
};
use pangolin_wire::{
    CreateOrg, Org, OrgLimits, OrgList, OrgUsage, SetOrgLimits, Update as _,
    endpoints::{DeleteOrg, GetOrg, GetOrgLimits, GetOrgs, PostOrg, PostOrgLimits, PutOrg},
};

use super::{pangolin, patch::with_field_of};
use crate::{
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    view::View,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(create);
    routes.add(list);
    routes.add(show);
    routes.add(update);
    routes.add(remove);
    routes.add(limits);
    routes.add(set_limits);
}

async fn create(call: CallTo<PutOrg>) -> Reply<PutOrg> {
    let (CreateOrg { org_id, name }, more) = call.body_with(pangolin::new_org)?;
    let name = name.unwrap_or_else(|| org_id.to_string());
    let mut spec = OrgSpec { name, ..OrgSpec::default() };
    more.iter().try_for_each(|more| more.apply(&call, &Key::Org(org_id.clone()), &mut spec))?;
    let changed = call.create_object(|_| Key::Org(org_id.clone()), spec.into()).await?;
    let id = changed.created(|object| match object {
        Object::Org(id) => Some(id.clone()),
        _ => None,
    })?;
    let org = render(call.view_of(&changed).org(&id)?);
    Ok(ApiResponse::new(changed.revision, format!("org {id} created"), org))
}

async fn list(call: CallTo<GetOrgs>) -> Reply<GetOrgs> {
    let view = call.view();
    let orgs = view.state.orgs().values().filter(|org| view.can_access(&org.id));
    let (orgs, pagination) = call.list(orgs, |org| org.id.clone(), render)?;
    Ok(ApiResponse::new(call.state.revision(), "orgs", OrgList { orgs, pagination }))
}

async fn show(call: CallTo<GetOrg>) -> Reply<GetOrg> {
    let GetOrg(id) = call.path();
    Ok(ApiResponse::new(call.state.revision(), format!("org {id}"), detailed(call.view(), &id)?))
}

async fn update(call: CallTo<PostOrg>) -> Reply<PostOrg> {
    let PostOrg(id) = call.path();
    let changed = call.patch_with(&Key::Org(id.clone()), call.body()?).await?;
    let org = detailed(call.view_of(&changed), &id)?;
    Ok(ApiResponse::new(changed.revision, format!("org {id} updated"), org))
}

async fn remove(call: CallTo<DeleteOrg>) -> Reply<DeleteOrg> {
    let DeleteOrg(id) = call.path();
    pangolin::delete(&call, Key::Org(id)).await
}

async fn limits(call: CallTo<GetOrgLimits>) -> Reply<GetOrgLimits> {
    let GetOrgLimits(id) = call.path();
    Ok(ApiResponse::new(
        call.state.revision(),
        format!("limits of org {id}"),
        render_limits(&call.state, &id),
    ))
}

async fn set_limits(call: CallTo<PostOrgLimits>) -> Reply<PostOrgLimits> {
    let PostOrgLimits(id) = call.path();
    let changed = call.patch(&Key::Org(id.clone()), &call.body()?.into_patch()?).await;
    let changed = changed.map_err(with_field_of::<SetOrgLimits>)?;
    Ok(ApiResponse::new(
        changed.revision,
        format!("limits of org {id} set"),
        render_limits(&changed.state, &id),
    ))
}

fn render_limits(state: &ClusterState, org: &Slug) -> OrgLimits {
    let Limits { objects, ports, provisioning_keys, certificates, first_port, last_port } =
        state.limits_of(org);
    let used = usage(state, org);
    let used = OrgUsage {
        objects: used.objects,
        ports: used.ports,
        provisioning_keys: used.provisioning_keys,
        certificates: used.certificates,
    };
    OrgLimits { objects, ports, provisioning_keys, certificates, first_port, last_port, used }
}

fn detailed(view: View<'_>, id: &Slug) -> Result<Org, ApiFailure> {
    Ok(Org { settings: view.settings(&Key::Org(id.clone())).ok(), ..render(view.org(id)?) })
}

fn render(org: &record::Org) -> Org {
    Org { org_id: org.id.clone(), name: org.name.clone(), created_at: org.created_at.into(), settings: None }
}
