//! A connection through the cluster behaves like a direct one: both applications see the same bytes and the same end.
//!
//! Each script runs on a direct connection and on the paths of [`paths`]. [`home_line`] compares sites behind a slow or interrupted
//! line. `night.sh` runs the ignored tests.

mod crashes;
mod ends;
mod home_line;
mod paths;
mod play;
mod scripts;
mod target;
mod visitor;

use std::time::Duration;

use futures_util::{StreamExt as _, future::join_all, stream};

use self::{
    paths::{Fault, Path, Paths},
    play::{Outcome, Record, Seen, play},
    scripts::Script,
    visitor::Protocol,
};

const MIB: u64 = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);
/// Number of short scripts that run at the same time.
const AT_ONCE: usize = 12;
/// More than all buffers of a path hold.
const BEYOND_BUFFERS: u64 = 16 * MIB;

/// Returns false if a path can't run a script. This and [`expected`] are all known differences. `docs/traffic.md` names
/// them for users.
fn is_possible(path: &Path, script: &Script) -> bool {
    if path.protocol().is_http() {
        // The end of the response ends the exchange.
        script.fits_http
    } else {
        // Newt closes both directions when one ends.
        !(path.has_newt && script.has_half_close())
    }
}

/// Returns what the visitor and the target see on a path, given what they see on a direct connection.
fn expected(path: &Path, script: &Script, direct: &Record) -> [Seen; 2] {
    let mut visitor = direct.visitor;
    let mut target = direct.target;
    // Newt closes the other connection in the orderly way if one is reset. Only HTTP shows that a body is incomplete.
    if path.has_newt && !path.protocol().is_http() {
        if script.has_reset_by_target() {
            visitor.outcome = Outcome::Done;
        }
        if script.has_reset_by_visitor() && !script.has_endless_sender() {
            target.outcome = Outcome::Done;
        }
    }
    [visitor, target]
}

/// A script on a path.
struct Case<'a> {
    path: &'a Path,
    script: &'a Script,
}

impl Case<'_> {
    /// Returns the difference from a direct connection, if there is one.
    async fn compare(&self, direct: &Path) -> Option<String> {
        let Self { path, script } = self;
        let record = async |path: &Path| {
            let (visitor, target) = path.connect().await?;
            anyhow::Ok(play(script, visitor, target).await)
        };
        let (direct, seen) = tokio::join!(record(direct), record(path));
        let direct = direct.expect("a direct connection");
        for seen in [direct.visitor, direct.target] {
            assert!(matches!(seen.outcome, Outcome::Done | Outcome::Broken), "{}: {direct:?}", script.name);
        }
        let expected = expected(path, script, &direct);
        match seen {
            Ok(seen) if [seen.visitor, seen.target] == expected => None,
            Ok(Record { visitor, target, errors }) => Some(format!(
                "{path}; {}: {:?} instead of {expected:?} ({errors})",
                script.name,
                [visitor, target]
            )),
            Err(error) => Some(format!("{path}; {}: {error:#}", script.name)),
        }
    }
}

/// Crosses paths and scripts, and keeps one case of each `share`. Each script starts at another path.
fn cases<'a>(paths: &'a Paths, scripts: &'a [Script], share: usize) -> Vec<Case<'a>> {
    let mut cases = Vec::new();
    for (number, script) in scripts.iter().enumerate() {
        let chosen = paths.all.iter().skip(number % share).step_by(share);
        let fitting = chosen.filter(|path| is_possible(path, script));
        cases.extend(fitting.map(|path| Case { path, script }));
    }
    cases
}

