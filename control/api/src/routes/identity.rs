//! Identity providers, and the mail server of the cluster.

use std::collections::BTreeSet;

use pangolin_core::{
    ClusterState, Slug,
    access::identity::{ANY_DOMAIN, ClaimRole, IdentityProvider, MailEncryption, MailServer},
    certificates::pem,
    cluster::keyring::SealedPlace,
    model::{Key, MailSpec, ProviderSpec},
    typed::{host_name, mail_address},
};
use pangolin_identity::mail::check_sender;
use pangolin_wire::{
    Code, IdentityProviderInfo, IdentityProviderList, MailServerInfo, RoleOfClaim, SetIdentityProvider,
    TestMail,
    endpoints::{
        DeleteIdentityProvider, DeleteMailServer, GetIdentityProviders, GetMailServer, PostMailTest,
        PutIdentityProvider, PutMailServer,
    },
};

use super::site;
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(list);
    routes.add(set);
    routes.add(remove);
    routes.add(mail_server);
    routes.add(set_mail_server);
    routes.add(remove_mail_server);
    routes.add(test_mail);
}

async fn list(call: CallTo<GetIdentityProviders>) -> Reply<GetIdentityProviders> {
    let providers = call.state.identity().providers.iter();
    let identity_providers = providers.map(|(id, provider)| render(&call.state, id, provider)).collect();
    let list = IdentityProviderList { identity_providers };
    Ok(ApiResponse::new(call.state.revision(), "identity providers", list))
}

async fn set(call: CallTo<PutIdentityProvider>) -> Reply<PutIdentityProvider> {
    let wanted = call.body()?;
    let id = wanted.provider_id.clone();
    let latest = call.latest().await;
    let provider = merge(&call, wanted.clone(), latest.identity().providers.get(&id))?;
    // A wrong address or secret is easier to find now than when the first user signs in.
    call.app.node.identity().check_provider(&id, &provider).await?;
    let change = |state: &ClusterState| {
        let provider = merge(&call, wanted.clone(), state.identity().providers.get(&id))?;
        Ok(Some(ProviderSpec::from(provider).into()))
    };
    let changed = call.replace(&Key::Provider(id.clone()), change).await?;
    let provider = render(&changed.state, &id, &provider);
    let response = ApiResponse::new(changed.revision, format!("identity provider {id} set"), provider);
    Ok(response.with_warnings(call.compare(&changed).of_provider(&id)))
}

/// Returns the provider with the new settings. Others keep their value, or the default.
fn merge(
    call: &Call,
    wanted: SetIdentityProvider,
    known: Option<&IdentityProvider>,
) -> Result<IdentityProvider, ApiFailure> {
    let id = wanted.provider_id;
    let missing = |what, field: &str| {
        ApiFailure::invalid(format!("the identity provider {id} is new: {what} is missing")).field(field)
    };
    let issuer = wanted
        .issuer
        .or(known.map(|known| known.issuer.clone()))
        .ok_or_else(|| missing("its issuer", "issuer"))?;
    if !issuer.starts_with("https://") {
        return Err(ApiFailure::invalid(format!("invalid issuer {issuer:?}: it must start with https://"))
            .field("issuer"));
    }
    let client_id = wanted.client_id.or(known.map(|known| known.client_id.clone()));
    let client_secret = match wanted.client_secret {
        Some(Some(secret)) => {
            let place = SealedPlace::IdentityProvider(id.clone());
            Some(call.app.node.identity().encrypt(&place, secret.trim())?)
        }
        Some(None) => None,
        // A secret belongs to one issuer.
        None => known.filter(|known| known.issuer == issuer).and_then(|known| known.client_secret.clone()),
    };
    let domain = |text: String| match text.trim() {
        ANY_DOMAIN => Ok(ANY_DOMAIN.to_owned()),
        text => host_name(text.trim_start_matches('@')).map(|host| host.to_string()),
    };
    let domains =
        wanted.domains.map(|domains| domains.into_iter().map(domain).collect::<Result<BTreeSet<_>, _>>());
    let domains =
        domains.transpose().map_err(|error| ApiFailure::invalid(error.to_string()).field("domains"))?;
    let roles = wanted.roles.map(|roles| {
        let role = |RoleOfClaim { claim, value, role_id }| ClaimRole { claim, value, role: role_id };
        roles.into_iter().map(role).collect()
    });
    Ok(IdentityProvider {
        name: wanted.name.or(known.map(|known| known.name.clone())).unwrap_or_else(|| id.to_string()),
        client_id: client_id.ok_or_else(|| missing("its client ID", "clientId"))?,
        client_secret,
        roots: match wanted.roots {
            Some(text) => roots(&text)?,
            None => known.map(|known| known.roots.clone()).unwrap_or_default(),
        },
        domains: domains.or(known.map(|known| known.domains.clone())).unwrap_or_default(),
        org: wanted.org_id.unwrap_or_else(|| known.and_then(|known| known.org.clone())),
        emails_verified: wanted.emails_verified.unwrap_or(known.is_some_and(|known| known.emails_verified)),
        second_factor: wanted.second_factor.unwrap_or(known.is_some_and(|known| known.second_factor)),
        roles: roles.or(known.map(|known| known.roles.clone())).unwrap_or_default(),
        issuer,
    })
}

