//! `pangolinctl port`.

use clap::Subcommand;
use pangolin_core::model::traffic::PortKind;
pub(crate) use pangolin_wire::admit_seconds;
use pangolin_wire::{
    Port, PortList,
    endpoints::{GetPorts, PutPort},
};

use crate::{failure::Failure, operations::Declared, print, session::Session};

/// The commands that also print the warnings of ports.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    Open(Declared<PutPort>),
    List(Declared<GetPorts>),
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    let (Verb::Open(Declared { call, .. }) | Verb::List(Declared { call, .. })) = &verb;
    let answer = call.send(session, &call.values(session).await?).await?;
    call.print(session, &answer)?;
    if let Verb::List(_) = verb {
        let PortList { ports, .. } = session.parse(&answer)?;
        session.warn(ports.iter().filter_map(|port| port.warning.as_ref()));
        return Ok(());
    }
    let Port { port, private, warning, .. } = session.parse(&answer)?;
    if port != PortKind::Tls.to_string() && !private && !session.is_json() {
        print::line(&firewall_reminder(port))?;
    }
    session.warn(&warning);
    Ok(())
}

/// Returns what to do outside the cluster for a new port, or a range of them.
pub(crate) fn firewall_reminder(port: impl std::fmt::Display) -> String {
    format!("Allow {port} in the firewalls of all nodes, and forward it on any router in front of them.")
}
