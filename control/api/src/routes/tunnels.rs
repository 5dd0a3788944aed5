//! Capacities of nodes, regions of sites, provisioning keys.

use pangolin_core::{
    Body, ClusterState, InvitationText, Object, RequestId, SiteId,
    edit::harms::{Harm, HarmCode},
    model::{
        CapacitySpec, Key, SiteSpec,
        cluster::{
            invitation::ADDRESSES_MAX,
            tunnels::{ProvisioningKey as Record, TunnelsChange, secret_id},
        },
        record::Digest,
    },
    values::ClientId,
};
use pangolin_wire::{
    Code, CreateInvitation, CreateProvisioningKey, CreatedInvitation, CreatedProvisioningKey,
    ProvisioningKey, ProvisioningKeyList, SetCapacity, SetSiteRegion,
    endpoints::{
        DeleteProvisioningKey, GetProvisioningKey, GetProvisioningKeys, PostNodeCapacity, PostSiteRegion,
        PutInvitation, PutProvisioningKey,
    },
    random_bytes,
};
use sha2::{Digest as _, Sha256};

use super::{
    credentials::{self, Credential},
    node, site,
};
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    caller::Credentials,
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    settings::assign,
    write::{AppliedChange, Change},
};

/// Default lifetime of a provisioning key and of an invitation, in seconds: a day.
const LIFETIME_DEFAULT: u64 = 86_400;

pub(super) fn routes(routes: &mut Routes) {
    routes.add(set_capacity);
    routes.add(set_region);
    routes.add(invite);
    routes.add(create_key);
    routes.add(list_keys);
    routes.add(show_key);
    routes.add(remove_key);
}

async fn change(call: &Call, change: TunnelsChange) -> Result<AppliedChange, ApiFailure> {
    call.write_command(Body::Tunnels(Box::new(change))).await
}

async fn set_capacity(call: CallTo<PostNodeCapacity>) -> Reply<PostNodeCapacity> {
    let PostNodeCapacity(id) = call.path();
    node::find(&call.state, id)?;
    let SetCapacity { weight, capacity } = call.body()?;
    if weight.is_none() && capacity.is_none() {
        return Err(ApiFailure::invalid("nothing to change: set weight or capacity"));
    }
    let sites = capacity.map(|most| (most > 0).then_some(most));
    let change = |node: &mut CapacitySpec| {
        assign(&mut node.weight, &weight);
        assign(&mut node.sites, &sites);
    };
    let changed = call.set(Key::Node(id), change).await.map_err(|failure| match weight {
        Some(0) => failure.hint("To move all sites away from a node, drain it."),
        _ => failure,
    })?;
    let capacity = changed.state.capacity(id);
    let most = capacity.sites;
    let most = most.map_or_else(|| "any number of sites".to_owned(), |most| format!("at most {most} sites"));
    let name = call.name(&Key::Node(id));
    let message = format!("{name} has weight {} and is home to {most}", capacity.weight);
    let node = node::render(&changed.state, node::find(&changed.state, id)?);
    Ok(ApiResponse::new(changed.revision, message, node))
}

async fn set_region(call: CallTo<PostSiteRegion>) -> Reply<PostSiteRegion> {
    let PostSiteRegion(id) = call.path();
    let SetSiteRegion { region } = call.body()?;
    let name = call.name(&Key::Site(id));
    let message = match &region {
        Some(region) => format!("{name} is in region {region}"),
        None => format!("{name} is in no region"),
    };
    let changed = call.set(Key::Site(id), |site: &mut SiteSpec| site.region.clone_from(&region)).await?;
    let site = site::render(&changed.state, call.view_of(&changed).site(id)?);
    Ok(ApiResponse::new(changed.revision, message, site))
}

