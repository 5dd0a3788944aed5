//! Writes the change of a form as a complete file for `pangolinctl apply`, for [`super::ChangeForm::file`].
//!
//! A form names its [`Object`], and edits the entry of this object, which has the format of `docs/configuration-files.md`:
//!
//! ```text
//! .file(move |ctx, body| {
//!     let site = Object::site(&org, &name);
//!     async move { site.change(&ctx, |entry| file::merge(entry, &body)).await }
//! })
//! ```
//!
//! `apply` resets missing fields, and deletes the missing objects of a manifest. So the entry has all current settings, and the
//! file also contains the other objects of the same manifest. An object without a manifest gets one of its own.
//!
//! Entries refer to other objects by name, not by ID. New secrets must be `{"env": "NAME"}`; the others are already `stored`.

use std::{collections::BTreeSet, fmt::Display};

use pangolin_core::{Slug, edit::manifest::Manifest, model::Kind};
use pangolin_wire::{
    Code, Failure, ObjectExport,
    endpoints::{GetObjectExport, ObjectExportQuery},
    yaml,
};
use serde_json::{Value, json};

use crate::{api::failure, context::PageContext};

/// A domain, record set, site or resource. It does not have to exist.
#[derive(Clone)]
pub(crate) struct Object {
    org: Slug,
    kind: Kind,
    name: String,
    /// The domain and the type of a record set.
    record: Option<(String, String)>,
    /// The short name after the change, if it is another one.
    new_name: Option<String>,
}

impl Object {
    fn new(org: &Slug, kind: Kind, name: impl Display) -> Self {
        Self { org: org.clone(), kind, name: name.to_string(), record: None, new_name: None }
    }

    /// A resource, by its short name.
    pub(crate) fn resource(org: &Slug, name: impl Display) -> Self {
        Self::new(org, Kind::Resource, name)
    }

    /// A site, by its short name.
    pub(crate) fn site(org: &Slug, name: impl Display) -> Self {
        Self::new(org, Kind::Site, name)
    }

    pub(crate) fn domain(org: &Slug, name: impl Display) -> Self {
        Self::new(org, Kind::Domain, name)
    }

    /// The records with a full name, without a dot at its end, and a type such as `MX`. The entry has `values` and `ttl`.
    pub(crate) fn records(org: &Slug, domain: impl Display, name: impl Display, kind: impl Display) -> Self {
        Self { record: Some((domain.to_string(), kind.to_string())), ..Self::new(org, Kind::RecordSet, name) }
    }

    /// Lets the file change the short name of a site or a resource.
    pub(crate) fn renamed_to(self, name: &str) -> Self {
        Self { new_name: (name != self.name).then(|| name.to_owned()), ..self }
    }

    /// Returns the file that creates the object with this entry.
    pub(crate) async fn create(&self, ctx: &PageContext, entry: Value) -> Result<String, Failure> {
        let mut exists = false;
        let file = self.change(ctx, |known| exists = !std::mem::replace(known, entry).is_null()).await?;
        let refusal =
            || failure(Code::Conflict, format!("the {} {} already exists", self.kind.as_str(), self.name));
        if exists { Err(refusal()) } else { Ok(file) }
    }

    /// Returns the file that deletes the object. Only an object of a manifest has one.
    pub(crate) async fn remove(&self, ctx: &PageContext) -> Result<String, Failure> {
        self.change(ctx, |entry| *entry = Value::Null).await
    }

    /// Returns the file with the edited entry. Null is an object that does not exist, before and after the edit.
    pub(crate) async fn change(
        &self,
        ctx: &PageContext,
        edit: impl FnOnce(&mut Value) + Send,
    ) -> Result<String, Failure> {
        let name = match &self.record {
            Some((_, kind)) => format!("{} {kind}", self.name),
            None => self.name.clone(),
        };
        let query = ObjectExportQuery { kind: self.kind.as_str().to_owned(), name };
        let ObjectExport { document, managed } =
            ctx.get_with(GetObjectExport(self.org.clone()), query).await?;
        self.write(document.0.into(), managed, edit).map_err(|reason| failure(Code::Invalid, reason))
    }

