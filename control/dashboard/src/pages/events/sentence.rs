//! Turns a change into a sentence about who did what.

use pangolin_wire::{ChangedField, EventChange, EventSubject};

/// Most fields that a sentence lists. The page of the event has all.
const FIELDS_MAX: usize = 4;

/// Returns an object as a part of a sentence.
fn object(subject: &EventSubject) -> String {
    let name =
        if subject.name.is_empty() { subject.id.as_deref().unwrap_or_default() } else { &subject.name };
    let noun = match subject.kind.as_str() {
        "cluster" => return "the cluster".to_owned(),
        "resource" | "user" => return name.to_owned(),
        "org" => "organisation",
        "key" => "API key",
        "token" => "join token",
        "recordSet" => "DNS records of",
        "certificate" => "certificate for",
        "provisioningKey" => "provisioning key",
        other => other,
    };
    format!("the {noun} {name}")
}

/// Returns what an operator has done, such as `added the site acme/home`. None: the change has its own words.
pub(super) fn action(change: &EventChange) -> Option<String> {
    let object = object(&change.subject);
    Some(match (change.kind.as_str(), &change.fields[..]) {
        (EventChange::CREATED | EventChange::DELETED, _)
            if ["node", "cluster"].contains(&change.subject.kind.as_str()) =>
        {
            return None;
        }
        (EventChange::CREATED, _) => format!("added {object}"),
        (EventChange::DELETED, _) => format!("removed {object}"),
        (EventChange::EDITED, [only]) if only.field == "enabled" => format!("{only} {object}"),
        (EventChange::EDITED, fields) if fields.len() > FIELDS_MAX => {
            format!("changed {object}: {}, and more", ChangedField::list(&fields[..FIELDS_MAX]))
        }
        (EventChange::EDITED, fields) => format!("changed {object}: {}", ChangedField::list(fields)),
        _ => return None,
    })
}

#[test]
fn changes_become_actions() {
    let field = |name: &str, before: &str, after: &str| ChangedField {
        field: name.to_owned(),
        label: name.to_owned(),
        before: Some(before.to_owned()),
        after: Some(after.to_owned()),
        is_entry: false,
    };
    for (object, name, kind, fields, expected) in [
        ("site", "a/b", "created", vec![], Some("added the site a/b")),
        ("resource", "a.test", "deleted", vec![], Some("removed a.test")),
        (
            "target",
            "nas:81",
            "edited",
            vec![field("port", "80", "81")],
            Some("changed the target nas:81: port 80 → 81"),
        ),
        ("resource", "a.test", "edited", vec![field("enabled", "true", "false")], Some("disabled a.test")),
        ("node", "n1", "admin", vec![], None),
        ("node", "n1", "created", vec![], None),
    ] {
        let subject = EventSubject::named(object, name);
        let change = EventChange { subject, kind: kind.to_owned(), fields, text: String::new() };
        assert_eq!(action(&change).as_deref(), expected);
    }
}