/// A repeated request creates another invitation, because the secret of the first one is not stored. For a page, it is refused:
/// browsers repeat a form when the user reloads its result.
async fn invite(call: CallTo<PutInvitation>) -> Reply<PutInvitation> {
    let PutInvitation(site) = call.path();
    let CreateInvitation { lifetime_seconds, spare, upgrade } = call.body()?;
    let invitation = invitation(&call.state, site)?;
    let secret = match (spare == Some(true), upgrade) {
        (true, true) => {
            return Err(ApiFailure::invalid("spare and upgrade exclude each other").field("upgrade"));
        }
        (true, false) => check_spare(&call.state, site).map(|()| invitation.spare_digest())?,
        // No secret has this digest, so it only permits the download.
        (false, true) => Digest(random_bytes()),
        (false, false) => {
            replaced_connector(&call, site).into_iter().for_each(|harm| call.add_harm(harm));
            invitation.secret_digest()
        }
    };
    let lifetime_s = lifetime_seconds.unwrap_or(LIFETIME_DEFAULT);
    let invited = TunnelsChange::ConnectorInvited { site, secret, lifetime_s };
    let request = match call.request.caller.credentials {
        Credentials::Session(..) | Credentials::ConfirmedSession(..) => call.request_id(),
        _ => RequestId { client: ClientId(random_bytes()), serial: 0 },
    };
    let changed = call.write_as(request, Change::Command(Body::Tunnels(Box::new(invited)))).await?;
    let known = changed.state.invitations().get(&site);
    let known = known.and_then(|known| known.iter().find(|known| known.secret == secret));
    let known = known.ok_or_else(|| match changed.state.sites().contains_key(&site) {
        true => {
            ApiFailure::new(Code::Conflict, "this invitation was already created, and can't be shown again")
                .hint("If you have not copied it, create another one.")
        }
        false => ApiFailure::not_found(&Object::Site(site)),
    })?;
    let networks = if upgrade { Vec::new() } else { super::network::addresses_at(&changed.state, site) };
    let options =
        if upgrade { " --upgrade".to_owned() } else { pangolin_wire::allow_network_options(&networks) };
    let install_command = call.app.node.install_command(&invitation, secret, spare == Some(true)).await;
    let response = CreatedInvitation {
        invitation: invitation.to_string(),
        invitation_id: Some(secret_id(&secret)),
        install_command: install_command.map(|line| line + &options),
        networks,
        expires_at: known.expires_at.into(),
    };
    Ok(ApiResponse::new(
        changed.revision,
        format!("invitation for {} created", call.name(&Key::Site(site))),
        response,
    ))
}

/// Returns the harm of an invitation whose use would end a connector that works.
fn replaced_connector(call: &Call, id: SiteId) -> Option<Harm> {
    let site = call.state.sites().get(&id).filter(|_| call.state.registrations().contains_key(&id))?;
    let name = &site.nice_id;
    super::site_status::online(&call.app.node.situation()).contains(&id).then(|| Harm {
        code: HarmCode::ConnectorReplaced,
        key: Key::Site(id),
        object: format!("site {name}"),
        text: format!(
            "the site {name} is online, and its connectors lose their secrets when this invitation is used. To keep them, \
             invite a spare (--spare), or get the line for an upgrade (--upgrade)"
        ),
    })
}

fn check_spare(state: &ClusterState, site: SiteId) -> Result<(), ApiFailure> {
    let refuse = |reason| Err(ApiFailure::new(Code::Conflict, reason).field("spare"));

    if !state.registrations().contains_key(&site) {
        return refuse("the site has no connector yet: invite the first one without --spare");
    }
    Ok(state.check_new_spare(site)?)
}

