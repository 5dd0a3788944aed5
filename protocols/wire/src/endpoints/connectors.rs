//! The connectors of sites, and the open invitations for further ones.

use pangolin_core::{SiteId, Slug};

use super::{catalog::site, declaration::endpoints, parameter::query};
use crate::{
    SiteConnectorList, SiteInvitationList,
    operations::{Ask, Field},
};

query! {
    /// Selects connectors or their invitations.
    #[derive(Default)]
    ConnectorsQuery {
        /// Only those of this site.
        "siteId" site: Option<SiteId>,
        /// Most entries on the page: 1 to 1000, and 1000 by default.
        "limit" limit: Option<u64>,
        /// Number of entries to skip. Not with `cursor`.
        "offset" offset: Option<u64>,
        /// The value of `pagination.next` on the previous page.
        "cursor" cursor: Option<String>,
    }
}

endpoints! {
    /// List the connectors of an organisation's sites, including spares and those that are offline.
    GetConnectors(org: Slug) = GET "/org/{orgId}/connectors"
        { permission: Owner, query: ConnectorsQuery, response: 200 SiteConnectorList }
    /// Revoke the secret of one connector.
    /// The other connectors of the site keep theirs. If it has the tunnels, a spare takes over.
    DeleteConnector(site: SiteId, secret: String) = DELETE "/site/{siteId}/connector/{secretId}"
        { permission: Owner, response: 200 () }
    => "site connector revoke"
        .about("Revoke the secret of one connector. The others keep theirs, and a spare takes over if necessary")
        .fields([site(), id("secretId", "Id of the connector, from `site connector list`")])
        .asks(Ask::ToWithdraw, "revoke the connector {secretId} of the site {siteId}; it will need a new invitation");

    /// List the invitations that connectors can still use for an organisation's sites.
    GetInvitations(org: Slug) = GET "/org/{orgId}/connector-invitations"
        { permission: Owner, query: ConnectorsQuery, response: 200 SiteInvitationList }
    /// Revoke an invitation for a connector.
    DeleteInvitation(site: SiteId, invitation: String) = DELETE "/site/{siteId}/invitation/{invitationId}"
        { permission: Owner, response: 200 () }
    => "site invitation revoke".fields([site(), id("invitationId", "Id of the invitation, from `site invitation list`")]);
}

fn id(name: &'static str, label: &'static str) -> Field {
    Field::text(name, label, "ID").argument().parsed(|text| {
        let id = text.trim().to_ascii_lowercase();
        let is_valid = !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_valid.then_some(id).ok_or("use the text in the column ID of the list")
    })
}
