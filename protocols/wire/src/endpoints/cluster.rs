//! The cluster as a whole, and its events.

use super::{EventsQuery, WhyQuery, declaration::endpoints};
use crate::{
    Autopilot, ClusterStatus, ControlHostEffects, ControlHostNames, Disband, EventPage, Explanation, Health,
    Issuer, Leave, Package, PackageList, RemoveControlHost, SetControlHost, Settings, TransferLeader,
    TransferredLeader, UpdateAutopilot, UpgradeAction, UpgradeNotes,
    operations::{Ask, Cell, Described, Row, Subject},
    time_text,
};

/// The pages above the forms of the tab "Cluster".
pub(super) const PAGES: &[(&str, &str)] = &[("Settings", "/settings"), ("Cluster", "/settings/cluster")];

endpoints! {
    /// Check that this node responds.
    GetHealth = GET "/health" { permission: Public, response: 200 Health }
    /// Get this OpenAPI document.
    GetOpenApi = GET "/openapi.json" { permission: Public, response: 200 serde_json::Value, bare_response: true }
    /// Get the status of the cluster, its nodes and its sites.
    GetStatus = GET "/cluster/status" { permission: Administrator, response: 200 ClusterStatus }
    /// Get the settings of the cluster.
    GetSettings = GET "/cluster/settings" { permission: Administrator, response: 200 Settings }
    /// Get the certificate of the internal issuer.
    GetInternalIssuer = GET "/cluster/issuer" { permission: AnyKey, response: 200 Issuer }
    /// Show the settings of the autopilot.
    GetAutopilot = GET "/cluster/autopilot" { permission: Administrator, response: 200 Autopilot }
    => "autopilot show" of Autopilot.group("Manage the automatic replacement of voters").shows(|autopilot| autopilot);
    /// Change the given settings of the autopilot, and keep the others.
    PostAutopilot = POST "/cluster/autopilot"
        { permission: Administrator, body: UpdateAutopilot, response: 200 Autopilot, has_deadline: true }
    => "autopilot set" of Autopilot.updates().shows(|autopilot| autopilot);
    /// Remove this node or another node from the cluster.
    PostLeave = POST "/cluster/leave"
        { permission: Administrator, body: Leave, response: 200 (), waits_for_postgres: false }
    /// Remove all other nodes from the cluster.
    PostDisband = POST "/cluster/disband"
        { permission: Administrator, body: Disband, response: 200 (), waits_for_postgres: false }
    /// Transfer the leadership to another node.
    PostLeaderTransfer = POST "/cluster/leader/transfer" {
        permission: Administrator, body: TransferLeader, response: 200 TransferredLeader, optional_body: true,
        waits_for_postgres: false
    }
    /// Set the cluster's time back to the clocks of the nodes.
    /// Credentials with an expiry that were created at a later time end.
    PostTimeReset = POST "/cluster/time/reset"
        { permission: Administrator, response: 200 (), waits_for_postgres: false, recent_sign_in: true }
    => "time reset"
        .group("Correct the cluster's time after a wrong date")
        .about("Set the cluster's time back to the clocks of the nodes, after a wrong date has moved it ahead\n\nCorrect the clocks \
            first. Sessions, links, invitations and tokens end if they were created under the wrong date and have an expiry.")
        .asks(Ask::Always,
            "set the cluster's time to the clocks of the nodes, and end the sessions, links and tokens that have a later date");
    /// Show the names of the control host.
    GetControlHost = GET "/control-host" { permission: Administrator, response: 200 ControlHostNames }
    /// Change the name of the control host.
    /// If the name has no certificate, this orders one and responds with 409. Send another request when it is there.
    PostControlHost = POST "/control-host"
        { permission: Administrator, body: SetControlHost, response: 200 ControlHostEffects, recent_sign_in: true }
    /// Stop serving the former or the next name of the control host.
    PostControlHostRemove = POST "/control-host/remove"
        { permission: Administrator, body: RemoveControlHost, response: 200 ControlHostEffects, recent_sign_in: true }
    /// List the resources whose access an upgrade can change, and the organisations above their limit.
    GetUpgradeNotes = GET "/cluster/upgrade"
        { permission: Administrator, response: 200 UpgradeNotes }
    /// Record one step of a rolling upgrade.
    PostUpgrade = POST "/cluster/upgrade"
        { permission: Administrator, body: UpgradeAction, response: 200 (), waits_for_postgres: false }
    /// List the packages that this node offers to new hosts. Only root on a node can add one.
    GetPackages = GET "/cluster/packages" { permission: Administrator, response: 200 PackageList }
    => "package list" of Package.lists(|list| list.packages);
    /// Explain the state of a name, site, certificate or node.
    GetWhy = GET "/why" { permission: AnyKey, query: WhyQuery, response: 200 Explanation }
    /// List decisions and changes, or wait for the next ones.
    GetEvents = GET "/events" { permission: AnyKey, query: EventsQuery, response: 200 EventPage }
}

impl Described for Autopilot {
    fn subject() -> Subject {
        Subject { noun: "autopilot", ..Subject::default() }
    }

    fn row(&self) -> Row {
        let when_down = |seconds: Option<u32>| match seconds {
            Some(seconds) => format!("when down for {}", time_text(u64::from(seconds) * 1000)),
            None => "never".to_owned(),
        };
        Row::default()
            .cell(
                "A new node can vote",
                format!("when reachable and up to date for {}", time_text(self.stable_milliseconds.into())),
            )
            .cell("Another node takes over a vote", when_down(self.exchange_after_seconds))
            .cell("A node is removed", when_down(self.remove_after_seconds))
    }
}

impl Described for Package {
    fn subject() -> Subject {
        Subject { noun: "package", ..Subject::default() }
    }

    fn row(&self) -> Row {
        Row::new(&self.name)
            .cell("Package", &self.name)
            .cell("Processor", &self.processor)
            .cell("Added on", if self.is_copy { "another node" } else { "this node" })
            .cell("SHA-256", Cell::code(&self.sha256))
    }
}
