//! Access settings of resources.

use pangolin_core::{
    ClusterState, InvalidValue, ResourceId, Slug,
    access::{
        sign_in::needs_second_factor,
        summary::{AccessSummary, Reach, Work},
    },
    model::{
        AccessSpec, Key, ResourceSpec, Secret, UsersSpec,
        access::{BASIC_USERS_MAX, VpnAccess},
        problems::{Page, Remedy},
        record,
        rules::{print_numbered, print_rule},
    },
};
pub(crate) use pangolin_host::clock::now;
use pangolin_identity::password::{self, Caller, HashError};
use pangolin_wire::{
    AccessMode, ResourceAccess, SetAccess, SetSignIn,
    endpoints::{DeleteAccess, GetAccess, PostAccess, PostAccessPreview, PutAccess},
};

pub(super) use super::access_warnings::warnings;
use super::{access_key, access_people, access_rules, access_warnings, blueprints};
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    settings::{assign, batch_for},
    traffic::preview::previews,
    view::View,
    warning::{self, Warning},
    write::{AppliedChange, Change},
};

/// Number of digits of a PIN. Shorter ones are too easy to guess.
const PIN_DIGITS: std::ops::RangeInclusive<usize> = 6..=12;
/// Fewest characters of a password that a person has chosen.
const PASSWORD_MIN: usize = password::LENGTH_MIN;

pub(super) fn routes(routes: &mut Routes) {
    routes.add(show);
    routes.add(replace);
    routes.add(update);
    routes.add(preview);
    routes.add(remove);
}

async fn show(call: CallTo<GetAccess>) -> Reply<GetAccess> {
    let GetAccess(id) = call.path();
    let resource = call.view().resource(id)?;
    let mut access = render(call.view(), resource);
    access.unknown_conditions = call.app.node.situation().unknown_conditions();
    access.warnings.extend(call.app.node.location_warnings(&call.state, resource));
    Ok(ApiResponse::new(call.state.revision(), format!("access to {}", resource.host), access))
}

async fn replace(call: CallTo<PutAccess>) -> Reply<PutAccess> {
    let PutAccess(id) = call.path();
    let wanted = prepare(&call, id, call.body()?, false).await?;
    let users = find_users(&call, id, &wanted.sign_in)?;
    let changed = change(&call, id, |before| replace_settings(&wanted, &users, before)).await?;
    respond(&call, &changed, id, &wanted)
}

async fn update(call: CallTo<PostAccess>) -> Reply<PostAccess> {
    let PostAccess(id) = call.path();
    let wanted = prepare(&call, id, call.body()?, true).await?;
    if wanted == SetAccess::default() {
        return Err(ApiFailure::invalid(
            "nothing to change: set access, pin, password, basic, rules or others",
        ));
    }
    let users = find_users(&call, id, &wanted.sign_in)?;
    let changed = change(&call, id, |before| apply_changes(&wanted, &users, before)).await?;
    respond(&call, &changed, id, &wanted)
}

async fn preview(call: CallTo<PostAccessPreview>) -> Reply<PostAccessPreview> {
    let PostAccessPreview(id) = call.path();
    let state = &*call.state;
    let wanted = prepare(&call, id, call.body()?, true).await?;
    let key = Key::Resource(id);
    let mut spec = state.resource_spec(id).ok_or_else(|| ApiFailure::missing(&key))?.clone();
    spec.access = apply_changes(&wanted, &find_users(&call, id, &wanted.sign_in)?, spec.access);
    let batch = batch_for(state, &key, Some(spec.into())).map_err(|failure| failure.inside("access"))?;
    let after = call.dry_run(Change::batch(call.state.clone(), batch)).await?.state;
    let found = previews(&call, [state, &after], &[call.view().resource(id)?]).await.pop();
    let opened = call.take_warnings(|opening| access_warnings::is_named(&wanted, &opening.kind));
    let message = "nothing was changed, because this is a preview";
    Ok(ApiResponse::new(state.revision(), message, found.ok_or_else(|| ApiFailure::missing(&key))?)
        .with_warnings(opened))
}

