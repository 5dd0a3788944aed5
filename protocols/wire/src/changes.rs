//! What an event has changed, as data and in the words of the forms.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use pangolin_core::{
    Object,
    edit::revert::EditedObject,
    model::{
        Key, Kind, STORED,
        decision::{Change, ChangeKind, Edit, PersonAccess},
    },
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{EventSubject, Setting};

/// The first parts of fields that belong to another kind of object than their subject.
const PARTS: [(&str, Kind); 12] = [
    ("zones", Kind::Zone),
    ("issuers", Kind::Issuer),
    ("providers", Kind::Provider),
    ("dnsProviders", Kind::DnsProvider),
    ("mail", Kind::Mail),
    ("postgres", Kind::Postgres),
    ("valkey", Kind::Valkey),
    ("alerts", Kind::AlertChannel),
    ("heartbeat", Kind::Heartbeat),
    ("backupBucket", Kind::BackupBucket),
    ("crowdsec", Kind::CrowdSec),
    ("blockLists", Kind::BlockList),
];

/// The names of fields whose options say too little on their own.
const LABELS: [(&str, &str); 24] = [
    ("ip", "address"),
    ("niceId", "short name"),
    ("fullDomain", "host name"),
    ("domainId", "domain"),
    ("siteId", "site"),
    ("network", "network"),
    ("network.siteId", "site of the network"),
    ("network.addresses", "addresses of the network"),
    ("network.ports", "network ports"),
    ("network.includedTargets", "included targets"),
    ("access.pin", "PIN"),
    ("access.public", "public access"),
    ("access.signIn", "sign-in"),
    ("access.oidc", "OpenID Connect client"),
    ("access.oidc.clientId", "client ID"),
    ("access.oidc.secret", "client secret"),
    ("access.oidc.publicClient", "public client"),
    ("access.oidc.redirects", "redirect addresses"),
    ("access.oidc.logoutRedirects", "logout redirect addresses"),
    ("access.oidc.backchannelLogout", "path for back-channel logouts"),
    ("connectorSecret", "secret"),
    ("origin", "declaring site"),
    ("blueprintWarnings", "warnings about blueprints"),
    ("blueprintRefusals", "warnings about blueprints"),
];

/// A change of one object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EventChange {
    /// The object.
    pub subject: EventSubject,
    /// `created`, `deleted`, `edited`, `health`, `admin`, `placed`, `registered`, `issued`, `leader`, `used`, `lineage`,
    /// `restored`, `problemStarted`, `problemEnded`, `database` or `access`. Later versions can add kinds.
    pub kind: String,
    /// For `edited`: the fields. For `access`: the email addresses of people, with the access that they had or have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<ChangedField>,
    /// The change as a text for people.
    pub text: String,
}

/// A field with its values before and after a change. Values are texts, and secrets are `stored`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ChangedField {
    /// For a setting, its path in JSON, such as `healthCheck.interval`.
    pub field: String,
    /// Its name for people.
    pub label: String,
    /// The previous value. Without both values, a secret was replaced.
    pub before: Option<String>,
    /// The new value.
    pub after: Option<String>,
    /// Whether the field is a list, and the value is an entry that was removed or added. With both values, a hidden part of it has changed.
    pub is_entry: bool,
}

impl EventChange {
    /// The kind of a new object.
    pub const CREATED: &str = "created";
    /// The kind of a deleted object.
    pub const DELETED: &str = "deleted";
    /// The kind of changed fields.
    pub const EDITED: &str = "edited";

    /// Converts a change.
    #[must_use]
    pub fn new(change: &Change) -> Self {
        let Change { subject, what } = change;
        let kind = match what {
            ChangeKind::Made => Self::CREATED,
            ChangeKind::Gone => Self::DELETED,
            ChangeKind::Edited(_) => Self::EDITED,
            ChangeKind::Judged(_) => "health",
            ChangeKind::Wanted(_) => "admin",
            ChangeKind::Placed { .. } => "placed",
            ChangeKind::Registered { .. } => "registered",
            ChangeKind::Issued { .. } => "issued",
            ChangeKind::Leads { .. } | ChangeKind::Handed { .. } => "leader",
            ChangeKind::Used(_) => "used",
            ChangeKind::LineageBegun { .. } => "lineage",
            ChangeKind::Restored { .. } => "restored",
            ChangeKind::ProblemStarted { .. } => "problemStarted",
            ChangeKind::ProblemEnded { .. } | ChangeKind::ProblemEndedByRemoval { .. } => "problemEnded",
            ChangeKind::Database { .. } => "database",
            ChangeKind::Access(_) => "access",
        };
        let (fields, text) = match what {
            ChangeKind::Edited(edits) => {
                let fields = ChangedField::all(&subject.object, edits);
                let text = format!("{}: {}", subject.without_id(), ChangedField::list(&fields));
                (fields, text)
            }
            ChangeKind::Access(people) => {
                (people.iter().map(ChangedField::of_person).collect(), change.summary())
            }
            _ => (Vec::new(), change.summary()),
        };
        Self { subject: EventSubject::new(subject), kind: kind.to_owned(), fields, text }
    }

