//! What a provider says about a user.

use serde_json::{Map, Value};

/// Maximum length of a user's ID at a provider, in bytes (OpenID Connect Core §2).
const SUBJECT_MAX: usize = 255;
/// Google's issuer. Addresses of other domains belong to their users only if the domain uses Google (claim `hd`).
const GOOGLE: &str = "https://accounts.google.com";

/// Verified claims about a user.
#[derive(Clone, Debug, PartialEq)]
pub struct Claims(Map<String, Value>);

/// Why a claim can't be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClaimProblem {
    /// Entra ID sends an address instead of the groups of users with more than 200.
    #[error("the user has too many groups for the token: use application roles instead of groups")]
    TooManyGroups,
}

impl Claims {
    pub(super) fn new(claims: Map<String, Value>) -> Result<Self, String> {
        let mut claims = Self(claims);
        claims.clean_names();
        match claims.subject().len() {
            1..=SUBJECT_MAX => Ok(claims),
            _ => Err(format!("the ID of the user must have 1 to {SUBJECT_MAX} bytes")),
        }
    }

    /// Removes control characters from display names, because the names of users can't contain them.
    fn clean_names(&mut self) {
        for claim in ["name", "preferred_username"] {
            if let Some(Value::String(name)) = self.0.get_mut(claim) {
                name.retain(|c| !c.is_control());
            }
        }
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_str().filter(|text| !text.is_empty())
    }

    /// Whether there is a claim with this name.
    #[must_use]
    pub(super) fn has(&self, name: &str) -> bool {
        self.find(name).is_some()
    }

    /// Finds a claim. Dots lead into objects, such as `realm_access.roles`.
    fn find(&self, name: &str) -> Option<&Value> {
        let nested = || {
            let mut parts = name.split('.');
            let first = self.0.get(parts.next()?)?;
            parts.try_fold(first, |value, part| value.get(part))
        };
        self.0.get(name).or_else(nested)
    }

    pub(super) fn check_nonce(&self, expected: &str) -> Result<(), String> {
        match self.text("nonce") {
            Some(nonce) if nonce == expected => Ok(()),
            _ => Err("it belongs to another sign-in".to_owned()),
        }
    }

    /// Adds claims from the provider's user info endpoint, which are not signed.
    pub(super) fn add(&mut self, mut info: Map<String, Value>) -> Result<(), String> {
        if info.get("sub").and_then(Value::as_str) != Some(self.subject()) {
            return Err("the user info belongs to another user".to_owned());
        }
        // `email_verified` applies only to the address from the same source.
        match (self.text("email"), info.get("email").and_then(Value::as_str)) {
            (Some(own), Some(other)) if own.eq_ignore_ascii_case(other) => {}
            (Some(_), _) => drop(info.remove("email_verified")),
            (None, _) => self.0.retain(|name, _| name != "email" && name != "email_verified"),
        }
        for (name, value) in info {
            self.0.entry(name).or_insert(value);
        }
        self.clean_names();
        Ok(())
    }

    /// The ID of the user at the provider. It never changes, unlike the email address.
    #[must_use]
    pub fn subject(&self) -> &str {
        self.text("sub").unwrap_or_default()
    }

    /// The ID of the session at the provider.
    #[must_use]
    pub fn session(&self) -> Option<&str> {
        self.text("sid")
    }