/// Creates an invitation with the control host of the cluster, and nodes in service.
fn invitation(state: &ClusterState, site: SiteId) -> Result<InvitationText, ApiFailure> {
    let no_cluster = || ApiFailure::not_found(&Object::Cluster);
    let cluster = state.cluster().ok_or_else(no_cluster)?;
    let control_host = state.settings().ok_or_else(no_cluster)?.control_host.clone();
    let port = site::https_port(state);
    let of_family = |is_ipv4: bool| -> Vec<std::net::IpAddr> {
        let nodes = state.nodes().values().filter(|node| node.in_service() && node.spec.https_port == port);
        nodes
            .filter_map(|node| {
                node.spec.public_addresses.iter().copied().find(|address| address.is_ipv4() == is_ipv4)
            })
            .collect()
    };
    // A site can have either family. IPv6 starts with the last node, so that the addresses belong to different ones.
    let ipv4 = of_family(true);
    let ipv6 = of_family(false);
    let addresses = ipv4.into_iter().take(ADDRESSES_MAX - ipv6.len().min(1)).chain(ipv6.into_iter().rev());
    Ok(InvitationText {
        site,
        secret: random_bytes(),
        issuer: Digest(Sha256::digest(&cluster.issuer.certificate).into()),
        control_host,
        port,
        addresses: addresses.take(ADDRESSES_MAX).collect(),
    })
}

async fn create_key(call: CallTo<PutProvisioningKey>) -> Reply<PutProvisioningKey> {
    let PutProvisioningKey(org) = call.path();
    let CreateProvisioningKey { name, uses, lifetime_seconds, provisioning_key_id, secret } = call.body()?;
    let Credential { id, secret } =
        Credential::given_or_new(provisioning_key_id, secret, "provisioningKeyId", || {
            call.generate_credential()
        })?;
    let lifetime_s = Some(lifetime_seconds.unwrap_or(LIFETIME_DEFAULT)).filter(|seconds| *seconds > 0);
    let uses = Some(uses.unwrap_or(1)).filter(|uses| *uses > 0);
    let digest = secret.digest();
    let created = TunnelsChange::ProvisioningKeyCreated { id, org, name, secret: digest, uses, lifetime_s };
    let changed = change(&call, created).await?;
    let id = changed.created(|object| match object {
        Object::ProvisioningKey(id) => Some(id.clone()),
        _ => None,
    })?;
    let stored = call.view_of(&changed).provisioning_key(&id)?;
    let key = secret.if_stored_as(stored.secret).map(|secret| format!("{id}.{secret}"));
    let message = credentials::message(&format!("provisioning key {id} created"), key.as_ref());
    let response = CreatedProvisioningKey {
        provisioning_key: render(stored),
        key,
        endpoint: site::endpoint(&changed.state),
        internal_certificate: site::has_internal_certificate(&changed.state),
    };
    Ok(ApiResponse::new(changed.revision, message, response))
}

async fn list_keys(call: CallTo<GetProvisioningKeys>) -> Reply<GetProvisioningKeys> {
    let GetProvisioningKeys(org) = call.path();
    let keys = call.state.tunnels().provisioning_keys.values().filter(|key| key.org == org);
    let (provisioning_keys, pagination) = call.list(keys, |key| key.id.clone(), render)?;
    let response = ProvisioningKeyList { provisioning_keys, pagination };
    Ok(ApiResponse::new(call.state.revision(), format!("provisioning keys of org {org}"), response))
}

async fn show_key(call: CallTo<GetProvisioningKey>) -> Reply<GetProvisioningKey> {
    let GetProvisioningKey(id) = call.path();
    let key = render(call.view().provisioning_key(&id)?);
    Ok(ApiResponse::new(call.state.revision(), format!("provisioning key {id}"), key))
}

async fn remove_key(call: CallTo<DeleteProvisioningKey>) -> Reply<DeleteProvisioningKey> {
    let DeleteProvisioningKey(id) = call.path();
    let changed = change(&call, TunnelsChange::ProvisioningKeyRemoved(id.clone())).await?;
    Ok(ApiResponse::without_data(
        changed.revision,
        format!("provisioning key {id} deleted; sites that were created with it remain"),
    ))
}

fn render(key: &Record) -> ProvisioningKey {
    ProvisioningKey {
        provisioning_key_id: key.id.clone(),
        org_id: key.org.clone(),
        name: key.name.clone(),
        uses: key.uses,
        used: key.used,
        expires_at: key.expires_at.map(Into::into),
        created_at: key.created_at.into(),
    }
}
