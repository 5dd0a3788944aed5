//! The VPN: its gateways, and the profiles of people.

use pangolin_core::UserId;

use super::{DevicesQuery, declaration::endpoints};
use crate::{
    CreateVpnProfile, CreatedVpnProfile, EnableVpn, VpnProfileList, VpnStatus,
    operations::{Ask, Form},
};

endpoints! {
    /// Show the gateways of the VPN.
    GetVpn = GET "/vpn" { permission: Administrator, response: 200 VpnStatus }
    /// Enable the VPN, or change its gateways.
    PutVpn = PUT "/vpn"
        { permission: Administrator, body: EnableVpn, response: 200 VpnStatus, recent_sign_in: true }
    /// Disable the VPN.
    /// Profiles and settings stay.
    DeleteVpn = DELETE "/vpn" { permission: Administrator, response: 200 () }
    => "vpn disable"
        .about("Stop the gateways. Profiles and settings stay")
        .asks(Ask::ToDelete, "disable the VPN, and end all its connections")
        .form("/vpn/disable", || {
            Form::new("Disable the VPN", "VPN disabled")
                .below("VPN", "/vpn")
                .dangerous()
                .warning("All its connections end. Devices can't resolve any name until their tunnels are turned off.")
                .consequence("Private ports stay private. The profiles work again when you enable the VPN.")
        });

    /// Create a VPN profile for a device of a user.
    /// A repeated request gets 409, because the cluster does not store the key.
    PutVpnProfile(user: UserId) = PUT "/user/{userId}/vpn-profile"
        { permission: Administrator, body: CreateVpnProfile, response: 201 CreatedVpnProfile, recent_sign_in: true }
    /// Add the missing networks and gateways to a VPN profile.
    /// The profile keeps its key, so the configuration has the placeholder `YOUR_PRIVATE_KEY`.
    PostVpnProfileCompletion(profile: String) = POST "/vpn/profile/{profileId}/complete"
        { permission: Administrator, response: 200 CreatedVpnProfile, recent_sign_in: true }
    /// List the VPN profiles of all users.
    /// To remove one, delete the credential `vpn-ID` of its user.
    GetVpnProfiles = GET "/vpn/profiles"
        { permission: Administrator, query: DevicesQuery, response: 200 VpnProfileList }
}
