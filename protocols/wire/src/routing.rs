//! Header fields and redirects of resources, and proxies in front of the cluster.

use ipnet::IpNet;
use pangolin_core::model::routing::{ClientSource, HeaderField, PathMatch};
use serde::{Deserialize, Serialize};

use crate::shape::{request, response};

response! {
    /// A redirect of a resource.
    Redirect {
        /// Requests with this path are redirected; `/` with the match `prefix` is all of them.
        path: String,
        /// How the path is compared.
        path_match_type: PathMatch,
        /// An address, or a path on the same host.
        to: String,
        /// 301, 302, 307 or 308.
        status: u16,
        /// Appends the rest of the path, and the query.
        keep_path: bool,
    }

    /// A network of proxies in front of the cluster.
    Proxy {
        /// The network.
        #[schemars(with = "crate::shape::Network")]
        network: IpNet,
        /// How its proxies send the address of the client.
        source: ClientSource,
    }

    /// Response to `GET /cluster/proxies`.
    ProxyList {
        /// The networks.
        proxies: Vec<Proxy>,
    }
}

request! {
    /// Request body of `POST /resource/{resourceId}/headers`.
    SetHeaders {
        /// The header fields that are set in requests to the targets.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        request_headers: Option<Vec<HeaderField>>,
        /// The header fields that are set in responses to visitors.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        response_headers: Option<Vec<HeaderField>>,
    }

    /// Request body of `POST /resource/{resourceId}/redirect`: creates a redirect, or replaces the one with the same
    /// path.
    SetRedirect {
        /// Requests with this path are redirected; all of them by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        path: Option<String>,
        /// How the path is compared; `prefix` by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        path_match_type: Option<PathMatch>,
        /// An address, or a path on the same host.
        to: String,
        /// 301, 302, 307 or 308; 302 by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        status: Option<u16>,
        /// Appends the rest of the path, and the query; off by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        keep_path: Option<bool>,
    }

    /// Request body of `POST /cluster/proxy`.
    TrustProxy {
        /// The network.
        #[schemars(with = "crate::shape::Network")]
        network: IpNet,
        /// How its proxies send the address of the client.
        source: ClientSource,
    }

    /// Request body of `POST /cluster/proxy/remove`.
    RemoveProxy {
        /// The network.
        #[schemars(with = "crate::shape::Network")]
        network: IpNet,
    }

    /// Request body of `POST /resource/{resourceId}/redirect/remove`.
    RemoveRedirect {
        /// The path of the redirect; that of all requests by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        path: Option<String>,
        /// How the path is compared; `prefix` by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        path_match_type: Option<PathMatch>,
    }
}
