//! The configuration file: TOML with the names of this program, or Newt's JSON.

use std::path::{Path, PathBuf};

use pangolin_core::{decode_text, values::toml_error};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::{BackendName, OptionsError, Secret, newt};

/// The content of a configuration file.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    pub(super) id: Option<String>,
    pub(super) secret: Option<Secret>,
    pub(super) secret_file: Option<PathBuf>,
    pub(super) provisioning_key: Option<Secret>,
    pub(super) credentials_file: Option<PathBuf>,
    pub(super) site_name: Option<String>,
    #[serde(default)]
    pub(super) endpoint: OneOrMore,
    pub(super) server_name: Option<String>,
    pub(super) ca_file: Option<PathBuf>,
    pub(super) tunnels: Option<usize>,
    pub(super) key_file: Option<PathBuf>,
    pub(super) mtu: Option<u16>,
    pub(super) backend: Option<BackendName>,
    pub(super) health_file: Option<PathBuf>,
    pub(super) status_file: Option<PathBuf>,
    pub(super) blueprint_file: Option<PathBuf>,
    pub(super) docker_socket: Option<String>,
    pub(super) list_containers: Option<String>,
    #[serde(default)]
    pub(super) allow_network: OneOrMore,
    pub(super) https_proxy: Option<Secret>,
    pub(super) no_proxy: Option<String>,
    pub(super) log_level: Option<String>,
    /// Newt's name for additional trusted certificates.
    #[serde(default)]
    pub(super) tls_client_ca: Vec<PathBuf>,
    /// Newt's option. It is rejected.
    #[serde(default)]
    pub(super) skip_tls_verify: bool,
    /// Newt options without effect.
    #[serde(skip)]
    pub(super) ignored_newt_options: Vec<String>,
}

/// The field names above, for JSON.
const NAMES: [&str; 24] = [
    "id",
    "secret",
    "secret_file",
    "provisioning_key",
    "credentials_file",
    "site_name",
    "endpoint",
    "server_name",
    "ca_file",
    "tunnels",
    "key_file",
    "mtu",
    "backend",
    "health_file",
    "status_file",
    "blueprint_file",
    "docker_socket",
    "list_containers",
    "allow_network",
    "https_proxy",
    "no_proxy",
    "log_level",
    "tls_client_ca",
    "skip_tls_verify",
];

#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub(super) enum OneOrMore {
    One(String),
    More(Vec<String>),
}

impl Default for OneOrMore {
    fn default() -> Self {
        Self::More(Vec::new())
    }
}

impl OneOrMore {
    pub(super) fn all(self) -> Vec<String> {
        match self {
            Self::One(text) => text.split(',').map(|text| text.trim().to_owned()).collect(),
            Self::More(texts) => texts,
        }
    }
}

impl File {
    pub(super) fn read(path: &Path) -> Result<Self, OptionsError> {
        let bytes =
            std::fs::read(path).map_err(|source| OptionsError::Read { path: path.to_owned(), source })?;
        let invalid = |reason| OptionsError::Parse { path: path.to_owned(), reason };
        let text = decode_text(&bytes).map_err(|error| invalid(error.to_string()))?;
        if !text.trim_start().starts_with('{') {
            return toml::from_str(&text).map_err(|error| {
                invalid(toml_error::explain(&text, error.span().map(|span| span.start), error.message()))
            });
        }
        let mut file = Self::from_json(&text).map_err(invalid)?;
        // Newt writes its credentials into its configuration file. Here, the file is not changed, and they are stored
        // next to it.
        if file.credentials_file.is_none() {
            let mut default_path = path.as_os_str().to_owned();
            default_path.push(".credentials");
            file.credentials_file = Some(default_path.into());
        }
        Ok(file)
    }

    /// Parses JSON like Newt: names are case-insensitive, and empty values are ignored.
    fn from_json(text: &str) -> Result<Self, String> {
        let given: Map<String, Value> = serde_json::from_str(text).map_err(|error| error.to_string())?;
        let mut known = Map::new();
        let mut ignored_newt_options = Vec::new();
        for (key, value) in given.into_iter().filter(|(_, value)| !is_empty(value)) {
            let name = newt::normalize_name(&key);
            let own = NAMES.iter().find(|own| newt::normalize_name(own) == name).copied();
            match own.or((name == "name").then_some("site_name")) {
                Some(own) => drop(known.insert(own.to_owned(), parse_mtu(own, value))),
                None => ignored_newt_options
                    .extend(newt::in_file(&key, &value).ok_or_else(|| format!("unknown field `{key}`"))?),
            }
        }
        let file: Self = serde_json::from_value(Value::Object(known)).map_err(|error| error.to_string())?;
        Ok(Self { ignored_newt_options, ..file })
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(values) => values.is_empty(),
        _ => false,
    }
}

/// The MTU can be a string.
fn parse_mtu(name: &str, value: Value) -> Value {
    let parsed = value.as_str().filter(|_| name == "mtu").and_then(|text| text.parse::<u16>().ok());
    parsed.map_or(value, Value::from)
}

/// See [`crate::fuzz`].
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(text: &str) {
    for file in [File::from_json(text).ok(), toml::from_str::<File>(text).ok()].into_iter().flatten() {
        let _ = file.endpoint.all();
        let _ = super::networks::parse(&file.allow_network.all());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_is_a_field() {
        for name in NAMES {
            let unknown =
                toml::from_str::<File>(&format!("{name} = {{ }}")).err().map(|error| error.to_string());
            assert!(!unknown.is_some_and(|error| error.contains("unknown field")), "{name}");
        }
    }
}
