//! Share links and access tokens.

use clap::{Args, Subcommand};
use pangolin_core::{ResourceId, model::access::AccessKeyKind};
use pangolin_wire::{
    AccessKey, AccessKeyList, CreateAccessKey, CreatedAccessKey,
    endpoints::{GetAccessKeys, GetOrgAccessKeys, PutAccessKey},
    operations::Described,
    random_id, random_secret,
};

use super::Limit;
use crate::{failure::Failure, names, operations, print, session::Session};

#[derive(Debug, Subcommand)]
pub(crate) enum Link {
    /// Create a share link, and print it
    Create(CreateLink),
}

#[derive(Debug, Args)]
pub(crate) struct CreateLink {
    /// Resource: id, host or short name
    resource: String,
    /// Name that describes who the link is for
    #[arg(long)]
    name: Option<String>,
    /// How long the link works, or unlimited
    #[arg(long = "for", default_value = "7d", value_name = "TIME")]
    lifetime: Limit,
    /// How many browsers can open the link [default: any number]
    #[arg(long, value_name = "NUMBER")]
    uses: Option<u32>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Token {
    /// Create an access token, and print it
    Create(CreateToken),
}

#[derive(Debug, Args)]
pub(crate) struct CreateToken {
    /// Resource: id, host or short name
    resource: String,
    /// Name that describes which program the token is for
    #[arg(long)]
    name: Option<String>,
    /// How long the token works, or unlimited
    #[arg(long = "for", default_value = "unlimited", value_name = "TIME")]
    lifetime: Limit,
    /// Print an address with the token, for players and TVs that can't send it otherwise
    #[arg(long)]
    in_address: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Key {
    /// List the share links and access tokens, without their secrets
    List {
        /// Resource: id, host or short name [default: all of the organisation]
        resource: Option<String>,
    },
}

pub(super) async fn list(session: &Session, resource: Option<String>) -> Result<(), Failure> {
    let answer = match resource {
        Some(resource) => session.call(GetAccessKeys(names::resource(session, &resource).await?)).await?,
        None => session.call(GetOrgAccessKeys(names::the_org(session).await?)).await?,
    };
    session.show(&answer, |list: AccessKeyList| {
        let rows = Vec::from_iter(list.access_keys.iter().map(Described::row));
        if rows.is_empty() {
            "there is no share link or access token".to_owned()
        } else {
            operations::table(&rows)
        }
    })
}

/// Returns a line for each link or token, with the ID by which it can be deleted.
pub(super) fn describe<'a>(keys: impl IntoIterator<Item = &'a AccessKey>) -> Vec<String> {
    let line = |key: &AccessKey| {
        let end = key
            .expires_at
            .map_or_else(|| "no expiry".to_owned(), |at| format!("until {}", print::moment(at)));
        format!("{} ({}), {end}", key.name, key.access_key_id)
    };
    keys.into_iter().map(line).collect()
}

pub(super) async fn create_link(session: &Session, link: CreateLink) -> Result<(), Failure> {
    let CreateLink { resource, name, lifetime, uses } = link;
    let request = CreateAccessKey { uses, ..request(AccessKeyKind::Link, name, lifetime.0) };
    let resource = names::resource(session, &resource).await?;
    let Some(created) = create(session, resource, &request).await? else { return Ok(()) };
    // The link alone goes to stdout, so that it can be piped.
    print::line(&created.url.or(created.key).unwrap_or_default())?;
    let until =
        created.access_key.expires_at.map_or_else(String::new, |at| format!(" until {}", print::moment(at)));
    print::remark(&format!(
        "Anyone who has this link can use the application{until}. It is shown only once."
    ));
    Ok(())
}

pub(super) async fn create_token(session: &Session, token: CreateToken) -> Result<(), Failure> {
    let CreateToken { resource, name, lifetime, in_address } = token;
    let resource = names::resource(session, &resource).await?;
    let kind = if in_address { AccessKeyKind::Address } else { AccessKeyKind::Token };
    let request = request(kind, name, lifetime.0);
    let Some(created) = create(session, resource, &request).await? else { return Ok(()) };
    print::line(&created.url.or(created.key).unwrap_or_default())?;
    print::remark(match in_address {
        true => {
            "Use this instead of the application's address. Anyone who has it has access. It is shown only once."
        }
        false => {
            "Programs send this token as a bearer token, as the password of Basic credentials, or in the header \
             Pangolin-Access-Token. It is shown only once."
        }
    });
    Ok(())
}

/// A request with new credentials. They are made here, so that a repeat after an unknown outcome still knows them.
pub(crate) fn request(kind: AccessKeyKind, name: Option<String>, seconds: Option<u64>) -> CreateAccessKey {
    CreateAccessKey {
        kind,
        name,
        lifetime_seconds: Some(seconds.unwrap_or_default()),
        uses: None,
        access_key_id: Some(random_id()),
        secret: Some(random_secret()),
    }
}

/// Creates a link or token; none if it is printed as JSON.
async fn create(
    session: &Session,
    resource: ResourceId,
    request: &CreateAccessKey,
) -> Result<Option<CreatedAccessKey>, Failure> {
    let answer = session.send(PutAccessKey(resource), request).await?;
    match session.is_json() {
        true => session.done(&answer).map(|()| None),
        false => session.parse(&answer).map(Some),
    }
}
