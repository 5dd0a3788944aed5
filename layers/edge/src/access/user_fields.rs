//! Header fields that tell a service who has signed in.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::gate::SignedInUser;

/// The signed-in user. Pangolin uses the same names.
const USER: HeaderName = HeaderName::from_static("remote-user");
const USER_EMAIL: HeaderName = HeaderName::from_static("remote-email");
const USER_NAME: HeaderName = HeaderName::from_static("remote-name");
const USER_ROLE: HeaderName = HeaderName::from_static("remote-role");
/// A signed statement with the same content.
const USER_ASSERTION: HeaderName = HeaderName::from_static("remote-assertion");

/// Adds the signed-in user to a request. Clients can't send these fields.
pub(crate) fn add_user_fields(headers: &mut HeaderMap, user: &SignedInUser, assertion: Option<&HeaderValue>) {
    if let Some(assertion) = assertion {
        headers.insert(USER_ASSERTION, assertion.clone());
    }
    let roles = role_list(&user.role_names);
    // All values share one allocation.
    let fields =
        [(USER, &user.email), (USER_EMAIL, &user.email), (USER_NAME, &user.name), (USER_ROLE, &roles)];
    let mut values = Bytes::from(fields.each_ref().map(|(_, value)| value.as_bytes()).concat());
    for (name, value) in fields {
        // Names can contain other letters than those of ASCII, which are sent as UTF-8.
        if let Ok(value) = HeaderValue::from_maybe_shared(values.split_to(value.len())) {
            headers.insert(name, value);
        }
    }
}

/// Removes the fields of [`add_user_fields`].
pub(crate) fn remove_user_fields(headers: &mut HeaderMap) {
    for name in [USER, USER_EMAIL, USER_NAME, USER_ROLE, USER_ASSERTION] {
        headers.remove(name);
    }
}

/// Joins names of roles with commas. A name with a comma is left out, because services would read it as several roles.
fn role_list(names: &[String]) -> String {
    let names: Vec<&str> = names.iter().map(String::as_str).filter(|name| !name.contains(',')).collect();
    names.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comma_in_a_name_adds_no_role() {
        assert_eq!(role_list(&["editors", "x,Admin", "staff"].map(str::to_owned)), "editors,staff");
    }
}
