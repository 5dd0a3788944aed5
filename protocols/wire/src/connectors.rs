//! The connectors of sites, and the open invitations for further ones.

use std::net::IpAddr;

use pangolin_core::{SiteId, Slug};
use serde::{Deserialize, Serialize};

use crate::{Moment, Pagination, shape::response};

response! {
    /// A secret with which a connector can sign in for a site. Each spare has its own.
    SiteConnector {
        /// ID, for revoking it.
        secret_id: String,
        /// The site.
        site_id: SiteId,
        /// Short name of the site.
        site_nice_id: Slug,
        /// `active` (it has the tunnels), `waiting` (as a spare), `offline` or `unknown`. Later versions can add values.
        state: String,
        /// The name that the connector has reported for its host; it can choose any. Newt and versions before 0.6 report none.
        host_name: Option<String>,
        /// The address from which it has last connected. Null: it has not connected since the upgrade to 0.6, or never.
        address: Option<IpAddr>,
        /// When it has first connected, at the earliest with version 0.6.
        first_seen_at: Option<Moment>,
        /// The person or API key that has created the secret or its invitation. Null: an operator on a node, or unknown.
        created_by: Option<String>,
    }

    /// Response to `GET /org/{orgId}/connectors`.
    SiteConnectorList {
        /// The connectors, by site and ID.
        connectors: Vec<SiteConnector>,
        /// Position of this page in the list.
        pagination: Pagination,
    }

    /// An invitation that a connector can still use.
    SiteInvitation {
        /// ID, for revoking it.
        invitation_id: String,
        /// The site.
        site_id: SiteId,
        /// Short name of the site.
        site_nice_id: Slug,
        /// When it expires.
        expires_at: Moment,
        /// The person or API key that has created it. Null: an operator on a node, or unknown.
        created_by: Option<String>,
    }

    /// Response to `GET /org/{orgId}/connector-invitations`.
    SiteInvitationList {
        /// The invitations, by site and ID.
        invitations: Vec<SiteInvitation>,
        /// Position of this page in the list.
        pagination: Pagination,
    }
}