    /// Returns the changes without the first values of new objects, which follow their creation.
    #[must_use]
    pub fn without_first_values(changes: &[Self]) -> Vec<&Self> {
        let is_new = |subject: &EventSubject| {
            changes.iter().any(|change| change.kind == Self::CREATED && change.subject == *subject)
        };
        changes.iter().filter(|change| change.kind != Self::EDITED || !is_new(&change.subject)).collect()
    }
}

impl ChangedField {
    fn of_person(PersonAccess { email, grant, change }: &PersonAccess) -> Self {
        let grant = Some(grant.to_string());
        let (before, after) = if change.opens() { (None, grant) } else { (grant, None) };
        Self { field: email.clone(), label: format!("access of {email}"), before, after, is_entry: false }
    }

    fn all(object: &Object, edits: &[Edit]) -> Vec<Self> {
        let kind = Key::of(object).map(|key| key.kind());
        let field = |edit: &Edit| {
            let field = edit.list().unwrap_or(&edit.field);
            let [before, after] =
                [&edit.before, &edit.after].map(|value| (!value.is_empty()).then(|| value.clone()));
            Self {
                field: field.to_owned(),
                label: label(kind, field),
                before,
                after,
                is_entry: edit.list().is_some(),
            }
        };
        // The entries say more than the whole list before them.
        let lists: BTreeSet<&str> = edits.iter().filter_map(Edit::list).collect();
        let mut fields: Vec<Self> = Vec::new();
        // Below feature level 8, an entry in which only a hidden part differs is removed and added with the same text.
        let mut removals: BTreeMap<(&str, &str), usize> = BTreeMap::new();
        for edit in edits.iter().filter(|edit| !lists.contains(edit.field.as_str())) {
            let list = edit.field.as_str();
            if edit.before.is_empty()
                && let Some(position) = removals.remove(&(list, edit.after.as_str()))
            {
                fields[position].after = Some(edit.after.clone());
                continue;
            }
            if edit.list().is_some() && edit.after.is_empty() {
                removals.insert((list, edit.before.as_str()), fields.len());
            }
            fields.push(field(edit));
        }
        fields
    }

    /// Returns false for a field that only keeps the IDs of rules.
    #[must_use]
    pub fn is_for_people(&self) -> bool {
        !self.field.starts_with("ruleIds")
    }

    /// Returns changed fields as a part of a sentence, without those that only keep the IDs of rules.
    #[must_use]
    pub fn list(fields: &[Self]) -> String {
        let is_shown = |field: &&Self| fields.len() == 1 || field.is_for_people();
        let mut texts: Vec<String> = fields.iter().filter(is_shown).map(ToString::to_string).collect();
        texts.dedup();
        texts.join(", ")
    }
}

/// Returns what a restore or an undo changes in an object, in the words of the forms.
#[must_use]
pub fn describe_edits(edited: &EditedObject) -> String {
    format!("change {}: {}", edited.name, describe_fields(&edited.object, &edited.edits))
}

/// Returns changed fields of an object in the words of the forms, as a part of a sentence.
#[must_use]
pub fn describe_fields(object: &Object, edits: &[Edit]) -> String {
    ChangedField::list(&ChangedField::all(object, edits))
}

/// Returns the name of a setting in the forms.
#[must_use]
pub fn field_label(kind: Kind, field: &str) -> String {
    label(Some(kind), field)
}

