//! Suspension of users, their credentials, and one-time links.

use std::{collections::BTreeSet, time::Duration};

use pangolin_core::{
    Body, ClusterState, RequestId, Timestamp, UserId,
    access::{sign_in::applications_of, ways_in::Withdrawal},
    model::{
        Key, UserSpec,
        access::{
            CredentialId, DeviceChange, Grant, PeopleChange, PersonalToken, device_id, read_access_key,
            sessions_of,
        },
        record,
    },
    values::{ClientId, counted, shell_word},
};
use pangolin_wire::{
    AccountLinkInfo, AccountLinkList, Code, CreatePersonalToken, CreatedPersonalToken, LastSignIn,
    NamedMembership, UserAccount, UserCredential,
    endpoints::{
        DeleteAccountLink, DeleteUserCredential, GetAccountLinks, PostUserResume, PostUserSuspend,
        PutUserToken,
    },
    random_bytes, random_personal_token,
};

use super::{
    access::now,
    user,
    ways_in::{self, Occasion},
};
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    remedies,
    response::ApiResponse,
    route_table::Routes,
    warning::{self, Warning},
    write::{AppliedChange, Change},
};

/// Default lifetime of a personal token, in seconds. People forget the programs that have one.
const TOKEN_LIFETIME: u64 = 90 * 86_400;
/// Longest lifetime that is not unlimited, in seconds.
const TOKEN_LIFETIME_MAX: u64 = 3650 * 86_400;
/// Maximum number of applications in a response. Administrators have access to all.
const APPLICATIONS_MAX: usize = 1000;

pub(super) fn routes(routes: &mut Routes) {
    routes.add(suspend);
    routes.add(resume);
    routes.add(remove_credential);
    routes.add(create_token);
    routes.add(list_links);
    routes.add(remove_link);
}

async fn suspend(call: CallTo<PostUserSuspend>) -> Reply<PostUserSuspend> {
    let PostUserSuspend(id) = call.path();
    let email = &call.view().user(id)?.email;
    let changed = call.set(Key::User(id), |user: &mut UserSpec| user.suspended = true).await?;
    let before = &call.state;
    let after = &changed.state;
    let [was, is] = [before, after].map(|state| {
        let created = state.grants().origins.values().filter(|origin| origin.user == Some(id));
        let tokens = state.grants().tokens.values().filter(|token| token.user == id);
        [
            session_count(state, id),
            tokens.count(),
            state.publishing().profiles_of(id).count(),
            state.api_keys_of(id).count(),
            created.count(),
        ]
    });
    let nouns = ["session", "personal token", "VPN profile", "API key", "other credential"];
    let ended = (0..nouns.len()).map(|at| (was[at].saturating_sub(is[at]), nouns[at]));
    let ended: Vec<String> =
        ended.filter(|(count, _)| *count > 0).map(|(count, noun)| counted(count, noun)).collect();
    let ended = if ended.is_empty() { String::new() } else { format!(". Ended: {}", ended.join(", ")) };
    let user = user::render(after, call.view_of(&changed).user(id)?);
    let response = ApiResponse::new(changed.revision, format!("{email} is suspended{ended}"), user);
    let remaining = ways_in::warnings(Withdrawal { before, after, user: id, org: None }, Occasion::Departure);
    Ok(response.with_warnings(
        remaining.into_iter().chain(warning::plain(ended_tokens_of_others(before, after, id))),
    ))
}

async fn resume(call: CallTo<PostUserResume>) -> Reply<PostUserResume> {
    let PostUserResume(id) = call.path();
    let email = &call.view().user(id)?.email;
    let changed = call.set(Key::User(id), |user: &mut UserSpec| user.suspended = false).await?;
    let message = match call.state.is_suspended(id) {
        true => format!("{email} can sign in again, with the same roles as before"),
        false => format!("{email} is not suspended"),
    };
    let user = user::render(&changed.state, call.view_of(&changed).user(id)?);
    Ok(ApiResponse::new(changed.revision, message, user))
}

/// How a credential is removed.
enum Removal {
    Command(Body),
    ApiKey(String),
}

