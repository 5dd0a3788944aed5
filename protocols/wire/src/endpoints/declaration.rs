//! What is declared about an endpoint, and the macro that declares it.

use http::Method;
use schemars::JsonSchema;
use serde::{Serialize, de::DeserializeOwned};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::parameter::{ParameterError, ParameterInfo, Query};
use crate::REQUEST_BODY_MAX;

/// The characters that are encoded in a segment of a path.
const IN_PATH: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'*');
/// Those in a query, in which addresses and lists stay readable.
const IN_QUERY: &AsciiSet = &IN_PATH.remove(b'/').remove(b':').remove(b',').remove(b'[').remove(b']');

/// Who can call an endpoint. The server checks this before it calls the handler. `GET` needs the right to read, and the other
/// methods need the right to administer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Anyone, without credentials.
    Public,
    /// Every API key and session, even without rights.
    Authenticated,
    /// Every caller with rights. The handler limits what it shows and changes to these rights.
    AnyKey,
    /// Callers with rights for the cluster, or in the organisation that owns the object in the first parameter of the path.
    /// Others get 404, as if the object did not exist. Zones are public, so others get 403 for them.
    Owner,
    /// Callers with rights for the cluster. Others get 403.
    Administrator,
    /// Like [`Self::Administrator`], but objects of other organisations return 404.
    AdministratorAfterLookup,
    /// Only callers on the local socket of a node. Others get 403.
    Operator,
}

/// Properties that few endpoints change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// An empty body is the same as `{}`. Only for bodies whose fields are options of an action that the path names.
    /// Otherwise, an empty file or variable in a script could reset settings.
    pub optional_body: bool,
    /// Largest body of authenticated callers, in bytes.
    pub body_max: usize,
    /// The body can contain a PIN or password that a person has chosen, so the state must not store its digest.
    pub secret_body: bool,
    /// The response is the data itself, without the envelope.
    pub bare_response: bool,
    /// With a synchronous connection, a write succeeds only when Postgres has stored it. False for requests that change
    /// nothing, and for those that operators need during an outage. docs/services.md lists them.
    pub waits_for_postgres: bool,
    /// A user must always have signed in recently. Other routes need this only for a change that opens something.
    pub recent_sign_in: bool,
    /// The response can contain confidential values, so the right to read is not enough.
    pub confidential_response: bool,
    /// A request can have the prefix [`crate::DEADLINE_PREFIX`]. Only for previews, and for endpoints that then propose exactly one
    /// batch and have no other effect.
    pub has_deadline: bool,
    /// A request can have the prefix [`crate::PREVIEW_PREFIX`], although it can't have a deadline. The conditions are the same.
    pub has_preview: bool,
}

impl Declaration {
    /// Returns whether a request can have the prefix [`crate::PREVIEW_PREFIX`].
    #[must_use]
    pub fn can_preview(&self) -> bool {
        self.options.has_preview || (self.options.has_deadline && !self.path.ends_with("/preview"))
    }
}

impl Options {
    /// The options of most endpoints.
    pub const DEFAULT: Self = Self {
        optional_body: false,
        body_max: REQUEST_BODY_MAX,
        secret_body: false,
        bare_response: false,
        waits_for_postgres: true,
        recent_sign_in: false,
        confidential_response: false,
        has_deadline: false,
        has_preview: false,
    };
}

/// Everything about an endpoint except its types.
#[derive(Clone, Debug)]
pub struct Declaration {
    /// Name of its type.
    pub name: &'static str,
    /// Module of its type.
    pub module: &'static str,
    /// Its doc comment.
    pub doc: &'static str,
    /// The HTTP method.
    pub method: Method,
    /// The path below [`crate::BASE_PATH`]. Parameters are in braces.
    pub path: &'static str,
    /// Who can call it.
    pub permission: Permission,
    /// Whether it reads a body.
    pub has_body: bool,
    /// The HTTP status of a success.
    pub status: u16,
    /// Other properties.
    pub options: Options,
}

impl Declaration {
    /// The names of the parameters in the path.
    pub fn parameter_names(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'))
    }

    pub(crate) fn uri(&self, values: Vec<String>, query: &[(&str, String)]) -> String {
        let mut values = values.into_iter();
        let segment = |segment: &str| match segment.starts_with('{') {
            true => utf8_percent_encode(&values.next().unwrap_or_default(), IN_PATH).to_string(),
            false => segment.to_owned(),
        };
        let path = self.path.split('/').map(segment).collect::<Vec<_>>().join("/");
        let query: Vec<_> = query
            .iter()
            .map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, IN_QUERY)))
            .collect();
        if query.is_empty() { path } else { format!("{path}?{}", query.join("&")) }
    }
}

