//! The cluster as a provider of OpenID Connect.

use pangolin_core::{ResourceId, model::access::OIDC_KEY_DELAY};

use super::declaration::endpoints;
use crate::{
    OidcClient, OidcKeyInfo, OidcKeyList, RotateOidcKey, SetOidc, local_clock,
    operations::{Ask, Cell, Described, Field, Form, Row, State, Subject, Tone},
};

endpoints! {
    /// Show the OpenID Connect client of a resource.
    GetOidc(resource: ResourceId) = GET "/resource/{resourceId}/oidc" { permission: Owner, response: 200 OidcClient }
    /// Create or change the OpenID Connect client of a resource.
    PostOidc(resource: ResourceId) = POST "/resource/{resourceId}/oidc"
        { permission: Owner, body: SetOidc, response: 200 OidcClient, recent_sign_in: true }
    /// Delete the OpenID Connect client of a resource.
    DeleteOidc(resource: ResourceId) = DELETE "/resource/{resourceId}/oidc" { permission: Owner, response: 200 () }
    /// List the keys that sign the tokens of OpenID Connect.
    GetOidcKeys = GET "/oidc-keys" { permission: Administrator, response: 200 OidcKeyList }
    => "oidc-key list" of OidcKeyInfo
        .group("Manage the keys that sign the tokens of OpenID Connect")
        .lists(|list| list.keys);

    /// Replace the key that signs the tokens of OpenID Connect.
    PostOidcKeyRotation = POST "/oidc-keys/rotate"
        { permission: Administrator, body: RotateOidcKey, response: 200 OidcKeyList, optional_body: true, recent_sign_in: true }
    => "oidc-key rotate" of OidcKeyInfo
        .about("Replace the signing key with a new one\n\nThe new key is published for 70 minutes before it signs, and the former \
            one until its tokens have expired. So applications need no change, and people stay signed in.")
        .fields([
            Field::flag("now", "Sign with the new key immediately, and delete all others").only_in_command()
                .hint("Use this if a key might have been stolen."),
        ])
        .asks_with("now", Ask::WithStatement,
            "This will delete the current key. Applications that have stored it might refuse sign-ins for a few minutes.")
        .form("/settings/cluster/rotate-oidc-key", rotation)
        .form("/settings/cluster/rotate-oidc-key-now", immediate_rotation);
}

impl Described for OidcKeyInfo {
    fn subject() -> Subject {
        Subject {
            noun: "key for OpenID Connect",
            title: "OIDC keys",
            pages: super::cluster::PAGES,
            empty: "None. The cluster creates one when the first application uses OpenID Connect.",
            ..Subject::default()
        }
    }

    fn row(&self) -> Row {
        let state = if self.signing {
            State::new(Tone::Good, "signing")
        } else if self.signs_from.0 <= local_clock::now() {
            State::new(Tone::Off, "former")
        } else {
            State::new(Tone::Waiting, "next")
        };
        Row::new(&self.id)
            .cell("Key", Cell::code(&self.id))
            .cell("Use", state)
            .cell("Signs from", Cell::from(self.signs_from).classes("whole"))
    }
}

fn rotation() -> Form {
    let minutes = OIDC_KEY_DELAY.as_secs() / 60;
    Form::new("Rotate the key for OpenID Connect", "New key published")
        .consequence(format!("The cluster publishes a new key, and signs with it after {minutes} minutes."))
        .consequence("The current key stays published until its tokens have expired, so no sign-in fails.")
        .button("Rotate the key")
}

fn immediate_rotation() -> Form {
    Form::new("Rotate the key for OpenID Connect now", "Key replaced")
        .introduction("Use this if someone else might have the key.")
        .fixed("now", true)
        .dangerous()
        .consequence("A new key signs immediately. All earlier keys are deleted, and can't be restored.")
        .warning("An application that has stored the earlier keys can refuse sign-ins until it loads the keys again.")
        .button("Rotate the key now")
}
