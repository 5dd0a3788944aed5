//! `pangolinctl dns`.

mod check;
mod import;
mod provider;

use std::{net::SocketAddr, path::PathBuf};

use clap::Subcommand;
use pangolin_core::{DnsName, HostName, model::dns::AnswerPolicy, values::duration::seconds};
use pangolin_wire::{
    AddRecord, NearestNode, RecordSetList, RemoveRecord, SetAnswers, SetNearestNode, ZoneFile, ZoneList,
    endpoints::{
        GetNearestNode, GetRecords, GetZoneFile, GetZones, PostAnswers, PostNearestNode, PostRecordRemove,
        PutRecord,
    },
};

use crate::{
    confirm::Confirmation,
    failure::Failure,
    names,
    print::{self, cell},
    session::{Session, json},
};

#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  pangolinctl dns check lab.example.com           check the records at your DNS provider
  pangolinctl dns query wiki.lab.example.com A    what this node answers
  pangolinctl dns zones                           the zones of the cluster

A zone is a domain with the names below it, such as lab.example.com.")]
pub(crate) enum Verb {
    /// Print a zone as a zone file
    Dump {
        /// The zone
        zone: HostName,
    },
    /// Check the A records or the delegation of a zone, and print the records for your DNS provider
    Check {
        /// The zone
        zone: HostName,
        /// Name server of your DNS provider to ask [default: found by the node's resolver]
        #[arg(long, value_name = "ADDRESS:PORT")]
        server: Option<SocketAddr>,
    },
    /// Manage your own DNS records
    #[command(subcommand)]
    Record(RecordVerb),
    /// Choose which nodes DNS returns for a resource
    Answers {
        /// Id, host, short name or ORG/SHORT-NAME of the resource
        resource: String,
        /// home: only the node with the site's tunnel; home-first: that node first; all: every node; nearest: the nodes
        /// in the client's region
        policy: AnswerPolicy,
    },
    /// Show or set whether visitors reach the nearest node, and the next nearest if it fails
    Nearest {
        /// New setting [default: show it]
        #[arg(value_parser = ["on", "off"])]
        setting: Option<String>,
    },
    /// Let the cluster keep the records of a zone at your DNS provider
    #[command(subcommand)]
    Provider(provider::Verb),
    /// Sign zones with DNSSEC
    #[command(subcommand)]
    Dnssec(DnssecVerb),
}

#[derive(Debug, Subcommand)]
pub(crate) enum RecordVerb {
    /// Add a record
    Add {
        /// Owner name
        name: DnsName,
        /// Type: A, AAAA, CNAME, MX, TXT, SRV, CAA, NS, DS, TLSA, … or TYPE123
        kind: String,
        /// Value, written as in a zone file. For a TXT record with several strings, quote each string, and all of them
        /// for the shell: '"one" "two"'
        #[arg(required = true, num_args = 1..)]
        value: Vec<String>,
        /// Time to live in seconds, for all records of this name and type [default: unchanged, or 300 for new ones]
        #[arg(long, value_name = "SECONDS", value_parser = seconds)]
        ttl: Option<u32>,
    },
    /// Delete a record, or all records of a name and type
    Remove {
        /// Owner name
        name: DnsName,
        /// Type
        kind: String,
        /// Value to delete [default: all records of this name and type]
        value: Vec<String>,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// List the records of a zone
    List {
        /// The zone
        zone: HostName,
    },
    /// Import a zone file
    Import {
        /// The zone
        zone: HostName,
        /// Zone file, or - for standard input
        file: PathBuf,
        /// Delete your own records of the zone first
        #[arg(long)]
        replace: bool,
        /// Skip invalid records and import the others
        #[arg(long)]
        skip_invalid: bool,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum DnssecVerb {
    /// Print the DS record of a signed zone, and during a rollover also that of the next key
    Show {
        /// The zone
        zone: HostName,
    },
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Dump { zone } => {
            let answer = session.call(GetZoneFile(zone)).await?;
            session.show_document(&answer, |file: ZoneFile| file.text)
        }
        Verb::Check { zone, server } => check::run(session, &zone, server).await,
        Verb::Record(verb) => record(session, verb).await,
        Verb::Answers { resource, policy } => {
            let id = names::resource(session, &resource).await?;
            session.done(&session.send(PostAnswers(id), &SetAnswers { policy }).await?)
        }
        Verb::Nearest { setting } => {
            let answer = match setting {
                Some(setting) => {
                    session.send(PostNearestNode, &SetNearestNode { enabled: setting == "on" }).await?
                }
                None => session.call(GetNearestNode).await?,
            };
            session.show(&answer, |NearestNode { enabled }: NearestNode| {
                print::pairs([("nearest node", if enabled { "on" } else { "off" }.to_owned())])
            })
        }
        Verb::Provider(verb) => provider::run(session, verb).await,
        Verb::Dnssec(DnssecVerb::Show { zone }) => show_signers(session, &zone).await,
    }
}

async fn record(session: &Session, verb: RecordVerb) -> Result<(), Failure> {
    match verb {
        RecordVerb::Add { name, kind, value, ttl } => {
            let request = AddRecord { name, kind, value: value.join(" "), ttl };
            session.done(&session.send(PutRecord, &request).await?)
        }
        RecordVerb::Remove { name, kind, value, confirmation } => {
            let value = (!value.is_empty()).then(|| value.join(" "));
            confirmation.ask_to_delete(&match &value {
                Some(value) => format!("remove the record {name} {kind} {value}"),
                None => format!("remove all records of {name} with the type {kind}"),
            })?;
            session.done(&session.send(PostRecordRemove, &RemoveRecord { name, kind, value }).await?)
        }
        RecordVerb::List { zone } => {
            let answer = session.call(GetRecords(zone)).await?;
            session.show(&answer, |list: RecordSetList| {
                let rows = list.record_sets.iter().flat_map(|set| {
                    set.values
                        .iter()
                        .map(|value| [cell(&set.name), cell(set.ttl), cell(&set.kind), cell(value)])
                });
                print::table(["NAME", "TTL", "TYPE", "VALUE"], rows)
            })
        }
        RecordVerb::Import { zone, file, replace, skip_invalid, confirmation } => {
            if replace {
                confirmation.ask_to_delete(&format!("replace all your own records of the zone {zone}"))?;
            }
            import::run(session, &zone, &file, replace, skip_invalid).await
        }
    }
}

async fn show_signers(session: &Session, zone: &HostName) -> Result<(), Failure> {
    let list: ZoneList = session.parse(&session.call(GetZones).await?)?;
    let found = list.zones.into_iter().find(|known| known.zone == *zone);
    let found = found.ok_or_else(|| Failure::new(format!("{zone} is not a zone of this cluster")))?;
    let line = found.delegation_signer.clone().ok_or_else(|| {
        Failure::new(format!("the zone {zone} is not signed"))
            .hint(format!("Sign it: pangolinctl dns dnssec enable {zone}"))
    })?;
    if session.is_json() {
        return print::json(&json(&found)?);
    }
    print::line(&line)?;
    found.next_delegation_signer.iter().try_for_each(|line| print::line(line))
}
