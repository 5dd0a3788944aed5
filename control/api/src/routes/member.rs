//! The members that an organisation adds and removes itself.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use pangolin_core::{
    Actor, Body, ClusterState, Object, RoleId, Slug, UserId,
    model::{
        Key, UserSpec,
        access::{MembershipChange, PeopleChange},
        problems::{Page, Remedy},
        record::User,
    },
    state::{members::MAILED_PREFIX, rights::Rights},
};
use pangolin_languages::{
    mails::{self, Inviter},
    with_language,
};
use pangolin_wire::{
    AddMember, AddedMember, Code, PendingMember, PendingMemberList,
    endpoints::{DeleteMember, GetPendingMembers, PutMember},
};

use super::{account, now, user::after_departure};
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    deadlines::prefix::no_deadline,
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    write::AppliedChange,
};

/// Most invitations that a node mails for one organisation in an hour.
const MAILS_MAX: usize = 50;

/// The times of the recent mails of each organisation.
pub(crate) type Mailed = tokio::sync::Mutex<BTreeMap<Slug, Vec<Instant>>>;

pub(super) fn routes(routes: &mut Routes) {
    routes.add(add);
    routes.add(list_pending);
    routes.add(remove);
}

fn require_switch(call: &Call) -> Result<(), ApiFailure> {
    call.state.orgs_can_invite().then_some(()).ok_or_else(|| {
        ApiFailure::new(Code::Conflict, "organisations can't change their members in this cluster")
            .hint("An administrator of the cluster can allow it.")
            .remedy(Remedy::new(
                "allow it",
                "settings cluster --org-invitations true",
                Page::AllClusterSettings,
            ))
    })
}

async fn admit_mail(call: &Call, org: &Slug) -> Result<(), ApiFailure> {
    let refuse =
        |reason: &str| Err(ApiFailure::invalid(format!("{reason}: pass the link on yourself")).field("mail"));
    if call.state.sign_in_methods().mail.is_none() {
        return refuse("the cluster has no mail server");
    }
    let mut mailed = call.app.mailed.lock().await;
    let times = mailed.entry(org.clone()).or_default();
    times.retain(|at| at.elapsed() < Duration::from_secs(3600));
    if times.len() >= MAILS_MAX {
        return refuse(&format!("an organisation can send {MAILS_MAX} invitations in an hour"));
    }
    times.push(Instant::now());
    Ok(())
}

/// Checks what `apply` checks, and names the field.
fn check_first_rights(call: &Call, user: &User, org: &Slug, roles: &[RoleId]) -> Result<(), ApiFailure> {
    let is_first = call.state.gives_rights(&roles.iter().copied().collect())
        && Rights::of(&call.state, &Actor::User(user.id)).is_empty();
    if !is_first || call.principal.is_administrator() || user.memberships.keys().all(|own| own == org) {
        return Ok(());
    }
    let message =
        format!("only an administrator of the cluster can make {} an administrator or viewer", user.email);
    Err(ApiFailure::new(Code::Forbidden, message).field("roleIds"))
}

async fn change(
    call: &Call,
    org: &Slug,
    user: UserId,
    change: MembershipChange,
) -> Result<AppliedChange, ApiFailure> {
    call.write_command(Body::People(Box::new(PeopleChange::Membership(org.clone(), user, change)))).await
}

/// Invites a person who has an account. The response is the same for every account, so that it reveals nothing about it.
async fn invite(
    call: &Call,
    org: &Slug,
    user: &User,
    roles: Option<Vec<RoleId>>,
    mail: bool,
) -> Reply<PutMember> {
    let earlier =
        call.state.principals().pending_members(org, now()).find(|(invited, _)| *invited == user.id);
    let earlier = earlier.map(|(_, pending)| pending.roles.clone());
    let roles = roles.map(|roles| roles.into_iter().collect()).or(earlier).unwrap_or_default();
    let changed = change(call, org, user.id, MembershipChange::Invited(roles)).await?;
    let page = format!("{}/account", super::site::endpoint(&call.state));
    if mail {
        let inviter = Inviter::Organisation { org: org.as_str(), sender: call.email() };
        let address = super::site::endpoint(&call.state);
        let mail = with_language(account::mail_language(call, [org]), || {
            mails::membership(inviter, &address, &page)
        });
        let sent = super::mail::send(call, &user.email, &mail.subject, mail.text).await;
        sent.map_err(|_| mail_failed("tell the person yourself"))?;
    }
    let message =
        format!("{} has an account, and becomes a member of {org} by accepting at {page}", user.email);
    Ok(ApiResponse::new(
        changed.revision,
        message,
        AddedMember { user_id: user.id, link: None, pending: true },
    ))
}

/// Replaces the reason of a failure, because it describes the mail server, which belongs to the cluster.
fn mail_failed(alternative: &str) -> ApiFailure {
    ApiFailure::new(
        Code::Conflict,
        format!("the person was added, but the mail was not sent: try again, or {alternative}"),
    )
}

/// Returns the name of an identity provider that lists the domain of an address.
fn provider_of<'a>(state: &'a ClusterState, email: &str) -> Option<&'a str> {
    let (_, domain) = email.rsplit_once('@')?;
    let provider =
        state.sign_in_methods().providers.values().find(|provider| provider.domains.contains(domain))?;
    Some(&provider.name)
}

