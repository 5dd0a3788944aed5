//! Edits as an operator means them, such as "add bob", so that clusters with different settings can get the same ones.

use pangolin_core::model::{Batch, Key, Kind, Spec};
use serde_json::{Value, json};

use super::lab::{Lab, PORT, full_name, hash};
use crate::facts::{full::find, slug};

/// A setting that gives access while it is on. The first text is a resource, and variants without one concern `wiki`.
///
/// Conditions for all visitors are sorted before the methods with which one visitor gets in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Grant {
    /// The resource `demo` exists. It starts as a public one.
    Demo,
    Enabled(&'static str),
    Alias,
    Target,
    NoDevice(&'static str),
    /// A rule allows the path `/a`.
    Exception,
    /// No rule denies the path `/b`.
    NoRule,
    /// No rule of the organisation denies the path `/c`.
    NoOrgRule,
    /// This person is a member.
    Membership(&'static str),
    /// This person has the role `staff`.
    Role(&'static str),
    User(&'static str, &'static str),
    Staff,
    Members,
    Guest,
    Pin(&'static str),
    Public(&'static str),
    /// The port allows this network. It closes with its last one.
    Network(&'static str),
    AnyNetwork,
}

/// Adds or removes a grant. A new method also protects a public resource.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Edit {
    On(Grant),
    Off(Grant),
}

/// What a field contains while a grant is on.
enum Content {
    /// This value. Otherwise, it has the second one.
    Value(Value, Value),
    /// Any list.
    List,
    /// A list with this item.
    With(Value),
    /// A list without this item.
    Without(Value),
}

/// The place of a grant in the settings.
struct Field {
    key: Key,
    path: &'static [&'static str],
    content: Content,
}

/// A stored rule can have a colon after its number.
fn is_same(stored: &Value, item: &Value) -> bool {
    stored == item || stored.as_str().is_some_and(|text| *item == text.replacen(": ", " ", 1))
}

fn target(lab: &Lab) -> Option<Key> {
    let is_meant = |spec: &Spec| matches!(spec, Spec::Target(target) if target.port == 81 && target.enabled);
    lab.state.specs().iter().find(|(_, spec)| is_meant(spec)).map(|(key, _)| key.clone())
}

impl Grant {
    /// Returns `None` if the grant is an object, or if its resource is missing.
    fn field(self, lab: &Lab) -> Option<Field> {
        let of = |name: &str, path: &'static [&'static str], content: Content| {
            Some(Field { key: lab.resource(name)?, path, content })
        };
        let of_user = |person: &str, content: Content| {
            Some(Field { key: lab.user(person), path: &["memberships", "acme"], content })
        };
        let flag = |on: bool| Content::Value(json!(on), json!(!on));
        let staff = || Content::With(json!(find(&lab.state, Kind::Role, "staff").id()));
        match self {
            Self::Demo | Self::Target => None,
            Self::Enabled(name) => of(name, &["enabled"], flag(true)),
            Self::Alias => of("wiki", &["aliases"], Content::With(json!(full_name("alias")))),
            Self::NoDevice(name) => of(name, &["access", "device"], flag(false)),
            Self::Exception => of("wiki", &["access", "rules"], Content::With(json!("10 allow path /a"))),
            Self::NoRule => of("wiki", &["access", "rules"], Content::Without(json!("20 deny path /b"))),
            Self::NoOrgRule => Some(Field {
                key: Key::Org(slug("acme")),
                path: &["rules"],
                content: Content::Without(json!("10 deny path /c")),
            }),
            Self::Membership(person) => of_user(person, Content::List),
            Self::Role(person) => of_user(person, staff()),
            Self::User(name, person) => {
                of(name, &["access", "signIn", "users"], Content::With(json!(lab.user(person).id())))
            }
            Self::Staff => of("wiki", &["access", "signIn", "roles"], staff()),
            Self::Members => of("wiki", &["access", "signIn", "members"], flag(true)),
            Self::Guest => of("wiki", &["access", "guests"], Content::With(json!("guest@example.org"))),
            Self::Pin(pin) => of("wiki", &["access", "pin"], Content::Value(json!(hash(pin)), Value::Null)),
            Self::Public(name) => of(name, &["access", "public"], flag(true)),
            Self::Network(network) => of("wiki", &["ports", PORT, "allow"], Content::With(json!(network))),
            Self::AnyNetwork => of("wiki", &["ports", PORT, "allow"], Content::Value(json!([]), json!([]))),
        }
    }

    pub(crate) fn is_on(self, lab: &Lab) -> bool {
        let Some(Field { key, path, content }) = self.field(lab) else {
            return (self == Self::Demo && lab.resource("demo").is_some())
                || (self == Self::Target && target(lab).is_some());
        };
        let settings = lab.settings(&key);
        let value = path.iter().fold(&settings, |value, name| &value[*name]);
        let has = |item: &Value| value.as_array().into_iter().flatten().any(|stored| is_same(stored, item));
        match content {
            Content::Value(on, _) => *value == on,
            Content::List => value.is_array(),
            Content::With(item) => has(&item),
            Content::Without(item) => !has(&item),
        }
    }

    /// Returns the edit that changes this grant.
    pub(crate) fn toggle(self, lab: &Lab) -> Edit {
        if self.is_on(lab) { Edit::Off(self) } else { Edit::On(self) }
    }
}

impl Edit {
    /// Returns `None` if there is nothing to change.
    pub(crate) fn batch(self, lab: &Lab) -> Option<Batch> {
        match self {
            Self::On(Grant::Demo) => Some(match lab.resource("demo") {
                Some(key) => lab.replacement(&key, &lab.public_resource("demo")),
                None => lab.creation(Kind::Resource, &lab.public_resource("demo")),
            }),
            Self::On(grant) if grant.is_on(lab) => None,
            Self::Off(grant) if !grant.is_on(lab) => None,
            Self::Off(Grant::Demo) => Some(lab.deletion(lab.resource("demo")?)),
            Self::On(Grant::Target) => {
                let site = find(&lab.state, Kind::Site, "b").id();
                let wiki = lab.resource("wiki")?.id();
                let settings = json!({ "resourceId": wiki, "siteId": site, "ip": "10.0.0.6", "port": 81 });
                Some(lab.creation(Kind::Target, &settings))
            }
            Self::Off(Grant::Target) => Some(lab.deletion(target(lab)?)),
            Self::On(grant) | Self::Off(grant) => {
                let field = grant.field(lab)?;
                let mut settings = lab.settings(&field.key);
                let value = field.path.iter().fold(&mut settings, |value, name| &mut value[*name]);
                self.write(value, field.content);
                self.complete(&mut settings);
                Some(lab.replacement(&field.key, &settings))
            }
        }
    }

    fn write(self, value: &mut Value, content: Content) {
        let mut items = value.as_array().cloned().unwrap_or_default();
        *value = match (self, content) {
            (Self::On(_), Content::Value(new, _)) | (Self::Off(_), Content::Value(_, new)) => new,
            (_, Content::List) => json!([]),
            (Self::On(_), Content::With(item)) | (Self::Off(_), Content::Without(item)) => {
                items.push(item);
                items.into()
            }
            (_, Content::With(item) | Content::Without(item)) => {
                items.retain(|stored| !is_same(stored, &item));
                items.into()
            }
        };
    }

    /// Makes the changes that follow from the edit.
    fn complete(self, settings: &mut Value) {
        match self {
            Self::On(Grant::User(..) | Grant::Staff | Grant::Members | Grant::Guest | Grant::Pin(_)) => {
                settings["access"]["public"] = json!(false);
            }
            Self::On(Grant::Public(_)) => {
                settings["access"]["signIn"] = Value::Null;
                settings["access"]["guests"] = json!([]);
            }
            Self::Off(Grant::Membership(_)) => settings["memberships"] = json!({}),
            Self::Off(Grant::Network(_) | Grant::AnyNetwork)
                if settings["ports"][PORT]["allow"] == json!([]) =>
            {
                settings["ports"] = json!({});
            }
            _ => {}
        }
    }
}
