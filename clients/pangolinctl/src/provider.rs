//! `pangolinctl provider`: identity providers, at which people sign in with OpenID Connect.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use pangolin_core::Slug;
use pangolin_wire::{
    IdentityProviderInfo, IdentityProviderList, RoleOfClaim, SetIdentityProvider,
    endpoints::{DeleteIdentityProvider, GetIdentityProviders, PutIdentityProvider},
};

use crate::{
    cert::pem,
    confirm::Confirmation,
    failure::Failure,
    names,
    print::{self, cell, list, or_dash, yes},
    secret,
    session::Session,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// List the identity providers
    List,
    /// Show an identity provider, and the addresses to enter there
    Show {
        /// Name of the provider
        name: Slug,
    },
    /// Add an identity provider, or change the given settings of an existing one
    Set(Box<Set>),
    /// Delete an identity provider. Sessions that were opened with it end
    Delete {
        /// Name of the provider
        name: Slug,
        #[command(flatten)]
        confirmation: Confirmation,
    },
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
    /// File with the client secret (- reads standard input) [default: ask for it, for a new provider]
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
    /// Whether the provider verifies all e-mail addresses without saying so, as Microsoft Entra ID does
    #[arg(long, value_name = "true|false")]
    emails_verified: Option<bool>,
    /// Whether the provider requires a second factor from everyone
    #[arg(long, value_name = "true|false")]
    second_factor: Option<bool>,
    /// Give people with this value of a claim a role: id or name (can be repeated). Replaces all roles
    #[arg(long = "role", value_name = "CLAIM=VALUE:ROLE", value_parser = claim_role)]
    roles: Vec<(String, String, String)>,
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
        Verb::List => {
            session.show(&session.call(GetIdentityProviders).await?, |found: IdentityProviderList| {
                let rows = found.identity_providers.iter().map(|provider| {
                    [
                        cell(&provider.provider_id),
                        cell(&provider.name),
                        cell(&provider.issuer),
                        cell(list(&provider.domains)),
                        cell(or_dash(provider.org_id.as_ref())),
                    ]
                });
                print::table(["PROVIDER", "NAME", "ISSUER", "DOMAINS", "NEW ACCOUNTS"], rows)
            })
        }
        Verb::Show { name } => {
            let found = providers(session).await?.into_iter().find(|provider| provider.provider_id == name);
            let found = found.ok_or_else(|| Failure::new(format!("there is no identity provider {name}")))?;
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
        Verb::Delete { name, confirmation } => {
            confirmation.ask(&format!("delete the identity provider {name}"))?;
            session.done(&session.call(DeleteIdentityProvider(name)).await?)
        }
    }
}

async fn providers(session: &Session) -> Result<Vec<IdentityProviderInfo>, Failure> {
    let list: IdentityProviderList = session.parse(&session.call(GetIdentityProviders).await?)?;
    Ok(list.identity_providers)
}

impl Set {
    async fn request(self, session: &Session) -> Result<SetIdentityProvider, Failure> {
        let is_new = !providers(session).await?.iter().any(|provider| provider.provider_id == self.name);
        let client_secret = match (&self.client_secret_file, self.no_client_secret) {
            (_, true) => Some(None),
            (None, _) if !is_new => None,
            (file, _) => {
                Some(Some(secret::choose("client secret", file.as_deref(), "--client-secret-file")?))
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
        })
    }
}

fn shown(provider: &IdentityProviderInfo) -> String {
    let role = |role: &RoleOfClaim| format!("{}={}: role {}", role.claim, role.value, role.role_id);
    print::pairs([
        ("provider", format!("{} ({})", provider.provider_id, provider.name)),
        ("issuer", provider.issuer.clone()),
        ("client ID", provider.client_id.clone()),
        ("domains", list(&provider.domains)),
        ("new accounts", or_dash(provider.org_id.as_ref())),
        ("second factor", yes(provider.second_factor).to_owned()),
        ("roles", list(&provider.roles.iter().map(role).collect::<Vec<_>>())),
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