async fn remove(call: CallTo<DeleteAccess>) -> Reply<DeleteAccess> {
    let DeleteAccess(id) = call.path();
    let wanted = SetAccess::default();
    let changed = change(&call, id, |before| replace_settings(&wanted, &None, before)).await?;
    respond(&call, &changed, id, &wanted)
}

pub(super) fn respond(
    call: &Call,
    changed: &AppliedChange,
    id: ResourceId,
    named: &SetAccess,
) -> Result<ApiResponse<ResourceAccess>, ApiFailure> {
    let resource = call.view_of(changed).resource(id)?;
    let mut access = render(call.view_of(changed), resource);
    access.unknown_conditions = call.app.node.situation().unknown_conditions();
    let mut opened = call.take_warnings(|opening| access_warnings::is_named(named, &opening.kind));
    opened.extend(access_warnings::kept_credentials(&call.state, &changed.state, resource));
    opened.extend(access_warnings::removes_nothing(&call.state, id, named));
    let mut opened: Vec<Warning> = warning::plain(opened).collect();
    opened.extend(access_warnings::stays_public(&changed.state, resource, named));
    // The other methods replace all settings. With a deadline, the revert restores the users and guests.
    if call.request.method == http::Method::POST && call.request.revert_after.is_none() {
        opened.extend(warning::plain(access_people::dropped(&call.state, &changed.state, resource)));
    }
    // Earlier clients show only the warnings in the data.
    access.warnings.extend(warning::texts(&opened));
    access.advice.extend(warning::advice(&opened));
    access.warnings.extend(call.app.node.location_warnings(&changed.state, resource));
    let summary = &access.access_summary;
    let web = summary.web.as_ref();
    let is_plainly_public = access.access == AccessMode::Public && summary.is_open();
    let has_open_port =
        !is_plainly_public && summary.ports.iter().any(|group| group.strangers != Reach::Nothing);
    let message = match access.access {
        _ if has_open_port && !summary.is_open() => format!("{} is partly open: {summary}", resource.host),
        _ if has_open_port => format!("{} is public: {summary}", resource.host),
        _ if web.is_some_and(|web| web.denies_all) => format!("{} refuses everyone", resource.host),
        _ if web.is_some_and(|web| web.strangers == Reach::Everything) => {
            format!("{} is public", resource.host)
        }
        AccessMode::Public if access.device => {
            format!("{} needs a known device, and nothing else", resource.host)
        }
        AccessMode::Protected if access.device => {
            format!("{} is protected, and needs a known device", resource.host)
        }
        AccessMode::Public => format!("{} is public", resource.host),
        AccessMode::Protected => format!("{} is protected", resource.host),
    };
    let is_exempt = changed.state.access_of(resource.id).skip_org_rules;
    let message = message + if is_exempt { "; the rules of its organisation don't apply" } else { "" };
    Ok(ApiResponse::new(changed.revision, message, access).with_warnings(opened))
}

async fn change(
    call: &Call,
    id: ResourceId,
    settings: impl Fn(AccessSpec) -> AccessSpec + Sync,
) -> Result<AppliedChange, ApiFailure> {
    let change = |resource: &mut ResourceSpec| {
        let before = resource.clone();
        resource.access = settings(before.access.clone());
        resource.follow_moved_rules(&before);
    };
    call.set(Key::Resource(id), change).await.map_err(|failure| failure.inside("access"))
}

/// Finds a user of an organisation. Administrators of the cluster can name all users.
pub(super) fn user_of<'a>(call: &'a Call, org: &Slug, email: &str) -> Result<&'a record::User, ApiFailure> {
    let known = call.state.user_with_email(email);
    let known = known.filter(|user| user.memberships.contains_key(org) || call.view().user(user.id).is_ok());
    known.ok_or_else(|| {
        ApiFailure::invalid(format!("org {org} has no user {email:?}"))
            .field("signIn.users")
            .hint("Administrators of the cluster can add one.")
            .remedy(Remedy::new("invite the person", "user invite EMAIL", Page::InvitePerson))
    })
}

