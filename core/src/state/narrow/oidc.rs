//! Limits an earlier client of OpenID Connect, and the people who get its tokens.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    model::{AccessSpec, Spec},
    values::UserId,
};

/// Removes a client that is gone now, and the redirect addresses that are.
pub(super) fn client(access: &mut AccessSpec, now: &AccessSpec) {
    match (&mut access.oidc, &now.oidc) {
        (Some(then), Some(now)) => {
            let common: BTreeSet<String> = then.redirects.intersection(&now.redirects).cloned().collect();
            // A client needs an address, and removing the client would also delete its secret.
            then.redirects = if common.is_empty() { now.redirects.clone() } else { common };
        }
        _ => access.oidc = None,
    }
}

/// Limits the users if the resource is public now. Call it after [`client`].
pub(super) fn token_users(access: &mut AccessSpec, now: &AccessSpec, is_member: impl Fn(&UserId) -> bool) {
    if access.oidc.is_some() {
        let both = access.sign_in.as_ref().zip(now.sign_in.as_ref());
        access.sign_in = both.map(|(then, now)| super::users(then, now, is_member));
    } else if access.public {
        access.sign_in = None;
    }
}

/// Returns the current settings without their users, if these only get tokens and `then` has no client. Such a list does not
/// limit visitors.
pub(super) fn without_token_users(then: &Spec, now: &Spec) -> Option<Spec> {
    let (Spec::Resource(then), Spec::Resource(now)) = (then, now) else { return None };
    let is_unused = now.access.public && now.access.sign_in.is_some() && then.access.oidc.is_none();
    is_unused.then(|| {
        let mut now = Arc::clone(now);
        Arc::make_mut(&mut now).access.sign_in = None;
        Spec::Resource(now)
    })
}
