//! Join tokens.

use pangolin_core::{NodeId, TokenId, model::record::NodeRole};

use super::{PageQuery, declaration::endpoints};
use crate::{
    CreateToken, CreatedToken, LastJoinCheck, Token, TokenList,
    operations::{Ask, Cell, Described, Field, Form, Row, Subject},
};

const ROLES: [(NodeRole, &str); 2] =
    [(NodeRole::Data, "Serves traffic and votes"), (NodeRole::Witness, "Only votes")];

endpoints! {
    /// Create a join token.
    PutToken = PUT "/cluster/token" {
        permission: Administrator, body: CreateToken, response: 201 CreatedToken, optional_body: true,
        waits_for_postgres: false, recent_sign_in: true
    }
    => "token create" of Token
        .about("Create a token with which one host can join the cluster")
        .fields([
            Field::choice("role", "Role of the new node", "ROLE", &ROLES).default("data"),
            Field::seconds("lifetimeSeconds", "Lifetime of the token, 7d at most", "ttl").default("1h"),
        ]);

    /// List the join tokens, newest first.
    GetTokens = GET "/cluster/tokens" { permission: Administrator, query: PageQuery, response: 200 TokenList }
    => "token list" of Token.lists(|list| list.tokens);

    /// Get what the nodes have found when a host with this join token checked its ports.
    GetJoinCheck(token: TokenId) = GET "/cluster/token/{tokenId}/check"
        { permission: Administrator, response: 200 LastJoinCheck }

    /// Revoke a join token.
    DeleteToken(token: TokenId) = DELETE "/cluster/token/{tokenId}"
        { permission: Administrator, response: 200 (), waits_for_postgres: false }
    => "token revoke" of Token
        .about("Revoke a token. It stops working immediately")
        .asks(Ask::ToWithdraw, "revoke the join token {tokenId}")
        .form_for("Revoke", "/nodes/add/{tokenId}/revoke", |token| {
            Form::new(format!("Revoke token {}", token.token_id), "Token revoked")
                .consequence(match token.used_by {
                    Some(_) => "The node that has joined with it stays in the cluster.",
                    None => "It stops working immediately, so no host can join with it.",
                })
                .dangerous()
                .button("Revoke the token")
        });
}

impl Described for Token {
    fn subject() -> Subject {
        let id = Field::text("tokenId", "Id of the token", "ID").argument();
        Subject {
            noun: "join token",
            key: Some(id.parsed(|text| text.parse::<TokenId>().map(|id| id.to_string()))),
            pages: &[("Nodes", "/nodes")],
            ..Subject::default()
        }
    }

    fn row(&self) -> Row {
        let node = |id: NodeId| format!("node {id}");
        Row::new(self.token_id)
            .cell("Token", Cell::code(self.token_id))
            .cell("Role", if self.role == NodeRole::Witness { "witness" } else { "data" })
            .cell("Replaces", self.replaces.map(node))
            .cell("Created", self.created_at)
            .cell("Expires", self.expires_at)
            .cell("Used by", self.used_by.map(node))
    }
}
