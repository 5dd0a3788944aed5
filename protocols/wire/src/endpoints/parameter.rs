//! Parameters in paths and queries.

use std::net::{IpAddr, SocketAddr};

use pangolin_core::{
    CertificateId, DnsName, DomainId, HostName, NodeId, ResourceId, RoleId, SiteId, Slug, TargetId, TokenId,
    UserId,
};
use schemars::{JsonSchema, Schema, SchemaGenerator};

use crate::{Moment, ObjectName};

/// Most characters of an unknown name that an error repeats.
const SHOWN_MAX: usize = 256;

/// A parameter is missing, unknown or invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ParameterError {
    /// Name of the parameter.
    pub name: String,
    /// What is wrong.
    pub message: String,
}

/// The description of a parameter, for the OpenAPI document.
#[derive(Clone, Copy, Debug)]
pub struct ParameterInfo {
    /// Its name.
    pub name: &'static str,
    /// Its doc comment.
    pub doc: &'static str,
    /// Whether a request must contain it.
    pub is_required: bool,
    /// Returns its JSON Schema.
    pub schema: fn(&mut SchemaGenerator) -> Schema,
}

impl ParameterInfo {
    pub(super) fn of<T: Parameter>(name: &'static str, doc: &'static str) -> Self {
        Self { name, doc, is_required: T::absent().is_none(), schema: T::schema }
    }
}

/// A type that a parameter can have.
pub trait Parameter: Sized {
    /// Parses the text of the parameter `name`.
    ///
    /// # Errors
    /// The text is invalid.
    fn parse(name: &str, text: &str) -> Result<Self, ParameterError>;

    /// The text of the value; none if the parameter is omitted.
    fn text(&self) -> Option<String>;

    /// The JSON Schema of the value.
    fn schema(generator: &mut SchemaGenerator) -> Schema;

    /// The value if the parameter is omitted; none if it is required.
    fn absent() -> Option<Self> {
        None
    }
}

/// Implements [`Parameter`] with `FromStr` and `Display`. The optional text replaces the error of `FromStr`.
macro_rules! parameters {
    ($($type:ty $(=> $advice:literal)?,)*) => {$(
        impl Parameter for $type {
            fn parse(name: &str, text: &str) -> Result<Self, ParameterError> {
                text.parse::<Self>().map_err(|error| invalid(name, text, None$(.or(Some($advice)))?, &error))
            }

            fn text(&self) -> Option<String> {
                Some(self.to_string())
            }

            fn schema(generator: &mut SchemaGenerator) -> Schema {
                Self::json_schema(generator)
            }
        }
    )*};
}

parameters! {
    bool => "use true or false",
    u64 => "use a number",
    IpAddr => "use an address such as 203.0.113.7",
    SocketAddr => "use an address with a port, such as 203.0.113.7:53",
    String, Slug, HostName, DnsName, Moment, ObjectName,
    CertificateId, DomainId, NodeId, ResourceId, RoleId, SiteId, TargetId, TokenId, UserId,
}

impl<T: Parameter> Parameter for Option<T> {
    fn parse(name: &str, text: &str) -> Result<Self, ParameterError> {
        T::parse(name, text).map(Some)
    }

    fn text(&self) -> Option<String> {
        self.as_ref()?.text()
    }

    fn schema(generator: &mut SchemaGenerator) -> Schema {
        T::schema(generator)
    }

    fn absent() -> Option<Self> {
        Some(None)
    }
}

fn invalid(name: &str, text: &str, advice: Option<&str>, error: &dyn ToString) -> ParameterError {
    let reason = advice.map_or_else(|| error.to_string(), str::to_owned);
    ParameterError { name: name.to_owned(), message: format!("invalid {name} {text:?}: {reason}") }
}

/// Parses the next parameter of a path.
pub(super) fn parse_next<T: Parameter>(
    parameters: &mut std::slice::Iter<'_, (&'static str, String)>,
) -> Result<T, ParameterError> {
    let (name, text) = parameters.next().map(|(name, text)| (*name, text.as_str())).unwrap_or_default();
    T::parse(name, text)
}

