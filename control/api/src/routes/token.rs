//! Join tokens, and the packages for new hosts.

use std::{cmp::Reverse, time::Duration};

use pangolin_core::{
    Body, Object,
    model::record::{self, NodeRole},
    values::sort,
};
use pangolin_wire::{
    CreateToken, CreatedToken, LastJoinCheck, PackageList, TOKEN_LIFETIME_DEFAULT, TOKEN_LIFETIME_MAX, Token,
    TokenList,
    endpoints::{DeleteToken, GetJoinCheck, GetPackages, GetTokens, PutToken},
};

use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    node_port::NewToken,
    response::ApiResponse,
    route_table::Routes,
    traffic::{
        has_edge,
        messages::{TrafficQuery, TrafficReply},
    },
};

/// Shortest lifetime of a join token, in seconds. Shorter ones would expire before operators can use them.
const TOKEN_LIFETIME_MIN: u64 = 10;

pub(super) fn routes(routes: &mut Routes) {
    routes.add(create);
    routes.add(list);
    routes.add(last_check);
    routes.add(revoke);
    routes.add(list_packages);
}

async fn create(call: CallTo<PutToken>) -> Reply<PutToken> {
    let CreateToken { role, lifetime_seconds } = call.body()?;
    let role = role.unwrap_or(NodeRole::Data);
    let lifetime = lifetime(lifetime_seconds)?;
    create_token(&call, NewToken { role, lifetime, replaces: None }).await
}

/// Checks the lifetime of a token.
pub(super) fn lifetime(seconds: Option<u64>) -> Result<Duration, ApiFailure> {
    let seconds = seconds.unwrap_or(TOKEN_LIFETIME_DEFAULT);
    if !(TOKEN_LIFETIME_MIN..=TOKEN_LIFETIME_MAX).contains(&seconds) {
        return Err(ApiFailure::invalid(format!(
            "invalid lifetimeSeconds: use {TOKEN_LIFETIME_MIN} to {TOKEN_LIFETIME_MAX}"
        ))
        .field("lifetimeSeconds"));
    }
    Ok(Duration::from_secs(seconds))
}

/// Creates a token.
pub(super) async fn create_token(
    call: &Call,
    wanted: NewToken,
) -> Result<ApiResponse<CreatedToken>, ApiFailure> {
    let mut created = call.app.node.create_token(wanted, call.cause(), call.request_id()).await?;
    // `apply` has stored the expiry of the caller's key, if that is earlier.
    if let Some(end) = call.key_expiry() {
        created.expires_at = created.expires_at.min(end.into());
    }
    let message = format!("join token {} created", created.id);
    Ok(ApiResponse::new(call.app.cluster.state().revision(), message, created))
}

async fn list(call: CallTo<GetTokens>) -> Reply<GetTokens> {
    let mut tokens: Vec<&record::JoinToken> = call.state.join_tokens().values().collect();
    let newest_first = |token: &&record::JoinToken| (Reverse(token.created_at), token.id);
    sort::by_key(&mut tokens, newest_first);
    let (tokens, pagination) = call.list(tokens.into_iter(), newest_first, render)?;
    Ok(ApiResponse::new(call.state.revision(), "join tokens", TokenList { tokens, pagination }))
}

/// Any data node can have handled a check.
async fn last_check(call: CallTo<GetJoinCheck>) -> Reply<GetJoinCheck> {
    let GetJoinCheck(id) = call.path();
    if !call.state.join_tokens().contains_key(&id) {
        return Err(ApiFailure::not_found(&Object::Token(id)));
    }
    let found = |reply| if let TrafficReply::JoinCheck(check) = reply { Some(check) } else { None };
    let (replies, _) =
        call.ask_nodes(|node| has_edge(node).then_some(TrafficQuery::JoinCheck(id)), found).await;
    let check = replies.into_iter().filter_map(|(_, check)| check).max_by_key(|check| check.at);
    Ok(ApiResponse::new(
        call.state.revision(),
        format!("last check with join token {id}"),
        LastJoinCheck { check },
    ))
}

async fn list_packages(call: CallTo<GetPackages>) -> Reply<GetPackages> {
    let packages = call.app.node.packages().await;
    Ok(ApiResponse::new(call.state.revision(), "packages for new hosts", PackageList { packages }))
}

async fn revoke(call: CallTo<DeleteToken>) -> Reply<DeleteToken> {
    let DeleteToken(id) = call.path();
    let changed = call.write_command(Body::TokenRevoked(id)).await?;
    Ok(ApiResponse::without_data(changed.revision, format!("join token {id} revoked")))
}

fn render(token: &record::JoinToken) -> Token {
    Token {
        token_id: token.id,
        role: token.role,
        replaces: token.replaces,
        created_at: token.created_at.into(),
        expires_at: token.expires_at.into(),
        used_by: token.used.map(|(_, node)| node),
    }
}