fn people(change: PeopleChange) -> Body {
    Body::People(Box::new(change))
}

/// Returns everything with which a user can sign in or act.
fn credentials(state: &ClusterState, user: UserId) -> Vec<(UserCredential, Removal)> {
    let entry =
        |kind: &str, id: String, name: &str, (created, until): (Option<Timestamp>, Option<Timestamp>)| {
            let created_at = created.map(Into::into);
            let expires_at = until.map(Into::into);
            UserCredential {
                credential_id: id,
                kind: kind.to_owned(),
                name: name.to_owned(),
                created_at,
                expires_at,
            }
        };
    let own = state.credentials_of(user).into_iter().map(|own| {
        let listed = entry(own.id.kind(), own.id.to_string(), &own.name, (own.created, own.until));
        (
            listed,
            Removal::Command(people(PeopleChange::CredentialRemoved {
                user,
                credential: own.id,
                keep: None,
            })),
        )
    });
    let keys = state.api_keys_of(user).map(|(id, key)| {
        let created = state.created_at(&Key::ApiKey(id.clone()));
        (entry("key", format!("key-{id}"), &key.name, (created, None)), Removal::ApiKey(id.clone()))
    });
    let links =
        state.accounts().links.iter().filter(|(_, link)| link.user == Some(user) && link.until > now());
    let links = links.map(|(id, link)| {
        let listed = entry("link", format!("link-{id}"), "sets a new password", (None, Some(link.until)));
        (listed, Removal::Command(people(PeopleChange::LinkRevoked(id.clone()))))
    });
    let devices = state.authentication().devices_of(user).map(|(key, device)| {
        let times = (Some(device.created), Some(device.until));
        let listed = entry("device", format!("device-{}", device_id(key)), &device.name, times);
        (listed, Removal::Command(Body::Devices(Box::new(DeviceChange::Revoked(*key)))))
    });
    own.chain(keys).chain(devices).chain(links).collect()
}

fn session_count(state: &ClusterState, user: UserId) -> usize {
    state.accounts().sessions.range(sessions_of(user)).filter(|(_, session)| session.until > now()).count()
}

/// Returns the memberships of a user, with the names of the roles.
pub(super) fn memberships(
    state: &ClusterState,
    user: &record::User,
) -> impl Iterator<Item = NamedMembership> {
    let record = state.grants().accounts.get(&user.id);
    user.memberships.iter().map(move |(org, roles)| NamedMembership {
        org_id: org.clone(),
        roles: roles.iter().filter_map(|id| Some(state.roles().get(id)?.name.clone())).collect(),
        from_provider: record.is_some_and(|record| record.provider_memberships.contains(org)),
    })
}

pub(super) fn last_sign_in(state: &ClusterState, user: UserId) -> Option<LastSignIn> {
    let (at, method) = state.grants().accounts.get(&user)?.last_sign_in.as_ref()?;
    Some(LastSignIn { at: (*at).into(), with: method.to_string() })
}

/// Returns the details of a user.
pub(super) fn account(state: &ClusterState, user: &record::User) -> UserAccount {
    let applications: Vec<_> = applications_of(state, user).map(|resource| &resource.host).collect();
    let count = |count: usize| count.try_into().unwrap_or(u32::MAX);
    UserAccount {
        memberships: memberships(state, user).collect(),
        credentials: credentials(state, user.id).into_iter().map(|(listed, _)| listed).collect(),
        application_count: count(applications.len()),
        applications: applications.into_iter().take(APPLICATIONS_MAX).cloned().collect(),
        session_count: count(session_count(state, user.id)),
        last_sign_in: last_sign_in(state, user.id),
    }
}