/// Returns the name of a field of an object. What is not a setting already has such a name.
fn label(kind: Option<Kind>, field: &str) -> String {
    let Some(kind) = kind else {
        // The fields of a record set begin with its type.
        return match field.split_once('.') {
            Some((record, "values")) => format!("{record} records"),
            Some((record, "ttl")) => format!("TTL of the {record} records"),
            Some((record, other)) => format!("{other} of the {record} records"),
            None => field.to_owned(),
        };
    };
    if let Some((_, label)) = LABELS.iter().find(|(path, _)| *path == field) {
        return (*label).to_owned();
    }
    let below = |setting: &'static Setting| {
        let rest = field.strip_prefix(&setting.path)?;
        (rest.is_empty() || rest.starts_with('.')).then_some((setting, rest))
    };
    // The rest is a key of a map, and the fields below it.
    if let Some((setting, rest)) =
        Setting::all(kind).iter().filter_map(below).min_by_key(|(_, rest)| rest.len())
    {
        let label =
            LABELS.iter().find(|(path, _)| *path == setting.path).map_or(&*setting.label, |(_, label)| label);
        return match (setting.path.as_str(), rest.trim_start_matches('.')) {
            (_, "") => label.to_owned(),
            ("ports" | "privatePorts", below) => match below.split_once('.') {
                Some((port, "allow")) => format!("allowed networks of the port {port}"),
                Some((port, "deny")) => format!("denied networks of the port {port}"),
                Some((port, other)) => format!("{other} of the port {port}"),
                None => format!("{} {below}", label.trim_end_matches('s')),
            },
            ("bans", below) => ban_label("ban", below),
            ("banExemptions", below) => ban_label("ban exemption", below),
            (_, below) => format!("{label} {below}"),
        };
    }
    let of_part = |(prefix, part): &(&str, Kind)| {
        let rest = field.strip_prefix(prefix).filter(|rest| rest.starts_with('.'))?;
        let named =
            |setting: &'static Setting| Some((setting, rest.strip_suffix(&setting.path)?.strip_suffix('.')?));
        let (setting, name) =
            Setting::all(*part).iter().filter_map(named).min_by_key(|(_, name)| name.len())?;
        Some(
            format!("{} of the {} {}", setting.label, part.as_str(), name.trim_start_matches('.'))
                .trim_end()
                .to_owned(),
        )
    };
    PARTS.iter().find_map(of_part).unwrap_or_else(|| field.to_owned())
}

/// Returns the name of a ban or an exemption, or of one of its fields. `path` begins with the network.
fn ban_label(noun: &str, path: &str) -> String {
    match path.rsplit_once('.') {
        Some((network, "until")) => format!("end of the {noun} of {network}"),
        Some((network, "reason")) => format!("reason for the {noun} of {network}"),
        _ => format!("{noun} of {path}"),
    }
}

/// Returns an object, which is stored as JSON, as its fields with their values.
fn readable(value: &str) -> String {
    let Ok(Value::Object(fields)) = serde_json::from_str(value) else { return value.to_owned() };
    let field = |(name, value): (&String, &Value)| match value {
        Value::String(text) => format!("{name} {text}"),
        other => format!("{name} {other}"),
    };
    fields.iter().map(field).collect::<Vec<_>>().join(", ")
}

impl ChangedField {
    /// Returns the new position, if the field is a switch.
    fn switched_on(&self) -> Option<bool> {
        match (self.before.as_deref()?, self.after.as_deref()?) {
            ("false", "true") | ("no", "yes") => Some(true),
            ("true", "false") | ("yes", "no") => Some(false),
            _ => None,
        }
    }

    /// Returns whether it is a whole ban or exemption, whose name ends with the length of a prefix.
    fn is_ban(&self) -> bool {
        ["bans.", "banExemptions."].iter().any(|list| self.field.starts_with(list))
            && self.field.ends_with(|last: char| last.is_ascii_digit())
    }

    fn write_entry(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let label = &self.label;
        let (verb, preposition) = match (&self.before, &self.after) {
            (Some(_), Some(_)) => ("replaced", "in"),
            (None, _) => ("added", "to"),
            (_, None) => ("removed", "from"),
        };
        let entry = readable(self.after.as_deref().or(self.before.as_deref()).unwrap_or_default());
        match label
            .strip_suffix('s')
            .filter(|_| !label.ends_with("ses") && !label.ends_with("ss") && !label.contains(" of "))
        {
            Some(singular) => write!(f, "{verb} the {singular} '{entry}'"),
            None => write!(f, "{verb} '{entry}' {preposition} the {label}"),
        }
    }
}

impl fmt::Display for ChangedField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let label = &self.label;
        match (self.switched_on(), self.before.as_deref(), self.after.as_deref()) {
            _ if self.is_entry => self.write_entry(f),
            (_, _, Some(count)) if self.field == Edit::OMITTED => write!(f, "and {count} more edits"),
            (Some(is_on), ..) if self.field == "enabled" => {
                f.write_str(if is_on { "enabled" } else { "disabled" })
            }
            (Some(is_on), ..) => write!(f, "{label} turned {}", if is_on { "on" } else { "off" }),
            (_, None, None) => write!(f, "replaced the {label}"),
            // Of a client that was too long for its decision, only the beginning is known.
            (_, None, Some(client)) if self.field == "access.oidc" => match readable(client) {
                fields if fields == client => write!(f, "added the {label}"),
                fields => write!(f, "added the {label} ({fields})"),
            },
            (_, Some(_), None) if self.field == "access.oidc" => write!(f, "removed the {label}"),
            (_, None, Some(STORED | "{}")) => write!(f, "added the {label}"),
            (_, None, Some(after)) if self.is_ban() => write!(f, "added the {label} ({})", readable(after)),
            (_, None, Some(after)) => write!(f, "{label} set to {}", readable(after)),
            (_, Some(STORED | "{}"), None) => write!(f, "removed the {label}"),
            (_, Some(before), None) => write!(f, "removed the {label} ({})", readable(before)),
            (_, Some(before), Some(after)) => write!(f, "{label} {} → {}", readable(before), readable(after)),
        }
    }
}

