//! Adapts texts of released formats for pages: the stored authors and reasons of decisions, and messages of the API that name
//! options of `pangolinctl`. If a text has other words, a page shows it as it is.

use pangolin_wire::Moment;

use crate::local_time;

/// Returns a text of the log without IDs, and with short times.
pub(crate) fn readable(text: &str) -> String {
    let shorten = |word: &str| {
        let value = word.trim_end_matches([',', ';', ':', '.', ')']);
        let Some(Moment(at)) = value.parse().ok().filter(|_| value.ends_with('Z')) else {
            return word.to_owned();
        };
        let day = local_time::short(at, pangolin_host::clock::now());
        let clock = local_time::short(at, at);
        word.replace(value, &if day == clock { clock } else { format!("{day} {clock}") })
    };
    without_ids(text).split(' ').map(shorten).collect::<Vec<_>>().join(" ")
}

/// Removes the IDs that follow names, as in `site acme/home (id 4)`.
fn without_ids(text: &str) -> String {
    let mut parts = text.split(" (id ");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| match part.split_once(')').filter(|(id, _)| id.parse::<u64>().is_ok()) {
        Some((_, rest)) => text + rest,
        None => text + " (id " + part,
    })
}

/// Returns an author without technical words.
pub(crate) fn person(actor: &str) -> String {
    match actor.strip_prefix("uid ").and_then(|rest| rest.split_once(' ')) {
        Some((_, place)) => format!("the operator {place}"),
        None => email_of(actor).unwrap_or(actor).to_owned(),
    }
}

/// Returns the email address of an author who is a user.
pub(crate) fn email_of(actor: &str) -> Option<&str> {
    actor.strip_prefix("user ")
}

/// The reason of a request to the API is its method and path, and then where it came from.
pub(crate) fn is_request(reason: &str) -> bool {
    ["PUT /", "POST /", "DELETE /"].iter().any(|method| reason.starts_with(method))
}

/// Says who has made a decision, or why the cluster has made it.
pub(crate) fn cause(is_automatic: bool, actor: &str, reason: &str) -> String {
    let is_request = is_request(reason);
    let actor = person(actor);
    match (is_automatic, reason.rsplit_once(" from ")) {
        _ if reason.is_empty() => format!("by {actor}"),
        (_, Some((_, address))) if is_request => format!("by {actor} from {address}"),
        _ if is_request => format!("by {actor}"),
        (true, _) => format!("automatic: {}", readable(reason)),
        (false, _) => format!("by {actor}: {}", readable(reason)),
    }
}

/// Removes the commands and options that a warning of the API gives in parentheses. The dashboard has forms for them.
pub(crate) fn without_commands(warning: &str) -> String {
    let mut parts = warning.split(" (");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| match part.split_once(')') {
        Some((inside, rest)) if inside.starts_with("--") || inside.starts_with("`pangolinctl ") => {
            text + rest
        }
        _ => text + " (" + part,
    })
}

/// If a message asks for the option with the file of this field, returns one that asks for the field.
pub(crate) fn with_file_field(message: &str, field: &str) -> Option<String> {
    let option = format!("--{field} FILE");
    message.contains(&option).then(|| message.replace(&option, "its file here"))
}

/// Returns a message that asks for the checkbox instead of the option with this name.
pub(crate) fn with_checkbox(message: &str, option: &str) -> String {
    message.replace(&format!("add --{option}"), "select this option")
}

#[test]
fn texts_of_the_log_are_shortened() {
    for (text, expected) in [
        (without_ids("site a/b (id 4) moves to n1 (id 1)"), "site a/b moves to n1"),
        (readable("until 2001-02-03T04:05:06.000Z, a"), "until 3 February 2001 04:05, a"),
        (person("uid 0 on n1"), "the operator on n1"),
        (without_ids("name (id x) -> (id "), "name (id x) -> (id "),
        (
            cause(false, "user ada@example.com", "PUT /org/lab from 192.0.2.1"),
            "by ada@example.com from 192.0.2.1",
        ),
        (cause(false, "root", "DELETE /site/4"), "by root"),
        (cause(false, "root", "restored from a backup"), "by root: restored from a backup"),
        (cause(true, "leader n1", "n2 (id 2) is down"), "automatic: n2 is down"),
    ] {
        assert_eq!(text, expected);
    }
}