    fn write(
        &self,
        mut document: Value,
        is_managed: bool,
        edit: impl FnOnce(&mut Value),
    ) -> Result<String, String> {
        let kind = self.kind.as_str();
        let mut entry = self.take(&mut document);
        let needs_adopt = !is_managed && !entry.is_null();
        edit(&mut entry);
        if !entry.is_null() {
            self.insert(&mut document, entry);
        } else if !is_managed {
            return Err(format!("a file can't remove this {kind}, because it belongs to no manifest"));
        }
        hide_header_values(&mut document);
        let Manifest { name, sources, .. } = Manifest::read(&document).map_err(|error| error.to_string())?;
        let mut notes = vec![match is_managed {
            true => {
                format!("This is the whole manifest {name}, because apply deletes the objects that it lacks.")
            }
            false => format!("The {kind} then belongs to the new manifest {name}."),
        }];
        if !sources.is_empty() {
            notes.push("Set the environment variables that are named after env.".to_owned());
        }
        notes.push(format!("pangolinctl apply -f {name}.yaml{}", if needs_adopt { " --adopt" } else { "" }));
        Ok(format!(
            "# {}\n{}",
            notes.join("\n# "),
            yaml::write(&document).map_err(|error| error.to_string())?
        ))
    }

    fn section(&self) -> String {
        format!("{}s", self.kind.as_str())
    }

    /// Removes the entry from a document, and returns it.
    fn take(&self, document: &mut Value) -> Value {
        let Some((_, kind)) = &self.record else {
            let entries = document.get_mut(self.section()).and_then(Value::as_object_mut);
            return entries.and_then(|entries| entries.remove(&self.name)).unwrap_or_default();
        };
        for (domain, entry) in
            document.get_mut("domains").and_then(Value::as_object_mut).into_iter().flatten()
        {
            let Some(records) = entry.get_mut("records").and_then(Value::as_array_mut) else { continue };
            let name = relative_name(&self.name, domain);
            if let Some(position) = records.iter().position(|set| set["name"] == name && set["type"] == *kind)
            {
                return records.remove(position);
            }
        }
        Value::Null
    }

    fn insert(&self, document: &mut Value, mut entry: Value) {
        let Some((domain, kind)) = &self.record else {
            if self.new_name.is_some() {
                entry["renamed_from"] = self.name.as_str().into();
            }
            document[self.section()][self.new_name.as_ref().unwrap_or(&self.name)] = entry;
            return;
        };
        merge(&mut entry, &json!({ "name": relative_name(&self.name, domain), "type": kind }));
        let domain = &mut document["domains"][domain];
        if domain.is_null() {
            domain["managed"] = false.into();
        }
        push(&mut domain["records"], entry);
    }
}

/// Returns the name of a record as `export` writes it.
fn relative_name(name: &str, domain: &str) -> String {
    match name.strip_suffix(domain).and_then(|front| front.strip_suffix('.')) {
        _ if name == domain => "@".to_owned(),
        Some(front) if !front.ends_with(domain) => front.to_owned(),
        _ => format!("{name}."),
    }
}

/// Sets fields of an entry from the body of a request. Names become `snake_case`, and null removes a field. Objects are merged,
/// and lists are replaced. Keys of maps must not have capital letters.
pub(crate) fn merge(entry: &mut Value, changes: &Value) {
    match changes {
        Value::Object(changes) => {
            let mut fields =
                if let Value::Object(fields) = entry.take() { fields } else { serde_json::Map::new() };
            for (name, change) in changes {
                let letters = name
                    .chars()
                    .flat_map(|c| [c.is_ascii_uppercase().then_some('_'), Some(c.to_ascii_lowercase())]);
                let name: String = letters.flatten().collect();
                match change {
                    Value::Null => drop(fields.remove(&name)),
                    _ => merge(fields.entry(name).or_insert(Value::Null), change),
                }
            }
            *entry = fields.into();
        }
        Value::Array(items) => *entry = items.iter().map(renamed).collect(),
        value => *entry = value.clone(),
    }
}

