//! Identity providers, and the mail server.

use pangolin_core::Slug;

use super::declaration::endpoints;
use crate::{
    IdentityProviderInfo, IdentityProviderList, MailServerInfo, SetIdentityProvider, SetMailServer, TestMail,
};

endpoints! {
    /// List the identity providers.
    GetIdentityProviders = GET "/identity-providers" { permission: Administrator, response: 200 IdentityProviderList }
    /// Add an identity provider, or change the given settings of an existing one.
    /// The node contacts the provider to check the settings.
    PutIdentityProvider = PUT "/identity-provider" {
        permission: Administrator, body: SetIdentityProvider, response: 201 IdentityProviderInfo,
        recent_sign_in: true
    }
    /// Delete an identity provider.
    DeleteIdentityProvider(provider: Slug) = DELETE "/identity-provider/{providerId}"
        { permission: Administrator, response: 200 () }
    /// Get the settings of the mail server.
    GetMailServer = GET "/mail-server" { permission: Administrator, response: 200 MailServerInfo }
    /// Set the mail server.
    PutMailServer = PUT "/mail-server" {
        permission: Administrator, body: SetMailServer, response: 200 MailServerInfo, secret_body: true,
        recent_sign_in: true
    }
    /// Remove the mail server.
    DeleteMailServer = DELETE "/mail-server" { permission: Administrator, response: 200 () }
    /// Send a test mail.
    PostMailTest = POST "/mail-server/test"
        { permission: Administrator, body: TestMail, response: 200 (), waits_for_postgres: false }
}