/// An endpoint of the API. A value contains the parameters of its path.
pub trait Endpoint: Clone + Send + Sync + 'static {
    /// The query parameters; `()` if there are none.
    type Query: Query;
    /// The request body; `()` if there is none.
    type Body: Serialize + DeserializeOwned + JsonSchema + Send + Sync;
    /// The data of the response; `()` if there is none.
    type Response: Serialize + DeserializeOwned + JsonSchema + Send + 'static;

    /// Method, path, permission and documentation.
    const DECLARATION: Declaration;

    /// Parses the parameters of the path from their names and texts, in order.
    ///
    /// # Errors
    /// A parameter is invalid.
    fn parse(parameters: &[(&'static str, String)]) -> Result<Self, ParameterError>;

    /// The texts of the parameters of the path.
    fn values(&self) -> Vec<String>;

    /// Describes the parameters of the path.
    fn describe() -> Vec<ParameterInfo>;

    /// Converts the data of a response to its type.
    ///
    /// This function is not generic, so this crate contains the compiled reader of each response. Other crates reuse it, also
    /// when they call [`crate::read_json`], unless they are optimised for speed.
    ///
    /// # Errors
    /// The data has another type.
    fn read_response(data: &serde_json::Value) -> serde_json::Result<Self::Response>;

    /// Path and query of a request, below [`crate::BASE_PATH`].
    fn uri(&self, query: &Self::Query) -> String {
        Self::DECLARATION.uri(self.values(), &query.pairs())
    }
}

/// Declares endpoints; see [`crate::endpoints`].
macro_rules! endpoints {
    ($(
        $(#[doc = $doc:literal])+
        $name:ident $(($($parameter:ident: $type:ty),+))? = $method:ident $path:literal {
            permission: $permission:ident,
            $(query: $query:ty,)?
            $(body: $body:ty,)?
            response: $status:literal $response:ty
            $(, $option:ident: $value:expr)*
        }
        $(=> $words:literal $(of $subject:ident)? $(.$step:ident($($argument:expr),* $(,)?))*;)*
    )*) => {
        // The parentheses are the type `()` if they are empty.
        #[allow(unused_parens)]
        pub(super) fn operations() -> Vec<$crate::operations::Operation> {
            vec![$($(
                $crate::operations::Declared::<$name, ($($subject)?)>::new($words)$(.$step($($argument),*))*.finish(),
            )*)*]
        }
    $(
        $(#[doc = $doc])+
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $name $(($(pub $type),+))?;

        // The parentheses are the type `()` if they are empty. Endpoints without parameters use no variables.
        #[allow(unused_parens, unused_mut, unused_variables)]
        impl $crate::endpoints::Endpoint for $name {
            type Query = ($($query)?);
            type Body = ($($body)?);
            type Response = $response;

            const DECLARATION: $crate::endpoints::Declaration = $crate::endpoints::Declaration {
                name: stringify!($name),
                module: module_path!(),
                doc: concat!($($doc, "\n"),+),
                method: http::Method::$method,
                path: $path,
                permission: $crate::endpoints::Permission::$permission,
                has_body: !stringify!($($body)?).is_empty(),
                status: $status,
                options: $crate::endpoints::Options { $($option: $value,)* ..$crate::endpoints::Options::DEFAULT },
            };

            fn parse(parameters: &[(&'static str, String)]) -> Result<Self, $crate::endpoints::ParameterError> {
                let mut parameters = parameters.iter();
                Ok(Self $(($($crate::endpoints::parameter::parse_next::<$type>(&mut parameters)?),+))?)
            }

            fn values(&self) -> Vec<String> {
                let Self $(($($parameter),+))? = self;
                vec![$($($crate::endpoints::parameter::Parameter::text($parameter).unwrap_or_default()),+)?]
            }

            fn describe() -> Vec<$crate::endpoints::ParameterInfo> {
                let mut names = Self::DECLARATION.parameter_names();
                vec![$($($crate::endpoints::ParameterInfo::of::<$type>(names.next().unwrap_or_default(), "")),+)?]
            }

            #[inline(never)]
            fn read_response(data: &serde_json::Value) -> serde_json::Result<Self::Response> {
                $crate::read_json(data)
            }
        }
    )*};
}

pub(super) use endpoints;

#[cfg(test)]
mod tests {
    use pangolin_core::{SiteId, UserId};

    use crate::endpoints::*;

    #[test]
    fn values_cannot_change_the_path_or_add_query_parameters() {
        let lab = || "lab".parse().expect("a name");
        let why = WhyQuery { name: "lab/a b&kind=ü".to_owned(), kind: None, candidates: None, from: None };
        let page = PageQuery { limit: Some(5), offset: Some(10), cursor: None };
        for (uri, expected) in [
            (GetHealth.uri(&()), "/health"),
            (GetSite(SiteId(7)).uri(&()), "/site/7"),
            (DeleteOrgUser(lab(), UserId(3)).uri(&()), "/org/lab/user/3"),
            (GetSites(lab()).uri(&page), "/org/lab/sites?limit=5&offset=10"),
            (DeleteApiKey("../org/lab?x".to_owned()).uri(&()), "/api-key/..%2Forg%2Flab%3Fx"),
            (GetWhy.uri(&why), "/why?name=lab/a%20b%26kind%3D%C3%BC"),
        ] {
            assert_eq!(uri, expected);
        }
    }
}
