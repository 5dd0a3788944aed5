//! Confirmation of commands, and of the harms that a node finds in their changes.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};

use clap::{Arg, ArgAction, ArgMatches, Args, Command};
use pangolin_wire::{HarmInfo, confirmations, endpoints::Endpoint};

use crate::{escape, failure::Failure, print, session::Session};

/// Maximum bytes of an answer.
const ANSWER_MAX: u64 = 256;

const ID: &str = "yes";
const HELP: &str = "Answer questions with yes. Without a terminal, a command that must ask fails";

/// Adds `--yes` to each command that lacks it, because a node can find a harm in any change. It is no global option, because
/// `disband --yes` has a value.
pub(crate) fn with_option(command: Command) -> Command {
    if command.has_subcommands() {
        return command.mut_subcommands(with_option);
    }
    if command.get_arguments().any(|argument| argument.get_id() == ID || argument.is_trailing_var_arg_set()) {
        return command;
    }
    command.arg(option().help_heading("Connection and output").hide_short_help(true))
}

/// Returns the option `--yes`.
pub(crate) fn option() -> Arg {
    Arg::new(ID).long(ID).short('y').action(ArgAction::SetTrue).help(HELP)
}

/// Returns whether the chosen command has `--yes`.
pub(crate) fn is_chosen(matches: &ArgMatches) -> bool {
    match matches.subcommand() {
        Some((_, matches)) => is_chosen(matches),
        None => matches!(matches.try_get_one::<bool>(ID), Ok(Some(true))),
    }
}

/// The option of a command that asks a question of its own.
#[derive(Debug, Args)]
pub(crate) struct Confirmation {
    #[arg(long, short, help = HELP)]
    yes: bool,
}

impl Confirmation {
    /// For commands that define `--yes` themselves.
    pub(crate) fn new(yes: bool) -> Self {
        Self { yes }
    }

    /// Whether `--yes` was given.
    pub(crate) fn is_given(&self) -> bool {
        self.yes
    }

    /// Whether `--yes` was given, or there is a terminal for the question.
    pub(crate) fn is_possible(&self) -> bool {
        self.yes || is_interactive()
    }

    /// Prints what a call will do to access, if a question follows.
    pub(crate) async fn explain<E: Endpoint<Body = (), Query: Default>>(
        &self,
        session: &Session,
        endpoint: &E,
    ) {
        self.explain_request(session, E::DECLARATION.method, &endpoint.uri(&E::Query::default())).await;
    }

    /// The same without the type of an endpoint.
    pub(crate) async fn explain_request(&self, session: &Session, method: http::Method, path: &str) {
        if !self.yes && is_interactive() {
            for sentence in session.preview(method, path).await {
                print::remark(&escape::line(&sentence));
            }
        }
    }

    /// Asks whether to do something that can't be undone, such as `delete the site home`.
    ///
    /// # Errors
    /// The answer is no, or there is neither a terminal nor `--yes`.
    pub(crate) fn ask(&self, action: &str) -> Result<(), Failure> {
        self.confirm(&format!("This will {action}. It can't be undone."))
    }

    /// Like [`Self::ask`], but with a whole statement, such as `This will make the changes above.`
    pub(crate) fn confirm(&self, statement: &str) -> Result<(), Failure> {
        if !self.is_possible() {
            let failure = Failure::new(format!("not confirmed: nothing was changed. {statement}"));
            return Err(failure.code("not_confirmed").hint("To confirm, add --yes."));
        }
        self.confirm_in_terminal(statement)
    }

    /// Asks a person before a deletion that `undo` reverses. A script has said all that happens.
    pub(crate) fn ask_to_delete(&self, action: &str) -> Result<(), Failure> {
        self.confirm_in_terminal(&format!("This will {action}."))
    }

    /// Asks a person before withdrawing the access that the command names. If a script failed instead, the access would stay.
    pub(crate) fn ask_to_withdraw(&self, action: &str) -> Result<(), Failure> {
        self.confirm_in_terminal(&format!("This will {action}. It can't be undone."))
    }

    /// Asks only if there is a terminal.
    pub(crate) fn confirm_in_terminal(&self, statement: &str) -> Result<(), Failure> {
        if self.yes || !is_interactive() {
            return Ok(());
        }
        prompt(&format!("{statement} Continue? [y/N] "), |answer| {
            matches!(answer.to_lowercase().as_str(), "y" | "yes")
        })
    }

    /// Asks about the harms of a change, and returns the values that confirm them. None: nobody can answer.
    pub(crate) fn accept(&self, harms: &[HarmInfo]) -> Result<Option<Vec<String>>, Failure> {
        if self.yes {
            return Ok(Some(harms.iter().map(|harm| harm.code.clone()).collect()));
        }
        if !is_interactive() {
            return Ok(None);
        }
        for message in harms.iter().flat_map(|harm| &harm.messages) {
            print::remark(&print::sentence(&escape::line(message)));
        }
        self.confirm_in_terminal("Nothing was changed yet.")?;
        Ok(Some(confirmations(harms)))
    }
}

/// Asks for the name of the cluster before data is lost.
///
/// # Errors
/// The answer is another text.
pub(crate) fn ask_for_name(statement: &str, cluster: &str) -> Result<(), Failure> {
    prompt(&format!("{statement} To continue, type the name of the cluster ({cluster}): "), |answer| {
        answer == cluster
    })
}

fn prompt(question: &str, confirms: impl FnOnce(&str) -> bool) -> Result<(), Failure> {
    if confirms(&read_answer(question)) {
        return Ok(());
    }
    Err(Failure::new("not confirmed: nothing was changed").code("not_confirmed"))
}

/// Asks a person. The answer is empty if it can't be read.
pub(crate) fn read_answer(question: &str) -> String {
    // If this fails, reading the answer fails, too.
    let _ = write!(io::stderr().lock(), "{}", escape::line(question));
    let mut answer = String::new();
    io::stdin()
        .lock()
        .take(ANSWER_MAX)
        .read_line(&mut answer)
        .map(|_| answer.trim().to_owned())
        .unwrap_or_default()
}

/// Whether there is a terminal for questions and answers.
pub(crate) fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}
