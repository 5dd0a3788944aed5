//! Commands that start another program on this host: `init`, `join`, `recover`, `keyring open`, `chaos`, and `leave` if the
//! node does not run.

use std::{ffi::OsString, io, os::unix::process::CommandExt as _, path::PathBuf, process::Command};

use crate::{args::Rest, failure::Failure};

/// Replaces this process with `pangolind VERB ARGS`. Returns only if it can't be started.
pub(crate) fn pangolind(verb: &str, rest: &Rest) -> Result<(), Failure> {
    let hint =
        "Install the package on this host. The program must be in the directory of pangolinctl or in PATH.";
    let shown = if ["init", "join", "recover"].contains(&verb) { "pangolinctl" } else { "pangolind" };
    replace_process("pangolind", shown, [verb.into()].into_iter().chain(rest.args.iter().cloned()), hint)
}

/// Replaces this process with `pangolin-chaos ARGS`. Returns only if it can't be started.
pub(crate) fn chaos(rest: &Rest) -> Result<(), Failure> {
    let hint = "Install the package pangolin-chaos, or copy `pangolin-chaos` of the same build into the directory of pangolinctl.";
    replace_process("pangolin-chaos", "pangolin-chaos", rest.args.iter().cloned(), hint)
}

/// The program calls itself `shown` in its help.
fn replace_process(
    name: &str,
    shown: &str,
    arguments: impl Iterator<Item = OsString>,
    hint: &str,
) -> Result<(), Failure> {
    let program = installed_program(name).unwrap_or_else(|| name.into());
    let error = Command::new(&program).arg0(shown).args(arguments).exec();
    let failure = Failure::new(format!("can't start {}: {error}", program.display()));
    Err(match error.kind() {
        io::ErrorKind::NotFound => failure.hint(hint),
        _ => failure,
    })
}

/// Returns the program in the directory of this one, if there is one.
fn installed_program(name: &str) -> Option<PathBuf> {
    let program = std::env::current_exe().ok()?.with_file_name(name);
    program.is_file().then_some(program)
}
