//! Shows and changes the OpenID Connect client of a resource.

use clap::Args;
use pangolin_wire::{
    CatalogueOidc, OidcClient, SetOidc, SetSignIn, SignInAccess,
    endpoints::{DeleteOidc, GetOidc, PostOidc},
};

use super::users::{self, NamedUsers};
use crate::{
    catalogue,
    confirm::Confirmation,
    escape,
    failure::Failure,
    names,
    print::{self, or_dash},
    session::Session,
};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  pangolinctl access oidc photos --app immich --members
  pangolinctl access oidc git --redirect /user/oauth2/pangolin/callback --members
  pangolinctl access oidc photos --redirect /auth/login --redirect app.immich:///oauth-callback --role family
  pangolinctl access oidc git
  pangolinctl access oidc git --new-secret
  pangolinctl access oidc git --remove

The first --redirect creates the client, and prints the issuer, client ID and secret to enter in the application. Without \
options, the command shows the client. Settings that are not named stay. An address that starts with / is a path of the resource.

The users who get tokens are the users of the resource, as in `pangolinctl access set`. Administrators always get them. A public \
resource stays public.")]
pub(crate) struct Oidc {
    /// Resource: id, host or short name
    resource: String,
    #[command(flatten)]
    changes: Changes,
    /// Delete the client. Its tokens stop working immediately
    #[arg(long, conflicts_with = "changes")]
    remove: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

#[derive(Debug, Args)]
#[group(id = "changes", multiple = true)]
struct Changes {
    /// Create the client with the addresses of a known application, such as immich, and print what to set in it
    #[arg(long, value_name = "APPLICATION")]
    app: Option<String>,
    /// Let browsers return to this address after signing in (can be repeated). Replaces all redirect addresses
    #[arg(long, value_name = "URL")]
    redirect: Vec<String>,
    /// Let browsers return to this address after signing out (can be repeated). Replaces all such addresses
    #[arg(long, value_name = "URL")]
    logout_redirect: Vec<String>,
    /// Remove all addresses for returning after signing out
    #[arg(long, conflicts_with = "logout_redirect")]
    no_logout_redirect: bool,
    /// Notify the application at this address of the resource when a session ends
    #[arg(long, value_name = "URL")]
    backchannel_logout: Option<String>,
    /// Stop notifying the application when a session ends
    #[arg(long, conflicts_with = "backchannel_logout")]
    no_backchannel_logout: bool,
    /// Use no secret, for an app that runs on the devices of people. It must use PKCE
    #[arg(long, conflicts_with_all = ["confidential", "new_secret"])]
    public_client: bool,
    /// Require a secret again, and create one
    #[arg(long)]
    confidential: bool,
    /// Give the application only the claims of the scopes that it requests
    #[arg(long)]
    limit_claims: bool,
    /// Give the application all claims again
    #[arg(long, conflicts_with = "limit_claims")]
    no_limit_claims: bool,
    /// Replace the secret. The former one stops working immediately
    #[arg(long)]
    new_secret: bool,
    /// Issue tokens to all members of the organisation. Replaces all users and roles
    #[arg(long)]
    members: bool,
    /// Issue tokens to users with a role: id or name (can be repeated). Replaces all users and roles
    #[arg(long, value_name = "ROLE")]
    role: Vec<String>,
    /// Issue tokens to a user: id or e-mail address (can be repeated). Replaces all users and roles
    #[arg(long, value_name = "USER")]
    user: Vec<String>,
    /// Require a second factor of these users. This stays when you replace the users
    #[arg(long)]
    second_factor: bool,
    /// Stop requiring a second factor of these users
    #[arg(long, conflicts_with = "second_factor")]
    no_second_factor: bool,
}

impl Changes {
    fn users(&self) -> NamedUsers<'_> {
        NamedUsers {
            members: self.members,
            users: &self.user,
            roles: &self.role,
            second_factor: (self.second_factor || self.no_second_factor).then_some(self.second_factor),
            can_be_only_administrators: true,
        }
    }

