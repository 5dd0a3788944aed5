//! Private access: gateways, the WireGuard profiles of people, and the networks that people have admitted.

use std::{
    fmt::Write as _,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use imbl::OrdMap;
use ipnet::{IpNet, Ipv4Net};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    model::record::{Sealed, TunnelKey},
    values::{NodeId, ResourceId, SessionId, Timestamp, UserId},
};

/// Most gateways. Each is a DNS server of the devices, and glibc uses only three.
pub const GATEWAYS_MAX: usize = 3;
/// Most profiles, and most resources with an address. This fits into a quarter of the network.
pub const VPN_ADDRESSES_MAX: u16 = 16_000;
/// Most profiles of a user.
pub const USER_PROFILES_MAX: usize = 20;
/// Most networks whose addresses a profile routes, so that its file fits into a QR code. Further ones work by name.
pub const PROFILE_ROUTES_MAX: usize = 64;
/// Most networks that a user can admit at the same time.
pub const USER_ADMISSIONS_MAX: usize = 10;
/// Longest time for which a network can be admitted, in seconds: a week. Providers reassign addresses.
pub const ADMIT_SECONDS_MAX: u32 = 7 * 86_400;
/// The default addresses inside the VPN.
pub const VPN_NETWORK: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(100, 88, 0, 0), 16);
/// The default UDP port of gateways.
pub const VPN_PORT: u16 = 51821;
/// The MTU of profiles. It leaves room for IPv6 and mobile networks.
pub const VPN_MTU: u16 = 1280;
/// TTL of addresses inside the VPN, in seconds. It limits how long a device uses a lost gateway.
pub const VPN_TTL: u32 = 5;
/// Default lifetime of a profile, in days.
pub const PROFILE_DAYS: u64 = 365;
/// The position of the DNS server in the range of a gateway. Resources follow it.
pub const DNS_OFFSET: u16 = 1;

/// Whether a web application accepts VPN profiles.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum VpnAccess {
    /// A profile gives no access.
    #[default]
    Off,
    /// A profile replaces the sign-in.
    Also,
    /// Every request needs a profile.
    Only,
}

/// Everything that the cluster stores about private access.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vpn {
    /// `None`: the VPN was never enabled.
    pub setup: Option<Arc<VpnSetup>>,
    /// Whether the gateways run.
    pub is_enabled: bool,
    /// The profiles, by [`profile_id`].
    pub profiles: OrdMap<String, VpnProfile>,
    /// The position of each resource in the range of every gateway. For a network, that of its first address.
    pub offsets: OrdMap<ResourceId, u16>,
    /// The reverse of `offsets`, with an entry for each address of a network.
    pub resources: OrdMap<u16, ResourceId>,
    /// The offset that was assigned last, to a resource or a profile.
    pub(crate) last_offset: u16,
    /// The admitted networks.
    pub admissions: OrdMap<(ResourceId, IpNet, UserId), Admission>,
}

/// The network and the gateways.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VpnSetup {
    /// A /16. Each gateway has a quarter, and the last quarter is for profiles.
    pub network: Ipv4Net,
    /// The UDP port of all gateways.
    pub port: u16,
    /// The gateways, including unused ones.
    pub gateways: [Gateway; GATEWAYS_MAX],
}

/// A place for a node that accepts the tunnels of devices.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gateway {
    /// The node, and its host name or address. If the node is removed, the next one with this address replaces it.
    pub node: Option<(NodeId, String)>,
    /// Its public key.
    pub public_key: TunnelKey,
    /// Its private key in Base64, encrypted.
    pub key: Sealed,
}

/// What the creator of a profile chooses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewProfile {
    /// The person.
    pub user: UserId,
    /// Name of the device.
    pub name: String,
    /// The public key of the device.
    pub public_key: TunnelKey,
    /// Time of expiry.
    pub until: Timestamp,
    /// The session in which the person creates it. `None`: an administrator does.
    pub session: Option<SessionId>,
}

/// The WireGuard configuration of one device.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VpnProfile {
    /// The person.
    pub user: UserId,
    /// Name of the device.
    pub name: String,
    /// The public key of the device.
    pub public_key: TunnelKey,
    /// The address of the device inside the VPN.
    pub address: Ipv4Addr,
    /// Creation time.
    pub created: Timestamp,
    /// Time of expiry.
    pub until: Timestamp,
    /// Number of authentication factors of the session in which it was created. Two for those of administrators.
    pub factors: u8,
    /// Whether an administrator has created it.
    pub by_administrator: bool,
    /// The other person who has seen its key. It ends when this person is no longer an administrator.
    pub creator: Option<UserId>,
    /// The session that has created or last unlocked it.
    pub unlocked_by: Option<SessionId>,
    /// The endpoints of the gateways that the device knows.
    pub endpoints: [Option<String>; GATEWAYS_MAX],
}

/// Addresses that a device sends through the VPN, and the network that they mean for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ProfileRoute {
    /// The addresses in the file of the device.
    pub addresses: Ipv4Net,
    /// The resource with the network. It might have changed since, or be deleted.
    pub resource: ResourceId,
}

/// How a profile reaches networks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ProfileNetworks {
    /// Its person has chosen to use only names, so it never lacks a route.
    OnlyNames,
    /// By name, and through these routes. The list is not empty.
    Routes(Vec<ProfileRoute>),
}

