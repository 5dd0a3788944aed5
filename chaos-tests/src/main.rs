//! `pangolin-chaos`: the demo, fault tests, leader kills, simulations and the sample backend.

use std::{net::SocketAddr, process::ExitCode};

use clap::{Parser, Subcommand};
use pangolin_chaos::{
    backend,
    demo::{self, DemoOptions},
    kills::{self, KillOptions},
    leftovers,
    run::{self, RunOptions},
    sim::batch::{SimOptions, simulate},
    testbed::network::isolate_this_process,
    verdict::CheckResult,
};

mod libc_overrides;

/// Test Pangolin clusters with faults
#[derive(Debug, Parser)]
#[command(name = "pangolin-chaos", version)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Start a demo: three nodes with a site and a backend
    Demo(DemoOptions),
    /// Test a cluster of real processes with faults (most profiles need root). Exit code: 0 true, 1 false, 2 unknown
    Run(RunOptions),
    /// Kill the leader repeatedly under load, and check for lost writes. Exit code: 0 none, 1 some, 2 unknown
    Kills(KillOptions),
    /// Remove directories and processes of killed runs
    Clean,
    /// Simulate clusters with faults, one per seed. Exit code: 0 true, 1 false, 2 unknown
    Sim(SimOptions),
    /// Run the sample backend
    Backend {
        /// Address to listen on. With port 0, a free port is used and printed
        #[arg(long, default_value = "127.0.0.1:0")]
        listen: SocketAddr,
        /// Name in the responses
        #[arg(long, default_value = "backend")]
        name: String,
    },
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    if let Verb::Sim(options) = &cli.verb {
        return simulate(options).map_or_else(
            |error| {
                print_error(&format!("{error:#}"));
                ExitCode::from(2)
            },
            CheckResult::exit_code,
        );
    }
    if matches!(cli.verb, Verb::Run(_))
        && let Err(error) = isolate_this_process()
    {
        return unknown(error).exit_code();
    }
    // A single thread: the kernel ends child processes when the thread that started them ends.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let done = runtime.map_err(anyhow::Error::from).and_then(|runtime| {
        let done = runtime.block_on(async {
            match cli.verb {
                Verb::Demo(options) => demo::run(&options).await.map(exit_code),
                Verb::Backend { listen, name } => {
                    backend::serve(listen, name).await.map(|()| ExitCode::SUCCESS)
                }
                Verb::Run(options) => Ok(run::run(&options).await.unwrap_or_else(unknown).exit_code()),
                Verb::Kills(options) => Ok(kills::run(&options).await.unwrap_or_else(unknown).exit_code()),
                Verb::Clean => clean(),
                Verb::Sim(_) => unreachable!("simulations have their own runtime"),
            }
        });
        // Do not wait for the thread that reads standard input.
        runtime.shutdown_background();
        done
    });
    match done {
        Ok(code) => code,
        Err(error) => {
            print_error(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn exit_code(succeeded: bool) -> ExitCode {
    if succeeded { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns the result of a run that could not start.
fn unknown(error: anyhow::Error) -> CheckResult {
    print_error(&format!("{error:#}"));
    CheckResult::Unknown
}

#[expect(clippy::print_stdout, reason = "output of the command")]
fn clean() -> anyhow::Result<ExitCode> {
    let cleaned = leftovers::clean()?;
    for pid in &cleaned.processes {
        println!("ended process {pid}");
    }
    for path in &cleaned.folders {
        println!("removed {}", path.display());
    }
    println!("{} folders removed, {} processes ended", cleaned.folders.len(), cleaned.processes.len());
    Ok(ExitCode::SUCCESS)
}

#[expect(clippy::print_stderr, reason = "error message of the program")]
fn print_error(message: &str) {
    eprintln!("pangolin-chaos: {message}");
}

#[cfg(test)]
use pangolin_test_manual as manual;

#[test]
fn the_commands_in_the_manual_are_accepted() {
    manual::check_commands(&<Cli as clap::CommandFactory>::command());
}
