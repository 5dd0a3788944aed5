//! Combines the files of a manifest into one document, and inserts its secrets.

use std::{
    collections::BTreeMap,
    fmt,
    io::{self, Read as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use pangolin_core::{
    Slug, decode_text,
    edit::manifest::{ErrorKind, Manifest, Source, join},
    values::sort,
};
use pangolin_wire::{MANIFEST_MAX, yaml};
use serde_json::{Map, Value, json};
use serde_saphyr::Location;

use super::node::Node;
use crate::{escape, failure::Failure, secret};

/// Most levels of folders. This also ends loops of symbolic links.
const DEPTH_MAX: usize = 8;
/// The fields that each file must have, with the same values.
const HEADER: [&str; 3] = ["version", "manifest", "org"];

/// The place of a field or an item.
#[derive(Clone)]
struct Position {
    file: Arc<Path>,
    location: Location,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", label(&self.file), self.location.line(), self.location.column())
    }
}

fn label(file: &Path) -> String {
    if file.as_os_str() == "-" { "standard input".to_owned() } else { file.display().to_string() }
}

fn invalid(place: impl fmt::Display, reason: impl fmt::Display) -> Failure {
    Failure::usage(escape::line(&format!("{place}: {reason}")))
}

/// The content of all files.
#[derive(Default)]
pub(super) struct Files {
    pub(super) document: Value,
    /// Positions by the paths that errors contain.
    positions: BTreeMap<String, Position>,
    bytes: usize,
}

impl Files {
    /// Reads files, and the YAML and JSON files in folders. `-` is standard input.
    pub(super) fn read(paths: &[PathBuf]) -> Result<Self, Failure> {
        let mut files = Self::default();
        for path in paths {
            let found = find(path, 0)?;
            if found.is_empty() {
                return Err(invalid(path.display(), "this folder has no .yaml, .yml or .json files"));
            }
            for file in found {
                let mut bytes = Vec::new();
                let limit = MANIFEST_MAX as u64 + 1;
                let read = match file.as_os_str() == "-" {
                    true => io::stdin().lock().take(limit).read_to_end(&mut bytes),
                    false => {
                        std::fs::File::open(&file).and_then(|file| file.take(limit).read_to_end(&mut bytes))
                    }
                };
                read.map_err(|error| invalid(format!("can't read {}", label(&file)), error))?;
                files.add(&file, &bytes)?;
            }
        }
        Ok(files)
    }

    fn add(&mut self, file: &Path, bytes: &[u8]) -> Result<(), Failure> {
        self.bytes += bytes.len();
        if self.bytes > MANIFEST_MAX {
            let reason = format!("the manifest is too large: the limit is {} MiB", MANIFEST_MAX >> 20);
            return Err(invalid(label(file), reason));
        }
        let text = decode_text(bytes).map_err(|error| invalid(label(file), error))?;
        let documents = yaml::read::<Node>(&text).map_err(|error| invalid(label(file), error))?;
        // A template that has rendered nothing must not delete objects.
        if documents.is_empty() {
            return Err(invalid(label(file), "it is empty, so nothing was changed"));
        }
        documents.into_iter().try_for_each(|document| self.merge(&file.into(), document))
    }

    fn merge(&mut self, file: &Arc<Path>, node: Node) -> Result<(), Failure> {
        let mut positions = BTreeMap::new();
        let fields = match to_value(node, "", file, &mut positions) {
            Value::Object(fields) if HEADER.iter().all(|name| fields.contains_key(*name)) => fields,
            _ => {
                return Err(invalid(
                    label(file),
                    "each file needs the fields `version: 1`, `manifest` and `org`",
                ));
            }
        };
        let conflict = |path: &str, reason: &str| match (positions.get(path), self.positions.get(path)) {
            (Some(second), Some(first)) => invalid(second, format!("{path} {reason} {first}")),
            _ => invalid(label(file), format!("{path} {reason} another file")),
        };
        for (name, value) in fields {
            match (&mut self.document[&name], value) {
                (known @ Value::Null, value) => *known = value,
                (Value::Object(_), Value::Null) => {}
                (Value::Object(known), Value::Object(entries)) => {
                    if let Some(entry) = entries.keys().find(|entry| known.contains_key(*entry)) {
                        return Err(conflict(&join(&name, entry), "is already defined at"));
                    }
                    known.extend(entries);
                }
                (known, value) if *known == value => {}
                _ => return Err(conflict(&name, "must be the same as at")),
            }
        }
        self.positions.extend(positions);
        Ok(())
    }

    /// Checks the structure of the document, and inserts its secrets. Returns its organisation and its name.
    pub(super) fn complete(
        &mut self,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<(Slug, Slug), Failure> {
        let Manifest { org, name, sources, .. } = self.check()?;
        self.insert_secrets(sources, variable)?;
        Ok((org, name))
    }

    /// Checks the structure of the document.
    pub(super) fn check(&self) -> Result<Manifest, Failure> {
        Manifest::read(&self.document).map_err(|error| {
            let first = match &error.kind {
                ErrorKind::Duplicate(first) => {
                    self.position(first).map(|at| format!(" (the first is at {at})"))
                }
                _ => None,
            };
            self.error_at(&error.path, format!("{error}{}", first.unwrap_or_default()))
        })
    }

    /// Reads the secrets from their sources, and inserts them into the document.
    pub(super) fn insert_secrets(
        &mut self,
        sources: Vec<(String, Source)>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<(), Failure> {
        let mut secrets = BTreeMap::new();
        let mut missing = Vec::new();
        for (path, source) in sources {
            let secret = match source {
                Source::Env(name) => variable(&name)
                    .filter(|value| !value.is_empty())
                    .ok_or_else(|| format!("the environment variable {name} is not set, or empty")),
                Source::File(file) => {
                    let folder = self.position(&path).and_then(|at| at.file.parent());
                    let folder =
                        folder.filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
                    secret::read_file(&folder.join(file)).map_err(|failure| failure.message().to_owned())
                }
            };
            match secret {
                Ok(secret) => drop(secrets.insert(path, secret)),
                Err(reason) => {
                    missing.push(self.error_at(&path, format!("{path}: {reason}")).message().to_owned())
                }
            }
        }
        if !missing.is_empty() {
            return Err(Failure::usage(missing.join("\n")));
        }
        if !secrets.is_empty() {
            insert(&mut self.document, "", &secrets);
        }
        Ok(())
    }

    /// Adds the position to an error of the API about a field.
    pub(super) fn locate_failure(&self, failure: Failure) -> Failure {
        let Some(position) = failure.field().and_then(|field| self.position(field)) else { return failure };
        let failure = if failure.is("invalid") { failure.into_usage() } else { failure };
        failure.map_message(|message| escape::line(&format!("{position}: {message}")))
    }

    fn error_at(&self, path: &str, text: String) -> Failure {
        invalid(self.position(path).map_or_else(|| "invalid manifest".to_owned(), ToString::to_string), text)
    }

    /// Returns the position of a field, or of the nearest one that contains it.
    fn position(&self, path: &str) -> Option<&Position> {
        let outer = path.rmatch_indices(['.', '[']).map(|(end, _)| &path[..end]);
        std::iter::once(path).chain(outer).find_map(|path| self.positions.get(path))
    }
}

/// Returns a file, or the manifests in a folder and below it, sorted by name. Hidden ones are skipped.
fn find(path: &Path, depth: usize) -> Result<Vec<PathBuf>, Failure> {
    if path.as_os_str() == "-" || !path.is_dir() {
        let extension = path.extension().map(|extension| extension.to_ascii_lowercase());
        let is_manifest =
            extension.is_some_and(|own| ["yaml", "yml", "json"].iter().any(|known| own == *known));
        return Ok(Vec::from_iter((depth == 0 || is_manifest).then(|| path.to_owned())));
    }
    if depth > DEPTH_MAX {
        return Err(invalid(path.display(), format!("too many levels of folders: the limit is {DEPTH_MAX}")));
    }
    let entries = std::fs::read_dir(path).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let mut entries = entries.map_err(|error| invalid(format!("can't read {}", path.display()), error))?;
    entries.retain(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
    sort::by_key(&mut entries, std::fs::DirEntry::file_name);
    let found = entries.iter().map(|entry| find(&entry.path(), depth + 1));
    Ok(found.collect::<Result<Vec<_>, _>>()?.concat())
}

fn to_value(node: Node, path: &str, file: &Arc<Path>, positions: &mut BTreeMap<String, Position>) -> Value {
    let mut part = |node, path: String, location| {
        let value = to_value(node, &path, file, positions);
        positions.insert(path, Position { file: file.clone(), location });
        value
    };
    match node {
        Node::Scalar(value) => value,
        Node::List(items) => {
            let items = items.into_iter().enumerate();
            items
                .map(|(position, item)| part(item.value, format!("{path}[{position}]"), item.referenced))
                .collect()
        }
        Node::Fields(fields) => {
            let fields = fields.into_iter().map(|(name, node)| {
                let value = part(node, join(path, &name.value), name.referenced);
                (name.value, value)
            });
            fields.collect::<Map<_, _>>().into()
        }
    }
}

/// Replaces the sources at some paths with their values.
fn insert(value: &mut Value, path: &str, secrets: &BTreeMap<String, String>) {
    match (secrets.get(path), value) {
        (Some(secret), value) => *value = json!({ "value": secret }),
        (None, Value::Array(items)) => {
            for (position, item) in items.iter_mut().enumerate() {
                insert(item, &format!("{path}[{position}]"), secrets);
            }
        }
        (None, Value::Object(fields)) => {
            fields.iter_mut().for_each(|(name, field)| insert(field, &join(path, name), secrets))
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "version: 1\nmanifest: m1\norg: acme\n";

    fn read(contents: &[&[u8]]) -> Result<Value, String> {
        let mut files = Files::default();
        let added = contents
            .iter()
            .zip(["a.yaml", "b.yaml"])
            .try_for_each(|(bytes, name)| files.add(Path::new(name), bytes));
        let completed =
            added.and_then(|()| files.complete(|name| (name == "PIN").then(|| "012345".to_owned())));
        completed.map(|_| files.document).map_err(|failure| failure.message().to_owned())
    }

    #[test]
    fn files_are_read_as_editors_save_them() {
        let text = format!("{HEAD}sites:\n  a: &site {{region: no, name: Büro}}\n  b:\n    <<: *site\n");
        let site = json!({ "region": "no", "name": "Büro" });
        let expected =
            json!({ "version": 1, "manifest": "m1", "org": "acme", "sites": { "a": site, "b": site } });
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let json = format!("{expected:#}").replace("  ", "\t");
        let two = format!("---\n{text}---\n{HEAD}sites:\n");
        for bytes in [text.as_bytes(), windows.as_bytes(), &utf16, json.as_bytes(), two.as_bytes()] {
            assert_eq!(read(&[bytes]).as_ref(), Ok(&expected));
        }
    }

    #[test]
    fn errors_have_a_file_a_line_and_a_column() {
        let wiki = |rest: &str| format!("{HEAD}resources:\n  wiki:\n    host: wiki.example.com\n{rest}");
        let target = "    - {site: a, url: \"http://db\"}\n";
        let cases: &[(&[String], &[&str])] = &[
            (
                &[wiki("    targets:\n    - site: a\n      healthcheck: /\n")],
                &["a.yaml:9:7: resources.wiki.targets[0].healthcheck: ", "did you mean health_check?"],
            ),
            (
                &[wiki(&format!("    targets:\n{target}{target}"))],
                &["a.yaml:9:7: ", "the first is at a.yaml:8:7"],
            ),
            (&[wiki("    access: {pin: 012345}\n")], &["a.yaml:7:14: ", "{env: NAME}"]),
            (&[wiki("    access: {pin: {env: OTHER}}\n")], &["a.yaml:7:14: ", "OTHER is not set"]),
            (&[wiki("    access: {pin: {env: A}, password: {env: B}}\n")], &["A is not set", "B is not set"]),
            (&[wiki("    access: {pin: {file: missing}}\n")], &["a.yaml:7:14: ", "can't read ./missing"]),
            (&[wiki("    host: other.example.com\n")], &["a.yaml: ", "duplicate", "line 7"]),
            (&[wiki("\taccess: public\n")], &["a.yaml: line 7 is indented with a tab"]),
            (&[wiki(""), wiki("")], &["b.yaml:5:3: resources.wiki is already defined at a.yaml:5:3"]),
            (
                &[wiki(""), HEAD.replace("m1", "m2")],
                &["b.yaml:2:1: manifest must be the same as at a.yaml:2:1"],
            ),
            (&[wiki(""), "sites: {}".to_owned()], &["b.yaml: each file needs"]),
            (&[wiki(""), "# nothing\n".to_owned()], &["b.yaml: it is empty"]),
            (&[" ".repeat(MANIFEST_MAX + 1)], &["the limit is 8 MiB"]),
        ];
        for (texts, parts) in cases {
            let error = read(&texts.iter().map(String::as_bytes).collect::<Vec<_>>()).expect_err("an error");
            assert!(parts.iter().all(|part| error.contains(part)) && !error.contains("012345"), "{error}");
        }
    }

    #[test]
    fn secrets_are_inserted() {
        let text =
            format!("{HEAD}resources: {{wiki: {{host: a.example.com, access: {{pin: {{env: PIN}}}}}}}}");
        let document = read(&[text.as_bytes()]).expect("valid");
        assert_eq!(document["resources"]["wiki"]["access"]["pin"], json!({ "value": "012345" }));
    }

    #[test]
    fn exported_texts_are_read_again() {
        let long = "long  text ".repeat(30);
        let texts = [
            "no",
            "null",
            "~",
            "012",
            "1e3",
            "0x1f",
            "@",
            "*.a",
            "a: b #c",
            "\"v=spf1\" \"\\\"",
            " a",
            "",
            "a\nb",
            &long,
        ];
        for text in texts {
            let document = json!({ "version": 1, "manifest": "m1", "org": "1", "sites": { "0x1": { "name": text, "local": [] }, "null": {} } });
            let written = yaml::write(&document).expect("YAML");
            assert!(written.contains("version: 1\nmanifest: m1\n"), "{written}");
            assert_eq!(read(&[written.as_bytes()]), Ok(document), "{written}");
        }
    }
}
