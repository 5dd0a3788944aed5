//! Reads a document without the state: checks its structure, and expands its short forms.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    sync::Arc,
};

use serde_json::{Map, Value, json};

use super::{
    OfSite, Result, VERSION, duplicate,
    fields::{derived_from, file_name, unknown},
    invalid, join,
    plan::Names,
    short::split_url,
};
use crate::{
    model::{
        Form, Kind, PortSpec, STORED, Shape, access::ACCESS_RULES_MAX, record::RecordKind, rules::has_number,
    },
    values::{
        CollectMap, DnsName, HostName, Slug, UserId, cut, duration,
        typed::{host_name, short_name},
    },
};

/// Maximum number of roles, domains, record sets, sites, resources and targets in a manifest.
pub const OBJECTS_MAX: usize = 20_000;

/// Most entries of one setting that are copied. Each setting has a lower limit, which the plan checks.
const ENTRIES_MAX: usize = 5000;

/// Most people of one role.
const ROLE_PEOPLE_MAX: usize = 20_000;
/// Most people of all roles together. A person counts once for each role.
const PEOPLE_MAX: usize = 100_000;

/// A document with a valid structure. It contains secrets, so it can't be printed.
pub struct Manifest {
    /// Its name.
    pub name: Slug,
    /// The organisation of its objects.
    pub org: Slug,
    /// The values that the client must insert before it sends the document, by their paths.
    pub sources: Vec<(String, Source)>,
    /// The rules of the organisation. `None`: they stay as they are, because other manifests can contain them.
    pub(super) org_rules: Option<Vec<String>>,
    /// `None`: the roles stay as they are, also those of this manifest.
    pub(super) roles: Option<Arc<[RoleEntry]>>,
    /// The users whose roles are planned, if this is only a part of a document.
    pub(super) only_people: Option<BTreeSet<UserId>>,
    pub(super) domains: Vec<DomainEntry>,
    pub(super) sites: Vec<NamedEntry>,
    pub(super) resources: Vec<NamedEntry>,
    pub(crate) of_site: Option<OfSite>,
}

/// Where the client finds a secret. It replaces the source with `{"value": SECRET}`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// An environment variable.
    Env(String),
    /// A file.
    File(String),
}

/// An object of a document.
#[derive(Clone)]
pub(super) struct Entry {
    pub(super) path: String,
    /// The settings as in the model, but with names instead of IDs, and with `stored` or `{"value": …}` for secrets.
    pub(super) settings: Map<String, Value>,
}

/// A site or a resource.
#[derive(Clone)]
pub(super) struct NamedEntry {
    pub(super) entry: Entry,
    pub(super) name: Slug,
    pub(super) renamed_from: Option<Slug>,
    pub(super) targets: Vec<Entry>,
}

impl NamedEntry {
    pub(super) fn names(&self) -> Names<'_> {
        let former = self.renamed_from.as_ref().map(Slug::as_str);
        Names { name: self.name.as_str(), former, path: &self.entry.path }
    }
}

pub(super) struct RoleEntry {
    pub(super) entry: Entry,
    pub(super) name: String,
    pub(super) renamed_from: Option<String>,
    /// Email addresses, in lower case.
    pub(super) people: BTreeSet<String>,
}

impl RoleEntry {
    pub(super) fn names(&self) -> Names<'_> {
        Names { name: &self.name, former: self.renamed_from.as_deref(), path: &self.entry.path }
    }
}

pub(super) struct DomainEntry {
    pub(super) entry: Entry,
    pub(super) name: HostName,
    /// If false, only its records belong to the manifest.
    pub(super) is_managed: bool,
    pub(super) records: Vec<(DnsName, RecordKind, Entry)>,
}

