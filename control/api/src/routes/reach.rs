//! Asks the nodes for current evidence about their public ports, and describes that for name servers.

use std::time::Duration;

use pangolin_core::{
    decide::reach::PortVerdict,
    explain::problems::Situation,
    model::reach::{PortUse, PublicPort},
};
use pangolin_wire::ZoneCheck;

use crate::{
    call::Call,
    traffic::{
        has_edge,
        messages::{TrafficQuery, TrafficReply},
    },
};

/// A node responds after one attempt at the latest. A failure needs two, and another one can be in progress before them.
const REQUESTS_MAX: u32 = 3;
/// Time for the reports with the results to arrive at this node and at the leader.
const REPORT_TIME: Duration = Duration::from_millis(100);

/// Lets connectors try the ports with these uses at all nodes, so that the reports contain the results.
pub(super) async fn try_ports(call: &Call, uses: Vec<PortUse>) {
    if uses.is_empty() || !call.app.node.situation().reach().has_outside() {
        return;
    }
    let has_ended =
        |reply| if let TrafficReply::TryPorts(has_ended) = reply { Some(has_ended) } else { None };
    for _ in 0..REQUESTS_MAX {
        let (replies, _) = call
            .ask_nodes(|node| has_edge(node).then(|| TrafficQuery::TryPorts(uses.clone())), has_ended)
            .await;
        if replies.iter().all(|(_, has_ended)| *has_ended) {
            break;
        }
    }
    tokio::time::sleep(REPORT_TIME).await;
}

/// Adds whether resolvers reach the nodes to the check of a delegation. `names_sites`: the reader can know all sites.
pub(super) fn add_name_servers(checked: &mut ZoneCheck, situation: &Situation, names_sites: bool) {
    let reach = situation.reach();
    // Without a delegation, resolvers don't query the nodes.
    if checked.uses_addresses
        || !checked.address_records.is_empty()
        || checked.is_alias
        || !reach.has_outside()
    {
        return;
    }
    let has_correct_records = checked.bad.is_empty();
    for (id, _) in situation.reports().filter(|(_, report)| report.serving == Some(true)) {
        let name = situation.name_of(id);
        let ports = reach.ports(id);
        let udp = ports.iter().filter(|port| port.usage == PortUse::DnsOverUdp);
        let mut is_known = false;
        for port in udp {
            let address = port.address;
            let tcp = reach.judge(id, PublicPort { usage: PortUse::DnsOverTcp, address });
            // Nodes test only TCP, and most firewalls treat both alike.
            let verdict = match reach.judge(id, *port) {
                PortVerdict::NotChecked if tcp != PortVerdict::Outside => tcp,
                verdict => verdict,
            };
            match verdict {
                PortVerdict::Outside => {
                    let reached = reach.describe_arrival(reach.arrival(id, *port));
                    checked.good.push(format!("{name} ({address}) was {reached}"));
                }
                PortVerdict::NotReached(failure) => {
                    let cause = if names_sites {
                        format!(" ({})", reach.describe(*port, &failure))
                    } else {
                        String::new()
                    };
                    checked.has_only_blocked_ports = has_correct_records;
                    checked.bad.push(format!(
                        "{name} ({address}) is not reached from outside{cause}: open port {} for UDP and TCP in the firewalls of \
                         the host, its router and its provider",
                        address.port()
                    ));
                }
                PortVerdict::ByNodes => {
                    checked.unchecked.push(format!(
                        "{name} ({address}) was reached only by other nodes, not from outside"
                    ));
                }
                PortVerdict::NotChecked | PortVerdict::Filtered(_) => {
                    checked.unchecked.push(format!("{name} ({address}) is not checked from outside"))
                }
            }
            is_known = true;
        }
        if !is_known {
            checked.unchecked.push(format!("{name} is not checked from outside"));
        }
    }
}
