//! Pangolin's requests for organisations and sites.

use std::net::Ipv4Addr;

use pangolin_core::{
    edit::pangolin::{Converted, Difference, Row},
    model::{OrgSpec, SentValues, SiteSpec},
};
use pangolin_wire::{SiteDefaults, endpoints::GetSiteDefaults, random_id, random_secret};
use serde_json::{Value, json};

use super::{
    fields::{Fields, unsupported},
    sent::{ObjectChange, PangolinObject},
};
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

/// Returns a warning for each of these fields that has a value.
pub(super) fn ignored(row: &Row, fields: &[&'static str], text: &str) -> Vec<Difference> {
    fields
        .iter()
        .filter(|field| row.is_set(field))
        .map(|field| Difference { field, text: text.to_owned() })
        .collect()
}

/// Reads a new organisation. Pangolin requires networks for its clients.
pub(crate) fn new_org(fields: &mut Fields) -> Result<ObjectChange, ApiFailure> {
    let mut row = Row::default();
    fields.move_to::<String>(&mut row, &["subnet", "utilitySubnet"])?;
    Ok(ObjectChange::new(row))
}

impl PangolinObject for OrgSpec {
    fn describe(&self) -> Value {
        json!({ "subnet": null, "utilitySubnet": null })
    }

    fn sent_values(&mut self) -> &mut SentValues {
        &mut self.sent_values
    }

    fn convert(&mut self, request: &mut Row) -> Converted {
        Ok(ignored(request, &["subnet", "utilitySubnet"], "the cluster has no clients or private resources"))
    }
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

/// Reads a change of a site.
pub(crate) fn site_change(fields: &mut Fields) -> Result<ObjectChange, ApiFailure> {
    let mut row = Row::default();
    fields.move_to::<bool>(&mut row, &["dockerSocketEnabled"])?;
    Ok(ObjectChange::new(row))
}

impl PangolinObject for SiteSpec {
    fn describe(&self) -> Value {
        json!({ "dockerSocketEnabled": false })
    }

    fn sent_values(&mut self) -> &mut SentValues {
        &mut self.sent_values
    }

    fn convert(&mut self, request: &mut Row) -> Converted {
        Ok(ignored(request, &["dockerSocketEnabled"], "to use labels, run `pangolinctl site blueprints`"))
    }
}
