//! Confirmation of commands that can't be undone.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};

use clap::Args;

use crate::{escape, failure::Failure};

/// Maximum bytes of an answer.
const ANSWER_MAX: u64 = 256;

/// Option of every command that can't be undone.
#[derive(Debug, Args)]
pub(crate) struct Confirmation {
    /// Skip the confirmation prompt. There is no prompt without a terminal
    #[arg(long, short)]
    yes: bool,
}

impl Confirmation {
    /// Whether `--yes` was given.
    pub(crate) fn is_given(&self) -> bool {
        self.yes
    }

    /// Whether `--yes` was given, or there is a terminal for the question.
    pub(crate) fn is_possible(&self) -> bool {
        self.yes || is_interactive()
    }

    /// Asks whether to do something that can't be undone, such as `delete the site home`. In scripts, the answer is yes.
    ///
    /// # Errors
    /// The answer is no.
    pub(crate) fn ask(&self, action: &str) -> Result<(), Failure> {
        self.confirm(&format!("This will {action}. It can't be undone."))
    }

    /// Like [`Self::ask`], but with a whole statement, such as `This will make the changes above.`
    ///
    /// # Errors
    /// The answer is no.
    pub(crate) fn confirm(&self, statement: &str) -> Result<(), Failure> {
        if self.yes || !is_interactive() {
            return Ok(());
        }
        let statement = escape::line(statement);
        let mut stderr = io::stderr().lock();
        // If this fails, reading the answer fails, too.
        let _ = write!(stderr, "{statement} Continue? [y/N] ");
        let mut answer = String::new();
        let read = io::stdin().lock().take(ANSWER_MAX).read_line(&mut answer);
        match (read, answer.trim().to_lowercase().as_str()) {
            (Ok(_), "y" | "yes") => Ok(()),
            _ => Err(Failure::new("not confirmed: nothing was changed").code("not_confirmed")),
        }
    }
}

/// Whether there is a terminal for questions and answers.
pub(crate) fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}