/// Finds the users that a request names.
pub(super) fn find_users(
    call: &Call,
    id: ResourceId,
    wanted: &Option<Option<SetSignIn>>,
) -> Result<Option<Option<UsersSpec>>, ApiFailure> {
    let Some(Some(SetSignIn { members, users, role_ids, second_factor })) = wanted else {
        return Ok(wanted.as_ref().map(|_| None));
    };
    let org = &call.view().resource(id)?.org;
    // A request repeats the whole list, so users who are already in it can stay even if they are not members.
    let named = call.state.access_of(id).sign_in.as_ref();
    let user = |email: &String| match call.state.user_with_email(email) {
        Some(user) if named.is_some_and(|named| named.users.contains(&user.id)) => Ok(user.id),
        _ => user_of(call, org, email).map(|user| user.id),
    };
    Ok(Some(Some(UsersSpec {
        members: *members,
        users: users.iter().map(user).collect::<Result<_, _>>()?,
        roles: role_ids.iter().copied().collect(),
        second_factor: second_factor.unwrap_or_default(),
    })))
}

/// Checks the request, and replaces its secrets with hashes, and its rules with the texts to store.
pub(super) async fn prepare(
    call: &Call,
    id: ResourceId,
    mut wanted: SetAccess,
    keeps_other_rules: bool,
) -> Result<SetAccess, ApiFailure> {
    let resource = call.view().resource(id)?;
    let stored = &call.state.access_of(id).rules;
    check(&wanted, call.state.access_of(id).oidc.is_some())?;
    access_rules::prepare(&mut wanted.rules, stored, keeps_other_rules)?;
    let shared = wanted.pin.iter_mut().chain(&mut wanted.password).flatten();
    let secrets: Vec<&mut String> = shared.chain(wanted.basic.values_mut().flatten()).collect();
    for secret in secrets {
        *secret = hash(&resource.org, secret).await?;
    }
    Ok(wanted)
}

/// Returns the hash of a PIN or password.
pub(super) async fn hash(org: &Slug, secret: &str) -> Result<String, ApiFailure> {
    password::create(Caller::Organisation(org.to_string()), secret).await.map_err(|error| match error {
        HashError::Invalid(reason) => ApiFailure::invalid(reason),
        HashError::Busy => ApiFailure::not_appended(error),
    })
}

pub(super) fn check_pin(pin: &str) -> Result<(), InvalidValue> {
    if PIN_DIGITS.contains(&pin.len()) && pin.bytes().all(|b| b.is_ascii_digit()) {
        return Ok(());
    }
    Err(InvalidValue::new(format!("invalid PIN: use {} to {} digits", PIN_DIGITS.start(), PIN_DIGITS.end())))
}

pub(super) fn check_password(password: &str) -> Result<(), InvalidValue> {
    if password.chars().count() < PASSWORD_MIN {
        return Err(InvalidValue::new(format!("invalid password: use at least {PASSWORD_MIN} characters")));
    }
    Ok(())
}

/// Checks the request before its secrets are hashed.
fn check(wanted: &SetAccess, has_oidc_client: bool) -> Result<(), ApiFailure> {
    let SetAccess { access, pin, password, basic, .. } = wanted;
    if *access == Some(AccessMode::Public) && wanted.protects(has_oidc_client) {
        return Err(ApiFailure::invalid(
            "public contradicts a PIN, a password, users or guests: use one of them",
        )
        .field("access"));
    }
    let checked = pin.iter().flatten().try_for_each(|pin| check_pin(pin));
    checked.map_err(|reason| ApiFailure::invalid(reason).field("pin"))?;
    let of_users = basic.iter().map(|(user, password)| (format!("basic.{user}"), password));
    for (field, password) in password.iter().map(|password| ("password".to_owned(), password)).chain(of_users)
    {
        let checked = password.as_deref().map_or(Ok(()), check_password);
        checked.map_err(|reason| ApiFailure::invalid(reason).field(field))?;
    }
    // Hashing one password takes 20 ms.
    if basic.len() > BASIC_USERS_MAX {
        let text = format!("too many users with Basic credentials: the limit is {BASIC_USERS_MAX}");
        return Err(ApiFailure::invalid(text).field("basic"));
    }
    Ok(())
}