impl Manifest {
    /// Returns a manifest without objects.
    #[must_use]
    pub fn empty(org: Slug, name: Slug) -> Self {
        Self {
            name,
            org,
            sources: Vec::new(),
            org_rules: None,
            roles: Some(Vec::new().into()),
            only_people: None,
            domains: Vec::new(),
            sites: Vec::new(),
            resources: Vec::new(),
            of_site: None,
        }
    }

    /// Reads a document. The values of most settings are checked later, by [`plan`](super::plan()).
    ///
    /// # Errors
    /// A field is unknown or missing, has the wrong structure, or contains a secret as plain text.
    pub fn read(document: &Value) -> Result<Self> {
        let top = object(document, "")?;
        if top.get("version").is_none_or(|version| *version != VERSION) {
            return Err(invalid(
                "version",
                format!("missing or unknown version: write `version: {VERSION}`"),
            ));
        }
        only(
            top,
            "",
            &["version", "manifest", "org", "org_rules", "roles", "domains", "sites", "resources"],
        )?;
        let name = required(top, "", "manifest", short_name)?;
        let org = required(top, "", "org", short_name)?;
        check_rules(top, "", "org_rules")?;
        let org_rules = top.get("org_rules").and_then(Value::as_array);
        let org_rules =
            org_rules.map(|rules| rules.iter().filter_map(Value::as_str).map(str::to_owned).collect());
        let mut reader = Reader::default();
        let roles = reader.roles(top)?.map(Arc::from);
        let domains = reader.section(top, "domains", host_name, Reader::domain)?;
        let sites = reader.section(top, "sites", short_name, Reader::site)?;
        let resources = reader.section(top, "resources", short_name, Reader::resource)?;
        let sources = reader.sources;
        Ok(Self {
            name,
            org,
            sources,
            org_rules,
            roles,
            only_people: None,
            domains,
            sites,
            resources,
            of_site: None,
        })
    }
}

type Fields = Map<String, Value>;

/// Returns the fields of a value. In YAML, `name:` without any fields is null.
fn object<'a>(value: &'a Value, path: &str) -> Result<&'a Fields> {
    static EMPTY: std::sync::LazyLock<Fields> = std::sync::LazyLock::new(Map::new);
    match value {
        Value::Object(fields) => Ok(fields),
        Value::Null => Ok(&EMPTY),
        _ => Err(invalid(path, "expected fields in the form `name: value`")),
    }
}

/// Returns the items of a list with their paths.
fn items(value: &Value, path: String) -> Result<impl ExactSizeIterator<Item = (String, &Value)>> {
    let items = value.as_array().ok_or_else(|| invalid(&path, "expected a list, such as [a, b] or []"))?;
    Ok(items.iter().enumerate().map(move |(position, item)| (format!("{path}[{position}]"), item)))
}

fn list<'a>(
    fields: &'a Fields,
    path: &str,
    name: &str,
) -> Result<impl ExactSizeIterator<Item = (String, &'a Value)> + use<'a>> {
    static EMPTY: Value = Value::Array(Vec::new());
    items(fields.get(name).unwrap_or(&EMPTY), join(path, name))
}

fn text<'a>(value: &'a Value, path: &str) -> Result<&'a str> {
    value.as_str().ok_or_else(|| invalid(path, "expected a text: put numbers in quotes"))
}

fn only(fields: &Fields, path: &str, known: &[&str]) -> Result<()> {
    match fields.keys().find(|name| !known.contains(&name.as_str())) {
        Some(name) => Err(invalid(&join(path, name), unknown(name, known.iter().map(ToString::to_string)))),
        None => Ok(()),
    }
}

fn required<'a, T, E: Display>(
    fields: &'a Fields,
    path: &str,
    name: &str,
    parse: impl Fn(&'a str) -> std::result::Result<T, E>,
) -> Result<T> {
    let value = fields.get(name).ok_or_else(|| invalid(path, format!("missing field {name}")))?;
    let path = join(path, name);
    parse(text(value, &path)?).map_err(|error| invalid(&path, error))
}

