//! The VPN: its gateways, and the profiles of people.

use std::net::IpAddr;

use ipnet::IpNet;
use pangolin_core::{NodeId, UserId};
use serde::{Deserialize, Serialize};

use crate::{
    Moment, Pagination,
    shape::{request, response},
};

response! {
    /// Response to `GET /vpn` and `PUT /vpn`.
    VpnStatus {
        /// Whether the gateways run.
        enabled: bool,
        /// The addresses inside the VPN.
        network: String,
        /// The UDP port that the firewalls of the gateways must allow.
        port: u16,
        /// The gateways.
        gateways: Vec<VpnGateway>,
    }

    /// A node that accepts the tunnels of devices.
    VpnGateway {
        /// The node.
        node_id: NodeId,
        /// Its name.
        name: String,
        /// The host and port to which devices connect.
        endpoint: String,
        /// Its addresses inside the VPN.
        range: String,
        /// Why devices don't use it.
        problem: Option<String>,
    }

    /// The WireGuard configuration of one device.
    VpnProfile {
        /// Id: the start of its public key.
        profile_id: String,
        /// Its person.
        user_id: UserId,
        /// Email address of its person.
        email: String,
        /// Name of the device.
        name: String,
        /// Its address inside the VPN.
        address: IpAddr,
        /// `active`, `outdated`, `locked` or `expired`. Later versions can add values.
        state: String,
        /// When it was added.
        created_at: Moment,
        /// When it expires.
        expires_at: Moment,
        /// Its last use at each gateway since that has started, the latest first.
        last_used: Vec<VpnUse>,
        /// Whether two devices seem to use it at the same time, which interrupts both.
        #[serde(default)]
        shared: bool,
        /// The networks of sites that it routes, such as `10.0.0.0/24`. These addresses have no failover.
        #[serde(default)]
        networks: Vec<String>,
        /// The networks to which its person has access, but which it does not route until it is completed.
        #[serde(default)]
        missing_networks: Vec<String>,
    }

    /// The last use of a profile at a gateway.
    VpnUse {
        /// Name of the node.
        node: String,
        /// The time.
        at: Moment,
        /// The address of the device outside the tunnel.
        from: IpAddr,
    }

    /// Response to `GET /vpn/profiles`.
    VpnProfileList {
        /// The profiles, by id.
        profiles: Vec<VpnProfile>,
        /// Position of this page in the list.
        pagination: Pagination,
    }

    /// Response to `PUT /user/{userId}/vpn-profile` and `POST /vpn/profile/{profileId}/complete`.
    CreatedVpnProfile {
        /// The profile.
        #[serde(flatten)]
        profile: VpnProfile,
        /// The file for WireGuard. The cluster does not store its private key.
        configuration: String,
        /// A name for the file that all WireGuard apps accept.
        file_name: String,
    }
}

request! {
    /// Request body of `PUT /vpn`.
    EnableVpn {
        /// One to three nodes. By default the current gateways, and further nodes up to three.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        node_ids: Vec<NodeId>,
        /// A private IPv4 network with the prefix /16. By default the current one, at first 100.88.0.0/16.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schemars(with = "Option<crate::shape::Network>")]
        network: Option<IpNet>,
        /// The UDP port. By default the current one, at first 51821.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        port: Option<u16>,
    }

    /// Request body of `PUT /user/{userId}/vpn-profile`.
    CreateVpnProfile {
        /// Name of the device.
        name: String,
        /// The public key of the device, in Base64. By default, the cluster creates a key.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        public_key: Option<String>,
        /// How long it works; 365 days by default, and 3650 at most.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        lifetime_seconds: Option<u64>,
        /// Whether the device uses the gateways as its DNS servers; true by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        dns: Option<bool>,
        /// Route no networks of sites, so that the device reaches them only by name. Use it for a device inside such a network.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        names_only: bool,
    }
}
