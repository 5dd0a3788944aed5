//! `pangolinctl user show`, and the commands for credentials and personal tokens.

use clap::Subcommand;
use pangolin_core::model::Kind;
use pangolin_wire::{
    CreatePersonalToken, CreatedPersonalToken, Membership, NamedMembership, User,
    endpoints::{DeleteUserCredential, PutUserToken},
    operations::Described,
};

use crate::{
    access::Limit,
    failure::Failure,
    names,
    operations::{self, Declared},
    print::{self, or_dash, yes},
    session::Session,
    settings,
};

/// Maximum number of applications that `user show` names.
const APPLICATIONS_MAX: usize = 50;

#[derive(Debug, Subcommand)]
pub(crate) enum Credential {
    #[command(visible_alias = "delete")]
    Remove(Declared<DeleteUserCredential>),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Token {
    /// Create a personal token, and print it. To list and remove tokens, use `user credential`
    Create {
        /// Id or e-mail address
        user: String,
        /// Name that describes which program the token is for
        #[arg(long)]
        name: String,
        /// The only resource that accepts the token [default: all to which the user has access]
        #[arg(long)]
        resource: Option<String>,
        /// How long the token works, or unlimited
        #[arg(long = "for", default_value = "90d", value_name = "TIME")]
        lifetime: Limit,
    },
}

pub(super) async fn token(session: &Session, verb: Token) -> Result<(), Failure> {
    let Token::Create { user, name, resource, lifetime } = verb;
    let id = names::user(session, &user).await?;
    let resource_id = match resource {
        Some(resource) => Some(names::resource(session, &resource).await?),
        None => None,
    };
    let request = CreatePersonalToken {
        name,
        resource_id,
        lifetime_seconds: Some(lifetime.0.map_or(0, |seconds| seconds.max(1))),
    };
    let answer = session.send(PutUserToken(id), &request).await?;
    if session.is_json() {
        return session.done(&answer);
    }
    // The token alone goes to stdout, so that it can be piped.
    let created: CreatedPersonalToken = session.parse(&answer)?;
    print::line(&created.token)?;
    let until =
        created.expires_at.map_or_else(String::new, |at| format!(" It works until {}.", print::moment(at)));
    print::remark(&format!(
        "Programs send this token as the password, with any user name. It is shown only once.{until}"
    ));
    Ok(())
}

/// Describes a user.
pub(super) fn describe(user: User) -> String {
    let account = user.account.as_ref();
    let named = |own: &NamedMembership| {
        let roles = (!own.roles.is_empty()).then(|| format!("roles {}", own.roles.join(", ")));
        let details: Vec<_> =
            roles.into_iter().chain(own.from_provider.then(|| "from a provider".to_owned())).collect();
        match details.is_empty() {
            true => own.org_id.to_string(),
            false => format!("{} ({})", own.org_id, details.join("; ")),
        }
    };
    let numbered = |own: &Membership| format!("{} (roles {})", own.org_id, print::list(&own.role_ids));
    let memberships: Vec<String> = match account {
        Some(account) => account.memberships.iter().map(named).collect(),
        None => user.memberships.iter().map(numbered).collect(),
    };
    let applications = account.map(|account| {
        let named = &account.applications[..account.applications.len().min(APPLICATIONS_MAX)];
        match (account.application_count as usize).saturating_sub(named.len()) {
            0 => print::list(named),
            more => format!("{} and {more} more", print::list(named)),
        }
    });
    let last = account.and_then(|account| account.last_sign_in.as_ref());
    let facts = [
        ("user", format!("{} (id {})", user.email, user.user_id)),
        ("name", user.name.clone()),
        ("suspended", yes(user.suspended).to_owned()),
        ("administrator", yes(user.administrator).to_owned()),
        ("viewer", yes(user.viewer).to_owned()),
        ("local credentials", if user.local_credentials { "allowed" } else { "default" }.to_owned()),
        ("member of", print::list(&memberships)),
        ("applications", or_dash(applications)),
        ("last sign-in", or_dash(last.map(|last| format!("{} with {}", print::moment(last.at), last.with)))),
        ("sessions", or_dash(account.map(|account| account.session_count))),
        ("created", print::moment(user.created_at)),
    ];
    let pairs = settings::show(Kind::User, &serde_json::json!(user.settings), facts, &["email"]);
    match account {
        Some(account) if !account.credentials.is_empty() => {
            let rows = Vec::from_iter(account.credentials.iter().map(Described::row));
            format!("{pairs}\n\n{}", operations::table(&rows))
        }
        Some(_) => format!("{pairs}\n\nThis user has no credentials."),
        None => pairs,
    }
}