/// Returns the absolute name of a record. Names are relative to the domain, unless they end with a dot.
fn record_name(name: &str, domain: &HostName) -> std::result::Result<DnsName, String> {
    let parse = |name: &str| name.parse::<DnsName>().map_err(|error| error.to_string());
    match name {
        "@" => Ok(domain.clone().into()),
        _ if name.ends_with('.') => Some(parse(name)?)
            .filter(|name| name.is_within(domain))
            .ok_or_else(|| format!("{:?} is not in the domain {domain}", cut(name, 300))),
        _ if parse(name)?.is_within(domain) => {
            Err(format!("names are relative to {domain}: remove it from {name:?}, or add a dot at the end"))
        }
        _ => parse(&format!("{name}.{domain}")),
    }
}

#[derive(Default)]
struct Reader {
    sources: Vec<(String, Source)>,
    objects: usize,
    people: usize,
    /// The path of each record set.
    records: BTreeMap<(DnsName, RecordKind), String>,
}

impl Reader {
    fn section<N: Ord + Clone, T, E: Display>(
        &mut self,
        top: &Fields,
        section: &str,
        parse: impl Fn(&str) -> std::result::Result<N, E>,
        read: impl Fn(&mut Self, N, &Fields, &str) -> Result<T>,
    ) -> Result<Vec<T>> {
        let mut paths = BTreeMap::new();
        let entry = |(name, value): (&String, &Value)| {
            let path = join(section, &cut(name, 300));
            let name = parse(name).map_err(|error| invalid(&path, error))?;
            if let Some(first) = paths.insert(name.clone(), path.clone()) {
                return Err(duplicate(&path, &first, "name"));
            }
            read(self, name, object(value, &path)?, &path)
        };
        object(top.get(section).unwrap_or(&Value::Null), section)?.iter().map(entry).collect()
    }

    fn roles(&mut self, top: &Fields) -> Result<Option<Vec<RoleEntry>>> {
        let Some(roles) = top.get("roles") else { return Ok(None) };
        let is_fields = |value: &Value| value.is_object() || value.is_null();
        if !is_fields(roles) || !object(roles, "roles")?.values().all(is_fields) {
            return Err(invalid("roles", "write each role in the form `hr: {people: [sam@example.com]}`"));
        }
        self.section(top, "roles", str::parse::<String>, Self::role).map(Some)
    }

    fn role(&mut self, name: String, fields: &Fields, path: &str) -> Result<RoleEntry> {
        let entry = self.entry(Kind::Role, fields, path, &["renamed_from", "people"])?;
        let listed = list(fields, path, "people")?;
        self.people += listed.len();
        if listed.len() > ROLE_PEOPLE_MAX || self.people > PEOPLE_MAX {
            let reason = format!(
                "too many people: the limit is {ROLE_PEOPLE_MAX} for a role, and {PEOPLE_MAX} for all roles of a manifest"
            );
            return Err(invalid(&join(path, "people"), reason));
        }
        let mut people = BTreeSet::new();
        for (path, person) in listed {
            let email = person.as_str().filter(|email| email.contains('@'));
            let email = email.ok_or_else(|| invalid(&path, "expected only the email address of a member"))?;
            people.insert(email.trim().to_lowercase());
        }
        let former = fields.get("renamed_from").map(|former| text(former, &join(path, "renamed_from")));
        Ok(RoleEntry { entry, name, renamed_from: former.transpose()?.map(str::to_owned), people })
    }

