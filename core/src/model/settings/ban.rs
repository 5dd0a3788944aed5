//! Bans that an operator has set for the cluster or an organisation, and exemptions from automatic bans.

use std::collections::BTreeMap;

use ipnet::IpNet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    InvalidSetting,
    invalid::{Checked, at_most},
    port::check_network,
};
use crate::values::{Moment, Timestamp};

/// Most bans, and most exemptions, of the cluster or of one organisation. Each change writes all of them to the log.
pub const BANS_MAX: usize = 1000;
/// Longest reason, in bytes. It fits into an entry of the request log, next to the network.
pub const BAN_REASON_MAX: usize = 120;

/// Bans or exemptions, by network.
pub type BanEntries = BTreeMap<IpNet, BanSpec>;

/// The terms of a ban, or of an exemption.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct BanSpec {
    /// Its end. Null: it lasts until you remove it.
    #[schemars(extend("x-restore" = "stricter"))]
    pub until: Option<Moment>,
    /// Why it exists. Banned visitors can read the reason of their ban.
    #[schemars(length(max = BAN_REASON_MAX), extend("x-restore" = "earlier"))]
    pub reason: String,
}

impl BanSpec {
    /// Returns its end, which is the latest possible time if it has none.
    #[must_use]
    pub fn end(&self) -> Timestamp {
        self.until.map_or(Timestamp(u64::MAX), |until| until.0)
    }
}

/// What the nodes do about clients that ask for the paths of secrets and known holes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ScannerMode {
    /// Nothing.
    #[default]
    Off,
    /// They list them, and count what a ban would have stopped.
    Observe,
    /// They ban them.
    Ban,
}

/// Checks the fields `bans` and `banExemptions`.
pub(super) fn prepare(bans: &mut BanEntries, exemptions: &mut BanEntries) -> Checked {
    prepare_entries("bans", "bans", bans)?;
    prepare_entries("banExemptions", "exemptions from bans", exemptions)
}

fn prepare_entries(field: &str, what: &str, entries: &mut BanEntries) -> Checked {
    at_most(field, what, entries.len(), BANS_MAX)?;
    for (network, BanSpec { reason, .. }) in entries {
        check_network(field, network)?;
        // Clients are compared in their IPv4 form, so such an entry would never apply.
        if matches!(network, IpNet::V6(v6) if v6.addr().to_ipv4_mapped().is_some()) {
            return Err(InvalidSetting::new(field, format!("invalid network {network}: write it as IPv4")));
        }
        *reason = reason.trim().to_owned();
        if reason.len() > BAN_REASON_MAX || reason.contains(char::is_control) {
            let text = format!(
                "invalid reason for {network}: use at most {BAN_REASON_MAX} bytes, and no control characters"
            );
            return Err(InvalidSetting::new(field, text));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_networks_with_short_reasons() {
        let long = "x".repeat(BAN_REASON_MAX + 1);
        for (network, reason, error) in [
            ("198.51.100.0/24", " spam ", None),
            ("2001:db8::/32", "", None),
            ("198.51.100.7/24", "", Some("write 198.51.100.0/24")),
            ("::ffff:198.51.100.7/128", "", Some("as IPv4")),
            ("198.51.100.0/24", "a\nb", Some("control characters")),
            ("198.51.100.0/24", &long, Some("at most 120 bytes")),
        ] {
            let terms = BanSpec { until: None, reason: reason.to_owned() };
            let mut bans = BanEntries::from([(network.parse().expect("a network"), terms)]);
            let found = prepare(&mut bans, &mut BanEntries::new()).err().map(|error| error.to_string());
            assert_eq!(found.is_some(), error.is_some(), "{network} {found:?}");
            assert!(found.unwrap_or_default().contains(error.unwrap_or_default()), "{network}");
        }
    }
}
