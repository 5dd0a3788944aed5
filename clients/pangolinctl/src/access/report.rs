//! Lists who could open an application during a period.

use clap::Args;
use pangolin_wire::{
    AccessReport, AccessRow, Moment,
    endpoints::{AccessReportQuery, GetAccessReport},
    local_clock::{end_time, start_time},
};

use crate::{
    failure::Failure,
    names, print,
    session::{Session, json},
};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  pangolinctl access report payroll                          as far back as the log of the node reaches
  pangolinctl access report payroll --user sam@example.com   when could this person open it?
  pangolinctl access report payroll --since 2027-01-01 --until 2027-02-01 --csv > january.csv")]
pub(crate) struct Report {
    /// Resource: id, host or short name
    resource: String,
    /// Start this long ago, such as 7d, or at a time such as '2026-11-21 14:00' [default: the start of the log]
    #[arg(long, value_parser = start_time, value_name = "TIME")]
    since: Option<Moment>,
    /// End this long ago, or at this time [default: now]
    #[arg(long, value_parser = end_time, value_name = "TIME")]
    until: Option<Moment>,
    /// Omit the grants of other people. Those that anyone might have used stay, such as a PIN
    #[arg(long, value_name = "EMAIL")]
    user: Option<String>,
    /// Print a CSV file for a spreadsheet
    #[arg(long)]
    csv: bool,
}

pub(super) async fn run(session: &Session, args: &Report) -> Result<(), Failure> {
    if args.csv && session.is_json() {
        return Err(Failure::usage("--csv and JSON output exclude each other: use one of them"));
    }
    let id = names::resource(session, &args.resource).await?;
    let query = AccessReportQuery { since: args.since, until: args.until };
    let answer = session.query_past(GetAccessReport(id), &query).await?;
    // Tables, JSON and CSV each have their own way to escape a text.
    let mut report: AccessReport = session.parse_exact(&answer)?;
    let selection = args.user.as_deref().map(|email| report.keep_person(email));
    if let Some(warning) = report.gap_warning(&print::moment) {
        print::warning(&warning, session.is_json());
    }
    if session.is_json() {
        return print::json(&if selection.is_some() { json(&report)? } else { answer.data });
    }
    if args.csv {
        if let Some(selection) = selection {
            print::remark(&selection);
        }
        return print::csv(&report.csv());
    }
    let mut parts = vec![report.summary(&print::moment)];
    parts.extend(selection);
    if !report.periods.is_empty() {
        parts.push(grants_table(report.rows(&report.periods, &print::moment)));
    } else if args.user.is_none() {
        parts.push("No one could open it.".to_owned());
    }
    if !report.limits.is_empty() {
        parts.push("These limits also applied:".to_owned());
        parts.push(limits_table(report.rows(&report.limits, &print::moment)));
    }
    print::line(&parts.join("\n\n"))
}

fn grants_table(rows: Vec<AccessRow>) -> String {
    let rows = rows.into_iter().map(|row| {
        let message = messages(&row);
        [row.who, row.grant, row.from, row.until, row.given_by, row.ended_by, message].map(cell)
    });
    print::table(["WHO", "GRANT", "FROM", "UNTIL", "GIVEN BY", "ENDED BY", "MESSAGE"], rows)
}

fn limits_table(rows: Vec<AccessRow>) -> String {
    let rows = rows.into_iter().map(|row| {
        let message = messages(&row);
        [row.grant, row.from, row.until, row.given_by, row.ended_by, message].map(cell)
    });
    print::table(["LIMIT", "FROM", "UNTIL", "SET BY", "ENDED BY", "MESSAGE"], rows)
}

fn cell(text: String) -> comfy_table::Cell {
    print::cell(if text.is_empty() { "-" } else { text.as_str() })
}

/// Both messages share one column, because a terminal has no room for two.
fn messages(row: &AccessRow) -> String {
    match (row.given_message.as_str(), row.ended_message.as_str()) {
        (given, "") => given.to_owned(),
        ("", ended) => format!("end: {ended}"),
        (given, ended) => format!("{given}; end: {ended}"),
    }
}