    fn request(&self, users: Option<SetSignIn>) -> SetOidc {
        let names_logout_redirects = self.no_logout_redirect || !self.logout_redirect.is_empty();
        let names_backchannel = self.no_backchannel_logout || self.backchannel_logout.is_some();
        SetOidc {
            redirects: (!self.redirect.is_empty()).then(|| self.redirect.clone()),
            logout_redirects: names_logout_redirects.then(|| self.logout_redirect.clone()),
            backchannel_logout: names_backchannel.then(|| self.backchannel_logout.clone()),
            public_client: (self.public_client || self.confidential).then_some(self.public_client),
            limit_claims: (self.limit_claims || self.no_limit_claims).then_some(self.limit_claims),
            new_secret: self.new_secret,
            sign_in: users.map(Some),
        }
    }
}

pub(super) async fn run(session: &Session, oidc: &Oidc) -> Result<(), Failure> {
    let id = names::resource(session, &oidc.resource).await?;
    if oidc.remove {
        let client: OidcClient = session.parse(&session.call(GetOidc(id)).await?)?;
        oidc.confirmation.ask(&format!("delete the OIDC client of {}", client.full_domain))?;
        return session.done(&session.call(DeleteOidc(id)).await?);
    }
    let mut request = oidc.changes.request(oidc.changes.users().request(session, id).await?);
    let entry = match &oidc.changes.app {
        Some(name) => Some(catalogue::find(session, name).await?),
        None => None,
    };
    if let Some(entry) = &entry {
        let known = entry.oidc.as_ref().ok_or_else(|| {
            Failure::usage(format!("the catalogue has no settings of {} for OpenID Connect", entry.name))
                .hint("If its manual names a redirect address, use --redirect instead of --app.")
        })?;
        // The operator might have changed the addresses of an existing client.
        match session.call(GetOidc(id)).await {
            Ok(_) => {}
            Err(failure) if failure.is("not_found") => add_addresses(&mut request, known),
            Err(failure) => return Err(failure),
        }
    }
    let mut answer = if request == SetOidc::default() {
        session.call(GetOidc(id)).await?
    } else {
        session.send(PostOidc(id), &request).await?
    };
    let mut steps = Vec::new();
    if let Some(entry) = &entry {
        // The secret is shown only once, so a failure here must not end the command.
        let secret = session.parse_exact::<OidcClient>(&answer)?.client_secret;
        match catalogue::setup(session, id, entry).await {
            Ok(setup) => {
                steps.extend(setup.oidc_steps.iter().map(|step| step.with_secret(secret.as_deref())))
            }
            Err(failure) => {
                print::warning(&format!("can't get the steps: {}", failure.message()), session.is_json())
            }
        }
        answer.data["steps"] = crate::session::json(&steps)?;
    }
    session.show(&answer, |client: OidcClient| describe(&client))?;
    if session.is_json() {
        return Ok(());
    }
    let client: OidcClient = session.parse(&answer)?;
    if !steps.is_empty() {
        // They can contain the secret, which belongs with the other values, and not in a log of errors.
        print::line(&escape::except(&format!("\n{}\n", catalogue::steps(&steps)), &["\n"]))?;
    }
    if client.client_secret.is_some() {
        print::remark("Enter the secret in the application now. It is shown only once.");
    } else if !steps.is_empty() && !client.public_client {
        print::remark("The secret was shown when it was created. For a new one, add --new-secret.");
    }
    if client.sign_in.as_ref().is_some_and(names_nobody) {
        print::remark(&format!(
            "Only administrators can sign in to the application. To admit others, run `pangolinctl access oidc {}` with \
             --members, --role or --user.",
            client.full_domain
        ));
    }
    Ok(())
}

/// Adds the addresses of a known application, unless the command names others.
fn add_addresses(request: &mut SetOidc, known: &CatalogueOidc) {
    request.redirects.get_or_insert_with(|| known.redirects.clone());
    if !known.logout_redirects.is_empty() {
        request.logout_redirects.get_or_insert_with(|| known.logout_redirects.clone());
    }
    if known.backchannel_logout.is_some() {
        request.backchannel_logout.get_or_insert_with(|| known.backchannel_logout.clone());
    }
}

fn names_nobody(sign_in: &SignInAccess) -> bool {
    !sign_in.members && sign_in.users.is_empty() && sign_in.role_ids.is_empty()
}