/// The query parameters of an endpoint. The macro `query!` defines such types.
pub trait Query: Sized + Send + Sync {
    /// Parses decoded names and values. If a name is repeated, its last value is used.
    ///
    /// # Errors
    /// A parameter is missing, unknown or invalid.
    fn parse(pairs: &[(String, String)]) -> Result<Self, ParameterError>;

    /// Names and values of the parameters that are set.
    fn pairs(&self) -> Vec<(&'static str, String)>;

    /// Describes the parameters.
    fn describe() -> Vec<ParameterInfo>;
}

impl Query for () {
    fn parse(_: &[(String, String)]) -> Result<Self, ParameterError> {
        Ok(())
    }

    fn pairs(&self) -> Vec<(&'static str, String)> {
        Vec::new()
    }

    fn describe() -> Vec<ParameterInfo> {
        Vec::new()
    }
}

pub(super) fn reject_unknown(pairs: &[(String, String)], known: &[&str]) -> Result<(), ParameterError> {
    let Some((name, _)) = pairs.iter().find(|(name, _)| !known.contains(&name.as_str())) else {
        return Ok(());
    };
    let name: String = name.chars().take(SHOWN_MAX).collect();
    let message = format!("unknown query parameter {name:?}: use {}", known.join(", "));
    Err(ParameterError { name, message })
}

pub(super) fn parse_named<T: Parameter>(pairs: &[(String, String)], name: &str) -> Result<T, ParameterError> {
    let missing =
        || ParameterError { name: name.to_owned(), message: format!("missing query parameter {name}") };
    match pairs.iter().rfind(|(found, _)| found == name) {
        Some((_, text)) => T::parse(name, text),
        None => T::absent().ok_or_else(missing),
    }
}

/// Defines types of queries. Each field starts with the name of its parameter.
macro_rules! query {
    ($(
        $(#[$attribute:meta])*
        $name:ident { $($(#[doc = $doc:literal])+ $key:literal $field:ident: $type:ty,)+ }
    )*) => {$(
        $(#[$attribute])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $name { $($(#[doc = $doc])+ pub $field: $type,)+ }

        impl $crate::endpoints::Query for $name {
            fn parse(pairs: &[(String, String)]) -> Result<Self, $crate::endpoints::ParameterError> {
                $crate::endpoints::parameter::reject_unknown(pairs, &[$($key),+])?;
                Ok(Self { $($field: $crate::endpoints::parameter::parse_named(pairs, $key)?,)+ })
            }

            fn pairs(&self) -> Vec<(&'static str, String)> {
                let all = [$(($key, $crate::endpoints::Parameter::text(&self.$field))),+];
                all.into_iter().filter_map(|(name, text)| Some((name, text?))).collect()
            }

            fn describe() -> Vec<$crate::endpoints::ParameterInfo> {
                vec![$($crate::endpoints::ParameterInfo::of::<$type>($key, concat!($($doc, "\n"),+))),+]
            }
        }
    )*};
}

pub(super) use query;

#[cfg(test)]
mod tests {
    use crate::endpoints::{DnsQuery, Query};

    #[test]
    fn errors_of_queries_name_the_parameter() {
        for (pairs, expected) in [
            (&[("name", "a.test")][..], None),
            (&[("name", ".."), ("name", "a.test")], None),
            (&[], Some(("name", "missing query parameter name"))),
            (
                &[("name", "a.test"), ("client", "x")],
                Some(("client", "invalid client \"x\": use an address")),
            ),
            (&[("name", "a.test"), ("type", "A")], Some(("type", "use name, kind, client"))),
        ] {
            let pairs: Vec<_> =
                pairs.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect();
            match (DnsQuery::parse(&pairs), expected) {
                (Ok(query), None) => assert_eq!(query.pairs(), [("name", "a.test".to_owned())]),
                (Err(error), Some((name, part))) => {
                    assert!(error.name == name && error.message.contains(part), "{error:?}");
                }
                (result, _) => panic!("{pairs:?}: {result:?}"),
            }
        }
    }
}