async fn remove_credential(call: CallTo<DeleteUserCredential>) -> Reply<DeleteUserCredential> {
    let DeleteUserCredential(user, id) = call.path();
    let email = &call.view().user(user)?.email;
    let message = format!("{id} of {email} removed");
    let found = credentials(&call.state, user).into_iter().find(|(listed, _)| listed.credential_id == id);
    let (kind, changed) = match (found, call.state.history().outcome_of(call.request_id())) {
        (Some((listed, Removal::Command(body))), _) => (listed.kind, call.write_command(body).await?),
        (Some((listed, Removal::ApiKey(id))), _) => (listed.kind, call.delete(Key::ApiKey(id)).await?),
        // A repeated request has already removed it.
        (None, Some((revision, outcome))) => {
            outcome.into_result()?;
            return Ok(ApiResponse::without_data(revision, message));
        }
        (None, None) => {
            let failure = ApiFailure::new(Code::NotFound, format!("{email} has no credential with this ID"));
            return Err(
                failure.hint(format!("To list them, run `pangolinctl user show {}`.", shell_word(email)))
            );
        }
    };
    let warnings = removal_warnings(&call, &changed, user, email, &kind);
    Ok(ApiResponse::without_data(changed.revision, message).with_warnings(warnings))
}

/// Removes the personal tokens and VPN profiles of a user. Returns their IDs and names, and the last change.
pub(super) async fn remove_portable_credentials(
    call: &Call,
    user: UserId,
    mut changed: AppliedChange,
) -> Result<(Vec<String>, AppliedChange), ApiFailure> {
    let mut removed = Vec::new();
    for own in changed.state.credentials_of(user) {
        if matches!(own.id, CredentialId::Token(_) | CredentialId::Vpn(_)) {
            removed.push(format!("{} ({})", own.id, own.name));
            // A repeated request removes those that are left.
            let request = RequestId { client: ClientId(random_bytes()), serial: 0 };
            let removal = people(PeopleChange::CredentialRemoved { user, credential: own.id, keep: None });
            changed = call.write_as(request, Change::Command(removal)).await?;
        }
    }
    Ok((removed, changed))
}

/// Says what else has ended with a credential, and how it can return.
fn removal_warnings(
    call: &Call,
    changed: &AppliedChange,
    user: UserId,
    email: &str,
    kind: &str,
) -> Vec<Warning> {
    let state = &changed.state;
    let returns = match kind {
        "password" if state.sign_in_methods().mail.is_some() && state.allows_reset_by_mail(user) => {
            Some("ask for a new one by mail")
        }
        "provider" => Some("sign in there again, which links the account by its address"),
        _ => None,
    };
    let returns = returns.map(|how| {
        Warning::new(
            format!("{email} can {how}. Only a suspension locks the person out"),
            remedies::suspend(user, email),
        )
    });
    let tunnel = (kind == "vpn")
        .then(|| "the device can't resolve any name until its tunnel is turned off".to_owned());
    returns
        .into_iter()
        .chain(warning::plain(tunnel))
        .chain(warning::plain(lost_local_credentials(&call.state, state, user)))
        .collect()
}

/// Names the people who have lost the personal tokens or VPN profiles that an administrator had created for them.
pub(super) fn ended_tokens_of_others(
    before: &ClusterState,
    after: &ClusterState,
    creator: UserId,
) -> Option<String> {
    let created = before.grants().origins.iter().filter(|(_, origin)| origin.user == Some(creator));
    let ended = created.filter_map(|(grant, _)| match grant {
        Grant::PersonalToken(id) if !after.grants().tokens.contains_key(id) => before.grants().tokens.get(id),
        _ => None,
    });
    let profiles =
        before.vpn().profiles.iter().filter(|(id, profile)| {
            profile.creator == Some(creator) && !after.vpn().profiles.contains_key(*id)
        });
    let profiles: Vec<UserId> = profiles.map(|(_, profile)| profile.user).collect();
    let kinds = if profiles.is_empty() { "personal tokens" } else { "VPN profiles and personal tokens" };
    let holders: BTreeSet<&String> = ended
        .map(|token| token.user)
        .chain(profiles)
        .filter_map(|user| Some(&before.users().get(&user)?.email))
        .collect();
    let holders = pangolin_core::values::listed(holders)?;
    let email = &before.users().get(&creator)?.email;
    Some(format!("the {kinds} that {email} has created for these people have ended: {holders}"))
}

