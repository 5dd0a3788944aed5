//! The scopes and parameters of a sign-in, which differ between providers.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{OidcSettings, claims::GOOGLE, discovery::Metadata};

/// What every provider returns, with the email address and name of the user.
const SCOPES: [&str; 3] = ["openid", "email", "profile"];
/// The scope for a refresh token (OpenID Connect Core §11).
const OFFLINE: &str = "offline_access";
/// The beginning of Zitadel's claims with roles, and the scope for them. Zitadel does not list it.
const ZITADEL_ROLES: (&str, &str) = ("urn:zitadel:iam:org:project:", "urn:zitadel:iam:org:projects:roles");

/// What the provider asks of a user who is already signed in there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Prompt {
    /// Nothing.
    #[default]
    None,
    /// To authenticate again.
    Login,
    /// To choose an account.
    Choose,
}

/// Returns whether the scope for a refresh token would do harm at this provider, which its addresses identify.
fn avoids_offline(Metadata { issuer, authorization_endpoint: address, jwks_uri, .. }: &Metadata) -> bool {
    // Keycloak always sends a refresh token. With this scope, the token would outlast a sign-out there.
    let is_keycloak = address.ends_with("/protocol/openid-connect/auth");
    // Authelia also accepts the token of a removed user, whose session would then last longer than one without a token.
    let is_authelia = address.ends_with("/api/oidc/authorization");
    // Dex reports a removed user as its own failure. It also keeps only one token per user, so a second device ends the session
    // of the first.
    let is_dex = [(address, "/auth"), (jwks_uri, "/keys")]
        .iter()
        .all(|(address, path)| address.strip_prefix(issuer.trim_end_matches('/')) == Some(path));
    is_keycloak || is_authelia || is_dex
}

/// Returns the scopes to request, the best choice first. A provider can list a scope and still refuse it for this client.
pub(super) fn scope_choices(metadata: &Metadata, settings: &OidcSettings) -> Vec<BTreeSet<String>> {
    let for_roles =
        settings.role_claims.iter().filter_map(|claim| match claim.starts_with(ZITADEL_ROLES.0) {
            true => Some(ZITADEL_ROLES.1),
            false => metadata.has_scope(claim).then_some(claim.as_str()),
        });
    let is_needed = metadata.has_scope(OFFLINE) && !avoids_offline(metadata);
    let mut choices = Vec::new();
    for (with_roles, with_offline) in [(true, true), (true, false), (false, true), (false, false)] {
        let scopes = SCOPES.into_iter().chain(for_roles.clone().filter(|_| with_roles));
        let scopes = scopes.chain((is_needed && with_offline).then_some(OFFLINE)).map(str::to_owned);
        let scopes: BTreeSet<String> = scopes.chain(settings.scopes.iter().cloned()).collect();
        if !choices.contains(&scopes) {
            choices.push(scopes);
        }
    }
    choices
}

/// Returns the parameters other than those of every sign-in.
pub(super) fn parameters(
    metadata: &Metadata,
    settings: &OidcSettings,
    prompt: Prompt,
) -> Vec<(&'static str, String)> {
    let is_google = metadata.issuer == GOOGLE;
    let is_entra = metadata.issuer.starts_with("https://login.microsoftonline.");
    let can_choose = is_google || is_entra || metadata.has_prompt("select_account");
    let account = match prompt {
        Prompt::None => None,
        Prompt::Choose if can_choose => Some("select_account"),
        // Google does not offer `login`.
        Prompt::Login if is_google => Some("select_account"),
        Prompt::Choose | Prompt::Login => Some("login"),
    };
    // Without `consent`, Google sends a refresh token only once, and strict providers ignore `offline_access`. At Entra ID,
    // it would lock out users who must not consent.

    let needs_consent = is_google || (settings.scopes.contains(OFFLINE) && !is_entra);
    let prompts: Vec<&str> = account.into_iter().chain(needs_consent.then_some("consent")).collect();
    let mut parameters = Vec::new();
    parameters.extend((!prompts.is_empty()).then(|| ("prompt", prompts.join(" "))));
    parameters.extend(is_google.then(|| ("access_type", "offline".to_owned())));
    parameters.extend((is_google && prompt == Prompt::Login).then(|| ("max_age", "0".to_owned())));
    parameters
}
