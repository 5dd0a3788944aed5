//! Converts roles and users.

use std::collections::{BTreeMap, BTreeSet};

use pangolin_core::{
    Slug,
    model::access::check_imported_hash,
    values::{TITLE_MAX, typed::mail_address},
};

use super::{
    Import,
    database::{Database, Row},
    names::title,
    report::Section,
};
use crate::import::credentials::{ADMINISTRATORS, User};

/// Length of the secret of an authenticator app, in hexadecimal digits.
const TOTP_DIGITS: usize = 40;

impl Import {
    pub(super) fn add_roles(&mut self, database: &Database) {
        for row in database.rows("roles") {
            let Some(id) = self.orgs.get(&row.id("orgId")) else { continue };
            let Some(org) = self.credentials.orgs.get_mut(id) else { continue };
            let mut name = ADMINISTRATORS.to_owned();
            if !row.is_set("isAdmin") {
                // Applications get roles as a list with commas. Roles must not be merged by their names.
                name = title(row.text("name").map(|name| name.replace(',', " ")).as_deref(), "role");
                if org
                    .roles
                    .iter()
                    .map(String::as_str)
                    .chain([ADMINISTRATORS])
                    .any(|other| other.to_lowercase() == name.to_lowercase())
                {
                    name = title(Some(&format!("{} {name}", row.id("roleId"))), "role");
                }
                if row.text("name") != Some(&name) {
                    let subject = format!("role {id}/{}", row.id("name"));
                    self.report.add(Section::Changed, subject, format!("its name is now {name}"));
                }
                org.roles.insert(name.clone());
            }
            self.roles.insert(row.id("roleId"), (id.clone(), name));
        }
    }

    pub(super) fn add_users(&mut self, database: &Database) {
        let mut addresses = BTreeSet::new();
        for row in database.rows("user") {
            let subject =
                format!("user {}", row.text("email").or_else(|| row.text("username")).unwrap_or_default());
            let email = row
                .text("email")
                .and_then(|email| mail_address(email).ok())
                .map(|email| email.to_lowercase());
            let roles = self.roles_of(database, &row.id("id"));
            let checked = match email.filter(|email| email.len() <= TITLE_MAX) {
                // With an account here, a reset of the password would bypass the provider.
                _ if row.text("type").is_some_and(|kind| kind != "internal") => {
                    Err("signs in with an identity provider: add the provider, and grant access again")
                }
                _ if roles.is_empty() => Err("has no role in any organisation"),
                Some(email) if addresses.insert(email.clone()) => Ok(email),
                _ => Err("the email address is invalid, or another user has it"),
            };
            let email = match checked {
                Ok(email) => email,
                Err(reason) => {
                    self.report.add(Section::Missing, subject, reason);
                    continue;
                }
            };
            let has_passkey = database.find("webauthnCredentials", "userId", &row.id("id")).next().is_some();
            let (password_hash, totp_secret) = credentials(row, has_passkey).unwrap_or_else(|reason| {
                let text =
                    format!("{reason}, so the password is not imported: run `pangolinctl user invite`");
                self.report.add(Section::Missing, &subject, text);
                (None, None)
            });
            for (applies, text) in [
                (has_passkey, "must add passkeys again"),
                (
                    row.is_set("serverAdmin"),
                    "is not an administrator of the cluster, who could open all resources",
                ),
                (row.is_set("twoFactorSetupRequested"), "is no longer asked to set up a second factor"),
            ] {
                if applies {
                    self.report.add(Section::Changed, &subject, text);
                }
            }
            self.users.insert(row.id("id"), (email.clone(), roles.keys().cloned().collect()));
            let name = title(row.text("name"), &email);
            self.credentials.users.push(User { email, name, roles, password_hash, totp_secret });
        }
    }

    fn roles_of(&self, database: &Database, user: &str) -> BTreeMap<Slug, BTreeSet<String>> {
        // In early versions, a member has exactly one role.
        let table = if database.0.contains_key("userOrgRoles") { "userOrgRoles" } else { "userOrgs" };
        let is_member = |org: &Slug| {
            database.find("userOrgs", "userId", user).any(|row| self.orgs.get(&row.id("orgId")) == Some(org))
        };
        let mut roles: BTreeMap<Slug, BTreeSet<String>> = BTreeMap::new();
        for (org, name) in
            database.find(table, "userId", user).filter_map(|row| self.roles.get(&row.id("roleId")))
        {
            if is_member(org) {
                roles.entry(org.clone()).or_default().insert(name.clone());
            }
        }
        roles
    }
}

/// Returns the hash of the password and the secret of the app. A password never comes without its second factor.
fn credentials(user: &Row, has_passkey: bool) -> Result<(Option<String>, Option<String>), &'static str> {
    let hash = user.text("passwordHash").filter(|hash| check_imported_hash(hash).is_ok());
    let hash = hash.ok_or("the hash is missing or not supported")?.to_owned();
    let is_valid =
        |secret: &&str| secret.len() == TOTP_DIGITS && secret.bytes().all(|byte| byte.is_ascii_hexdigit());
    match (user.is_set("twoFactorEnabled"), user.text("twoFactorSecret").filter(is_valid)) {
        (true, None) => Err("the secret of the authenticator app can't be read"),
        (true, Some(secret)) => Ok((Some(hash), Some(secret.to_owned()))),
        (false, _) if has_passkey => Err("the only second factor is a passkey"),
        (false, _) => Ok((Some(hash), None)),
    }
}