async fn add(call: CallTo<PutMember>) -> Reply<PutMember> {
    require_switch(&call)?;
    let PutMember(org) = call.path();
    let AddMember { email, name, role_ids, mail, no_link } = call.body()?;
    let mail = mail && !call.request.is_preview;
    // A deadline can revert neither a mail nor a link.
    let is_temporary = call.request.revert_after.is_some() || call.request.is_preview;
    if mail && is_temporary {
        return Err(no_deadline("an invitation").field("mail"));
    }
    if mail {
        admit_mail(&call, &org).await?;
    }
    let known = call.state.user_with_email(email.trim());
    let is_administrator = call.principal.is_administrator();
    // Otherwise, an organisation could find out who has an account, without leaving a trace.
    if call.request.is_preview
        && !is_administrator
        && known.is_none_or(|known| call.state.must_accept(known.id, &org))
    {
        return Err(crate::write::preview::no_preview("an invitation"));
    }
    if let Some(known) = known.filter(|known| !is_administrator && call.state.must_accept(known.id, &org)) {
        return invite(&call, &org, known, role_ids, mail).await;
    }
    let join = |user: &mut UserSpec| {
        let roles = user.memberships.entry(org.clone()).or_default();
        role_ids.iter().for_each(|chosen| *roles = chosen.iter().copied().collect());
    };
    let (user_id, changed) = if let Some(known) = known {
        check_first_rights(&call, known, &org, role_ids.as_deref().unwrap_or_default())?;
        (known.id, call.set(Key::User(known.id), join).await?)
    } else {
        let name = name.unwrap_or_else(|| email.clone());
        let mut spec = UserSpec { email, name, only_org: Some(org.clone()), ..UserSpec::default() };
        join(&mut spec);
        let changed = call.create_object(|id| Key::User(UserId(id)), spec.into()).await?;
        (changed.created(|object| if let Object::User(id) = object { Some(*id) } else { None })?, changed)
    };
    let user = changed.state.users().get(&user_id).ok_or_else(|| ApiFailure::missing(&Key::User(user_id)))?;
    let without_link = AddedMember { user_id, link: None, pending: false };
    if no_link || is_temporary || changed.state.inviting_org(user_id) != Some(&org) {
        let message = format!("{} is a member of {org}, and gets no new link", user.email);
        return Ok(ApiResponse::new(changed.revision, message, without_link));
    }
    // With the link, the organisation could set a password, and so lock the owner of the address out of the provider.
    if let Some(provider) = provider_of(&changed.state, &user.email).filter(|_| !mail && !is_administrator) {
        let message =
            format!("{} is a member of {org}, and signs in with {provider} instead of a link", user.email);
        return Ok(ApiResponse::new(changed.revision, message, without_link));
    }
    let (revision, link) = account::link(&call, Some(user_id), if mail { MAILED_PREFIX } else { "" }).await?;
    if mail {
        let sent = account::send_invitation(&call, user, Some(&org), &link).await;
        sent.map_err(|_| mail_failed("pass a link on yourself"))?;
    }
    Ok(ApiResponse::new(
        revision,
        format!("{} invited to {org}", user.email),
        AddedMember { user_id, link: (!mail).then_some(link), pending: false },
    ))
}

async fn list_pending(call: CallTo<GetPendingMembers>) -> Reply<GetPendingMembers> {
    let GetPendingMembers(org) = call.path();
    let all = call.state.principals().pending_members(&org, now()).filter_map(|(id, pending)| {
        Some(PendingMember {
            user_id: id,
            email: call.state.users().get(&id)?.email.clone(),
            role_ids: pending.roles.iter().copied().collect(),
            expires_at: pending.until.into(),
        })
    });
    let (members, pagination) = call.list(all, |member| member.user_id, |member| member)?;
    let message = format!("pending members of org {org}");
    Ok(ApiResponse::new(call.state.revision(), message, PendingMemberList { members, pagination }))
}

async fn remove(call: CallTo<DeleteMember>) -> Reply<DeleteMember> {
    require_switch(&call)?;
    let DeleteMember(org, id) = call.path();
    if call.state.principals().pending_members(&org, now()).any(|(invited, _)| invited == id) {
        let changed = change(&call, &org, id, MembershipChange::Cancelled).await?;
        return Ok(ApiResponse::without_data(
            changed.revision,
            format!("invitation of {} to org {org} withdrawn", call.name(&Key::User(id))),
        ));
    }
    let member = call.state.user_spec(id).filter(|user| user.memberships.contains_key(&org));
    call.check_removal(|_| member.map(drop).ok_or_else(|| ApiFailure::missing(&Key::User(id))))?;
    let changed = match member.is_some_and(|user| user.belongs_only_to(&org)) {
        true => call.delete(Key::User(id)).await?,
        false => call.set(Key::User(id), |user: &mut UserSpec| drop(user.memberships.remove(&org))).await?,
    };
    let warning = after_departure(&call.state, &changed.state, id, Some(&org));
    Ok(ApiResponse::without_data(
        changed.revision,
        format!("{} removed from org {org}", call.name(&Key::User(id))),
    )
    .with_warnings(warning))
}