fn describe(client: &OidcClient) -> String {
    let secret = match &client.client_secret {
        Some(secret) => secret.as_str(),
        None if client.public_client => "none: it is a public client, and must use PKCE",
        None if client.has_secret => "stored",
        None => "missing",
    };
    // The organisation can require the second factor, too.
    let tokens_for = client
        .sign_in
        .clone()
        .map(|sign_in| SignInAccess { second_factor: client.needs_second_factor, ..sign_in });
    let tokens_for = match &tokens_for {
        None => "nobody".to_owned(),
        Some(sign_in) if names_nobody(sign_in) => format!("only {}", users::describe(sign_in)),
        Some(sign_in) => format!("administrators, {}", users::describe(sign_in)),
    };
    let addresses = |all: &[String]| if all.is_empty() { "-".to_owned() } else { all.join(" ") };
    print::pairs([
        ("host", client.full_domain.to_string()),
        ("issuer", client.issuer.clone()),
        ("discovery URL", client.discovery_url.clone()),
        ("client ID", client.client_id.clone()),
        ("client secret", secret.to_owned()),
        ("redirects", addresses(&client.redirects)),
        ("logout redirects", addresses(&client.logout_redirects)),
        ("back-channel logout", or_dash(client.backchannel_logout.as_ref())),
        ("claims", if client.limit_claims { "of the requested scopes" } else { "all" }.to_owned()),
        ("who gets tokens", tokens_for),
        ("people", or_dash(client.sign_in.as_ref().map(|sign_in| &sign_in.people))),
        ("sessions", client.sessions.to_string()),
        ("waiting logouts", client.waiting_logouts.to_string()),
    ])
}

#[cfg(test)]
mod tests {
    use clap::{Parser, error::ErrorKind};
    use serde_json::{Value, json};

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        oidc: Oidc,
    }

    fn parse(options: &str) -> Result<Line, clap::Error> {
        Line::try_parse_from(["oidc", "wiki"].into_iter().chain(options.split_whitespace()))
    }

    #[test]
    fn a_request_contains_only_the_named_settings() {
        for (options, expected) in [
            ("", json!({})),
            ("--redirect /a --redirect app:/b", json!({ "redirects": ["/a", "app:/b"] })),
            ("--logout-redirect / --new-secret", json!({ "logoutRedirects": ["/"], "newSecret": true })),
            (
                "--no-logout-redirect --no-backchannel-logout",
                json!({ "logoutRedirects": [], "backchannelLogout": null }),
            ),
            (
                "--backchannel-logout /out --public-client",
                json!({ "backchannelLogout": "/out", "publicClient": true }),
            ),
            ("--confidential", json!({ "publicClient": false })),
            ("--no-limit-claims", json!({ "limitClaims": false })),
        ] {
            let request = parse(options).expect(options).oidc.changes.request(None);
            assert_eq!(serde_json::to_value(request).expect("JSON"), expected, "{options}");
        }
    }

    #[test]
    fn contradicting_options_are_refused() {
        for options in [
            "--remove --redirect /a",
            "--remove --members",
            "--public-client --confidential",
            "--public-client --new-secret",
            "--second-factor --no-second-factor",
        ] {
            assert_eq!(parse(options).expect_err(options).kind(), ErrorKind::ArgumentConflict, "{options}");
        }
        assert!(parse("--remove --yes").is_ok());
    }

    #[test]
    fn the_description_says_who_gets_tokens() {
        let users =
            |members: bool| json!({ "members": members, "users": [], "roleIds": [], "secondFactor": false });
        for (sign_in, needs_second_factor, expected) in [
            (Value::Null, false, "  nobody\n"),
            (users(false), false, "  only administrators\n"),
            (users(true), true, "  administrators, all members of the organisation, with a second factor\n"),
        ] {
            let client = json!({
                "resourceId": 4, "fullDomain": "wiki.example.com", "issuer": "", "discoveryUrl": "", "clientId": "",
                "hasSecret": true, "publicClient": false, "redirects": [], "logoutRedirects": [], "signIn": sign_in,
                "needsSecondFactor": needs_second_factor, "sessions": 0, "waitingLogouts": 0,
            });
            let text = describe(&serde_json::from_value(client).expect("a client"));
            assert!(text.contains(expected), "{text}");
        }
    }
}
