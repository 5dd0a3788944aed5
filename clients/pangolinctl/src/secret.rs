//! PINs, passwords and tokens from a file, from a pipe or from the terminal. They are never options, because other users of the host
//! can read the command line.

use std::{
    fs::File,
    io::{self, BufRead as _, Read as _, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use clap::Args;
use pangolin_core::{
    InvalidValue, decode_text,
    values::credentials::{Found, Service},
};
use pangolin_wire::random_bytes;
use rustix::termios::{self, LocalModes, OptionalActions};

use crate::{args, confirm::is_interactive, failure::Failure, print};

/// Maximum bytes of a file or line: far above the longest password, and enough for a file of variables.
const INPUT_MAX: u64 = 64 * 1024;

/// Options for a PIN.
#[derive(Debug, Args)]
pub(crate) struct Pin {
    /// Protect the application with a new PIN, and print it
    #[arg(long)]
    pin: bool,
    /// Protect the application with the PIN in this file (- reads standard input): 6 to 12 digits
    #[arg(long, value_name = "FILE", conflicts_with = "pin")]
    pin_file: Option<PathBuf>,
}

/// A PIN to set.
pub(crate) struct ChosenPin {
    pub(crate) pin: String,
    /// The program has created the PIN, so it has to show it.
    pub(crate) is_new: bool,
}

impl Pin {
    /// The PIN; none if no option asks for one.
    pub(crate) fn choose(&self) -> Result<Option<ChosenPin>, Failure> {
        match &self.pin_file {
            Some(file) => Ok(Some(ChosenPin { pin: read_file(file)?, is_new: false })),
            None => Ok(self.pin.then(|| ChosenPin { pin: random_pin(), is_new: true })),
        }
    }
}

/// Six random digits.
fn random_pin() -> String {
    format!("{:06}", u64::from_le_bytes(random_bytes()) % 1_000_000)
}

/// Returns the secret from a file, or asks for it in the terminal.
///
/// # Errors
/// There is neither a file nor a terminal. The message names `option`, which sets the file.
pub(crate) fn choose(what: &str, file: Option<&Path>, option: &str) -> Result<String, Failure> {
    if let Some(file) = file {
        return read_file(file);
    }
    if !is_interactive() {
        return Err(Failure::usage(format!("there is no terminal to enter the {what}"))
            .hint(format!("Use {option} FILE, or {option} - for standard input.")));
    }
    let typed = ask(&format!("New {what}: "))?;
    match ask("Repeat it: ")? == typed {
        true => Ok(typed),
        false => Err(Failure::new(format!("the two entries differ: the {what} was not changed"))),
    }
}

/// Reads a secret from a file; `-` is standard input.
pub(crate) fn read_file(file: &Path) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    let read = match file.as_os_str() == "-" {
        true => io::stdin().lock().take(INPUT_MAX + 1).read_to_end(&mut bytes),
        false => std::fs::File::open(file).and_then(|file| file.take(INPUT_MAX + 1).read_to_end(&mut bytes)),
    };
    let name = file.display();
    read.map_err(|error| Failure::usage(format!("can't read {name}: {error}")))?;
    if bytes.len() as u64 > INPUT_MAX {
        return Err(Failure::usage(format!(
            "{name} has more than {INPUT_MAX} bytes, the limit for a secret"
        )));
    }
    let text = decode_text(&bytes).map_err(|error| Failure::usage(format!("{name}: {error}")))?;
    let text = without_blank_lines(&text).to_owned();
    if text.is_empty() { Err(Failure::usage(format!("{name} is empty"))) } else { Ok(text) }
}

/// Returns the token, key or client secret of a service in a text, and prints the name of its variable.
pub(crate) fn token_in(service: Service, text: &str) -> Result<String, Failure> {
    service.find(text).map(|found| announce(found).to_owned()).map_err(invalid)
}

/// Prints which variables contain a credential, and returns it.
pub(crate) fn announce<T>(found: Found<T>) -> T {
    match found.remark() {
        // Scripts expect only JSON on stderr.
        Some(remark) if args::wants_json() => print::warning(&remark, true),
        Some(remark) => print::remark(&remark),
        None => {}
    }
    found.value
}

/// Reports an unusable token with the same codes as if the node had refused it.
pub(crate) fn invalid(error: InvalidValue) -> Failure {
    Failure::new(error).code("invalid")
}

/// Removes the line end after the last visible character, and all that follows. Spaces before it can be part of a password.
fn without_blank_lines(text: &str) -> &str {
    let visible = text.trim_end().len();
    text[visible..].find(['\r', '\n']).map_or(text, |end| &text[..visible + end])
}

/// Reads a line from the terminal without showing it.
pub(crate) fn ask(question: &str) -> Result<String, Failure> {
    let failed = |error: io::Error| Failure::new(format!("can't read from the terminal: {error}"));
    let stdin = io::stdin();
    let before = termios::tcgetattr(&stdin).map_err(|error| failed(error.into()))?;
    let mut hidden = before.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    hidden.local_modes.insert(LocalModes::ECHONL);
    let set = |modes| termios::tcsetattr(&stdin, OptionalActions::Flush, modes).map_err(|e| failed(e.into()));
    set(&hidden)?;
    let _ = write!(io::stderr().lock(), "{question}");
    let mut answer = String::new();
    let read = stdin.lock().take(INPUT_MAX).read_line(&mut answer);
    set(&before)?;
    read.map_err(failed)?;
    Ok(answer.trim_end_matches(['\r', '\n']).to_owned())
}

/// Creates a file that only its owner can read, and removes it if `write` fails. A response can be the only copy of a key, so the
/// file must exist before the request. `option` names the file.
pub(crate) async fn with_new_file<T>(
    path: &Path,
    option: &str,
    write: impl AsyncFnOnce(File) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let file = File::options().write(true).create_new(true).mode(0o600).open(path).map_err(|error| {
        Failure::usage(format!("can't create {}: {error}", path.display()))
            .hint(format!("Name a new file with {option}."))
    })?;
    // The first error is the one to report.
    write(file).await.inspect_err(|_| drop(std::fs::remove_file(path)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blank_lines_are_not_part_of_a_secret() {
        for (text, expected) in
            [("a b\n  \n", "a b"), ("a \r\n", "a "), ("a ", "a "), ("a\nb\n", "a\nb"), ("\n", "")]
        {
            assert_eq!(without_blank_lines(text), expected, "{text:?}");
        }
    }

    #[test]
    fn a_new_pin_has_six_digits() {
        for _ in 0..100 {
            let pin = random_pin();
            assert!(pin.len() == 6 && pin.bytes().all(|b| b.is_ascii_digit()), "{pin}");
        }
    }
}
