//! What to check before and after an upgrade.

use pangolin_core::{model::access::private_range_warning, values::feature};
use pangolin_wire::{
    ClusterStatus, DnsProviderList, Org, Site, UpgradeNotes, VpnStatus,
    endpoints::{GetDnsProviders, GetOrgs, GetSites, GetStatus, GetUpgradeNotes, GetVpn},
};

use crate::{failure::Failure, names, session::Session, site_blueprints::resources_of_sites};

pub(super) async fn read(session: &Session) -> Result<Vec<String>, Failure> {
    let mut notes = of_cluster(session).await?;
    notes.extend(vpn_addresses(session).await);
    notes.extend(webhooks(session).await.unwrap_or_default());
    Ok(notes)
}

/// The result of a webhook's trial can only be stored from feature level 6.
async fn webhooks(session: &Session) -> Option<Vec<String>> {
    let list: DnsProviderList = session.parse(&session.call(GetDnsProviders).await.ok()?).ok()?;
    let status: ClusterStatus = session.parse(&session.call(GetStatus).await.ok()?).ok()?;
    let untried = list
        .providers
        .iter()
        .filter(|one| one.provider == "webhook" && status.feature_level < feature::SIXTH);
    let notes = untried.map(|one| {
        format!(
            "after `upgrade finish`, run `pangolinctl dns provider resume {}`. Until then, some webhook programs empty its records \
             for a moment at each drain",
            one.zone
        )
    });
    Some(notes.collect())
}

/// Nodes before version 0.6 send the public addresses of VPN devices to applications, and don't know that this changes.
async fn vpn_addresses(session: &Session) -> Option<String> {
    let vpn: VpnStatus = session.parse(&session.call(GetVpn).await.ok()?).ok()?;
    let warning = private_range_warning(vpn.network.parse().ok()?).filter(|_| vpn.enabled)?;
    let status: ClusterStatus = session.parse(&session.call(GetStatus).await.ok()?).ok()?;
    (status.feature_level < feature::SIXTH).then(|| format!("from version 0.6, {warning}"))
}

async fn of_cluster(session: &Session) -> Result<Vec<String>, Failure> {
    match session.call(GetUpgradeNotes).await {
        Ok(answer) => Ok(session.parse::<UpgradeNotes>(&answer)?.notes),
        Err(failure) if failure.is("not_found") || failure.is("method_not_allowed") => {
            at_earlier_version(session).await
        }
        Err(failure) => Err(failure),
    }
}

/// An earlier version can't tell which of its sites' resources are affected, so this names all.
async fn at_earlier_version(session: &Session) -> Result<Vec<String>, Failure> {
    let mut notes = Vec::new();
    for Org { org_id: org, .. } in names::entries(session, GetOrgs, "orgs").await? {
        let sites: Vec<Site> = names::entries(session, GetSites(org.clone()), "sites").await?;
        if sites.iter().any(|site| site.blueprints.is_some()) {
            notes.extend(resources_of_sites(session, org.clone()).await?.into_iter().map(|(host, _)| {
                format!(
                    "access to {host} can change if an operator has set it, because a site manages it. Compare `pangolinctl \
                     access show {host} --org {org}` before and after"
                )
            }));
        }
    }
    Ok(notes)
}
