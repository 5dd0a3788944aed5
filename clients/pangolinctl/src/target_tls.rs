//! The options for TLS with a target, which `publish` and `target` share.

use pangolin_core::model::{Kind, record::Method};
use pangolin_wire::Setting;
use serde_json::{Value, json};

use crate::{failure::Failure, settings::Selection};

#[derive(Debug)]
pub(crate) struct TargetTls;

impl Selection for TargetTls {
    const KIND: Kind = Kind::Target;

    fn contains(setting: &Setting) -> bool {
        setting.path.starts_with("tls")
    }
}

/// Refuses an empty `--tls-roots` that would leave a target unverified. It often comes from an unset variable.
pub(crate) fn check_roots(patch: &Value) -> Result<(), Failure> {
    if patch["tlsRoots"] == json!([]) && patch["tlsVerify"].is_null() {
        return Err(Failure::usage("--tls-roots is empty, so the target would not be verified")
            .hint("Name a PEM file, or use --tls-verify for the authorities of the nodes' systems."));
    }
    Ok(())
}

/// Says how the certificate of a target with these settings is verified.
pub(crate) fn verification(method: Method, settings: &Value) -> String {
    match settings["tlsRoots"].as_array().map_or(0, Vec::len) {
        _ if method != Method::Https => "-".to_owned(),
        _ if settings["tlsVerify"] != true => "not verified".to_owned(),
        0 => "verified with the authorities of the system".to_owned(),
        1 => "verified with the given certificate".to_owned(),
        count => format!("verified with the {count} given certificates"),
    }
}