/// Applies a request to settings. Its secrets are already hashes, and `users` are those that it names.
pub(super) fn apply_changes(
    wanted: &SetAccess,
    users: &Option<Option<UsersSpec>>,
    before: AccessSpec,
) -> AccessSpec {
    let mut after = before;
    let stays_public = after.public && !wanted.protects(after.oidc.is_some());
    after.public = wanted.access.map_or(stays_public, |access| access == AccessMode::Public);
    assign(&mut after.pin, &wanted.pin.clone().map(|hash| hash.map(Secret)));
    assign(&mut after.password, &wanted.password.clone().map(|hash| hash.map(Secret)));
    for (user, hash) in &wanted.basic {
        match hash {
            Some(hash) => after.basic.insert(user.clone(), Secret(hash.clone())),
            None => after.basic.remove(user),
        };
    }
    assign_users(&mut after, &wanted.sign_in, users);
    assign(&mut after.guests, &wanted.guests);
    assign(&mut after.device, &wanted.device);
    assign(&mut after.vpn, &wanted.vpn);
    assign(&mut after.admit_seconds, &wanted.admit_seconds);
    // A public resource needs no guests, and users only for its tokens.
    if after.public {
        after.sign_in = after.sign_in.take().filter(|_| after.oidc.is_some());
        after.vpn = VpnAccess::Off;
        after.admit_seconds = None;
        after.guests.clear();
    }
    after.rules.retain(|rule| !access_rules::is_named(&wanted.rules, rule));
    after.rules.extend(wanted.rules.values().flatten().cloned());
    assign(&mut after.skip_org_rules, &wanted.skip_org_rules);
    assign(&mut after.origins, &wanted.origins);
    assign(&mut after.isolated_grace_seconds, &wanted.isolated_grace_seconds);
    assign(&mut after.requests_per_minute, &wanted.requests_per_minute);
    assign(&mut after.cluster_requests_per_minute, &wanted.cluster_requests_per_minute);
    after
}

/// Like [`apply_changes`], but other settings get their defaults. The client of OpenID Connect has its own routes, so it stays.
/// So do the users who get its tokens, if the resource is public afterwards and the request doesn't name them.
fn replace_settings(wanted: &SetAccess, users: &Option<Option<UsersSpec>>, before: AccessSpec) -> AccessSpec {
    let keeps_users = wanted.access == Some(AccessMode::Public) && users.is_none();
    let sign_in = before.sign_in.filter(|_| keeps_users);
    apply_changes(wanted, users, AccessSpec { oidc: before.oidc, sign_in, ..AccessSpec::default() })
}

/// Replaces the users with those that [`find_users`] has returned for `wanted`. A second factor stays unless it is named.
pub(super) fn assign_users(
    access: &mut AccessSpec,
    wanted: &Option<Option<SetSignIn>>,
    users: &Option<Option<UsersSpec>>,
) {
    let keeps_factor = matches!(wanted, Some(Some(SetSignIn { second_factor: None, .. })))
        && access.sign_in.as_ref().is_some_and(|users| users.second_factor);
    assign(&mut access.sign_in, users);
    access.sign_in.iter_mut().for_each(|users| users.second_factor |= keeps_factor);
}

pub(super) fn mode(state: &ClusterState, resource: ResourceId) -> AccessMode {
    if state.access_of(resource).public { AccessMode::Public } else { AccessMode::Protected }
}

