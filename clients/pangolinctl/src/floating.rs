//! `pangolinctl floating`: addresses that move to another node when their holder fails.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use clap::Subcommand;
use pangolin_wire::{
    FloatingAddress, FloatingAddressList,
    endpoints::{
        DeleteFloatingAddress, GetFloatingAddresses, PostFloatingMove, PostFloatingResume, PutFloatingAddress,
    },
    operations::Described as _,
};

use crate::{
    failure::Failure,
    operations::{self, Call, Declared},
    print::{self, or_dash},
    session::{Session, json},
};

/// How long a test or a move can take. A provider can need a minute for each node.
const WAIT_MAX: Duration = Duration::from_secs(300);
/// A problem must last this long, so that all nodes have reported theirs.
const PROBLEM_TIME: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(200);

/// The commands that wait until the address works.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    Add(Declared<PutFloatingAddress>),
    Move(Declared<PostFloatingMove>),
    Resume(Declared<PostFloatingResume>),
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Add(Declared { call, .. }) => add(session, &call).await,
        Verb::Move(Declared { call, .. }) | Verb::Resume(Declared { call, .. }) => {
            let mut answer = call.send(session, &call.values(session).await?).await?;
            let FloatingAddress { address, .. } = session.parse(&answer)?;
            answer.data = json(&until_active(session, address).await?)?;
            session.done(&answer)
        }
    }
}

async fn read_all(session: &Session) -> Result<FloatingAddressList, Failure> {
    session.parse(&session.call(GetFloatingAddresses).await?)
}

async fn add(session: &Session, call: &Call) -> Result<(), Failure> {
    let values = call.values(session).await?;
    if values["driver"] == "hetzner" && values["token"].is_null() {
        return Err(Failure::usage("the driver hetzner needs a token").hint("Use --token-file FILE."));
    }
    let before = read_all(session).await?.addresses;
    let mut answer = call.send(session, &values).await?;
    let FloatingAddress { address, state, .. } = session.parse(&answer)?;
    let is_new = before.iter().all(|known| known.address != address);
    if !session.is_json() && state == "testing" {
        print::remark(&format!("testing {address} at every node"));
    }
    if !is_new {
        // The nodes need this time to try a new token.
        tokio::time::sleep(PROBLEM_TIME).await;
    }
    let active = match until_active(session, address).await {
        Err(failure) if is_new && failure.is("conflict") => {
            session.call(DeleteFloatingAddress(address)).await?;
            return Err(failure.hint("The address was not added. Correct this, and repeat the command."));
        }
        result => result?,
    };
    if !is_new && !active.problems.is_empty() {
        return Err(Failure::new(format!(
            "{address} was updated, but can't move: {}",
            active.problems.join("; ")
        ))
        .code("conflict")
        .hint("Correct this, and repeat the command."));
    }
    answer.message = format!("{}; {} holds it", answer.message, or_dash(active.node.as_ref()));
    answer.data = json(&active)?;
    session.done(&answer)?;
    if is_new && !session.is_json() && !pangolin_core::values::is_private(address) {
        print::remark(
            "If you enter the DNS records of your zones yourself, use this address there. `pangolinctl dns check` prints them.",
        );
    }
    Ok(())
}

/// Waits until an address leads to its holder, and has passed its test.
async fn until_active(session: &Session, address: IpAddr) -> Result<FloatingAddress, Failure> {
    let began = Instant::now();
    let mut failing_since = None;
    loop {
        let found = read_all(session).await?.addresses.into_iter().find(|known| known.address == address);
        let known = found
            .ok_or_else(|| Failure::new(format!("{address} was removed meanwhile")).code("not_found"))?;
        if known.state == "active" || known.state == "leaving" {
            return Ok(known);
        }
        let is_failing = known.state != "moving" && !known.problems.is_empty();
        failing_since = is_failing.then(|| failing_since.unwrap_or_else(Instant::now));
        if failing_since.is_some_and(|since| since.elapsed() >= PROBLEM_TIME) {
            return Err(
                Failure::new(format!("{address} can't move: {}", known.problems.join("; "))).code("conflict")
            );
        }
        if began.elapsed() > WAIT_MAX {
            return Err(Failure::new(format!(
                "{address} is still {} after {} s",
                known.state,
                WAIT_MAX.as_secs()
            ))
            .hint("The cluster continues. See `pangolinctl floating list`."));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Returns the part of `status`, if there are floating addresses.
pub(crate) async fn section(session: &Session) -> Option<FloatingAddressList> {
    read_all(session).await.ok().filter(|all| !all.addresses.is_empty())
}

/// Returns that part as text. The problems of `status` already name the causes.
pub(crate) fn short_table(mut all: FloatingAddressList) -> String {
    all.addresses.iter_mut().for_each(|known| known.problems.clear());
    operations::table(&Vec::from_iter(all.addresses.iter().map(FloatingAddress::row)))
}
