//! `pangolinctl key`.

use clap::Subcommand;
use pangolin_core::model::record::KeyScope;
use pangolin_wire::{
    ApiKey, ApiKeyList, ClientResponse, CreateApiKey, CreatedApiKey, Pagination,
    endpoints::{GetApiKeys, PutApiKey},
    operations::Described,
    random_id, random_secret,
};

use crate::{
    access::Limit,
    failure::Failure,
    names, operations, print,
    session::{Session, json},
};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Create an API key, for the whole cluster with --cluster or for an organisation with --org
    Create {
        /// Name that describes what the key is for
        name: String,
        /// Give the key access to the whole cluster
        #[arg(long)]
        cluster: bool,
        /// Allow only reading
        #[arg(long)]
        read_only: bool,
        /// Create the key for a user: id or email address. It has at most their rights, and ends when they leave
        #[arg(long, value_name = "USER")]
        user: Option<String>,
        /// How long the key works, such as 90d, or unlimited [default: unlimited, or as long as the key that creates it]
        #[arg(long, alias = "for", value_name = "TIME")]
        expires: Option<Limit>,
    },
    /// List the keys, without their secrets
    List,
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Create { name, cluster, read_only, user, expires } => {
            let lifetime_seconds = match expires {
                // The API reads 0 as no limit.
                Some(Limit(Some(0))) => {
                    return Err(Failure::usage("invalid time for --expires: use at least 1s, or unlimited"));
                }
                limit => limit.map(|Limit(seconds)| seconds.unwrap_or_default()),
            };
            let scope = match (cluster, &session.org) {
                (true, _) => KeyScope::Cluster,
                (false, Some(org)) => KeyScope::Org(org.clone()),
                (false, None) => {
                    return Err(Failure::usage("missing scope: use --org ORG or --cluster").hint(
                        "With --org, the key has access to one organisation; with --cluster, to everything.",
                    ));
                }
            };
            let user_id = match user {
                Some(user) => Some(names::user(session, &user).await?),
                None => None,
            };
            // The credentials are created here, so that they are not lost if the response is lost.
            let api_key_id = Some(random_id());
            let secret = Some(random_secret());
            let request =
                CreateApiKey { name, scope, read_only, user_id, lifetime_seconds, api_key_id, secret };
            let answer = session.send(PutApiKey, &request).await?;
            if session.is_json() {
                return session.done(&answer);
            }
            // Only the key is written to stdout, so that it can be piped into a file.
            let created: CreatedApiKey = session.parse(&answer)?;
            print::line(&created.key.unwrap_or_default())?;
            print::remark("Save this key in a file for --key-file. It is shown only once.");
            if let Some(at) = created.api_key.expires_at {
                print::remark(&format!("It works until {}.", print::moment(at)));
            }
            Ok(())
        }
        Verb::List => session.show(&list(session).await?, |keys: ApiKeyList| {
            let rows = Vec::from_iter(keys.api_keys.iter().map(Described::row));
            if rows.is_empty() { "there is no API key".to_owned() } else { operations::table(&rows) }
        }),
    }
}

/// The keys; with `--org`, those of the organisation.
async fn list(session: &Session) -> Result<ClientResponse, Failure> {
    let mut answer = session.call(GetApiKeys).await?;
    if let Some(org) = &session.org {
        let mut api_keys: Vec<ApiKey> = names::entries(session, GetApiKeys, "apiKeys").await?;
        api_keys.retain(|key| key.scope == KeyScope::Org(org.clone()));
        let pagination = Pagination { total: api_keys.len(), limit: api_keys.len(), offset: 0, next: None };
        answer.data = json(&ApiKeyList { api_keys, pagination })?;
    }
    Ok(answer)
}
