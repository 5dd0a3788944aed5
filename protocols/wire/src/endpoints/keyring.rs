//! The keyring.

use super::declaration::endpoints;
use crate::{
    KeyStatus, KeyUse, KeyringEscrow, KeyringStatus,
    operations::{Cell, Described, Row, State, Subject, Tone},
};

endpoints! {
    /// Get the status of the encryption keys.
    GetKeyring = GET "/cluster/keyring" { permission: Administrator, response: 200 KeyringStatus }
    /// Start the rotation of the encryption key.
    PostKeyringRotate = POST "/cluster/keyring/rotate" { permission: Administrator, response: 200 KeyringStatus }
    /// Retire the old encryption keys now.
    PostKeyringRetire = POST "/cluster/keyring/retire" { permission: Administrator, response: 200 KeyringStatus }
    /// Get a copy of the keyring that is encrypted with the recovery key.
    PostKeyringEscrow = POST "/cluster/keyring/escrow"
        { permission: Administrator, response: 200 KeyringEscrow, waits_for_postgres: false, recent_sign_in: true }
    /// Replace the certificate authority for connections between nodes.
    PostReplaceAuthority = POST "/cluster/keyring/replace-authority"
        { permission: Administrator, response: 200 KeyringStatus }
}

impl Described for KeyStatus {
    fn subject() -> Subject {
        Subject { noun: "key-encryption key", title: "Keys", ..Subject::default() }
    }

    fn row(&self) -> Row {
        let state = match self.used {
            KeyUse::Next => State::new(Tone::Waiting, "next"),
            KeyUse::Active => State::new(Tone::Good, "active"),
            KeyUse::Former => State::new(Tone::Off, "former"),
            KeyUse::Retired => State::new(Tone::Off, "retired"),
        };
        Row::new(self.number)
            .cell("Key", self.number)
            .cell("Use", state)
            .cell("Secrets", Cell::from(self.sealed as u64).classes("num"))
            .cell("Since", self.since)
    }
}
