//! `pangolinctl provider`: identity providers, at which people sign in with OpenID Connect.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use pangolin_core::{
    Slug,
    values::{
        credentials::Service,
        duration::seconds,
        similar::{similar_name, with_suggestion},
    },
};
use pangolin_wire::{
    IdentityProviderInfo, IdentityProviderList, RoleOfClaim, SetIdentityProvider,
    endpoints::{GetIdentityProviders, PutIdentityProvider},
    issuer_url,
};

use crate::{
    cert::pem,
    confirm::{Confirmation, is_interactive},
    failure::Failure,
    names,
    print::{self, list, or_dash, yes},
    secret,
    session::Session,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Show an identity provider, and the addresses to enter there
    Show {
        /// Name of the provider
        name: Slug,
    },
    /// Add an identity provider, or change the given settings of an existing one
    Set(Box<Set>),
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  pangolinctl provider set google --issuer https://accounts.google.com --client-id ID --domain example.com
  pangolinctl provider set keycloak --issuer https://login.example.com/realms/lab --client-id pangolin \\
      --domain example.com --create-accounts lab --role groups=editors:editors

Enter the redirect address that the command prints at the provider.")]
pub(crate) struct Set {
    /// Name of the provider, which becomes part of its redirect address
    name: Slug,
    /// Text for the button on the sign-in page [default: the name]
    #[arg(long, value_name = "TEXT")]
    display_name: Option<String>,
    /// URL of the issuer
    #[arg(long, value_name = "URL")]
    issuer: Option<String>,
    /// Client ID from the provider
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// File with the client secret (- reads standard input) [default: ask for it, for a new provider or issuer]
    #[arg(long, value_name = "FILE")]
    client_secret_file: Option<PathBuf>,
    /// The provider has given no client secret
    #[arg(long, conflicts_with = "client_secret_file")]
    no_client_secret: bool,
    /// PEM file with CA certificates to trust for the connection, in addition to the system's
    #[arg(long, value_name = "FILE")]
    roots: Option<PathBuf>,
    /// People with a verified address of this domain can sign in; * stands for all (can be repeated). Replaces all domains
    #[arg(long = "domain", value_name = "DOMAIN")]
    domains: Vec<String>,
    /// Create accounts for new people, as members of this organisation
    #[arg(long, value_name = "ORG")]
    create_accounts: Option<Slug>,
    /// Create no accounts
    #[arg(long, conflicts_with = "create_accounts")]
    no_create_accounts: bool,
    /// Whether to accept addresses that the provider does not call verified. Use it only if its users can't choose their address
    #[arg(long, value_name = "true|false")]
    emails_verified: Option<bool>,
    /// Whether the provider requires a second factor from everyone
    #[arg(long, value_name = "true|false")]
    second_factor: Option<bool>,
    /// Give people with this value of a claim a role: id or name (can be repeated). Replaces all roles
    #[arg(long = "role", value_name = "CLAIM=VALUE:ROLE", value_parser = claim_role)]
    roles: Vec<(String, String, String)>,
    /// Request this scope in addition to the necessary ones (can be repeated). Replaces all scopes; "" removes them
    #[arg(long = "scope", value_name = "SCOPE")]
    scopes: Vec<String>,
    /// Check sessions in use with the provider this often, 5s to 30d [default: 15m]
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    check_interval: Option<u32>,
    /// End sessions after this time if the provider sends no refresh token, 5s to 30d [default: 12h]
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    session_lifetime: Option<u32>,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// Reads `CLAIM=VALUE:ROLE`. Claims and values can contain colons.
fn claim_role(text: &str) -> Result<(String, String, String), String> {
    let parts = text.rsplit_once(':').and_then(|(rest, role)| Some((rest.split_once('=')?, role)));
    match parts {
        Some(((claim, value), role)) if ![claim, value, role].iter().any(|part| part.trim().is_empty()) => {
            Ok((claim.trim().to_owned(), value.trim().to_owned(), role.trim().to_owned()))
        }
        _ => Err("use a claim, its value and a role, such as groups=editors:editors".to_owned()),
    }
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Show { name } => {
            let all = providers(session).await?;
            let found =
                all.iter().find(|provider| provider.provider_id == name).cloned().ok_or_else(|| {
                    let similar =
                        similar_name(name.as_str(), all.iter().map(|known| known.provider_id.as_str()));
                    Failure::new(format!("there is no identity provider {name}"))
                        .hint(with_suggestion(similar, "To list them, run `pangolinctl provider list`."))
                })?;
            match session.is_json() {
                true => print::line(&serde_json::to_string_pretty(&found).unwrap_or_default()),
                false => print::line(&shown(&found)),
            }
        }
        Verb::Set(set) => {
            let request = set.request(session).await?;
            session.show(&session.send(PutIdentityProvider, &request).await?, |set: IdentityProviderInfo| {
                shown(&set)
            })
        }
    }
}

async fn providers(session: &Session) -> Result<Vec<IdentityProviderInfo>, Failure> {
    let list: IdentityProviderList = session.parse(&session.call(GetIdentityProviders).await?)?;
    Ok(list.identity_providers)
}

impl Set {
    async fn request(self, session: &Session) -> Result<SetIdentityProvider, Failure> {
        let known = providers(session).await?.into_iter().find(|provider| provider.provider_id == self.name);
        let issuers = known.as_ref().zip(self.issuer.as_ref());
        let is_moved = issuers.is_some_and(|(known, issuer)| issuer_url(&known.issuer) != issuer_url(issuer));
        if is_moved {
            let action = format!(
                "end all sessions of {} and its links to users, because the issuer changes",
                self.name
            );
            self.confirmation.ask(&action)?;
        }
        // Scripts can set the secret for another issuer with a second command.
        let needs_secret = known.is_none() || (is_moved && is_interactive());
        let client_secret = match (&self.client_secret_file, self.no_client_secret) {
            (_, true) => Some(None),
            (None, _) if !needs_secret => None,
            (file, _) => {
                let text = secret::choose("client secret", file.as_deref(), "--client-secret-file")?;
                Some(Some(secret::token_in(Service::IDENTITY_PROVIDER, &text)?))
            }
        };
        let mut roles = Vec::with_capacity(self.roles.len());
        for (claim, value, role) in self.roles {
            roles.push(RoleOfClaim { claim, value, role_id: names::role(session, &role).await? });
        }
        Ok(SetIdentityProvider {
            provider_id: self.name,
            name: self.display_name,
            issuer: self.issuer,
            client_id: self.client_id,
            client_secret,
            roots: self.roots.as_ref().map(pem).transpose()?,
            domains: (!self.domains.is_empty()).then_some(self.domains),
            org_id: match (self.create_accounts, self.no_create_accounts) {
                (_, true) => Some(None),
                (org, false) => org.map(Some),
            },
            emails_verified: self.emails_verified,
            second_factor: self.second_factor,
            roles: (!roles.is_empty()).then_some(roles),
            scopes: (!self.scopes.is_empty()).then_some(self.scopes),
            check_seconds: self.check_interval,
            session_seconds: self.session_lifetime,
        })
    }
}

fn shown(provider: &IdentityProviderInfo) -> String {
    let role = |(at, role): (usize, &RoleOfClaim)| {
        let name = provider.role_names.get(at).cloned().unwrap_or_else(|| role.role_id.to_string());
        format!("{}={}: role {name}", role.claim, role.value)
    };
    let addresses = match (provider.unverified_emails, provider.emails_verified) {
        (true, _) => "all",
        (false, true) => "all except unverified ones",
        (false, false) => "only verified ones",
    };
    let time_text = |seconds: u32| pangolin_wire::time_text(u64::from(seconds) * 1000);
    let lifetime =
        provider.session_seconds.map(|seconds| format!("{} without a refresh token", time_text(seconds)));
    print::pairs([
        ("provider", format!("{} ({})", provider.provider_id, provider.name)),
        ("issuer", provider.issuer.clone()),
        ("client ID", provider.client_id.clone()),
        ("domains", list(&provider.domains)),
        ("addresses", addresses.to_owned()),
        ("new accounts", or_dash(provider.org_id.as_ref())),
        ("second factor", yes(provider.second_factor).to_owned()),
        ("roles", list(&provider.roles.iter().enumerate().map(role).collect::<Vec<_>>())),
        ("additional scopes", list(&provider.scopes)),
        ("check interval", or_dash(provider.check_seconds.map(time_text))),
        ("session lifetime", or_dash(lifetime)),
        ("redirect address", provider.redirect_url.clone()),
        ("logout address", provider.logout_url.clone()),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_of_claims_are_read() {
        for (text, expected) in [
            ("groups=editors:wiki", Some(("groups", "editors", "wiki"))),
            ("https://a.example/roles=x:y:7", Some(("https://a.example/roles", "x:y", "7"))),
            (" groups = /lab : 7 ", Some(("groups", "/lab", "7"))),
            ("groups=editors", None),
            ("groups:7", None),
            ("=editors:7", None),
            ("groups=editors:", None),
        ] {
            let read = claim_role(text).ok();
            let read =
                read.as_ref().map(|(claim, value, role)| (claim.as_str(), value.as_str(), role.as_str()));
            assert_eq!(read, expected, "{text}");
        }
    }
}