/// Warns if a user has lost passkeys or tokens, because the account now belongs to an identity provider.
pub(super) fn lost_local_credentials(
    before: &ClusterState,
    after: &ClusterState,
    user: UserId,
) -> Option<String> {
    let has_lost = before.allows_local_credentials(user) && !after.allows_local_credentials(user);
    has_lost.then(|| "the account now signs in only with an identity provider: its passkeys and own tokens were removed".to_owned())
}

async fn create_token(call: CallTo<PutUserToken>) -> Reply<PutUserToken> {
    let PutUserToken(user) = call.path();
    let CreatePersonalToken { name, resource_id, lifetime_seconds } = call.body()?;
    let known = call.view().user(user)?;
    let text = random_personal_token();
    let (id, secret) = read_access_key(&text).ok_or_else(|| ApiFailure::internal("invalid secret"))?;
    let created = call.app.cluster.corrected_clock();
    let lifetime = Some(lifetime_seconds.unwrap_or(TOKEN_LIFETIME)).filter(|seconds| *seconds > 0);
    if lifetime.is_some_and(|seconds| seconds > TOKEN_LIFETIME_MAX) {
        return Err(ApiFailure::invalid("invalid lifetime: use at most 3650 days, or unlimited (0)")
            .field("lifetimeSeconds"));
    }
    let until = lifetime.map(|seconds| created + Duration::from_secs(seconds));
    let token = PersonalToken {
        user,
        name,
        secret,
        created,
        until,
        resource: resource_id,
        factors: 2,
        by_administrator: true,
    };
    // A repeated request creates another token, because the secret of the first one is not stored.
    let request = RequestId { client: ClientId(random_bytes()), serial: 0 };
    let changed = call
        .write_as(request, Change::Command(people(PeopleChange::TokenCreated { id: id.to_owned(), token })))
        .await?;
    let state = &changed.state;
    let email = &known.email;
    let has_access = applications_of(state, known).any(|own| resource_id.is_none_or(|id| id == own.id));
    let warnings = [
        (!has_access)
            .then(|| format!("the token opens nothing until {email} gets access to the application").into()),
        (!state.allows_local_credentials(user)).then(|| outlasts_provider("token", user, email)),
    ];
    let credential_id = CredentialId::Token(id.to_owned()).to_string();
    let created = CreatedPersonalToken { credential_id, token: text, expires_at: until.map(Into::into) };
    let response = ApiResponse::new(changed.revision, format!("personal token for {email} created"), created);
    Ok(response.with_warnings(warnings.into_iter().flatten()))
}

/// Returns the warning for a credential that the identity provider of a user can't end.
pub(super) fn outlasts_provider(credential: &str, user: UserId, email: &str) -> Warning {
    let text = format!(
        "{email} signs in with an identity provider. The {credential} still works if the account there is disabled: then \
         suspend the person here"
    );
    Warning::new(text, remedies::suspend(user, email))
}

async fn list_links(call: CallTo<GetAccountLinks>) -> Reply<GetAccountLinks> {
    let state = &call.state;
    let links = state.accounts().links.iter().filter(|(_, link)| link.until > now());
    let links = links.map(|(id, link)| AccountLinkInfo {
        link_id: id.clone(),
        user_id: link.user,
        email: link.user.and_then(|user| Some(state.users().get(&user)?.email.clone())),
        expires_at: link.until.into(),
    });
    Ok(ApiResponse::new(state.revision(), "one-time links", AccountLinkList { links: links.collect() }))
}

async fn remove_link(call: CallTo<DeleteAccountLink>) -> Reply<DeleteAccountLink> {
    let DeleteAccountLink(id) = call.path();
    call.check_removal(|view| match view.state.accounts().links.contains_key(&id) {
        true => Ok(()),
        false => Err(ApiFailure::new(Code::NotFound, format!("there is no one-time link {id:?}"))),
    })?;
    let changed = call.write_command(people(PeopleChange::LinkRevoked(id.clone()))).await?;
    Ok(ApiResponse::without_data(changed.revision, format!("one-time link {id} deleted")))
}
