//! `pangolinctl resource maintenance`.

use clap::Args;
use pangolin_wire::{
    Maintenance, Moment, Resource, SetMaintenance,
    endpoints::{GetResource, PostMaintenance},
};

use crate::{failure::Failure, names, print, requests::moment, session::Session};

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Id, host, short name or ORG/SHORT-NAME
    resource: String,
    /// Start the maintenance now
    #[arg(long, conflicts_with_all = ["off", "start"])]
    on: bool,
    /// End the maintenance, or cancel a planned one
    #[arg(long, conflicts_with_all = ["start", "end"])]
    off: bool,
    /// Start it at this time, such as 2027-01-09T22:00:00+01:00
    #[arg(long, value_parser = moment, value_name = "TIME")]
    start: Option<Moment>,
    /// End it at this time [default: when you use --off]
    #[arg(long, value_parser = moment, value_name = "TIME")]
    end: Option<Moment>,
    /// Whether visitors also get the page whenever no target works
    #[arg(long, value_name = "true|false")]
    automatic: Option<bool>,
    /// Text for visitors. To remove it, use ''
    #[arg(long)]
    text: Option<String>,
}

/// Describes when visitors get the page.
pub(crate) fn describe(maintenance: &Maintenance) -> String {
    let until = maintenance.end.map_or_else(String::new, |end| format!(" until {}", print::moment(end)));
    let state = match maintenance.start {
        _ if maintenance.active => format!("on{until}"),
        Some(start) => format!("off, planned from {}{until}", print::moment(start)),
        None => "off".to_owned(),
    };
    if maintenance.automatic { format!("{state}; automatic whenever no target works") } else { state }
}

pub(crate) async fn run(session: &Session, options: Options) -> Result<(), Failure> {
    let Options { resource, on, off, start, end, automatic, text } = options;
    let id = names::resource(session, &resource).await?;
    let request = SetMaintenance { enabled: (on || off).then_some(on), start, end, automatic, text };
    let answer = match request == SetMaintenance::default() {
        true => session.call(GetResource(id)).await?,
        false => session.send(PostMaintenance(id), &request).await?,
    };
    session.show(&answer, |Resource { full_domain, maintenance, .. }: Resource| {
        print::pairs([
            ("host", full_domain.to_string()),
            ("maintenance", describe(&maintenance)),
            (
                "text",
                print::or_dash(Some(maintenance.text.replace('\n', " ")).filter(|text| !text.is_empty())),
            ),
        ])
    })
}
