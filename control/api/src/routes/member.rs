//! The members that an organisation adds and removes itself.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use pangolin_core::{
    Actor, Object, RoleId, Slug, UserId,
    model::{Key, RoleSpec, UserSpec, record::User},
    state::{members::MAILED_PREFIX, rights::Rights},
};
use pangolin_wire::{
    AddMember, AddedMember, Code,
    endpoints::{DeleteMember, PutMember},
};

use super::{account, user::remaining_access};
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
};

/// Most invitations that a node mails for one organisation in an hour.
const MAILS_MAX: usize = 50;

/// The times of the recent mails of each organisation.
pub(crate) type Mailed = tokio::sync::Mutex<BTreeMap<Slug, Vec<Instant>>>;

pub(super) fn routes(routes: &mut Routes) {
    routes.add(add);
    routes.add(remove);
}

fn require_switch(call: &Call) -> Result<(), ApiFailure> {
    call.state.orgs_can_invite().then_some(()).ok_or_else(|| {
        ApiFailure::new(Code::Conflict, "organisations can't change their members in this cluster")
            .hint("An administrator of the cluster can allow it: `pangolinctl settings cluster --org-invitations true`.")
    })
}

async fn admit_mail(call: &Call, org: &Slug) -> Result<(), ApiFailure> {
    let refuse =
        |reason: &str| Err(ApiFailure::invalid(format!("{reason}: pass the link on yourself")).field("mail"));
    if call.state.identity().mail.is_none() {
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

/// Checks what `apply` checks from feature level 6 on, and names the field.
fn check_first_rights(call: &Call, user: &User, org: &Slug, roles: &[RoleId]) -> Result<(), ApiFailure> {
    let has_rights = |id: &RoleId| {
        call.state.get::<RoleSpec>(&Key::Role(*id)).is_some_and(|role| role.administrators || role.viewers)
    };
    let is_first = roles.iter().any(has_rights) && Rights::of(&call.state, &Actor::User(user.id)).is_empty();
    if !is_first || call.principal.is_administrator() || user.memberships.keys().all(|own| own == org) {
        return Ok(());
    }
    let message =
        format!("only an administrator of the cluster can make {} an administrator or viewer", user.email);
    Err(ApiFailure::new(Code::Forbidden, message).field("roleIds"))
}

async fn add(call: CallTo<PutMember>) -> Reply<PutMember> {
    require_switch(&call)?;
    let (PutMember(org), AddMember { email, name, role_ids, mail, no_link }) = (call.path(), call.body()?);
    if mail {
        admit_mail(&call, &org).await?;
    }
    let join = |user: &mut UserSpec| {
        let roles = user.memberships.entry(org.clone()).or_default();
        role_ids.iter().for_each(|chosen| *roles = chosen.iter().copied().collect());
    };
    let (user_id, changed) = if let Some(known) = call.state.user_with_email(email.trim()) {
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
    if no_link || changed.state.inviting_org(user_id) != Some(&org) {
        let message = format!("{} is a member of {org}, and gets no new link", user.email);
        return Ok(ApiResponse::new(changed.revision, message, AddedMember { user_id, link: None }));
    }
    let (revision, link) = account::link(&call, Some(user_id), if mail { MAILED_PREFIX } else { "" }).await?;
    if mail {
        // The reason describes the mail server, which belongs to the cluster.
        let failed = |_| {
            ApiFailure::new(
                Code::Conflict,
                "the person was added, but the mail was not sent: try again, or pass a link on yourself",
            )
        };
        account::send_invitation(&call, user, Some(&org), &link).await.map_err(failed)?;
    }
    Ok(ApiResponse::new(
        revision,
        format!("{} invited to {org}", user.email),
        AddedMember { user_id, link: (!mail).then_some(link) },
    ))
}

async fn remove(call: CallTo<DeleteMember>) -> Reply<DeleteMember> {
    require_switch(&call)?;
    let DeleteMember(org, id) = call.path();
    let member = call.state.user_spec(id).filter(|user| user.memberships.contains_key(&org));
    call.check_removal(|_| member.map(drop).ok_or_else(|| ApiFailure::missing(&Key::User(id))))?;
    let changed = match member.is_some_and(|user| user.belongs_only_to(&org)) {
        true => call.delete(Key::User(id)).await?,
        false => call.set(Key::User(id), |user: &mut UserSpec| drop(user.memberships.remove(&org))).await?,
    };
    let warning = remaining_access(&changed.state, &org, id);
    Ok(ApiResponse::without_data(changed.revision, format!("user {id} removed from org {org}"))
        .with_warnings(warning))
}