fn roots(text: &str) -> Result<Vec<Vec<u8>>, ApiFailure> {
    pem::certificates(text.as_bytes())
        .map_err(|error| ApiFailure::invalid(format!("roots: {error}")).field("roots"))
}

fn render(state: &ClusterState, id: &Slug, provider: &IdentityProvider) -> IdentityProviderInfo {
    let control = site::endpoint(state);
    let role = |role: &ClaimRole| RoleOfClaim {
        claim: role.claim.clone(),
        value: role.value.clone(),
        role_id: role.role,
    };
    IdentityProviderInfo {
        provider_id: id.clone(),
        name: provider.name.clone(),
        issuer: provider.issuer.clone(),
        client_id: provider.client_id.clone(),
        domains: provider.domains.iter().cloned().collect(),
        org_id: provider.org.clone(),
        emails_verified: provider.emails_verified,
        second_factor: provider.second_factor,
        roles: provider.roles.iter().map(role).collect(),
        redirect_url: format!("{control}/sign-in/from/{id}"),
        logout_url: format!("{control}/sign-in/logout/{id}"),
    }
}

async fn remove(call: CallTo<DeleteIdentityProvider>) -> Reply<DeleteIdentityProvider> {
    let DeleteIdentityProvider(id) = call.path();
    let key = Key::Provider(id.clone());
    let missing = || ApiFailure::invalid(format!("there is no identity provider {id}"));
    let changed = call.replace(&key, |state| state.spec(&key).map(|_| None).ok_or_else(missing)).await?;
    Ok(ApiResponse::without_data(changed.revision, format!("identity provider {id} deleted")))
}

async fn mail_server(call: CallTo<GetMailServer>) -> Reply<GetMailServer> {
    let mail = call.state.identity().mail.as_ref();
    Ok(ApiResponse::new(call.state.revision(), "mail server", render_mail(mail)))
}

fn render_mail(mail: Option<&MailServer>) -> MailServerInfo {
    MailServerInfo {
        host: mail.map(|mail| mail.host.clone()),
        port: mail.map_or(0, |mail| mail.port),
        encryption: mail.map_or(MailEncryption::None, |mail| mail.encryption),
        user: mail.and_then(|mail| Some(mail.credentials.as_ref()?.0.clone())),
        from: mail.map(|mail| mail.from.clone()).unwrap_or_default(),
    }
}

async fn set_mail_server(call: CallTo<PutMailServer>) -> Reply<PutMailServer> {
    let wanted = call.body()?;
    check_sender(&wanted.from).map_err(|reason| ApiFailure::invalid(reason).field("from"))?;
    let credentials = match (wanted.user, wanted.password) {
        (Some(user), Some(password)) => {
            Some((user, call.app.node.identity().encrypt(&SealedPlace::MailServer, &password)?))
        }
        (None, None) => None,
        _ => {
            return Err(
                ApiFailure::invalid("user and password go together: give both, or none").field("password")
            );
        }
    };
    let server = MailServer {
        host: wanted.host,
        port: wanted.port,
        encryption: wanted.encryption,
        credentials,
        roots: wanted.roots.as_deref().map(roots).transpose()?.unwrap_or_default(),
        from: wanted.from,
    };
    let changed = call.replace(&Key::Mail, |_| Ok(Some(MailSpec::from(server.clone()).into()))).await?;
    Ok(ApiResponse::new(changed.revision, "mail server set", render_mail(Some(&server))))
}

async fn remove_mail_server(call: CallTo<DeleteMailServer>) -> Reply<DeleteMailServer> {
    let changed = call.replace(&Key::Mail, |_| Ok(None)).await?;
    Ok(ApiResponse::without_data(changed.revision, "mail server deleted".to_owned()))
}

async fn test_mail(call: CallTo<PostMailTest>) -> Reply<PostMailTest> {
    let TestMail { to } = call.body()?;
    let cluster = call.state.cluster().map(|cluster| cluster.name.to_string()).unwrap_or_default();
    let text = format!("The cluster {cluster} can send mail.\n");
    send(&call, &to, "Test", text).await?;
    Ok(ApiResponse::without_data(call.state.revision(), format!("test mail sent to {to}")))
}

/// Sends a message through the mail server of the cluster.
pub(super) async fn send(call: &Call, to: &str, subject: &str, text: String) -> Result<(), ApiFailure> {
    let to = mail_address(to).map_err(|error| ApiFailure::invalid(error.to_string()).field("to"))?;
    let server = call.state.identity().mail.as_ref().ok_or_else(|| {
        ApiFailure::new(Code::Conflict, "the cluster has no mail server")
            .hint("Add one with `pangolinctl mail set`.")
    })?;
    call.app.node.identity().send_mail(server, &to, subject, text).await
}
