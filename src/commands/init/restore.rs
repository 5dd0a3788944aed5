//! `init --restore`: asks which kind of restore is meant, and explains the result.

use std::path::Path;

use anyhow::Context as _;
use pangolin_core::{model::record::NodeRole, state::PausedConnection, values::counted};
use pangolin_node::{
    cluster::membership::{self, Restoration, RestoreOptions},
    node::config::Config,
};
use pangolin_wire::Moment;

use super::{Init, recovery_key};
use crate::{
    commands::{ask, host::Host, is_interactive, join::own_records, remark, say, service},
    runtime,
};

pub(super) fn restore(host: &Host, options: &Init, from: &Path) -> anyhow::Result<()> {
    let config = &host.config;
    let path = options.recovery_key_file.as_ref().context("--recovery-key-file is needed")?;
    let key = recovery_key(path)?;
    let is_practice = is_practice(options)?;
    let from = options.connections.restore_source(from)?;
    let wanted = RestoreOptions { from, key, at: options.at.clone(), is_practice };
    let is_started = options.start.decide(host, NodeRole::Data)?;
    let file = host.write()?;
    let runtime = runtime()?;
    let done = runtime
        .block_on(membership::restore(config, &wanted))
        .map_err(|error| options.config.advise(error))?;
    file.keep();
    say(&summary(&done, config, is_practice));
    if done.is_from_practice && !is_practice {
        remark(
            "warning: this is the backup of a practice copy, so it contains the changes of that test, and lacks the later ones \
             of the original. If you have a backup of the original, delete the state directory, and restore that instead",
        );
    }
    let mut start = String::new();
    if is_started {
        let client = runtime.block_on(service::start(config))?;
        say("The node runs.");
        if !is_practice
            && !done.paused.iter().any(decides_records)
            && let Some((Some(records), _)) = runtime.block_on(own_records(&client, config))
        {
            remark(&format!(
                "\nYour DNS provider needs these records instead of those of the lost hosts:\n\n{records}\n"
            ));
        }
    } else {
        start = format!(
            "start the node (systemctl start pangolin, or pangolind run --config {}), ",
            config.path.display()
        );
    }
    say(&if is_practice { practice_steps(&start) } else { next_steps(&start, &done.paused) });
    Ok(())
}

/// There is no default, because a test that takes over from a running cluster does harm.
fn is_practice(options: &Init) -> anyhow::Result<bool> {
    if options.practice || options.no_practice {
        return Ok(options.practice);
    }
    anyhow::ensure!(
        is_interactive(),
        "missing kind of restore: add --no-practice if this host replaces a lost cluster, or --practice for a copy of one that \
         still runs"
    );
    remark(
        "Which kind of restore is this?\n  \
         real       The cluster is lost, and this host replaces it.\n  \
         practice   The cluster still runs. This host gets a copy, which sends no alerts and changes nothing outside.",
    );
    loop {
        match &*ask("Enter real or practice:")?.to_lowercase() {
            "real" => return Ok(false),
            "practice" | "practise" => return Ok(true),
            _ => {}
        }
    }
}

/// Returns whether the records at the DNS provider might be correct, or be corrected, when this connection is resumed.
fn decides_records(connection: &PausedConnection) -> bool {
    matches!(connection, PausedConnection::FloatingAddress(_) | PausedConnection::DnsProvider(_))
}

fn summary(done: &Restoration, config: &Config, is_practice: bool) -> String {
    let remark = if is_practice {
        "It is a practice copy, which changes nothing outside this host."
    } else if done.is_synchronous {
        "Changes were synchronous, so they are complete unless this database is a standby that was behind. In that \
         case, revocations are lost, too: check API keys and users."
    } else {
        "Later changes are lost, including revocations: check API keys and users."
    };
    format!(
        "Cluster {} is restored as of revision {} ({}), {}, from {}.\nThis host is its only node, {} (node \
         {}). {remark}\n",
        done.cluster,
        done.from,
        Moment(done.time),
        counted(done.resources, "resource"),
        done.files.join(", "),
        config.name,
        done.node,
    )
}

fn practice_steps(start: &str) -> String {
    format!(
        "Next: {start}check the copy (pangolinctl status, pangolinctl export), and then delete it. It contains all secrets \
         of the original. Leave your DNS records as they are."
    )
}

fn next_steps(start: &str, paused: &[PausedConnection]) -> String {
    let records = if paused.is_empty() {
        "point your zones to this host if its addresses are new".to_owned()
    } else {
        format!(
            "resume {} (pangolinctl resume), only then check the records of your zones",
            PausedConnection::in_words(paused)
        )
    };
    format!(
        "Next: {start}{records} (pangolinctl dns check ZONE), then create a token for each further host (pangolinctl token \
         create). Hosts of the lost cluster need an empty state directory."
    )
}
