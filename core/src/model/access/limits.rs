//! Limits and defaults of access settings.

use std::time::Duration;

/// Returns whether guests, given as an address or `*@DOMAIN`, include an email address.
pub fn includes_guest<'a>(mut guests: impl Iterator<Item = &'a String>, address: &str) -> bool {
    guests.any(|guest| match guest.strip_prefix("*@") {
        Some(domain) => address.rsplit_once('@').is_some_and(|(_, own)| own.eq_ignore_ascii_case(domain)),
        None => guest.eq_ignore_ascii_case(address),
    })
}

/// Default time for which a node without contact to the leader accepts credentials that might have been revoked.
pub const ISOLATED_GRACE: Duration = Duration::from_secs(3600);
/// Role whose users have access to every resource of their organisation.
pub const ADMINISTRATORS: &str = "administrators";
/// Maximum number of rules of a resource. The edge compares each request with them.
pub const ACCESS_RULES_MAX: usize = 100;
/// Maximum number of rules in all rule limits of a resource. The edge checks them for each request.
pub const RULE_LIMITS_MAX: usize = 1000;
/// Maximum length of a rule, in bytes.
pub const ACCESS_RULE_MAX: usize = 1000;
/// Maximum number of users with Basic credentials per resource. Larger groups need accounts.
pub const BASIC_USERS_MAX: usize = 50;
/// Maximum length of a user name of Basic credentials, in bytes.
pub const BASIC_USER_MAX: usize = 64;
/// Maximum number of origins of a resource.
pub const ORIGINS_MAX: usize = 20;
/// Maximum length of an origin, in bytes: a host name with its scheme and port.
pub(crate) const ORIGIN_MAX: usize = 300;

/// Returns whether a browser could send this text as `Origin`: in lower case, without a path.
pub(crate) fn is_origin(text: &str) -> bool {
    let is_valid = |part: &str| {
        let known = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"+-._:[]".contains(&b);
        !part.is_empty() && part.bytes().all(known)
    };
    text.len() <= ORIGIN_MAX
        && text.split_once("://").is_some_and(|(scheme, host)| is_valid(scheme) && is_valid(host))
}

/// Maximum number of users and roles that can be listed for a resource. Larger groups need a role.
pub const SIGN_IN_LIST_MAX: usize = 100;
/// Maximum number of roles that a provider assigns.
pub const CLAIM_ROLES_MAX: usize = 100;
/// Maximum number of guests of a resource. Larger groups share a domain, or have accounts.
pub const GUESTS_MAX: usize = 200;
/// Maximum length of an email address, in bytes (RFC 5321 §4.5.3.1.3).
pub(crate) const EMAIL_MAX: usize = 254;

/// Returns whether a text is an email address in lower case, or `*@DOMAIN`.
pub(crate) fn is_guest(text: &str) -> bool {
    let is_valid =
        |part: &str| !part.is_empty() && !part.contains(|c: char| c.is_whitespace() || c.is_control());
    let parts = text.rsplit_once('@').filter(|(local, _)| *local == "*" || !local.contains('*'));
    text.len() <= EMAIL_MAX
        && text == text.to_lowercase()
        && parts.is_some_and(|(local, domain)| is_valid(local) && is_valid(domain))
}
