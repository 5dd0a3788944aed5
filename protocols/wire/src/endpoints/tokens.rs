//! Join tokens.

use pangolin_core::TokenId;

use super::{PageQuery, declaration::endpoints};
use crate::{CreateToken, CreatedToken, LastJoinCheck, TokenList};

endpoints! {
    /// Create a join token.
    PutToken = PUT "/cluster/token" {
        permission: Administrator, body: CreateToken, response: 201 CreatedToken, optional_body: true,
        waits_for_postgres: false, recent_sign_in: true
    }
    /// List the join tokens, newest first.
    GetTokens = GET "/cluster/tokens" { permission: Administrator, query: PageQuery, response: 200 TokenList }
    /// Get what the nodes have found when a host with this join token checked its ports.
    GetJoinCheck(token: TokenId) = GET "/cluster/token/{tokenId}/check"
        { permission: Administrator, response: 200 LastJoinCheck }
    /// Revoke a join token.
    DeleteToken(token: TokenId) = DELETE "/cluster/token/{tokenId}"
        { permission: Administrator, response: 200 (), waits_for_postgres: false }
}
