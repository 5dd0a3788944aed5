//! Signed assertions about users for services, and the keys with which services verify them.

use std::{sync::Arc, time::Duration};

use http::HeaderValue;
use pangolin_core::{ClusterState, HostName, ResourceId, UserId, values::SessionId};
use pangolin_edge::{RecentMap, SignedInUser, UserVisit, Visitor};
use pangolin_identity::assertion::{Assertion, AssertionKey, public_keys};
use parking_lot::Mutex;

use crate::{
    clock,
    keys::{DerivedKeys, Keys},
};

/// Path of the public keys on the control host.
pub(crate) const KEYS_PATH: &str = "/.well-known/jwks.json";
/// Label from which the keys are derived.
const PURPOSE: &str = "assertions about users";
/// How long an assertion is valid. Services can have clocks that are a little wrong.
const LIFETIME: Duration = Duration::from_secs(5 * 60);
/// How long the same assertion is sent again, because signing takes longer than the rest of a small request.
const SENT_AGAIN: Duration = Duration::from_secs(60);
/// Assertions that are remembered: about 10 MB.
const REMEMBERED: usize = 1 << 14;

/// The user, the session and the service of an assertion.
type Place = (Option<UserId>, Option<SessionId>, ResourceId);

struct Signed {
    host: HostName,
    user: SignedInUser,
    at: u64,
    value: HeaderValue,
}

/// Signs assertions, with keys that all nodes derive from the keyring.
pub(crate) struct Assertions {
    keys: DerivedKeys<AssertionKey>,
    signed: Mutex<RecentMap<Place, Option<Arc<Signed>>>>,
}

impl Assertions {
    pub(crate) fn new(keys: Keys) -> Self {
        let keys = DerivedKeys::new(keys, PURPOSE, AssertionKey::new);
        Self { keys, signed: Mutex::new(RecentMap::new(REMEMBERED)) }
    }

    /// Returns the public keys as a JSON Web Key Set.
    pub(crate) fn public_keys(&self) -> String {
        public_keys(self.keys.now().iter())
    }

    /// Returns an assertion about a user for the service that a visitor uses.
    pub(crate) fn of(
        &self,
        state: &ClusterState,
        visitor: &Visitor<'_>,
        session: Option<&UserVisit>,
        user: &SignedInUser,
    ) -> Option<HeaderValue> {
        let now = clock::now().0 / 1000;
        let key = (user.id, session.map(|visit| visit.session), visitor.resource);
        let host = visitor.host;
        let known = self.signed.lock().entry(key).clone();
        let is_same = |known: &Arc<Signed>| {
            known.at + SENT_AGAIN.as_secs() > now && known.host == *host && known.user == *user
        };
        if let Some(known) = known.filter(is_same) {
            return Some(known.value.clone());
        }
        let control_host = &state.settings()?.control_host;
        let token = self.keys.now().first()?.sign(&Assertion {
            iss: &format!("https://{control_host}"),
            aud: &format!("https://{host}"),
            sub: &user.id.map_or_else(|| user.email.clone(), |id| id.to_string()),
            email: &user.email,
            name: &user.name,
            roles: &user.role_names,
            iat: now,
            exp: now + LIFETIME.as_secs(),
        });
        let value = HeaderValue::try_from(token?).ok()?;
        let signed = Signed { host: host.clone(), user: user.clone(), at: now, value: value.clone() };
        *self.signed.lock().entry(key) = Some(Arc::new(signed));
        Some(value)
    }
}
