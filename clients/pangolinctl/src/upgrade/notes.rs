//! What changes when an upgrade is finished.

use pangolin_core::explain::upgrade::notes_unknown_at;
use pangolin_wire::{ClusterStatus, UpgradeNotes, endpoints::GetUpgradeNotes};

use crate::{failure::Failure, print, session::Session};

/// Returns what changes with the version that the responding node runs.
pub(super) async fn of_installed_version(session: &Session) -> Result<Vec<String>, Failure> {
    Ok(session.parse::<UpgradeNotes>(&session.call(GetUpgradeNotes).await?)?.notes)
}

/// Also returns what changes with the version of this program, as long as a node lacks it.
pub(super) async fn of_this_version(
    session: &Session,
    status: &ClusterStatus,
) -> Result<Vec<String>, Failure> {
    let mut notes = of_installed_version(session).await?;
    notes.extend(notes_unknown_at(status.common_level));
    Ok(notes)
}

/// Prints notes to standard error.
pub(super) fn print(notes: &[String]) {
    for note in notes {
        print::remark(&format!("Note: {note}"));
    }
}
