//! Adds the names of credentials to entries. The edge records only their IDs, so that no request waits for a lookup.

use pangolin_core::{
    ClusterState, ResourceId,
    access::sign_in::roles_in,
    model::{
        record::Digest,
        request_log::{CredentialKind, LoggedRequest},
    },
};

/// Sets the names that the state has.
pub(super) fn add(state: &ClusterState, entry: &mut LoggedRequest) {
    for credential in &mut entry.named_credentials {
        let id = &*credential.id;
        let name = match credential.kind {
            CredentialKind::ShareLink | CredentialKind::AccessToken => {
                state.accesses().keys.get(id).map(|key| key.name.clone())
            }
            CredentialKind::PersonalToken => state.grants().tokens.get(id).map(|token| token.name.clone()),
            CredentialKind::VpnProfile => state.vpn().profiles.get(id).map(|profile| profile.name.clone()),
            CredentialKind::Certificate => {
                entry.resource.and_then(|resource| device_name(state, resource, id))
            }
        };
        if let Some(name) = name.filter(|name| !name.is_empty()) {
            credential.name = Some(name.into());
        }
    }
}

/// Returns the name of a device whose certificate the cluster has issued, with its person.
fn device_name(state: &ClusterState, resource: ResourceId, id: &str) -> Option<String> {
    // The ID is the beginning of the digest.
    let prefix = hex::decode(id).ok()?;
    let mut lowest = Digest([0; 32]);
    lowest.0.get_mut(..prefix.len())?.copy_from_slice(&prefix);
    let (_, device) =
        state.devices().issued.range(lowest..).next().filter(|(key, _)| key.0.starts_with(&prefix))?;
    let user = state.users().get(&device.user)?;
    // Browsers offer the certificate to the applications of all organisations, and the others must not learn its person.
    let is_member = !roles_in(state, user, &state.resources().get(&resource)?.org).is_empty();
    is_member.then(|| format!("{} of {}", device.name, user.email))
}
