//! `pangolinctl site connector` and `pangolinctl site invitation`.

use clap::Subcommand;
use pangolin_core::{SiteId, Slug};
use pangolin_wire::{
    Site, SiteConnector, SiteConnectorList, SiteInvitationList,
    endpoints::{ConnectorsQuery, GetConnectors, GetInvitations, GetSite},
};

use crate::{
    failure::Failure,
    names,
    print::{self, cell, list, or_dash},
    session::Session,
};

#[derive(Debug, Subcommand)]
pub(crate) enum ConnectorVerb {
    /// List the connectors with their hosts, including spares and those that are offline
    List {
        /// Id, short name or ORG/SHORT-NAME [default: all sites of the organisation]
        site: Option<String>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum InvitationVerb {
    /// List the invitations that connectors can still use
    List {
        /// Id, short name or ORG/SHORT-NAME [default: all sites of the organisation]
        site: Option<String>,
    },
}

/// Returns the organisation and the query for the entries of one site, or of all.
async fn selection(session: &Session, site: Option<String>) -> Result<(Slug, ConnectorsQuery), Failure> {
    let Some(site) = site else { return Ok((names::the_org(session).await?, ConnectorsQuery::default())) };
    let site: Site = session.parse(&session.call(GetSite(names::site(session, &site).await?)).await?)?;
    Ok((site.org_id, only(site.site_id)))
}

fn only(site: SiteId) -> ConnectorsQuery {
    ConnectorsQuery { site: Some(site), ..ConnectorsQuery::default() }
}

pub(crate) async fn list_connectors(session: &Session, site: Option<String>) -> Result<(), Failure> {
    let (org, query) = selection(session, site).await?;
    session.show(&session.query(GetConnectors(org), &query).await?, |all: SiteConnectorList| {
        let rows = all.connectors.iter().map(|connector| {
            [
                cell(&connector.site_nice_id),
                cell(&connector.secret_id),
                cell(&connector.state),
                cell(or_dash(connector.host_name.as_ref())),
                cell(or_dash(connector.address)),
                cell(or_dash(connector.first_seen_at.map(print::moment))),
                cell(or_dash(connector.created_by.as_ref())),
            ]
        });
        print::table(["SITE", "ID", "STATE", "HOST", "ADDRESS", "FIRST SEEN", "CREATED BY"], rows)
    })
}

pub(crate) async fn list_invitations(session: &Session, site: Option<String>) -> Result<(), Failure> {
    let (org, query) = selection(session, site).await?;
    session.show(&session.query(GetInvitations(org), &query).await?, |all: SiteInvitationList| {
        let rows = all.invitations.iter().map(|invitation| {
            [
                cell(&invitation.site_nice_id),
                cell(&invitation.invitation_id),
                cell(print::moment(invitation.expires_at)),
                cell(or_dash(invitation.created_by.as_ref())),
            ]
        });
        print::table(["SITE", "ID", "EXPIRES", "CREATED BY"], rows)
    })
}

/// Returns the hosts of a site's connectors for `site show`.
pub(crate) async fn hosts_line(session: &Session, site: &Site) -> String {
    let answer = session.query(GetConnectors(site.org_id.clone()), &only(site.site_id)).await;
    let all = answer.and_then(|answer| session.parse::<SiteConnectorList>(&answer));
    let describe = |connector: SiteConnector| {
        let host = connector.host_name.or(connector.address.map(|address| address.to_string()));
        format!("{} ({})", host.as_deref().unwrap_or("unknown"), connector.state)
    };
    list(&all.into_iter().flat_map(|all| all.connectors).map(describe).collect::<Vec<_>>())
}
