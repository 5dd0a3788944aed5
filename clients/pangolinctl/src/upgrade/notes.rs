//! What changes when an upgrade is finished.

use pangolin_core::explain::upgrade::notes_unknown_at;
use pangolin_wire::{ClusterStatus, UpgradeNotes, endpoints::GetUpgradeNotes};

use crate::{failure::Failure, print, session::Session};

/// Returns the notes of the node. As long as one might have an earlier version, it adds those that only this program knows.
pub(super) async fn read(session: &Session, status: &ClusterStatus) -> Result<Vec<String>, Failure> {
    let mut notes = session.parse::<UpgradeNotes>(&session.call(GetUpgradeNotes).await?)?.notes;
    if notes.is_empty() || status.nodes.iter().all(|node| node.feature_level == status.common_level) {
        notes.extend(notes_unknown_at(status.common_level));
    }
    Ok(notes)
}

/// Prints the notes to standard error.
pub(super) async fn print(session: &Session, status: &ClusterStatus) -> Result<(), Failure> {
    for note in read(session, status).await? {
        print::remark(&format!("Note: {note}"));
    }
    Ok(())
}