    /// The display name.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        self.text("name").or_else(|| self.text("preferred_username"))
    }

    /// The email address in lower case, if the provider has verified that it belongs to the user. `all_verified`: the
    /// operator says that this is always the case.
    #[must_use]
    pub fn email(&self, all_verified: bool) -> Option<String> {
        let email = self.text("email")?.to_lowercase();
        let (_, domain) = email.rsplit_once('@')?;
        let is_verified = match self.0.get("email_verified") {
            Some(Value::Bool(verified)) => *verified,
            // Some providers send text.
            Some(Value::String(verified)) => verified == "true",
            _ => all_verified,
        };
        let is_own =
            self.text("iss") != Some(GOOGLE) || domain == "gmail.com" || self.text("hd") == Some(domain);
        (is_verified && is_own).then_some(email)
    }

    /// Whether the user has proved a second factor to the provider (RFC 8176).
    #[must_use]
    pub fn has_second_factor(&self) -> bool {
        let methods = self.0.get("amr").and_then(Value::as_array);
        methods.is_some_and(|methods| methods.iter().any(|method| method == "mfa"))
    }

    /// Returns the values of a claim, such as the names of groups.
    ///
    /// # Errors
    /// The provider has sent something else instead.
    pub fn values(&self, name: &str) -> Result<Vec<&str>, ClaimProblem> {
        if self.0.get("_claim_names").is_some_and(|names| names.get(name).is_some()) {
            return Err(ClaimProblem::TooManyGroups);
        }
        Ok(match self.find(name) {
            Some(Value::Array(values)) => values.iter().filter_map(Value::as_str).collect(),
            Some(Value::String(value)) => vec![value],
            Some(Value::Bool(value)) => vec![if *value { "true" } else { "false" }],
            _ => Vec::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn claims(claims: Value) -> Claims {
        let mut claims = claims.as_object().expect("an object").clone();
        claims.insert("sub".to_owned(), json!("7"));
        Claims::new(claims).expect("a subject")
    }

    #[test]
    fn only_verified_addresses_are_used() {
        for (given, all_verified, expected) in [
            (json!({ "email": "Ada@Example.com", "email_verified": true }), false, Some("ada@example.com")),
            (json!({ "email": "ada@example.com", "email_verified": "true" }), false, Some("ada@example.com")),
            (json!({ "email": "ada@example.com", "email_verified": false }), true, None),
            (json!({ "email": "ada@example.com" }), false, None),
            (json!({ "email": "ada@example.com" }), true, Some("ada@example.com")),
            (json!({ "email": "ada", "email_verified": true }), false, None),
            (
                json!({ "iss": GOOGLE, "email": "a@gmail.com", "email_verified": true }),
                false,
                Some("a@gmail.com"),
            ),
            (json!({ "iss": GOOGLE, "email": "a@example.com", "email_verified": true }), false, None),
            (
                json!({ "iss": GOOGLE, "email": "a@example.com", "email_verified": true, "hd": "example.com" }),
                false,
                Some("a@example.com"),
            ),
            (json!({}), true, None),
        ] {
            assert_eq!(claims(given.clone()).email(all_verified).as_deref(), expected, "{given}");
        }
    }

    #[test]
    fn groups_are_read_as_providers_send_them() {
        let given = claims(json!({
            "groups": ["editors", 7, "staff"],
            "role": "admin",
            "realm_access": { "roles": ["lab"] },
            "https://lab.example/roles": ["x"],
        }));
        for (name, expected) in [
            ("groups", &["editors", "staff"][..]),
            ("role", &["admin"]),
            ("realm_access.roles", &["lab"]),
            ("https://lab.example/roles", &["x"]),
            ("realm_access.missing", &[]),
            ("", &[]),
        ] {
            assert_eq!(given.values(name).as_deref(), Ok(expected), "{name}");
        }
        let too_many = claims(json!({ "_claim_names": { "groups": "src1" } }));
        assert_eq!(too_many.values("groups"), Err(ClaimProblem::TooManyGroups));
        assert!(claims(json!({ "amr": ["pwd", "mfa"] })).has_second_factor());
        assert!(!claims(json!({ "amr": ["pwd"] })).has_second_factor());
    }

    #[test]
    fn an_address_is_verified_only_by_its_own_source() {
        let (ada, eve) = ("ada@example.com", "eve@example.com");
        for (token, mut info, expected) in [
            (json!({ "email": ada }), json!({ "email": eve, "email_verified": true }), None),
            (json!({ "email": ada }), json!({ "email_verified": true }), None),
            (json!({ "email_verified": true }), json!({ "email": ada }), None),
            (json!({ "email_verified": true }), json!({ "email": ada, "email_verified": false }), None),
            (
                json!({ "email": ada, "email_verified": false }),
                json!({ "email": ada, "email_verified": true }),
                None,
            ),
            (
                json!({ "email": ada }),
                json!({ "email": "Ada@example.com", "email_verified": true }),
                Some(ada),
            ),
            (json!({}), json!({ "email": ada, "email_verified": true }), Some(ada)),
            (json!({ "email": ada, "email_verified": true }), json!({ "email": eve }), Some(ada)),
        ] {
            let mut own = claims(token.clone());
            info["sub"] = json!("7");
            own.add(info.as_object().expect("an object").clone()).expect("the same user");
            assert_eq!(own.email(false).as_deref(), expected, "{token} {info}");
        }
    }

    #[test]
    fn names_have_no_control_characters() {
        assert_eq!(claims(json!({ "name": "Ada\u{0} L\u{85}ö\n" })).name(), Some("Ada Lö"));
        let mut own = claims(json!({ "name": "\t" }));
        let info = json!({ "sub": "7", "preferred_username": "a\u{1b}da" });
        own.add(info.as_object().expect("an object").clone()).expect("the same user");
        assert_eq!(own.name(), Some("ada"));
    }

    #[test]
    fn user_info_adds_only_missing_claims_of_the_same_user() {
        let mut own = claims(json!({ "email": "a@b.example" }));
        let info = |info: Value| info.as_object().expect("an object").clone();
        own.add(info(json!({ "sub": "7", "email": "evil@b.example", "groups": ["x"] })))
            .expect("the same user");
        assert_eq!((own.text("email"), own.values("groups")), (Some("a@b.example"), Ok(vec!["x"])));
        assert!(own.add(info(json!({ "sub": "8" }))).is_err());
        assert!(own.add(info(json!({}))).is_err());
    }
}
