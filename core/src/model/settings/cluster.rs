//! Settings of the whole cluster, and of its nodes.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    BanEntries, BanSpec, InvalidSetting, Key, LocationFile, LocationFiles, Logo, ScannerMode, Settings, ban,
    dns::REGION_RULES_MAX,
    invalid::{Checked, at_most, in_range, refused, title},
    location_database,
    port::check_network,
    routing::{ClientSource, PROXIES_MAX, check_proxy},
};
use crate::{
    model::{cluster::tunnels::WEIGHT_MAX, record::Autopilot},
    values::{HostName, Slug},
};

/// Maximum number of nodes. Their tunnel addresses are in the first block of the tunnel network.
pub(crate) const NODES_MAX: u32 = 250;
/// Maximum time for which a learner is observed before it votes, in ms: ten minutes.
pub(crate) const STABLE_MAX_MS: u32 = 600_000;
/// Minimum time for the removal or replacement of a node that is down, in seconds. It might only be restarting.
pub(crate) const DOWN_TIME_MIN_S: u32 = 5;

/// Longest retention of requests, in days: ten years.
const REQUEST_DAYS_MAX: u32 = 3650;
/// Limits of the disk space for requests. A file has about 1 MiB, and a node remembers 600 bytes about each.
const DISK_MIB_MIN: u32 = 16;
const DISK_MIB_MAX: u32 = 8192;
/// Shortest idle limit. Nodes need a few seconds to report the use of a session.
const IDLE_MIN_S: u32 = 60;
/// Most additional control hosts.
const CONTROL_ALIASES_MAX: usize = 16;