async fn assert_same(paths: &Paths, cases: &[Case<'_>], at_once: usize) {
    let compared = stream::iter(cases).map(|case| case.compare(&paths.direct)).buffer_unordered(at_once);
    let mut differences: Vec<String> = compared.filter_map(std::future::ready).collect().await;
    differences.sort();
    assert!(
        differences.is_empty(),
        "{} of {} differ:\n{}",
        differences.len(),
        cases.len(),
        differences.join("\n")
    );
}

fn short_scripts(seeds: u64) -> Vec<Script> {
    let mut all = scripts::endings();
    all.extend(scripts::pauses(SECOND / 2, MIB / 2));
    all.extend(scripts::upload_pauses(SECOND / 2, MIB / 2));
    all.extend((0..seeds).map(scripts::random));
    all
}

/// Runs a script on each path, and interrupts the network meanwhile.
async fn assert_same_during(paths: &Paths, script: &Script, fault: Fault, length: Duration) {
    let chosen: Vec<&Path> = paths.all.iter().filter(|path| is_possible(path, script)).collect();
    let (visitor, target) = paths.direct.connect().await.expect("a direct connection");
    let direct = play(script, visitor, target).await;
    let plays = join_all(chosen.iter().map(|path| path.connect())).await.into_iter().map(|ends| {
        let (visitor, target) = ends.expect("a connection");
        play(script, visitor, target)
    });
    let interruption = async {
        tokio::time::sleep(SECOND / 3).await;
        paths.set_fault(Some(fault));
        tokio::time::sleep(length).await;
        paths.set_fault(None);
    };
    let (records, ()) = tokio::join!(join_all(plays), interruption);
    let different = chosen
        .iter()
        .zip(&records)
        .filter(|(path, record)| [record.visitor, record.target] != expected(path, script, &direct));
    let differences: Vec<String> = different.map(|(path, record)| format!("{path}: {record:?}")).collect();
    assert!(differences.is_empty(), "after {fault:?} for {length:?}:\n{}", differences.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_selection_of_scripts_has_the_same_result_as_on_a_direct_connection() {
    let Some(mut paths) = Paths::start().await else { return };
    assert_same(&paths, &cases(&paths, &short_scripts(3), 13), AT_ONCE).await;
    let dialogue = scripts::dialogue(SECOND);
    assert_same_during(&paths, &dialogue, Fault::Loss(100), SECOND / 2).await;
    assert_same_during(&paths, &scripts::with_half_close(dialogue), Fault::UnreachableVisitors, 3 * SECOND)
        .await;
    crashes::kill_connector(&mut paths, false).await;
    crashes::kill_node(&mut paths).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn all_scripts_have_the_same_result_on_all_paths() {
    let Some(paths) = Paths::start().await else { return };
    assert_same(&paths, &cases(&paths, &short_scripts(12), 1), AT_ONCE).await;
    assert_same_during(&paths, &scripts::dialogue(SECOND), Fault::Loss(100), 2 * SECOND).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn lost_packets_and_old_kernels_change_nothing() {
    let Some(paths) = Paths::start().await else { return };
    // A lost reset is not sent again, so these scripts would depend on chance.
    let mut scripts = short_scripts(12);
    scripts.retain(|script| !script.has_reset_by_target() && !script.has_reset_by_visitor());
    paths.set_fault(Some(Fault::Loss(2)));
    assert_same(&paths, &cases(&paths, &scripts, 2), 2 * AT_ONCE).await;
    paths.disable_tcp_options();
    assert_same(&paths, &cases(&paths, &scripts, 2), 2 * AT_ONCE).await;
    paths.set_fault(None);
    assert_same(&paths, &cases(&paths, &short_scripts(0), 2), AT_ONCE).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a quarter of an hour"]
async fn a_download_continues_after_ten_minutes() {
    let Some(paths) = Paths::start().await else { return };
    let scripts = scripts::pauses(600 * SECOND, BEYOND_BUFFERS);
    let cases = cases(&paths, &scripts, 1);
    assert_same(&paths, &cases, cases.len()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn an_upload_continues_after_a_pause() {
    let Some(paths) = Paths::start().await else { return };
    let scripts = scripts::upload_pauses(50 * SECOND, BEYOND_BUFFERS);
    let cases = cases(&paths, &scripts, 1);
    assert_same(&paths, &cases, cases.len()).await;
}

/// The probes of a tunnel wait in the same queues as its data, and are lost with it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn a_full_line_ends_no_connection() {
    let Some(paths) = Paths::start().await else { return };
    paths.limit_uplinks("8mbit");
    let script = &scripts::download(MIB);
    for route in [paths::OVER_TLS, paths::NO_INTERFACE, paths::INTERFACES] {
        let chosen = paths.all.iter().filter(|path| path.route == route);
        let cases: Vec<Case<'_>> = chosen.cycle().take(70).map(|path| Case { path, script }).collect();
        assert_same(&paths, &cases, cases.len()).await;
    }
}

/// The sequence numbers of TCP wrap at 4 GiB.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn more_than_four_gibibytes_arrive() {
    let Some(paths) = Paths::start().await else { return };
    let script = &scripts::download(4200 * MIB);
    let chosen = paths.all.iter().filter(|path| {
        path.route == paths::NO_INTERFACE && matches!(path.protocol(), Protocol::Vpn | Protocol::Http2)
    });
    let cases: Vec<Case<'_>> = chosen.map(|path| Case { path, script }).collect();
    assert_eq!(cases.len(), 2);
    assert_same(&paths, &cases, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for a timeout of a minute"]
async fn visitors_notice_that_a_connector_was_killed() {
    let Some(mut paths) = Paths::start().await else { return };
    crashes::kill_connector(&mut paths, true).await;
}
