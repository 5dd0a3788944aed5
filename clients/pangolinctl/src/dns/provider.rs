//! `pangolinctl dns provider`: lets the leader keep the records of a zone at its DNS provider.

use clap::Subcommand;
use pangolin_core::model::DnsApi;
use pangolin_wire::{
    DnsProviderChanges, DnsProviderList,
    endpoints::{GetDnsProviders, PostDnsProviderResume, PutDnsProvider},
    read_json,
};
use serde_json::Value;

use crate::{
    confirm,
    failure::Failure,
    operations::{Call, Declared},
    print::{self, cell, or_dash},
    secret,
    session::Session,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    #[command(arg = confirm::option())]
    Connect(Declared<PutDnsProvider>),
    /// List the zones with their state, records and failover time
    List,
    #[command(arg = confirm::option())]
    Resume(Declared<PostDnsProviderResume>),
}

pub(super) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Connect(Declared { call, .. }) => {
            let mut values = call.values(session).await?;
            // The file can contain other secrets, which must stay on this host.
            if let Some(text) = values["token"].as_str() {
                let api: DnsApi =
                    read_json(&values["provider"]).map_err(|error| Failure::usage(error.to_string()))?;
                values["token"] = secret::announce(api.find_token(text).map_err(secret::invalid)?).into();
            }
            start(session, &call, values).await
        }
        Verb::List => session.show(&session.call(GetDnsProviders).await?, |list| describe(&list)),
        Verb::Resume(Declared { call, .. }) => start(session, &call, call.values(session).await?).await,
    }
}

/// Sends a request. In a terminal, it first shows the changes of a dry run, and asks.
async fn start(session: &Session, call: &Call, values: Value) -> Result<(), Failure> {
    let confirmation = &session.confirmation;
    if values["dryRun"] == true || confirmation.is_given() {
        let answer = call.send(session, &values).await?;
        return session.show(&answer, |found| changes(&answer.message, &found));
    }
    if !confirmation.is_possible() {
        return Err(Failure::usage("missing confirmation: this changes records at the provider")
            .hint("To confirm, add --yes. To list the changes, add --dry-run."));
    }
    let mut dry_run = values.clone();
    dry_run["dryRun"] = true.into();
    let preview = call.send(session, &dry_run).await?;
    print::remark(&changes(&preview.message, &session.parse(&preview)?));
    confirmation.confirm("This will make these changes.")?;
    print::remark("trying the provider, which can take a minute");
    session.done(&call.send(session, &values).await?)
}

fn changes(message: &str, found: &DnsProviderChanges) -> String {
    let mut text = format!("{message}:\n  {}", found.changes.join("\n  "));
    if !found.gaps.is_empty() {
        text += "\nThe provider makes one change at a time, so these can briefly have no address:\n  ";
        text += &found.gaps.join("\n  ");
    }
    text
}

fn describe(DnsProviderList { providers }: &DnsProviderList) -> String {
    let rows = providers.iter().map(|one| {
        [
            cell(&one.zone),
            cell(&one.provider),
            print::state(&one.state, one.state == "current"),
            cell(or_dash(one.written_at.map(print::moment))),
            cell(
                one.failover_seconds
                    .map_or_else(|| "needs a person".to_owned(), |seconds| format!("{seconds} s")),
            ),
        ]
    });
    let mut lines = vec![print::table(["ZONE", "PROVIDER", "STATE", "LAST WRITE", "FAILOVER"], rows)];
    for one in providers {
        lines.push(String::new());
        lines.extend(one.records.iter().cloned());
        lines.extend(one.foreign_records.iter().map(|record| format!("{record} (not the cluster's)")));
        lines.extend(one.keep.iter().map(|name| format!("{name} is left as it is")));
        lines.extend(one.warning.iter().map(|warning| {
            format!("{warning}. To try it, run `pangolinctl dns provider resume {}`", one.zone)
        }));
        lines.extend(one.error.iter().map(|error| format!("{}: {error}", one.zone)));
    }
    lines.join("\n")
}
