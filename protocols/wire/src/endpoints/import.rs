//! Moving from another installation.

use super::declaration::endpoints;
use crate::{ControlAliases, ImportUser, ImportedUser, UpdateControlAliases};

endpoints! {
    /// Create a user with the password hash and the authenticator app of another system.
    ///
    /// A user who exists is not changed.
    PutImportedUser = PUT "/import/user" {
        permission: Administrator, body: ImportUser, response: 200 ImportedUser, secret_body: true, recent_sign_in: true
    }
    /// List the additional names of the control host.
    GetControlAliases = GET "/control-aliases" { permission: Administrator, response: 200 ControlAliases }
    /// Add or remove additional names of the control host.
    PostControlAliases = POST "/control-aliases"
        { permission: Administrator, body: UpdateControlAliases, response: 200 ControlAliases }
}
