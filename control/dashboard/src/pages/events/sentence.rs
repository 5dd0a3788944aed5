//! Turns a change in the log into a sentence about who did what.

/// Longest value in a sentence, in characters.
const VALUE_MAX: usize = 40;
/// The beginnings of fields, and what a change of them is called.
const TOPICS: [(&str, &str); 8] = [
    ("enabled true -> false", "turned off"),
    ("enabled false -> true", "turned on"),
    ("access.rules", "changed the rules of"),
    ("access", "changed who can open"),
    ("share link", "changed the share links of"),
    ("maintenance", "changed the maintenance of"),
    ("memberships", "changed the roles of"),
    ("providers.", "changed an identity provider of"),
];

/// Returns an operator without technical words.
pub(super) fn person(actor: &str) -> String {
    match actor.strip_prefix("uid ").and_then(|rest| rest.split_once(' ')) {
        Some((_, place)) => format!("the operator {place}"),
        None => actor.strip_prefix("user ").unwrap_or(actor).to_owned(),
    }
}

/// Returns what an operator has done, such as `added the site home (id 4)`. None: the change has its own words.
pub(super) fn action(change: &str) -> Option<String> {
    let object = |subject: &str| match subject.split_once(' ') {
        Some(("resource" | "user", name)) => name.to_owned(),
        Some(("the", _)) => subject.to_owned(),
        _ => format!("the {subject}"),
    };
    let Some((subject, edits)) = change.split_once(": ") else {
        let with = |(end, verb)| Some(format!("{verb} {}", object(change.strip_suffix(end)?)));
        return [(" is created", "added"), (" is deleted", "removed")].into_iter().find_map(with);
    };
    let object = object(subject);
    if let Some((_, topic)) = TOPICS.iter().find(|(start, _)| edits.starts_with(start)) {
        return Some(format!("{topic} {object}"));
    }
    let is_short = |value: &str| value.chars().count() <= VALUE_MAX && !value.contains([',', '=']);
    Some(match edits.split_once(' ').and_then(|(field, values)| Some((field, values.split_once(" -> ")?))) {
        Some((field @ ("name" | "port" | "ip" | "fullDomain" | "email"), (before, after)))
            if is_short(before) && is_short(after) =>
        {
            let field = match field {
                "ip" => "address",
                "fullDomain" => "host name",
                other => other,
            };
            format!("changed the {field} of {object} from {before} to {after}")
        }
        _ if edits.contains("fullDomain ") => format!("renamed {object}"),
        _ => format!("changed {object}"),
    })
}

#[test]
fn changes_become_actions() {
    for (change, expected) in [
        ("site a/b is created", Some("added the site a/b")),
        ("resource a.test is deleted", Some("removed a.test")),
        ("target nas:81: port 80 -> 81", Some("changed the port of the target nas:81 from 80 to 81")),
        ("resource a.test: enabled true -> false", Some("turned off a.test")),
        ("resource a.test: name a -> b, niceId = b", Some("changed a.test")),
        ("the cluster: providers.pocket.clientId = x", Some("changed an identity provider of the cluster")),
        ("node n1 is drained", None),
    ] {
        assert_eq!(action(change).as_deref(), expected);
    }
    assert_eq!(
        ["uid 0 on n1", "user ada@example.com"].map(person),
        ["the operator on n1", "ada@example.com"]
    );
}
