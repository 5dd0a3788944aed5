//! `join`: adds this host to a cluster, or only checks whether this is possible. On a new host, it also starts the node.

use std::{
    io::{BufRead, IsTerminal as _, Read as _},
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use clap::Args;
use pangolin_core::{decide::delegation::DelegationState, decode_text, model::record::NodeRole};
use pangolin_node::{
    cluster::membership::{self, FindingKind, Invitation, JoinOptions, Joined},
    node::{config::Config, state_dir::StateDir},
};
use pangolin_raft::Timing;
use pangolin_wire::{Client, ClusterStatus, Zone, ZoneList};
use zeroize::Zeroizing;

use super::{
    ConfigFile,
    host::{Host, HostArgs, usual_name},
    read_text, remark, say,
    service::{self, StartArgs},
};
use crate::runtime;

/// Maximum size of a join token, in bytes. It contains the addresses of all nodes.
const TOKEN_MAX: u64 = 16 * 1024;
/// How long a new node can take to learn which records the parent zones have.
const DELEGATION_PATIENCE: Duration = Duration::from_secs(3);
/// Pause between two requests for the zones.
const PAUSE: Duration = Duration::from_millis(200);
/// What to do if the command can't find out the zones.
const CHECK_DELEGATION: &str = "This node might need records at your DNS provider. When it runs, `pangolinctl dns check ZONE` prints them.";

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  pangolinctl join --check TOKEN    test the ports and the clocks, and change nothing
  pangolinctl join TOKEN            add this host to the cluster

Run it as root. To get a token, run `pangolinctl token create` on a node.")]
pub(crate) struct Join {
    #[command(flatten)]
    config: ConfigFile,
    /// Join token, as `pangolinctl token create` printed it [default: standard input]
    #[arg(value_name = "TOKEN", conflicts_with = "token_file")]
    token: Vec<String>,
    /// File with the join token
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Try every port from both sides, and the clocks; write nothing and keep the token
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    host: HostArgs,
    #[command(flatten)]
    start: StartArgs,
}

pub(crate) fn join(options: &Join) -> anyhow::Result<()> {
    let path = &options.config.config;
    let existing = Host::existing(path, &options.host)?;
    let text = match &options.token_file {
        Some(path) => read_text(path, "token file")?,
        None if !options.token.is_empty() => Zeroizing::new(options.token.join(" ")),
        None => {
            let is_typed = std::io::stdin().is_terminal();
            if is_typed {
                say("Paste the join token, as `pangolinctl token create` printed it, and press Enter:");
            }
            read_token(std::io::stdin().lock(), is_typed).context("cannot read the token")?
        }
    };
    let wanted = JoinOptions { invitation: text.parse()? };
    let runtime = runtime()?;
    let mut peer_addresses = wanted.invitation.nodes.clone();
    let (mut host, role) = match existing {
        Some(host) => (host, None),
        None => {
            let found = runtime.block_on(membership::newcomer(&wanted.invitation))?;
            let host = Host::new(path, &options.host, found.seen, &found.nodes)?;
            let name = &host.config.name;
            if let Some(old) = usual_name().filter(|usual| usual != name && found.absent.contains(usual)) {
                remark(&format!(
                    "warning: node {old} has the name of this host, and does not respond. This token adds another node, \
                     {name}. To take the place of {old}, use the line of `pangolinctl node replace {old}` instead, or run \
                     `pangolinctl node remove {old}` after the join."
                ));
            }
            let responding = found.nodes.iter().filter(|(name, _)| !found.absent.contains(name));
            peer_addresses = responding.map(|(_, address)| *address).collect();
            (host, found.role)
        }
    };
    if options.check {
        return check(&runtime, &host.config, &wanted);
    }
    let state_dir = StateDir::new(&host.config.state_dir);
    if state_dir.check_fork().is_err() {
        // Only a token that the cluster accepts replaces the node.
        runtime.block_on(membership::newcomer(&wanted.invitation))?;
    }
    if let Some(list) = state_dir.retire_fork()? {
        remark(&format!(
            "The stopped node was moved aside. {} lists the changes that only it has.",
            list.display()
        ));
    }
    state_dir.need_empty().map_err(|error| options.config.advise(error))?;
    let is_started = options.start.decide(&host, role.unwrap_or(NodeRole::Data))?;
    if is_started {
        check_ports(&runtime, &host.config, &wanted)?;
    }

    let excessive = match host.config.timing {
        Some(_) => None,
        None => runtime.block_on(membership::excessive_round_trip(&peer_addresses)),
    };
    let is_in_file = excessive.is_some() && host.add_wan_timing();
    let file = host.write()?;
    let joined = runtime.block_on(membership::join(&host.config, &wanted));
    let Joined { node, role } = joined.map_err(|error| options.config.advise(error))?;
    file.keep();
    if let Some(round_trip) = excessive {
        let stored = if is_in_file { Ok(()) } else { state_dir.set_distant_voters(true) };
        remark(&match stored {
            Ok(()) => timing_remark(round_trip),
            // The host has joined, so the command must continue.
            Err(error) => format!("warning: other nodes are far away, so set peer.timing = \"wan\": {error}"),
        });
    }
    let is_name_server = role == NodeRole::Data;
    let role = match role {
        NodeRole::Data => "",
        NodeRole::Witness => " It is a witness: it votes, and does nothing else.",
    };
    let name = &host.config.name;
    if !is_started {
        say(&format!(
            "this host is node {node}, {name}.{role}\nNext: start the node (systemctl start pangolin, or pangolind run --config \
             {}).",
            path.display()
        ));
        if is_name_server {
            remark(CHECK_DELEGATION);
        }
        return Ok(());
    }
    remark(&format!("This host is node {name} (id {node}) at {}.{role}", host.config.public_addresses[0]));
    let client = runtime.block_on(service::start(&host.config))?;
    say(&format!("The node {name} runs. `sudo pangolinctl status` shows the cluster."));
    if is_name_server {
        let Some((records, advice)) = runtime.block_on(own_records(&client, &host.config)) else {
            remark(CHECK_DELEGATION);
            return Ok(());
        };
        remark(&match records {
            Some(records) => format!(
                "\nAdd these records at your DNS provider if they don't exist yet, and keep those of the other nodes.\n\
                 Without them, visitors can't use this node when the others fail:\n\n{records}"
            ),
            None => {
                "`sudo pangolinctl dns check ZONE` shows whether DNS sends visitors to this node.".to_owned()
            }
        });
        advice.inspect(|advice| remark(&format!("\n{advice}")));
    }
    Ok(())
}

/// Returns the remark for a node that uses the timing `wan` because of this round trip.
fn timing_remark(round_trip: Duration) -> String {
    // From this round trip on, a leader with `lan` no longer waits for the responses to its heartbeats.
    let urgent = if round_trip >= Timing::lan().election_min {
        " Restart those one by one when `pangolinctl status` says so, because changes can fail at this distance."
    } else {
        ""
    };
    format!(
        "A round trip to another node needs {} ms, so this node uses the election timing \"wan\". Nodes without peer.timing \
         use it from their next start.{urgent}",
        round_trip.as_millis()
    )
}

/// Returns the records that the parent zones need for this node, and the advice about failover. None if the node does not return its zones.
pub(super) async fn own_records(
    client: &Client,
    config: &Config,
) -> Option<(Option<String>, Option<String>)> {
    let status: ClusterStatus = client.get("/cluster/status").await.ok()?;
    if status.practice_copy {
        return None;
    }
    let end = Instant::now() + DELEGATION_PATIENCE;
    let mut zones = all_zones(client).await?;
    while config.watch_delegation
        && zones.iter().all(|zone| zone.is(DelegationState::Unknown))
        && Instant::now() < end
    {
        tokio::time::sleep(PAUSE).await;
        zones = all_zones(client).await?;
    }
    let advice = Zone::failover_advice(&zones);
    // A correct delegation already names this node, for example if it has replaced one with the same address.
    zones.retain(|zone| !zone.is(DelegationState::Correct));
    Some((Zone::records_for_node(&zones, &status.zone, &config.name, &config.public_addresses), advice))
}

async fn all_zones(client: &Client) -> Option<Vec<Zone>> {
    let mut zones = Vec::new();
    loop {
        let page: ZoneList = client.get(&format!("/dns/zones?offset={}", zones.len())).await.ok()?;
        let is_empty = page.zones.is_empty();
        zones.extend(page.zones);
        if is_empty || zones.len() >= page.pagination.total {
            return Some(zones);
        }
    }
}

/// Reads a token. If a user types or pastes it (`is_typed`), stops after its last line. Otherwise, reads the whole input.
fn read_token(mut input: impl BufRead, is_typed: bool) -> std::io::Result<Zeroizing<String>> {
    let mut bytes = Zeroizing::new(Vec::new());
    let mut input = input.by_ref().take(TOKEN_MAX);
    if is_typed {
        loop {
            let line_start = bytes.len();
            input.read_until(b'\n', &mut bytes)?;
            let is_last = bytes[line_start..].trim_ascii().is_empty();
            if is_last || !Invitation::is_cut_off(&String::from_utf8_lossy(&bytes)) {
                break;
            }
        }
    } else {
        input.read_to_end(&mut bytes)?;
    }
    decode_text(&bytes).map(Zeroizing::new).map_err(std::io::Error::other)
}

/// Checks the ports before the host joins, and prints warnings. Returns an error only if the cluster refuses the host, or no
/// other node can reach it.
fn check_ports(
    runtime: &tokio::runtime::Runtime,
    config: &Config,
    options: &JoinOptions,
) -> anyhow::Result<()> {
    remark("Checking the ports ...");
    let findings = runtime.block_on(membership::check(config, options))?;
    let failed = || findings.iter().filter_map(|finding| Some((finding, finding.problem.as_ref()?)));
    if let Some((_, refusal)) = failed().find(|(finding, _)| finding.kind == FindingKind::Admission) {
        anyhow::bail!("{refusal}");
    }
    for (finding, problem) in failed() {
        remark(&format!("warning: {}: {problem}", finding.what));
    }
    if failed().any(|(finding, _)| finding.is_dns()) {
        remark("Only a delegated zone needs the DNS port. With A or AAAA records, it can stay closed.");
    }
    let mut inbound = findings.iter().filter(|finding| finding.kind == FindingKind::Inbound).peekable();
    anyhow::ensure!(
        inbound.peek().is_none() || inbound.any(|finding| finding.problem.is_none()),
        "no other node reaches this host at {}/tcp, so it did not join. The token is still valid: open the port in \
         firewalls and routers, and repeat the command",
        config.peer_advertise
    );
    Ok(())
}

fn check(runtime: &tokio::runtime::Runtime, config: &Config, options: &JoinOptions) -> anyhow::Result<()> {
    let findings = runtime.block_on(membership::check(config, options))?;
    for finding in &findings {
        match (&finding.problem, &finding.untried) {
            (Some(problem), _) if finding.kind == FindingKind::Http3 => {
                say(&format!("warning {}, so visitors would use TCP: {problem}", finding.what));
            }
            (Some(problem), _) => say(&format!("FAILED  {}: {problem}", finding.what)),
            (None, Some(why)) => say(&format!("-       {}: {why}", finding.what)),
            (None, None) => say(&format!("ok      {}", finding.what)),
        }
    }
    let failed = findings
        .iter()
        .filter(|finding| finding.problem.is_some() && finding.kind != FindingKind::Http3)
        .count();
    if failed > 0 {
        return Err(membership::MembershipError::Check { failed, total: findings.len() }.into());
    }
    match findings.iter().filter(|finding| finding.untried.is_some()).count() {
        0 => say("everything is ready to join; nothing was written"),
        untried => {
            say(&format!("ready to join, but {untried} ports could not be tried; nothing was written"))
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typed_token_can_have_several_lines() {
        for (input, is_typed, token) in [
            ("pgl1.a@127.0.0.1:7420\nmore", true, "pgl1.a@127.0.0.1:7420\n"),
            (
                "pgl1.a\nb@127.0.0.1:7420,\n127.0.0.2:7420\nmore",
                true,
                "pgl1.a\nb@127.0.0.1:7420,\n127.0.0.2:7420\n",
            ),
            ("pgl1.a\n\nmore", true, "pgl1.a\n\n"),
            ("hello\nmore", true, "hello\n"),
            ("\ntoken\n", false, "\ntoken\n"),
        ] {
            assert_eq!(*read_token(input.as_bytes(), is_typed).expect("read"), token, "{input:?}");
        }
    }
}
