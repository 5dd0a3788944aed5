//! `pangolin-bench`: compares writes and reads with etcd, DNS answers with NSD, Knot and gdnsd, the edge with nginx, HAProxy
//! and Caddy, and tunnels with wireguard-go. Also measures how long failures interrupt the service.
//!
//! All processes run on this host, with their data in a temporary directory (`TMPDIR` selects the disk). The last line of
//! each measurement is JSON.

mod access;
mod apply;
mod check;
mod distant;
mod dns;
mod edge;
mod etcd;
mod failover;
mod grpc;
mod load;
mod pangolin;
mod processes;
mod processors;
mod raft;
mod reconnect;
mod sample;
mod served;
mod storm;
mod traffic;
mod tunnel;
mod witness;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};
use tokio::task::LocalSet;

/// Measure a cluster on this host
#[derive(Debug, Parser)]
#[command(name = "pangolin-bench", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Compare linearizable writes and reads, and memory, with etcd
    Raft(raft::Options),
    /// Measure how long the loss or a transfer of the leader blocks writes, and how long the loss of a node interrupts traffic
    Failover(failover::Options),
    /// Measure the memory of a witness in a cluster with two other nodes
    Witness(witness::Options),
    /// Measure how long `pangolinctl apply` needs for a large file
    Apply(apply::Options),
    /// Measure the time from a command until three nodes and the connector serve its change
    Served(served::Options),
    /// Measure the access check with 20,000 resources and 50,000 rules
    Access,
    /// Compare DNS answers with NSD, Knot and gdnsd
    Dns(dns::Options),
    /// Compare the CPU time of the edge per request with nginx, HAProxy and Caddy; needs root
    Edge(edge::Options),
    /// Measure the CPU time that a list of 100,000 banned networks adds to a request; needs root
    Bans(edge::bans::Options),
    /// Compare the uploads of a distant visitor with Caddy, and measure the memory of stalled ones; needs root
    Uploads,
    /// Measure the memory of a node with 1,000 slow downloads through a connector, and its CPU time for fast ones
    Downloads(edge::downloads::Options),
    /// Compare the throughput and CPU time of tunnels with wireguard-go; needs root
    Tunnel(tunnel::Options),
    /// Compare each interface of a node and a tunnel with proxies in front of wireguard-go, rathole and ssh; needs root
    Visitor(tunnel::visitor::Options),
    /// Compare downloads, uploads and waiting times on slow and lossy lines with Newt and wireguard-go; needs root
    Line(tunnel::line::Options),
    /// Compare a download through the VPN with wireguard-go, and measure the memory of profiles; needs root
    Vpn,
    /// Measure how soon a site reconnects after node restarts, network failures and address changes; needs root
    Reconnect(reconnect::Options),
    /// Measure how soon thousands of sites reconnect at the same time; needs root
    Storm(storm::Options),
    /// Run some of the sites of `storm`
    #[command(hide = true)]
    StormConnectors(storm::connectors::ConnectorsOptions),
    /// Run a part of the cycles of `reconnect` on one cluster
    #[command(hide = true)]
    ReconnectLab(reconnect::LabOptions),
    /// Run one end of the tunnel that `tunnel` measures
    #[command(hide = true)]
    TunnelEnd(tunnel::end::EndOptions),
    /// Measure the time and memory that many peers need, for `tunnel`
    #[command(hide = true)]
    TunnelPeers(tunnel::peers::PeerOptions),
    /// Keep the network namespace of a site's end
    #[command(hide = true)]
    ServeNamespace,
    /// Run the DNS server that `dns` measures
    #[command(hide = true)]
    DnsServer(dns::ServerOptions),
}

fn main() -> ExitCode {
    match run(Cli::parse().command) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            print_error(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}

/// Runs a command. Returns whether the results are within their limits.
fn run(command: Command) -> Result<bool> {
    if let Command::DnsServer(options) = &command {
        return dns::serve(options).map(|()| true);
    }
    // These commands create their own runtimes, or must run in a process with a single thread.
    match &command {
        Command::TunnelEnd(options) => return tunnel::end::run(options).map(|()| true),
        Command::TunnelPeers(options) => return tunnel::peers::run(options).map(|()| true),
        Command::ServeNamespace => {
            pangolin_tunnel::site::serve_namespace()?;
            return Ok(true);
        }
        Command::Tunnel(options) => return tunnel::run(options),
        Command::StormConnectors(options) => return storm::connectors::run(options).map(|()| true),
        Command::Failover(_) | Command::Visitor(_) | Command::Vpn | Command::Line(_) => {
            pangolin_chaos::testbed::network::isolate_this_process()?;
        }
        _ => {}
    }
    // A single thread, because the kernel kills child processes when the thread that started them ends. It also creates the
    // load, so that this is the same for all systems.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = LocalSet::new().block_on(&runtime, async {
        match command {
            Command::Raft(options) => raft::run(&options).await,
            Command::Failover(options) => failover::run(&options).await,
            Command::Witness(options) => witness::run(&options).await,
            Command::Served(options) => served::run(&options).await,
            Command::Apply(options) => apply::run(&options).await,
            Command::Access => access::run(),
            Command::Dns(options) => dns::run(&options),
            Command::Edge(options) => edge::run(&options).await,
            Command::Bans(options) => edge::bans::run(&options).await,
            Command::Uploads => edge::uploads::run().await,
            Command::Downloads(options) => edge::downloads::run(&options).await,
            Command::Visitor(options) => tunnel::visitor::run(&options).await,
            Command::Vpn => tunnel::vpn::run().await,
            Command::Line(options) => tunnel::line::run(&options).await,
            Command::Reconnect(options) => reconnect::run(&options).await,
            Command::Storm(options) => storm::run(&options).await,
            Command::ReconnectLab(options) => reconnect::run_lab(&options).await.map(|()| true),
            Command::DnsServer(_)
            | Command::Tunnel(_)
            | Command::TunnelEnd(_)
            | Command::TunnelPeers(_)
            | Command::StormConnectors(_)
            | Command::ServeNamespace => Ok(true),
        }
    });
    runtime.shutdown_background();
    result
}

#[expect(clippy::print_stderr, reason = "errors of this program")]
fn print_error(message: &str) {
    eprintln!("pangolin-bench: {message}");
}

/// Prints a line of the report.
#[expect(clippy::print_stdout, reason = "the report of this program")]
fn print_line(line: &str) {
    println!("{line}");
}