/// Returns the body of a request with the names of files, and without its nulls.
pub(crate) fn renamed(body: &Value) -> Value {
    let mut entry = Value::Null;
    merge(&mut entry, body);
    entry
}

/// Adds an item to a list of an entry, which can be missing.
pub(crate) fn push(list: &mut Value, item: Value) {
    match list {
        Value::Array(items) => items.push(item),
        _ => *list = json!([item]),
    }
}

/// Returns the name of the environment variable for the value of a header field, and adds it to `used`.
pub(crate) fn header_variable(resource: &str, field: &str, used: &mut BTreeSet<String>) -> String {
    let words = format!("header {resource} {field}");
    let mut variable = words.to_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    while !used.insert(variable.clone()) {
        variable.push('_');
    }
    variable
}

/// Replaces the values of request headers with variables, because they often are credentials for the target.
fn hide_header_values(document: &mut Value) {
    let mut used = BTreeSet::new();
    for (resource, entry) in
        document.get_mut("resources").and_then(Value::as_object_mut).into_iter().flatten()
    {
        let fields = entry.get_mut("request_headers").and_then(Value::as_array_mut).into_iter().flatten();
        for field in fields.filter(|field| field["value"] != "") {
            let variable = header_variable(resource, field["name"].as_str().unwrap_or_default(), &mut used);
            field["value"] = json!({ "env": variable });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_contain_the_change_and_everything_else() {
        let lab: Slug = "lab".parse().expect("a name");
        let with_head = |mut document: Value| {
            merge(&mut document, &json!({ "version": 1, "manifest": "m1", "org": "lab" }));
            document
        };
        let wiki = |value: Value| json!({ "host": "a.test", "request_headers": [{ "name": "x-key", "value": value }] });
        let mail = |ttl: u32| json!({ "name": "@", "type": "MX", "values": ["1 mx"], "ttl": ttl });
        let site = Object::site(&lab, "a");
        let records = Object::records(&lab, "a.test", "a.test", "MX");
        for (object, is_managed, before, change, expected) in [
            (
                &site,
                true,
                json!({ "sites": { "a": { "name": "A", "region": "eu" } }, "resources": { "w": wiki("k".into()) } }),
                json!({ "region": null, "renamedFrom": "b" }),
                Some((
                    json!({
                        "sites": { "a": { "name": "A", "renamed_from": "b" } },
                        "resources": { "w": wiki(json!({ "env": "HEADER_W_X_KEY" })) },
                    }),
                    false,
                )),
            ),
            (
                &site,
                false,
                json!({ "sites": { "a": {} } }),
                json!({}),
                Some((json!({ "sites": { "a": {} } }), true)),
            ),
            (
                &site,
                true,
                json!({ "sites": { "a": {}, "b": {} } }),
                Value::Null,
                Some((json!({ "sites": { "b": {} } }), false)),
            ),
            (&site, false, json!({ "sites": { "a": {} } }), Value::Null, None),
            (
                &records,
                false,
                json!({}),
                mail(60),
                Some((
                    json!({ "domains": { "a.test": { "managed": false, "records": [mail(60)] } } }),
                    false,
                )),
            ),
            (
                &records,
                true,
                json!({ "domains": { "a.test": { "records": [mail(60)] } } }),
                json!({ "ttl": 5 }),
                Some((json!({ "domains": { "a.test": { "records": [mail(5)] } } }), false)),
            ),
        ] {
            let file = object.write(with_head(before), is_managed, |entry| merge(entry, &change)).ok();
            let found = file
                .map(|text| (yaml::read::<Value>(&text).expect("YAML").remove(0), text.contains("--adopt")));
            assert_eq!(found, expected.map(|(document, adopts)| (with_head(document), adopts)), "{change}");
        }
    }
}