/// Settings of the cluster that can change after `init`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct ClusterSpec {
    /// Automatic management of voters.
    #[schemars(extend("x-restore" = "earlier", "x-group" = "autopilot"))]
    pub autopilot: Autopilot,
    /// Networks of trusted proxies, and how they report the address of the client.
    #[schemars(with = "BTreeMap<String, ClientSource>", extend("x-restore" = "current"))]
    #[schemars(extend("x-group" = "proxies", "x-sign-in" = true))]
    pub proxies: BTreeMap<IpNet, ClientSource>,
    /// Regions of client networks. The longest prefix is used.
    #[schemars(with = "BTreeMap<String, Slug>", extend("x-restore" = "earlier", "x-group" = "regions"))]
    pub regions: BTreeMap<IpNet, Slug>,
    /// DNS answers with the nodes nearest to the client. This needs a delegated zone, a region for each node, and a location
    /// database.
    #[schemars(title = "Send visitors to the nearest node", extend("x-level" = 3, "x-restore" = "earlier"))]
    pub nearest_node: bool,
    /// Days for which Postgres keeps requests.
    #[schemars(range(min = 1, max = REQUEST_DAYS_MAX), extend("x-level" = 3, "x-restore" = "earlier"))]
    #[schemars(title = "Days in the request log", extend("x-group" = "retention"))]
    #[schemars(extend("x-counts" = "d"))]
    pub request_log_days: u32,
    /// Number of requests above which Postgres deletes the oldest ones, so that a flood does not fill its disk.
    #[schemars(range(min = 1), extend("x-level" = 3, "x-restore" = "earlier"))]
    #[schemars(title = "Most requests", extend("x-group" = "retention"))]
    pub request_log_rows: u32,
    /// Each node keeps the requests and visits of 7 days on its disk, with users and addresses. Switching it off deletes them.
    /// It is on in new clusters.
    #[schemars(title = "Keep requests on disk", extend("x-level" = 5, "x-restore" = "current"))]
    pub requests_on_disk: bool,
    /// MiB that they can use on each node. Above this, the oldest ones are deleted earlier.
    #[schemars(range(min = DISK_MIB_MIN, max = DISK_MIB_MAX), extend("x-level" = 5, "x-restore" = "current"))]
    #[schemars(title = "Disk space for requests")]
    pub request_disk_mib: u32,
    /// The leader probes HTTP targets without a health check every 30 seconds, and reports those that fail.
    /// It is on unless you switch it off.
    #[schemars(title = "Watch applications", extend("x-level" = 5, "x-restore" = "earlier"))]
    pub watch_targets: bool,
    /// The first page of the dashboard does not list what is not set up yet.
    #[schemars(title = "Hide the checklist", extend("x-level" = 5, "x-restore" = "earlier"))]
    pub hide_checklist: bool,
    /// Administrators of an organisation can add and remove its members, and invite new people.
    #[schemars(title = "Organisations can invite people", extend("x-level" = 5, "x-restore" = "current", "x-stricter" = "off", "x-sign-in" = true))]
    pub org_invitations: bool,
    /// Seconds without a request after which a session of an administrator or a viewer ends. Null: unlimited.
    #[schemars(range(min = IDLE_MIN_S), extend("x-level" = 5, "x-restore" = "current", "x-stricter" = "lower", "x-sign-in" = true))]
    #[schemars(title = "Sign out idle administrators after", extend("x-option" = "idle-limit", "x-unit" = "s"))]
    pub idle_limit_seconds: Option<u32>,
    /// When another person enters a protected application in the same browser, the browser first deletes the application's cookies.
    /// It is on unless you switch it off.
    #[schemars(title = "Clear cookies for the next person", extend("x-level" = 7, "x-restore" = "current", "x-stricter" = "on"))]
    pub clear_cookies: bool,
    /// HTTP requests, WebSockets and TCP ports reach all sites as streams over TLS, which needs less CPU time than WireGuard.
    /// It is on unless you switch it off. Then they all use WireGuard, except at sites that have `streams`.
    #[schemars(title = "Streams for all sites", extend("x-level" = 7, "x-restore" = "earlier"))]
    pub http_streams: bool,
    /// The pages for visitors and accounts use the language of the browser, and mails that of the organisation. It is on unless you
    /// switch it off.
    #[schemars(title = "Translate the pages for visitors", extend("x-level" = 7, "x-restore" = "earlier"))]
    pub translate_pages: bool,
    /// Name of the operator, on the pages for visitors and accounts.
    #[schemars(extend("x-level" = 3, "x-restore" = "earlier", "x-group" = "branding"))]
    pub operator_name: Option<String>,
    /// Logo on these pages, as a `data:` URL: PNG, JPEG, WebP or SVG, at most 32 KiB.
    // It is marked as confidential only to keep it out of the history.
    #[schemars(extend("x-level" = 3, "x-confidential" = true, "x-restore" = "earlier", "x-writer" = "branding set"))]
    pub logo: Option<String>,
    /// Additional names of the control host, for connectors and API keys.
    #[schemars(length(max = CONTROL_ALIASES_MAX), extend("x-level" = 3, "x-restore" = "earlier"))]
    #[schemars(extend("x-writer" = "control-alias"))]
    pub control_aliases: BTreeSet<HostName>,
    /// What the nodes do about clients that ask for several paths such as `/.env`. They observe them unless you choose otherwise.
    #[schemars(title = "Scanners", extend("x-level" = 6, "x-restore" = "stricter"))]
    pub scanners: ScannerMode,
    /// Networks that can't use the resources of any organisation, or the control host.
    #[schemars(with = "BTreeMap<String, BanSpec>", extend("x-level" = 6, "x-restore" = "stricter", "x-writer" = "ban add"))]
    pub bans: BanEntries,
    /// Networks to which no automatic ban applies.
    #[schemars(with = "BTreeMap<String, BanSpec>", extend("x-level" = 6, "x-restore" = "stricter", "x-writer" = "ban exempt"))]
    pub ban_exemptions: BanEntries,
    /// The files with the locations of addresses that all nodes use, by kind: `country`, `asn` or `region`.
    // A restore keeps them, because the nodes have deleted the earlier files.
    #[schemars(with = "BTreeMap<String, LocationFile>", extend("x-level" = 6, "x-restore" = "current"))]
    #[schemars(extend("x-writer" = "location-database add"))]
    pub location_databases: LocationFiles,
    /// The feature level whose safe defaults the cluster has adopted.
    #[schemars(extend("x-level" = 8, "x-restore" = "current", "x-writer" = "cluster"))]
    pub defaults_level: u32,
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            autopilot: Autopilot::default(),
            proxies: BTreeMap::new(),
            regions: BTreeMap::new(),
            nearest_node: false,
            request_log_days: 7,
            request_log_rows: 10_000_000,
            requests_on_disk: false,
            request_disk_mib: 512,
            watch_targets: false,
            hide_checklist: false,
            org_invitations: false,
            idle_limit_seconds: None,
            clear_cookies: false,
            http_streams: false,
            translate_pages: false,
            operator_name: None,
            logo: None,
            control_aliases: BTreeSet::new(),
            scanners: ScannerMode::Off,
            bans: BanEntries::new(),
            ban_exemptions: BanEntries::new(),
            location_databases: LocationFiles::new(),
            defaults_level: 0,
        }
    }
}