fn render(view: View<'_>, resource: &record::Resource) -> ResourceAccess {
    let state = view.state;
    let settings = state.access_of(resource.id);
    let spec = state.resource_spec(resource.id);
    let warnings = warnings(state, resource);
    ResourceAccess {
        resource_id: resource.id,
        full_domain: resource.host.clone(),
        access: mode(state, resource.id),
        access_summary: AccessSummary::of(state, resource, &mut Work::for_resource()),
        pin: settings.pin.is_some(),
        password: settings.password.is_some(),
        basic: settings.basic.keys().cloned().collect(),
        access_keys: access_key::unexpired(state, resource.id),
        sign_in: settings.sign_in.as_ref().map(|sign_in| access_people::render(view, resource, sign_in)),
        oidc: settings.oidc.is_some(),
        guests: settings.guests.iter().cloned().collect(),
        device: settings.device,
        vpn: settings.vpn,
        admit_seconds: settings.admit_seconds,
        private_ports: state.private_ports_of(resource.id).map(|port| port.to_string()).collect(),
        needs_second_factor: needs_second_factor(state, resource),
        rules: state
            .with_site_names(&resource.org, &settings.rules)
            .iter()
            .filter_map(|rule| print_rule(rule))
            .collect(),
        rule_limits: settings.rule_limits.clone(),
        org_rules: print_numbered(&state.with_site_names(&resource.org, state.org_rules_for(resource))),
        skip_org_rules: settings.skip_org_rules,
        managed_by: spec.and_then(|spec| blueprints::manager(state, spec)),
        restrictions: spec.map(|spec| blueprints::restrictions(state, spec)).unwrap_or_default(),
        warnings: warning::texts(&warnings),
        advice: warning::advice(&warnings),
        origins: settings.origins.clone(),
        unknown_conditions: Vec::new(),
        isolated_grace_seconds: settings.isolated_grace_seconds,
        requests_per_minute: settings.requests_per_minute,
        cluster_requests_per_minute: settings.cluster_requests_per_minute,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(json: &str) -> SetAccess {
        serde_json::from_str(json).expect("a request")
    }

    #[test]
    fn only_given_settings_change() {
        let first = r#"{"pin": "hash", "basic": {"ada": "a", "bob": "b"}, "rules": {"10": "10 deny net ::/0", "20": "20 deny"}}"#;
        let first = apply_changes(&request(first), &None, AccessSpec::public());
        assert!(!first.public, "a PIN protects the resource");
        assert_eq!(apply_changes(&request("{}"), &None, first.clone()), first);
        let second = r#"{"pin": null, "basic": {"bob": null}, "rules": {"10": "10 allow", "20": null, "30": "30 deny"},
            "isolatedGraceSeconds": null, "requestsPerMinute": 60, "origins": ["https://a.example"]}"#;
        let second = apply_changes(&request(second), &None, first);
        let expected = AccessSpec {
            basic: [("ada".to_owned(), Secret("a".to_owned()))].into(),
            rules: vec!["10 allow".to_owned(), "30 deny".to_owned()],
            isolated_grace_seconds: None,
            requests_per_minute: Some(60),
            origins: vec!["https://a.example".to_owned()],
            ..AccessSpec::default()
        };
        assert_eq!(second, expected);
        let rule = apply_changes(&request(r#"{"rules": {"1": "deny"}}"#), &None, AccessSpec::public());
        assert!(rule.public, "a rule alone does not protect it");
        assert!(apply_changes(&request(r#"{"access": "public"}"#), &None, second).public);
    }

    #[test]
    fn weak_secrets_are_rejected() {
        for (json, expected) in [
            (r#"{"pin": "123456"}"#, None),
            (r#"{"pin": "12345"}"#, Some("6 to 12 digits")),
            (r#"{"pin": "12345a"}"#, Some("6 to 12 digits")),
            (r#"{"password": "pässwörd"}"#, None),
            (r#"{"password": "short"}"#, Some("at least 8")),
            (r#"{"basic": {"ada": "short"}}"#, Some("at least 8")),
            (r#"{"basic": {"ada": null}, "access": "public"}"#, None),
            (r#"{"pin": "123456", "access": "public"}"#, Some("contradicts")),
        ] {
            match (check(&request(json), false), expected) {
                (Ok(()), None) => {}
                (Err(error), Some(part)) => assert!(error.message.contains(part), "{json}: {error}"),
                (result, _) => panic!("{json}: {result:?}"),
            }
        }
    }
}