    fn domain(&mut self, name: HostName, fields: &Fields, path: &str) -> Result<DomainEntry> {
        let entry = self.entry(Kind::Domain, fields, path, &["managed", "records"])?;
        let is_managed = fields.get("managed").map_or(Some(true), Value::as_bool);
        let is_managed = is_managed.ok_or_else(|| invalid(&join(path, "managed"), "use true or false"))?;
        let mut records = Vec::new();
        for (path, record) in list(fields, path, "records")? {
            let fields = object(record, &path)?;
            let entry = self.entry(Kind::RecordSet, fields, &path, &["name", "type"])?;
            let owner = required(fields, &path, "name", |text| record_name(text, &name))?;
            let kind = required(fields, &path, "type", str::parse::<RecordKind>)?;
            if let Some(first) = self.records.insert((owner.clone(), kind), path.clone()) {
                return Err(duplicate(&path, &first, "name and type"));
            }
            records.push((owner, kind, entry));
        }
        Ok(DomainEntry { entry, name, is_managed, records })
    }

    fn site(&mut self, name: Slug, fields: &Fields, path: &str) -> Result<NamedEntry> {
        let mut entry = self.entry(Kind::Site, fields, path, &["renamed_from", "credentials"])?;
        let path = join(path, "credentials");
        let credentials = object(fields.get("credentials").unwrap_or(&Value::Null), &path)?;
        only(credentials, &path, &["id", "secret"])?;
        if let Some(id) = credentials.get("id") {
            entry.settings.insert("connectorId".to_owned(), self.confidential(id, &join(&path, "id"))?);
        }
        if let Some(secret) = credentials.get("secret") {
            let setting = if secret["hash"].is_string() { "importedSecret" } else { "connectorSecret" };
            entry.settings.insert(setting.to_owned(), self.secret(secret, &join(&path, "secret"))?);
        }
        named(entry, name, fields, Vec::new())
    }

    fn resource(&mut self, name: Slug, fields: &Fields, path: &str) -> Result<NamedEntry> {
        let special = ["renamed_from", "host", "rules", "targets"];
        let mut entry = self.entry(Kind::Resource, fields, path, &special)?;
        if let Some(rules) = fields.get("rules") {
            check_rules(fields, path, "rules")?;
            let access = entry.settings.entry("access").or_insert_with(|| json!({}));
            if !std::mem::replace(&mut access["rules"], rules.clone()).is_null() {
                return Err(duplicate(&join(path, "rules"), &join(path, "access.rules"), "field"));
            }
        }
        let host = required(fields, path, "host", host_name)?;
        entry.settings.insert("fullDomain".to_owned(), host.as_str().into());
        let mut targets = Vec::new();
        let mut paths = BTreeMap::new();
        for (path, target) in list(fields, path, "targets")? {
            let fields = object(target, &path)?;
            let mut target = self.entry(Kind::Target, fields, &path, &["url"])?;
            let (method, address, port) = required(fields, &path, "url", split_url)?;
            required(fields, &path, "site", short_name)?;
            // The plan finds targets that differ only in other fields, unless both exist.
            if let Some(first) = paths.insert(json!(fields).to_string(), path.clone()) {
                return Err(duplicate(&path, &first, "site, url and path"));
            }
            let url = [("method", method), ("ip", address.into()), ("port", port.into())];
            target.settings.extend(url.map(|(name, value)| (name.to_owned(), value)));
            targets.push(target);
        }
        named(entry, name, fields, targets)
    }

    /// Reads the settings of an object. The caller reads the fields in `special`.
    fn entry(&mut self, kind: Kind, fields: &Fields, path: &str, special: &[&str]) -> Result<Entry> {
        self.objects += 1;
        if self.objects > OBJECTS_MAX {
            let reason = format!("too many objects: the limit is {OBJECTS_MAX}, so use several manifests");
            return Err(invalid(path, reason));
        }
        let is_own = |setting: &str| derived_from(kind, setting).is_none();
        let settings = self.fields(kind.shape(), fields, path, special, &is_own)?;
        Ok(Entry { path: path.to_owned(), settings })
    }

