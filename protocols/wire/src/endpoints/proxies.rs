//! Trusted proxies.

use super::declaration::endpoints;
use crate::{ProxyList, RemoveProxy, TrustProxy};

endpoints! {
    /// List the networks of trusted proxies.
    GetProxies = GET "/cluster/proxies" { permission: Administrator, response: 200 ProxyList }
    /// Trust the proxies in a network to send the address of the client.
    PostProxy = POST "/cluster/proxy" {
        permission: Administrator, body: TrustProxy, response: 200 ProxyList, recent_sign_in: true,
        has_deadline: true
    }
    /// Stop trusting the proxies in a network.
    PostProxyRemove = POST "/cluster/proxy/remove"
        { permission: Administrator, body: RemoveProxy, response: 200 ProxyList, has_deadline: true }
}
