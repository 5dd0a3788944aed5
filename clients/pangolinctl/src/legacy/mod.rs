//! Reads what the API of the previous release, and released fields of this one, say only in a text.

/// Returns whether a node has refused a request because it does not know one of its fields.
pub(crate) fn lacks_field(message: &str) -> bool {
    message.starts_with("unknown field")
        || (message.starts_with("invalid request") && message.contains("unknown field `"))
}

/// Returns whether a node has refused a request because it does not know its route.
pub(crate) fn lacks_route(message: &str) -> bool {
    message == "unknown route"
}

/// Returns the reason of an untrusted certificate without its first part, which says that it is untrusted.
pub(crate) fn order_state(reason: &str) -> &str {
    reason.split_once("; ").map_or(reason, |(_, rest)| rest)
}

/// Returns the reason of a target's state without the part that changes every second.
pub(crate) fn lasting(reason: &str) -> &str {
    let end = reason.find(" s ago").and_then(|end| reason[..end].rfind(", "));
    end.map_or(reason, |end| &reason[..end])
}

/// Returns whether a note of `status` only repeats the failure tolerance of its first line.
pub(crate) fn repeats_tolerance(note: &str) -> bool {
    note.starts_with("the leader reaches ") && note.contains(" voters: if another one fails")
}
