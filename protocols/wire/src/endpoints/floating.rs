//! Floating addresses.

use std::net::IpAddr;

use super::{declaration::endpoints, parameter::query};
use crate::{AddFloatingAddress, FloatingAddress, FloatingAddressList, MoveFloatingAddress};

query! {
    /// Options for removing a floating address.
    #[derive(Default)]
    RemoveFloatingQuery {
        /// Stop serving it immediately, although resolvers still have it.
        "now" now: Option<bool>,
    }
}

endpoints! {
    /// List the floating addresses, with their holders and problems.
    GetFloatingAddresses = GET "/floating-addresses" { permission: Administrator, response: 200 FloatingAddressList }
    /// Add a floating address, or replace its token.
    /// It is first moved to every node in service. Its state is `testing` until that has worked.
    PutFloatingAddress(address: IpAddr) = PUT "/floating-address/{address}"
        { permission: Administrator, body: AddFloatingAddress, response: 200 FloatingAddress, secret_body: true, recent_sign_in: true }
    /// Move a floating address to another node. Its open connections end.
    PostFloatingMove(address: IpAddr) = POST "/floating-address/{address}/move"
        { permission: Administrator, body: MoveFloatingAddress, response: 200 FloatingAddress }
    /// Let the nodes of a restored cluster claim a floating address again.
    PostFloatingResume(address: IpAddr) = POST "/floating-address/{address}/resume"
        { permission: Administrator, response: 200 FloatingAddress }
    /// Remove a floating address.
    /// It leaves DNS immediately, and keeps working until resolvers have forgotten it.
    DeleteFloatingAddress(address: IpAddr) = DELETE "/floating-address/{address}"
        { permission: Administrator, query: RemoveFloatingQuery, response: 200 () }
}
