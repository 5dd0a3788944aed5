//! Enforces the permission that an endpoint declares. Handlers only check objects that a body or a query names.

use std::mem::take;

use http::Method;
use pangolin_core::{
    Actor,
    model::{Key, Kind},
    state::{credential_list::RECENT_SIGN_IN, rights::Right},
};
use pangolin_wire::{
    Code, ObjectName,
    endpoints::{
        ApplyQuery, Declaration, Endpoint as _, Parameter, Permission, PutApplication, PutManifest,
        PutPublication, Query as _,
    },
};

use crate::{Credentials, call::Call, failure::ApiFailure, routes::now};

/// Rejects a caller who must not call the endpoint, and leaves the others only the rights that count for it. The rights are
/// reduced in steps, so that an error names what is missing.
pub(crate) fn check(call: &mut Call, declaration: &Declaration) -> Result<(), ApiFailure> {
    check_rights(call, declaration)?;
    let state = call.state.clone();
    let is_change = !declaration.method.is_safe();
    let has_session = call.request.caller.credentials.session_key().is_some();
    let session = call.request.caller.credentials.session(&state);
    if has_session {
        let (_, session) = session.ok_or_else(|| sign_in_again("the session has ended".to_owned()))?;
        call.principal.rights = take(&mut call.principal.rights).for_session(&state, session, now());
        check_rights(call, declaration).map_err(|_| match session.factors {
            2.. => sign_in_again("the session is too old for the organisation".to_owned()),
            _ => forbidden("needs_second_factor", "this request needs a session with a second factor")
                .hint("Add a passkey or an authenticator app on your account page, and sign in with it."),
        })?;
    }
    if (is_change && !is_review_by_reader(call, declaration)) || declaration.options.confidential_response {
        call.principal.rights = take(&mut call.principal.rights).for_changes();
        check_rights(call, declaration).map_err(|_| {
            forbidden("read_only", "this request needs the right to administer, but you can only read")
                .hint("To see your rights, run `pangolinctl whoami`.")
        })?;
    }
    if session.is_none() {
        return Ok(());
    }

    if declaration.options.recent_sign_in && !is_recent(call) {
        return Err(needs_recent_sign_in("this request"));
    }
    Ok(())
}

/// Returns whether a request is the dry run of a manifest, by a caller who can only read its organisation.
fn is_review_by_reader(call: &Call, declaration: &Declaration) -> bool {
    if declaration.name != PutManifest::DECLARATION.name || call.request.revert_after.is_some() {
        return false;
    }
    let can_only_read =
        |PutManifest(org, _): PutManifest| call.principal.rights.within(Some(&org)) == Some(Right::Read);
    PutManifest::parse(&call.parameters).is_ok_and(can_only_read)
        && ApplyQuery::parse(&call.query_pairs()).is_ok_and(|query| query.dry_run == Some(true))
}

/// Returns whether the caller can give access: it has no session, or has signed in or proved its second factor recently.
pub(crate) fn is_recent(call: &Call) -> bool {
    // A form shows its preview before it asks for the second factor.
    if call.request.is_preview || matches!(call.request.caller.credentials, Credentials::ConfirmedSession(..))
    {
        return true;
    }
    let session = call.request.caller.credentials.session(&call.state);
    session.is_none_or(|(user, session)| call.state.missing_proof(user, session, now()).is_none())
}

pub(crate) fn needs_recent_sign_in(subject: &str) -> ApiFailure {
    let minutes = RECENT_SIGN_IN.as_secs() / 60;
    sign_in_again(format!("{subject} needs a sign-in within the last {minutes} minutes"))
}

fn forbidden(reason: &'static str, message: impl Into<String>) -> ApiFailure {
    ApiFailure { reason: Some(reason), ..ApiFailure::new(Code::Forbidden, message) }
}

fn sign_in_again(message: String) -> ApiFailure {
    forbidden("needs_sign_in", message).hint("Sign in again.")
}

fn check_rights(call: &Call, declaration: &Declaration) -> Result<(), ApiFailure> {
    match declaration.permission {
        Permission::Public | Permission::Authenticated => Ok(()),
        Permission::AnyKey if call.principal.rights.is_empty() => {
            Err(ApiFailure::new(Code::Forbidden, "you have no rights for the cluster or an organisation")
                .hint("Ask an administrator. An API key has at most the rights of its owner."))
        }
        Permission::AnyKey => Ok(()),
        Permission::Owner if declaration.method == Method::DELETE => {
            call.check_removal(|_| check_owner(call))
        }
        // These requests can create their organisation.
        Permission::Owner
            if [PutApplication::DECLARATION.name, PutPublication::DECLARATION.name]
                .contains(&declaration.name)
                && call.principal.is_administrator() =>
        {
            Ok(())
        }
        Permission::Owner => check_owner(call),
        Permission::Administrator => call.require_cluster(),
        Permission::AdministratorAfterLookup => check_owner(call).and_then(|()| call.require_cluster()),
        Permission::Operator if matches!(call.principal.actor, Actor::Operator(_)) => Ok(()),
        Permission::Operator => {
            Err(ApiFailure::new(Code::Forbidden, "only operators of a host can publish its services")
                .hint("Run `pangolinctl publish --here` as root on that host."))
        }
    }
}

/// Checks that the object in the first parameter of the path exists, and that the caller has access to it.
fn check_owner(call: &Call) -> Result<(), ApiFailure> {
    let (name, text) = call.parameters.first().map(|(name, text)| (*name, text.as_str())).unwrap_or_default();
    let view = call.view();
    match name {
        "orgId" => view.org(&Parameter::parse(name, text)?).map(drop),
        "roleId" => view.role(Parameter::parse(name, text)?).map(drop),
        "siteId" => view.site(Parameter::parse(name, text)?).map(drop),
        "domainId" => view.domain(Parameter::parse(name, text)?).map(drop),
        "resourceId" => view.resource(Parameter::parse(name, text)?).map(drop),
        "targetId" => view.target(Parameter::parse(name, text)?).map(drop),
        "apiKeyId" => view.api_key(text).map(drop),
        "accessKeyId" => view.access_key(text).map(drop),
        "provisioningKeyId" => view.provisioning_key(text).map(drop),
        "certificateId" => call.certificate_names(Parameter::parse(name, text)?).map(drop),
        "object" => check_object(call, &ObjectName::parse(name, text)?.0),
        "zone" => call.check_zone(&Parameter::parse(name, text)?),
        _ => Err(ApiFailure::internal(format!("can't find the owner of the parameter {name:?}"))),
    }
}

fn check_object(call: &Call, key: &Key) -> Result<(), ApiFailure> {
    use Kind::{ApiKey, Domain, Org, RecordSet, Resource, Role, Site, Target};
    if !matches!(key.kind(), Org | Role | ApiKey | Site | Domain | RecordSet | Resource | Target) {
        call.require_cluster()?;
    }
    let right = call.principal.rights.within(call.state.owner(key));
    right.and(call.state.spec(key)).map(drop).ok_or_else(|| ApiFailure::missing(key))
}
