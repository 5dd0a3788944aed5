//! Changes of floating addresses.

use super::{Changes, Edits, dns::differences};
use crate::{
    model::{decision::Subject, floating::FloatingAddress},
    state::ClusterState,
};

fn describe(state: &ClusterState, known: &FloatingAddress) -> String {
    let place =
        known.holder.map_or_else(|| "unassigned".to_owned(), |node| format!("at {}", state.node_name(node)));
    let test = if known.tested.is_some() { ", in its test" } else { "" };
    format!("{place} ({}{test})", known.driver.name())
}

impl Changes<'_> {
    pub(super) fn floating(&mut self) {
        let (before, after) = (self.before, self.after);
        for change in differences(&before.floating.addresses, &after.floating.addresses) {
            let field = format!("floating address {}", change.key);
            let old = change.old.map(|known| describe(before, known));
            let new = change.new.map(|known| describe(after, known));
            self.edited(Subject::cluster(), Edits::default().optional(&field, &old, &new));
        }
    }
}
