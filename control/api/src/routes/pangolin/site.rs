//! Pangolin's requests for organisations and sites.

use std::net::Ipv4Addr;

use pangolin_core::Slug;
use pangolin_wire::{SiteDefaults, endpoints::GetSiteDefaults, random_id, random_secret};
use serde_json::json;

use super::fields::{Fields, unsupported};
use crate::{
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
};

/// The address with which a request lets the cluster choose that of the site.
const ANY_ADDRESS: Ipv4Addr = Ipv4Addr::UNSPECIFIED;

pub(super) async fn defaults(call: CallTo<GetSiteDefaults>) -> Reply<GetSiteDefaults> {
    let defaults =
        SiteDefaults { newt_id: random_id(), newt_secret: random_secret(), client_address: ANY_ADDRESS };
    Ok(ApiResponse::new(call.state.revision(), "defaults for a new site", defaults))
}

/// Converts a new organisation. Pangolin requires networks for its clients, so they cause a warning, not an error.
pub(crate) fn new_org(fields: &mut Fields) -> Result<Option<String>, ApiFailure> {
    let networks = [fields.take::<String>("subnet")?, fields.take("utilitySubnet")?];
    let warning = "subnet and utilitySubnet were not stored: the cluster has no clients or private resources";
    Ok(networks.iter().any(Option::is_some).then(|| warning.to_owned()))
}

/// Converts a new site.
pub(crate) fn new_site(fields: &mut Fields) -> Result<(), ApiFailure> {
    fields.only(
        "address",
        &[json!(ANY_ADDRESS)],
        "the cluster chooses it: use the value of pick-site-defaults",
    )?;
    for name in ["exitNodeId", "subnet", "pubKey"] {
        fields.only(name, &[], "the cluster and the connector choose it: omit the field")?;
    }
    match fields.get("type") {
        Some(kind) if kind != "newt" => Err(unsupported(
            "type",
            "use newt. To reach targets without a connector, then use /site/ID/local",
        )),
        _ => Ok(()),
    }
}

/// Converts a change of a site, and returns its new short name.
pub(crate) fn site_change(fields: &mut Fields) -> Result<Option<Slug>, ApiFailure> {
    fields.only(
        "dockerSocketEnabled",
        &[json!(false)],
        "the cluster does not list the containers of a site",
    )?;
    fields.take("niceId")
}
