//! What one person can use, according to docs/people.md. This uses no code of the product.

use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Method {
    Password,
    Passkey,
    Provider,
}

/// Something that a client sends with its requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Proof {
    Session(Method),
    /// A personal token from an administrator.
    Token,
    /// A personal token from the account page.
    OwnToken,
    ApiKey,
    Device,
    Guest,
}

#[derive(Debug, Default)]
pub(super) struct Person {
    pub(super) is_suspended: bool,
    pub(super) has_role: bool,
    /// Whether an administrator has allowed local credentials.
    pub(super) is_allowed: bool,
    pub(super) has_password: bool,
    pub(super) has_passkey: bool,
    pub(super) is_linked: bool,
    pub(super) was_linked: bool,
    /// The proofs that have not ended, by the step that has created them.
    pub(super) proofs: BTreeMap<usize, Proof>,
}

impl Person {
    fn allows_local(&self) -> bool {
        !self.was_linked || self.has_password || self.is_allowed
    }

    pub(super) fn gets_mail(&self) -> bool {
        !self.is_suspended && (self.has_password || self.is_allowed)
    }

    pub(super) fn can_sign_in(&self, method: Method) -> bool {
        !self.is_suspended
            && match method {
                Method::Password => self.has_password,
                Method::Passkey => self.has_passkey,
                // The person is a viewer, and so is linked by address only without other credentials.
                Method::Provider => {
                    self.is_linked || self.listed().iter().all(|kind| ["key", "device"].contains(kind))
                }
            }
    }

    /// Returns whether the session of a step can add a credential.
    pub(super) fn can_add(&self, session: usize) -> bool {
        let Some(Proof::Session(method)) = self.proofs.get(&session) else { return false };
        self.allows_local() && (*method == Method::Passkey || !self.has_passkey)
    }

    pub(super) fn end_sessions(&mut self) {
        self.proofs.retain(|_, proof| !matches!(proof, Proof::Session(_)));
    }

    /// Ends what can't exist any more.
    pub(super) fn settle(&mut self) {
        self.was_linked |= self.is_linked;
        if !self.allows_local() {
            self.has_passkey = false;
            self.proofs.retain(|_, proof| *proof != Proof::OwnToken);
        }
        if self.is_suspended {
            self.proofs.retain(|_, proof| matches!(proof, Proof::Device | Proof::Guest));
        }
    }

    pub(super) fn admits(&self, step: usize) -> bool {
        self.proofs.get(&step).is_some_and(|proof| match proof {
            Proof::Session(_) | Proof::Token | Proof::OwnToken => self.has_role,
            Proof::Device | Proof::Guest => !self.is_suspended,
            Proof::ApiKey => true,
        })
    }

    /// Returns the kinds in the list of credentials, sorted.
    pub(super) fn listed(&self) -> Vec<&'static str> {
        let single =
            [(self.has_password, "password"), (self.has_passkey, "passkey"), (self.is_linked, "provider")];
        let others = self.proofs.values().filter_map(|proof| match proof {
            Proof::Token | Proof::OwnToken => Some("token"),
            Proof::ApiKey => Some("key"),
            Proof::Device => Some("device"),
            Proof::Session(_) | Proof::Guest => None,
        });
        let mut kinds: Vec<_> =
            single.into_iter().filter_map(|(has, kind)| has.then_some(kind)).chain(others).collect();
        kinds.sort_unstable();
        kinds
    }
}