    fn fields(
        &mut self,
        shape: &Shape,
        fields: &Fields,
        path: &str,
        special: &[&str],
        is_own: &dyn Fn(&str) -> bool,
    ) -> Result<Fields> {
        let Form::Object(all) = &shape.form else { return Ok(Map::new()) };
        let own = all.iter().filter(|(setting, _)| is_own(setting));
        let known: BTreeMap<String, _> = own.map(|field| (file_name(field.0, field.1), field)).collect_map();
        let mut settings = Map::new();
        for (name, value) in fields.iter().filter(|(name, _)| !special.contains(&name.as_str())) {
            let path = join(path, &cut(name, 64));
            let Some((setting, shape)) = known.get(name) else {
                let names = known.keys().cloned().chain(special.iter().map(ToString::to_string));
                return Err(invalid(&path, unknown(name, names)));
            };
            let value = match (setting.as_str(), value) {
                ("access", _) => self.access(shape, value, &path)?,
                ("ports", _) if matches!(shape.form, Form::Map(_)) => {
                    self.public_ports(shape, value, &path)?
                }
                ("privatePorts", _) => in_lower_case(self.value(shape, value, &path)?, &path)?,
                ("requestHeaders" | "responseHeaders", _) if !is_list_of_headers(value) => {
                    return Err(invalid(
                        &path,
                        "write headers in the form `[{name: X-Frame-Options, value: DENY}]`",
                    ));
                }
                ("healthCheck", Value::String(_)) => json!({ "path": value }),
                _ => self.value(shape, value, &path)?,
            };
            settings.insert((*setting).clone(), value);
        }
        Ok(settings)
    }

    fn value(&mut self, shape: &Shape, value: &Value, path: &str) -> Result<Value> {
        Ok(match &shape.form {
            _ if value.is_null() && shape.is_nullable => Value::Null,
            _ if value.as_array().map(Vec::len).or(value.as_object().map(Map::len)) > Some(ENTRIES_MAX) => {
                return Err(invalid(
                    path,
                    format!("too many entries: no setting can have more than {ENTRIES_MAX}"),
                ));
            }
            Form::Plain if value.is_array() || value.is_object() => {
                return Err(invalid(path, "expected one text, number or boolean, not a list or fields"));
            }
            Form::Plain => match (value.as_str(), shape.unit) {
                (Some(text), Some(unit)) => {
                    duration::count(text, unit).map_err(|error| invalid(path, error))?.into()
                }
                _ => value.clone(),
            },
            Form::Confidential => self.confidential(value, path)?,
            Form::Secret => self.secret(value, path)?,
            Form::Reference(_) => text(value, path)?.into(),
            Form::List(shape) => {
                let items = items(value, path.to_owned())?;
                items.map(|(path, item)| self.value(shape, item, &path)).collect::<Result<_>>()?
            }
            Form::Map(shape) => {
                let entry = |(name, entry): (&String, &Value)| {
                    Ok((name.clone(), self.value(shape, entry, &join(path, &cut(name, 300)))?))
                };
                Value::Object(object(value, path)?.iter().map(entry).collect::<Result<_>>()?)
            }
            Form::Object(_) => self.fields(shape, object(value, path)?, path, &[], &|_| true)?.into(),
        })
    }

    /// Reads `ports`. The plan checks their field `public`, which is no setting.
    fn public_ports(&mut self, shape: &Shape, value: &Value, path: &str) -> Result<Value> {
        let mut settings = value.clone();
        let mut choices = Vec::new();
        for (name, port) in settings.as_object_mut().into_iter().flatten() {
            let choice = port.as_object_mut().and_then(|fields| fields.remove(PortSpec::PUBLIC));
            choices.extend(choice.map(|choice| (name.clone(), choice)));
        }
        let mut ports = self.value(shape, &settings, path)?;
        for (name, choice) in choices {
            ports[name][PortSpec::PUBLIC] = choice;
        }
        in_lower_case(ports, path)
    }