/// A network that can use a resource without credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admission {
    /// It ends with this session.
    pub session: SessionId,
    /// Creation time.
    pub created: Timestamp,
    /// Time of expiry.
    pub until: Timestamp,
}

/// A change of private access. Profiles and admissions are removed like other credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VpnChange {
    /// The gateways start, or change. While there are profiles, they keep their keys.
    Enabled(Box<VpnSetup>),
    /// The gateways stop. Profiles and settings stay.
    Disabled,
    /// A profile was created.
    ProfileAdded(NewProfile),
    /// A user has unlocked the profile with this ID in a session.
    ProfileUnlocked(UserId, SessionId, String),
    /// A user has admitted the network of this address to a resource.
    Admitted(UserId, SessionId, ResourceId, IpAddr),
    /// An administrator has ended all admissions of the network of this address to a resource.
    AdmissionEnded(ResourceId, IpAddr),
    /// A profile was created that routes the addresses of networks.
    ProfileAddedWithRoutes(NewProfile, Vec<ProfileRoute>),
    /// The profile with this ID has received these routes instead of its former ones, and the current gateways.
    ProfileCompleted(UserId, String, Vec<ProfileRoute>),
    /// A profile was created that reaches networks only by name.
    ProfileAddedForNames(NewProfile),
}

/// Returns the ID of the profile with a key.
#[must_use]
pub fn profile_id(key: TunnelKey) -> String {
    key.0[..6].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns a warning if applications might trust the addresses of a VPN, because they look like those of a local network.
#[must_use]
pub fn private_range_warning(network: Ipv4Net) -> Option<String> {
    network.addr().is_private().then(|| {
        format!(
            "applications receive the address that a device has in the VPN, which is in the private range {network}. Some \
             applications skip their own login for private addresses: turn that off, or exclude this range there"
        )
    })
}

/// Returns the network under which `apply` stores an address: itself, or its /64. Unlike
/// [`visitor_network`](crate::values::visitor_network), it must never change, so commands contain untranslated addresses.
#[must_use]
pub fn admitted_network(client: IpAddr) -> IpNet {
    let client = client.to_canonical();
    IpNet::new_assert(client, if client.is_ipv4() { 32 } else { 64 }).trunc()
}

impl VpnSetup {
    /// Returns an address in a quarter of the network.
    #[must_use]
    pub fn address(&self, quarter: usize, offset: u16) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.network.network().to_bits() | ((quarter as u32) << 14) | u32::from(offset))
    }

    /// Returns the position of an address in its quarter.
    #[must_use]
    pub fn offset_of(address: Ipv4Addr) -> u16 {
        (address.to_bits() & 0x3fff) as u16
    }

    /// Returns the addresses of a gateway.
    #[must_use]
    pub fn range(&self, gateway: usize) -> Ipv4Net {
        Ipv4Net::new_assert(self.address(gateway, 0), 18)
    }

    /// Returns the host and the port of each gateway.
    #[must_use]
    pub fn endpoints(&self) -> [Option<String>; GATEWAYS_MAX] {
        self.gateways.each_ref().map(|gateway| Some(format!("{}:{}", gateway.node.as_ref()?.1, self.port)))
    }

    /// Returns the index of the gateway that is the first DNS server of a profile, and carries its routes.
    #[must_use]
    pub fn literal_gateway(&self, profile: &VpnProfile) -> Option<usize> {
        let known: Vec<usize> =
            (0..self.gateways.len()).filter(|index| profile.endpoints[*index].is_some()).collect();
        known.get(usize::from(Self::offset_of(profile.address)).checked_rem(known.len())?).copied()
    }

    /// Returns the file for WireGuard. Without `uses_dns`, the device keeps its own DNS servers.
    #[must_use]
    pub fn configuration(
        &self,
        profile: &VpnProfile,
        routes: &[ProfileRoute],
        private_key: Option<&str>,
        uses_dns: bool,
    ) -> String {
        let preferred = self.literal_gateway(profile);
        let mut first = 0;
        let mut servers = Vec::new();
        let mut peers = String::new();
        for (index, (gateway, endpoint)) in self.gateways.iter().zip(&profile.endpoints).enumerate() {
            let Some(endpoint) = endpoint else { continue };
            let key = BASE64_STANDARD.encode(gateway.public_key.0);
            let mut range = self.range(index).to_string();
            if preferred == Some(index) {
                first = servers.len();
                range.extend(routes.iter().map(|route| format!(", {}", route.addresses)));
            }
            let _ =
                write!(peers, "\n[Peer]\nPublicKey = {key}\nEndpoint = {endpoint}\nAllowedIPs = {range}\n");
            servers.push(self.address(index, DNS_OFFSET).to_string());
        }
        // Devices prefer their first DNS server, and with it its gateway.
        servers.rotate_left(first);
        let dns = if uses_dns { format!("DNS = {}\n", servers.join(", ")) } else { String::new() };
        let key = private_key.unwrap_or("YOUR_PRIVATE_KEY");
        format!(
            "[Interface]\nPrivateKey = {key}\nAddress = {}/32\n{dns}MTU = {VPN_MTU}\n{peers}",
            profile.address
        )
    }
}