impl Settings for ClusterSpec {
    fn prepare(&mut self, _: &Key, _: Option<&Self>) -> Checked {
        let Autopilot { stable_ms, exchange_after_s, remove_after_s } = self.autopilot;
        in_range("autopilot.stableMs", "delay in milliseconds", stable_ms, 0..=STABLE_MAX_MS)?;
        for (field, delay) in
            [("autopilot.exchangeAfterS", exchange_after_s), ("autopilot.removeAfterS", remove_after_s)]
        {
            if let Some(delay) = delay.filter(|delay| *delay < DOWN_TIME_MIN_S) {
                let reason = format!(
                    "invalid delay {delay} s: use at least {DOWN_TIME_MIN_S} s, because a node might be restarting"
                );
                return Err(InvalidSetting::new(field, reason));
            }
        }
        in_range("requestLogDays", "number of days", self.request_log_days, 1..=REQUEST_DAYS_MAX)?;
        in_range("requestLogRows", "number of requests", self.request_log_rows, 1..=u32::MAX)?;
        in_range("requestDiskMib", "number of MiB", self.request_disk_mib, DISK_MIB_MIN..=DISK_MIB_MAX)?;
        if let Some(limit) = self.idle_limit_seconds.filter(|limit| *limit < IDLE_MIN_S) {
            let reason = format!("invalid idle limit {limit} s: use at least {IDLE_MIN_S} s");
            return Err(InvalidSetting::new("idleLimitSeconds", reason));
        }
        if let Some(name) = &mut self.operator_name {
            title(name, None).map_err(|error| InvalidSetting::new("operatorName", error))?;
        }
        if let Some(logo) = &mut self.logo {
            *logo = Logo::decode(logo)?.data_url();
        }
        at_most(
            "controlAliases",
            "aliases of the control host",
            self.control_aliases.len(),
            CONTROL_ALIASES_MAX,
        )?;
        if let Some(name) = self.control_aliases.iter().find(|name| name.is_wildcard()) {
            return Err(InvalidSetting::new(
                "controlAliases",
                format!("invalid alias {name}: use a name without *"),
            ));
        }
        ban::prepare(&mut self.bans, &mut self.ban_exemptions)?;
        location_database::check(&self.location_databases)?;
        at_most("proxies", "networks of proxies", self.proxies.len(), PROXIES_MAX)?;
        self.proxies.keys().try_for_each(check_proxy).map_err(refused("proxies"))?;
        at_most("regions", "rules about regions", self.regions.len(), REGION_RULES_MAX)?;
        self.regions.keys().try_for_each(|network| check_network("regions", network))
    }
}

/// The capacity of a node for sites.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct CapacitySpec {
    /// Share of the sites, relative to the weights of the other nodes.
    #[schemars(range(min = 1, max = WEIGHT_MAX), extend("x-restore" = "earlier"))]
    pub weight: u16,
    /// Maximum number of sites while other nodes have free capacity. Null: unlimited.
    #[schemars(title = "Most sites", range(min = 1), extend("x-restore" = "earlier"))]
    pub sites: Option<u32>,
}

impl Default for CapacitySpec {
    fn default() -> Self {
        Self { weight: 1, sites: None }
    }
}

impl Settings for CapacitySpec {
    fn prepare(&mut self, _: &Key, _: Option<&Self>) -> Checked {
        in_range("weight", "weight", self.weight, 1..=WEIGHT_MAX)?;
        in_range("sites", "number of sites", self.sites.unwrap_or(1), 1..=u32::MAX)
    }
}
