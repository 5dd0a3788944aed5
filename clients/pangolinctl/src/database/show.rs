//! Prints the primary and the standbys of a database.

use pangolin_core::model::database::Kind;
use pangolin_wire::{
    ClientResponse, DatabaseFinding, DatabaseMember, DatabaseStatus, ServiceList, endpoints::GetDatabase,
};

use crate::{
    failure::Failure,
    print::{self, cell, or_dash, state},
    session::Session,
};

/// Prints the response with the connections of the cluster, and the state of the database if it is supervised.
pub(crate) async fn with_connections(
    session: &Session,
    kind: Kind,
    mut answer: ClientResponse,
    describe: impl FnOnce(&ServiceList) -> String,
) -> Result<(), Failure> {
    let database = session.call(GetDatabase(kind)).await?;
    if let Some((all, more)) = answer.data.as_object_mut().zip(database.data.as_object()) {
        all.extend(more.clone());
    }
    let status: DatabaseStatus = session.parse(&database)?;
    session.show(&answer, |list| match status.supervised {
        true => format!("{}\n\n{}", details(&status), describe(&list)),
        false => describe(&list),
    })
}

/// Returns the summary and one line for each node.
pub(crate) fn section(status: &DatabaseStatus) -> String {
    let row = |member: &DatabaseMember| {
        [
            cell(&member.node),
            cell(print::word(member.role)),
            state(&member.state, member.works()),
            cell(or_dash(member.lag_text())),
            cell(or_dash(member.slot_text())),
            cell(print::yes(member.can_be_promoted)),
        ]
    };
    let headings = ["NODE", "ROLE", "STATE", "LAG", "SLOT", "CAN BE PROMOTED"];
    format!("{}\n{}", status.summary, print::table(headings, status.members.iter().map(row)))
}

fn details(status: &DatabaseStatus) -> String {
    let partial =
        status.partial.iter().map(|reason| format!("The reports of the agents are missing: {reason}."));
    let mut lines: Vec<String> = partial.collect();
    for member in &status.members {
        let name = &member.node;
        let command = status.kind.command();
        lines.extend(member.fault.iter().map(|fault| format!("{name}: fault: {fault}")));
        let unfit = member.unfit.iter().filter(|_| member.works());
        lines.extend(unfit.map(|reason| format!("{name}: can't be promoted, because {reason}")));
        lines.extend(member.findings.iter().map(|found| format!("{name}: {}", finding(found))));
        lines.extend(member.own_data.iter().map(|contents| match status.can_rebuild() {
            true => {
                format!("{name}: has {contents}. For a standby, run `pangolinctl {command} rebuild {name}`.")
            }
            false => format!("{name}: has {contents}."),
        }));
        lines.extend(member.moved_aside.iter().map(|path| format!("{name}: data moved aside: {path}")));
    }
    if status.commits_are_blocked() {
        lines.push("Start a standby, or run `pangolinctl postgres set --durability prefer`.".to_owned());
    }
    lines.extend(status.remedy());
    if lines.is_empty() { section(status) } else { format!("{}\n\n{}", section(status), lines.join("\n")) }
}

/// Returns a finding, with its remedy in a second line.
pub(super) fn finding(finding: &DatabaseFinding) -> String {
    format!("{}: {}\n  {}", if finding.blocking { "error" } else { "warning" }, finding.text, finding.remedy)
}
