//! The options for TLS with a target, which `publish` and `target` share.

use clap::Args;
use pangolin_core::{
    model::{Der, record::Method},
    values::pem,
};
use serde_json::{Value, json};

use crate::{failure::Failure, session::read};

#[derive(Debug, Args)]
pub(crate) struct TargetTls {
    /// Verify the certificate of an https target with the certificate authorities of the nodes' systems [default: false]
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    tls_verify: Option<bool>,
    /// Verify it with only the certificates in this PEM file: an authority, or the target's own. An empty value removes them
    #[arg(long, value_name = "FILE")]
    tls_roots: Option<String>,
    /// Send this server name (SNI), and expect it in a verified certificate. An empty value uses the target's host name
    #[arg(long, value_name = "HOST")]
    tls_server_name: Option<String>,
}

impl TargetTls {
    /// Whether any of the options was given.
    pub(crate) fn is_given(&self) -> bool {
        self.tls_verify.is_some() || self.tls_roots.is_some() || self.tls_server_name.is_some()
    }

    /// Whether `--tls-verify false` was given.
    pub(crate) fn is_switched_off(&self) -> bool {
        self.tls_verify == Some(false)
    }

    /// Refuses an empty `--tls-roots` that would leave a target unverified. It often comes from an unset variable.
    pub(crate) fn check_for_unverified_target(&self) -> Result<(), Failure> {
        if self.tls_roots.as_deref() == Some("") && self.tls_verify.is_none() {
            return Err(Failure::usage("--tls-roots is empty, so the target would not be verified")
                .hint("Name a PEM file, or use --tls-verify for the authorities of the nodes' systems."));
        }
        Ok(())
    }

    /// The change of the server name: an empty value removes it.
    pub(crate) fn server_name(&self) -> Option<Option<String>> {
        self.tls_server_name.clone().map(|name| Some(name).filter(|name| !name.is_empty()))
    }

    /// The changes of the settings for verification, which have no field of their own in requests.
    pub(crate) fn settings(&self) -> Result<[(&'static str, Option<Value>); 2], Failure> {
        let roots = self.tls_roots.as_deref().map(roots).transpose()?;
        let has_roots = roots.as_ref().is_some_and(|roots| !roots.is_empty());
        if has_roots && self.is_switched_off() {
            return Err(Failure::usage(
                "--tls-roots and --tls-verify=false contradict each other: use one of them",
            ));
        }
        let verify = self.tls_verify.or(has_roots.then_some(true));
        Ok([("tlsVerify", verify.map(Value::Bool)), ("tlsRoots", roots.map(|roots| json!(roots)))])
    }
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

/// Returns the certificates of a file. A private key in the same file is not sent.
fn roots(file: &str) -> Result<Vec<Der>, Failure> {
    if file.is_empty() {
        return Ok(Vec::new());
    }
    let all = pem::certificates(&read(&file.into())?);
    Ok(all.map_err(|error| Failure::usage(format!("{file}: {error}")))?.into_iter().map(Der).collect())
}
