//! `pangolinctl backup restore` and `pangolinctl undo`: return to earlier settings.

use clap::Args;
use pangolin_wire::{
    ClientResponse, RestoreCatalog, RestoredCatalog, RevertedChanges, UndoChange,
    endpoints::{PostRestore, PostRestorePreview, PostUndo, PostUndoPreview},
    local_clock::restore_point,
};

use crate::{
    backup::TIMEOUT,
    confirm::{Confirmation, is_interactive},
    failure::Failure,
    print,
    session::Session,
};

const QUESTION: &str = "This will make the changes above.";

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// Point to restore: a log index, LINEAGE.INDEX, or a time such as 14:00 or '2026-11-21 14:00' [default: the newest backup of all nodes]
    #[arg(long, value_name = "POINT", value_parser = restore_point)]
    at: Option<String>,
    /// List the changes, but do not make them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  pangolinctl undo 1.52 --dry-run    show what undoing this change would do
  pangolinctl undo 1.52              undo it

A revision is the number of a change. `pangolinctl events` shows it in the second column.")]
pub(crate) struct UndoArgs {
    /// Revision of the change, as `pangolinctl events` shows it: LINEAGE.INDEX, or a log index
    revision: String,
    /// List the changes, but do not make them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub(crate) async fn restore(session: &Session, args: RestoreArgs) -> Result<(), Failure> {
    let RestoreArgs { at, dry_run, confirmation } = args;
    // Scripts must also confirm this.
    if !dry_run && !confirmation.is_possible() {
        return Err(Failure::usage("missing confirmation: a restore replaces the current objects")
            .hint("To confirm, add --yes. To list the changes, add --dry-run."));
    }
    let mut request = RestoreCatalog { at };
    // With JSON, the result contains the lists.
    if dry_run || !(session.is_json() && confirmation.is_given()) {
        let mut answer = session.request(PostRestorePreview, &(), &request, Some(TIMEOUT)).await?;
        if dry_run {
            return session.show(&answer, |effect| listed(&answer, &effect));
        }
        let effect: RevertedChanges = session.parse(&answer)?;
        // The message of the node calls it a preview, but the restore follows.
        answer.message = format!("restore of revision {}", print::or_dash(effect.revision));
        print::remark(&listed(&answer, &effect));
        // The newest backup can change before the answer.
        request.at = effect.revision.map(|revision| revision.to_string());
        // The preview has printed them as warnings.
        session.accept(pangolin_wire::confirmations(&answer.harms));
    }
    confirmation.confirm(QUESTION)?;
    let answer = session.request(PostRestore, &(), &request, Some(TIMEOUT)).await?;
    session.show(&answer, |done: RestoredCatalog| restored(&done, &answer.message))
}

pub(crate) async fn undo(session: &Session, args: UndoArgs) -> Result<(), Failure> {
    let request = UndoChange { revision: args.revision };
    if args.dry_run || (is_interactive() && !args.confirmation.is_given()) {
        let answer = session.request(PostUndoPreview, &(), &request, Some(TIMEOUT)).await?;
        if args.dry_run {
            return session.show(&answer, |effect| listed(&answer, &effect));
        }
        print::remark(&listed(&answer, &session.parse(&answer)?));
        args.confirmation.confirm(QUESTION)?;
        session.accept(pangolin_wire::confirmations(&answer.harms));
        return session.done(&session.request(PostUndo, &(), &request, Some(TIMEOUT)).await?);
    }
    let answer = session.request(PostUndo, &(), &request, Some(TIMEOUT)).await?;
    session.show(&answer, |effect| listed(&answer, &effect))
}

/// Returns the texts in the words of the forms for a terminal. Programs get those of the API.
fn for_reader<'a>(texts: &'a [String], descriptions: &'a [String]) -> &'a [String] {
    if print::on_terminal() && !descriptions.is_empty() { descriptions } else { texts }
}

fn listed(answer: &ClientResponse, effect: &RevertedChanges) -> String {
    let lines = |texts: &[String]| texts.iter().flat_map(|text| ["\n  ", text]).collect::<String>();
    let changes = for_reader(&effect.changes, &effect.descriptions);
    let mut text = format!(
        "{}:{}",
        answer.message,
        if changes.is_empty() { " no changes".to_owned() } else { lines(changes) }
    );
    if print::on_terminal() {
        let is_warning = |sentence: &String| answer.warnings.contains(sentence);
        let others =
            effect.effects.iter().filter(|effect| !effect.with_change.as_ref().is_some_and(is_warning));
        text.extend(others.map(|effect| format!("\n{}", effect.sentences(None))));
    }
    if !effect.withheld.is_empty() {
        text += "\nWithheld (these changes are not made):";
        text += &lines(for_reader(&effect.withheld, &effect.withheld_descriptions));
    }
    text
}

fn restored(done: &RestoredCatalog, message: &str) -> String {
    let mut text = format!("{message}: {} resources", done.resources);
    if let Some(time) = done.time {
        text.push_str(&format!(", as of {}", print::moment(time)));
    }
    if let Some(undo) = done.undo {
        text.push_str(&format!("\nTo undo it: pangolinctl backup restore --at {undo} --yes"));
    }
    if !done.sites_without_credentials.is_empty() {
        text.push_str(&format!(
            "\nThe connectors of these sites need new credentials (pangolinctl site secret): {}",
            done.sites_without_credentials.join(", ")
        ));
    }
    if !done.users_with_fewer_rights.is_empty() {
        text.push_str(&format!(
            "\nThese users had more rights at that time. Their current rights were kept (to change them: pangolinctl \
             user assign): {}",
            done.users_with_fewer_rights.join(", ")
        ));
    }
    text
}
