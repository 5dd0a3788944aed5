//! Converts access rules.

use pangolin_core::blueprint::convert_rule;

/// Returns the rules with the same effect as one of Pangolin. `action` is one of the cluster. `None`: there are none.
pub(super) fn convert(action: &str, kind: &str, value: &str) -> Option<Vec<String>> {
    convert_rule(action, kind, value).ok()
}
