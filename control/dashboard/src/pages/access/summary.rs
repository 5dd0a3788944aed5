//! Says in words who has access.

use pangolin_core::model::access::VpnAccess;
use pangolin_wire::{AccessMode, ResourceAccess, SignInAccess};

use crate::text;

/// Most names of one kind in a sentence. More are only counted.
const NAMED_MAX: usize = 2;

/// Returns the groups of accounts that have access.
pub(super) fn accounts(sign_in: &SignInAccess, org: &str) -> Vec<String> {
    let members = sign_in.members.then(|| format!("all members of {org}"));
    let roles = sign_in.roles.iter().map(|role| format!("role {role}"));
    ["administrators".to_owned()]
        .into_iter()
        .chain(members)
        .chain(roles)
        .chain(sign_in.users.iter().cloned())
        .collect()
}

/// Joins names with commas, and the last one with a word.
pub(super) fn join(names: &[impl AsRef<str>], word: &str) -> String {
    let names: Vec<&str> = names.iter().map(AsRef::as_ref).collect();
    match names.split_last() {
        Some((last, others)) if !others.is_empty() => format!("{} {word} {last}", others.join(", ")),
        _ => names.concat(),
    }
}

/// Returns the secrets that are stored. They give access while the resource is protected, and needs no second factor.
pub(super) fn shared_secrets(settings: &ResourceAccess) -> Vec<&'static str> {
    let all = [
        (settings.pin, "the PIN"),
        (settings.password, "the password"),
        (!settings.basic.is_empty(), "Basic credentials"),
    ];
    all.into_iter().filter_map(|(is_set, name)| is_set.then_some(name)).collect()
}

fn groups(settings: &ResourceAccess, org: &str, has_key: bool) -> Vec<String> {
    let few = |names: &[String], name: fn(&String) -> String, plural: &str| match names.len() {
        ..=NAMED_MAX => names.iter().map(name).collect(),
        count => vec![text::count(count, "", plural)],
    };
    let mut groups = Vec::new();
    if let Some(sign_in) = &settings.sign_in {
        groups.push("administrators".to_owned());
        match sign_in.members {
            true => groups.push(format!("members of {org}")),
            false => groups.extend(few(&sign_in.roles, |role| format!("the role {role}"), "roles")),
        }
        groups.extend(few(&sign_in.users, String::clone, "named people"));
    }
    if settings.vpn == VpnAccess::Only {
        return groups;
    }
    groups.extend(
        settings.sign_in.as_ref().and(settings.admit_seconds).map(|_| "networks that they admit".to_owned()),
    );
    let mut secrets = Vec::new();
    if !settings.needs_second_factor {
        groups.extend((!settings.guests.is_empty()).then(|| "the listed guests".to_owned()));
        secrets = shared_secrets(settings);
    }
    secrets.extend(has_key.then_some("a link or token"));
    groups.extend((!secrets.is_empty()).then(|| format!("visitors with {}", join(&secrets, "or"))));
    groups
}

/// Names the ways on which people with access need no sign-in.
pub(crate) fn private_ways(settings: &ResourceAccess) -> Vec<&'static str> {
    let all = [
        (settings.vpn == VpnAccess::Also, "also VPN"),
        (settings.vpn == VpnAccess::Only, "only VPN"),
        (!settings.private_ports.is_empty(), "private ports"),
        (settings.admit_seconds.is_some(), "admits networks"),
    ];
    all.into_iter().filter_map(|(is_set, name)| is_set.then_some(name)).collect()
}

/// Returns the summary of the settings. `has_key`: a share link or access token has not expired.
pub(crate) fn sentence(settings: &ResourceAccess, org: &str, has_key: bool) -> String {
    let has_rule = |action: &str| {
        let limits = settings.rule_limits.iter().flatten().filter(|_| action != "allow");
        settings.rules.values().chain(limits).any(|rule| rule.starts_with(action))
    };
    let (is_public, groups) = (settings.access == AccessMode::Public, groups(settings, org, has_key));
    let who = match (is_public, settings.device) {
        (true, false) => "Public: anyone can open it".to_owned(),
        (true, true) => "Anyone with a known device can open it".to_owned(),
        _ if groups.is_empty() => "No one can open it".to_owned(),
        (_, false) => format!("Only {} can open it", join(&groups, "and")),
        (_, true) => format!("Only {} can open it, from a known device", join(&groups, "and")),
    };
    let vpn = if settings.vpn == VpnAccess::Only { ", only through the VPN" } else { "" };
    let rules =
        match (has_rule("deny"), has_rule("allow") && vpn.is_empty() && (settings.device || !is_public)) {
            (false, false) => "",
            (true, false) => ", unless a rule denies the request",
            (false, true) => ". Rules also allow some requests from anyone",
            (true, true) => ". Rules deny some requests, and allow others from anyone",
        };
    format!("{who}{vpn}{rules}.")
}

#[test]
fn the_sentence_names_everyone_with_access() {
    use serde_json::json;
    let staff = json!({ "members": false, "users": ["a@x", "b@x", "c@x"], "roleIds": [2], "roles": ["staff"], "secondFactor": false });
    for (changes, has_key, expected) in [
        (json!({ "access": "public", "pin": true }), true, "Public: anyone can open it."),
        (json!({ "access": "public", "device": true }), false, "Anyone with a known device can open it."),
        (
            json!({ "access": "public", "rules": { "1": "deny", "2": "allow" } }),
            false,
            "Public: anyone can open it, unless a rule denies the request.",
        ),
        (json!({}), false, "No one can open it."),
        (json!({ "pin": true, "needsSecondFactor": true }), false, "No one can open it."),
        (
            json!({ "rules": { "1": "allow path /a" } }),
            false,
            "No one can open it. Rules also allow some requests from anyone.",
        ),
        (
            json!({ "pin": true, "device": true }),
            true,
            "Only visitors with the PIN or a link or token can open it, from a known device.",
        ),
        (
            json!({ "signIn": staff, "pin": true, "guests": ["g@x"], "needsSecondFactor": true }),
            false,
            "Only administrators, the role staff and 3 named people can open it.",
        ),
    ] {
        let mut settings = json!({
            "resourceId": 1, "fullDomain": "a.test", "access": "protected", "pin": false, "password": false, "basic": [],
            "rules": {}, "origins": [], "warnings": [],
        });
        changes.as_object().expect("fields").iter().for_each(|(name, value)| settings[name] = value.clone());
        let settings = serde_json::from_str(&settings.to_string()).expect("settings");
        assert_eq!(sentence(&settings, "lab", has_key), expected);
    }
}