#[test]
fn edits_have_the_words_of_the_forms() {
    use pangolin_core::{ResourceId, TargetId, UserId};
    let resource = Object::Resource(ResourceId(1));
    let target = Object::Target(TargetId(1));
    for (object, field, before, after, expected) in [
        (&target, "port", "9999", "8096", "port 9999 → 8096"),
        (&target, "ip", "nas", "10.0.0.2", "address nas → 10.0.0.2"),
        (&target, "enabled", "true", "false", "disabled"),
        (&target, "hostHeader", "", "a.test", "Host header set to a.test"),
        (&target, "hostHeader", "a.test", "", "removed the Host header (a.test)"),
        (&resource, "access.rules.[]", "", "20 deny path /admin", "added the rule '20 deny path /admin'"),
        (&resource, "access.rules.[]", "10 allow", "", "removed the rule '10 allow'"),
        (&resource, "access.pin", "", "stored", "added the PIN"),
        (&resource, "access.pin", "", "", "replaced the PIN"),
        (&resource, "access.public", "false", "true", "public access turned on"),
        (&resource, "access.oidc", "", r#"{"clientId":"lab-…"#, "added the OpenID Connect client"),
        (&resource, "access.oidc", r#"{"clientId":"lab-…"#, "", "removed the OpenID Connect client"),
        (&resource, "access.oidc.secret", "", "", "replaced the client secret"),
        (&resource, "access.oidc.redirects.[]", "", "app:/a", "added 'app:/a' to the redirect addresses"),
        (&resource, "name", "shop", "no", "name shop → no"),
        (
            &resource,
            "requestHeaders.[]",
            "",
            r#"{"name":"x-a","value":"stored"}"#,
            "added the request header 'name x-a, value stored'",
        ),
        (
            &Object::RecordSet("a.test".parse().expect("a name")),
            "A.values.[]",
            "",
            "192.0.2.1",
            "added the A record '192.0.2.1'",
        ),
        (
            &resource,
            "ports.2222/tcp.deny.[]",
            "",
            "192.0.2.0/24",
            "added '192.0.2.0/24' to the denied networks of the port 2222/tcp",
        ),
        (&resource, "ports.2222/tcp", "", "{}", "added the port 2222/tcp"),
        (&Object::Cluster, "bans.192.0.2.0/24", "", "{}", "added the ban of 192.0.2.0/24"),
        (&Object::Cluster, "bans.::/0", "", r#"{"reason":"spam"}"#, "added the ban of ::/0 (reason spam)"),
        (&Object::Cluster, "bans.192.0.2.0/24.until", "1", "2", "end of the ban of 192.0.2.0/24 1 → 2"),
        (
            &Object::Cluster,
            "banExemptions.192.0.2.0/24",
            "{}",
            "",
            "removed the ban exemption of 192.0.2.0/24",
        ),
        (&resource, "niceId", "a", "b", "short name a → b"),
        (&Object::Cluster, "mail.port", "25", "587", "port of the mail server 25 → 587"),
        (&Object::Cluster, "providers.id.name", "a", "b", "name of the identity provider id a → b"),
        (&Object::User(UserId(1)), "second factor", "yes", "no", "second factor turned off"),
    ] {
        let edit = Edit { field: field.to_owned(), before: before.to_owned(), after: after.to_owned() };
        assert_eq!(ChangedField::list(&ChangedField::all(object, &[edit])), expected);
    }
}

#[test]
fn entries_replace_the_edit_of_their_list() {
    let edit = |field: &str, before: &str, after: &str| Edit {
        field: field.to_owned(),
        before: before.to_owned(),
        after: after.to_owned(),
    };
    let edits = [
        edit("middlewares", "a, b", "a, c"),
        edit("middlewares.[]", "a", ""),
        edit("middlewares.[]", "b", ""),
        edit("middlewares.[]", "", "a"),
    ];
    let fields = ChangedField::all(&Object::Resource(pangolin_core::ResourceId(1)), &edits);
    assert_eq!(ChangedField::list(&fields), "replaced the middleware 'a', removed the middleware 'b'");
}