    /// Reads `access`. `public` and `users` are short forms.
    fn access(&mut self, shape: &Shape, value: &Value, path: &str) -> Result<Value> {
        match value.as_str() {
            Some("public") => return Ok(json!({ "public": true })),
            Some(_) => return Err(invalid(path, "use public, or fields such as users, pin and rules")),
            None => {}
        }
        let fields = object(value, path)?;
        let mut access = self.fields(shape, fields, path, &["users"], &|_| true)?;
        if fields.contains_key("users") {
            let names = list(fields, path, "users")?;
            let names = names.map(|(path, name)| text(name, &path)).collect::<Result<Vec<_>>>()?;
            let (users, roles): (Vec<&str>, Vec<&str>) = names.iter().partition(|name| name.contains('@'));
            if access.insert("signIn".to_owned(), json!({ "users": users, "roles": roles })).is_some() {
                return Err(invalid(
                    &join(path, "users"),
                    "users is a short form of sign_in: use one of them",
                ));
            }
        }
        check_rules(fields, path, "rules")?;
        Ok(access.into())
    }

    fn secret(&mut self, value: &Value, path: &str) -> Result<Value> {
        let is_hash = value.as_object().is_some_and(|fields| fields.len() == 1) && value["hash"].is_string();
        if value == STORED || is_hash {
            return Ok(value.clone());
        }
        let reason = format!("files must not contain secrets: use {{env: NAME}}, {{file: PATH}} or {STORED}");
        Ok(json!({ "value": self.source(value, path).ok_or_else(|| invalid(path, reason))? }))
    }

    /// Reads a text that can also come from a source.
    fn confidential(&mut self, value: &Value, path: &str) -> Result<Value> {
        let text = value.as_str().or_else(|| self.source(value, path));
        Ok(text
            .ok_or_else(|| invalid(path, "expected a text in quotes, {env: NAME} or {file: PATH}"))?
            .into())
    }

    /// Returns the value of a source. It is empty until the client has inserted it.
    fn source<'a>(&mut self, value: &'a Value, path: &str) -> Option<&'a str> {
        let (kind, argument) = value.as_object().filter(|fields| fields.len() == 1)?.iter().next()?;
        let source = match (kind.as_str(), argument.as_str()?) {
            ("value", value) => return Some(value),
            ("env", name) => Source::Env(name.to_owned()),
            ("file", file) => Source::File(file.to_owned()),
            _ => return None,
        };
        self.sources.push((path.to_owned(), source));
        Some("")
    }
}

fn is_list_of_headers(value: &Value) -> bool {
    value.as_array().is_some_and(|headers| headers.iter().all(|header| header.get("name").is_some()))
}

/// Converts the keys of a map of ports, such as `7000/TCP`.
fn in_lower_case(ports: Value, path: &str) -> Result<Value> {
    let Value::Object(ports) = ports else { return Ok(ports) };
    let mut converted = Map::new();
    for (name, port) in ports {
        let name = name.to_ascii_lowercase();
        if converted.contains_key(&name) {
            return Err(invalid(path, format!("the port {:?} occurs twice: remove one", cut(&name, 64))));
        }
        converted.insert(name, port);
    }
    Ok(converted.into())
}

fn check_rules(fields: &Fields, path: &str, name: &str) -> Result<()> {
    let rules = list(fields, path, name)?;
    if rules.len() > ACCESS_RULES_MAX {
        return Err(invalid(&join(path, name), format!("too many rules: the limit is {ACCESS_RULES_MAX}")));
    }
    let mut first = None;
    for (path, rule) in rules {
        let is_numbered = has_number(text(rule, &path)?);
        if *first.get_or_insert(is_numbered) != is_numbered {
            return Err(invalid(&path, "begin all rules with a number, or none"));
        }
    }
    Ok(())
}

fn named(entry: Entry, name: Slug, fields: &Fields, targets: Vec<Entry>) -> Result<NamedEntry> {
    let former =
        fields.get("renamed_from").map(|_| required(fields, &entry.path, "renamed_from", short_name));
    Ok(NamedEntry { renamed_from: former.transpose()?, entry, name, targets })
}
