//! Certificates that Traefik must not get. It also selects by the common name, which could take the name of another organisation.

use std::net::IpAddr;

use pangolin_core::{ClusterState, model::certificates::Source, values::HOST_NAME_MAX};
use pangolin_peer::keys::inspect_certificate;

/// Maximum number of certificates that the status of the cluster names.
const NAMED_MAX: usize = 20;

/// Returns why Traefik does not get a certificate, and what to do.
pub fn withheld_because(chain: &[Vec<u8>]) -> Option<String> {
    let others = match inspect_certificate(chain.first()?) {
        Ok(read) => read.other_names,
        Err(error) => return Some(error.to_string()),
    };
    // No resource has an address as its name.
    let other = others.iter().find(|name| name.parse::<IpAddr>().is_err())?;
    Some(format!(
        "its alternative names do not cover its common name {:?}; import one with a matching common name",
        other.chars().take(HOST_NAME_MAX).collect::<String>()
    ))
}

/// Names the imported certificates that Traefik does not get.
pub fn withheld_certificates(state: &ClusterState) -> impl Iterator<Item = String> {
    let imported = state.issuance().sources.iter().filter(|(_, source)| **source == Source::Imported);
    let notes = imported.filter_map(|(id, _)| {
        let certificate = state.certificates().get(id)?;
        let name = certificate.names.first()?;
        let reason = withheld_because(&certificate.chain)?;
        Some(format!("Traefik does not get certificate {id} for {name}: {reason}"))
    });
    notes.take(NAMED_MAX)
}
