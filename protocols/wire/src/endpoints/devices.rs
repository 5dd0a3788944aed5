//! Devices, and the authorities that organisations trust.

use pangolin_core::{Slug, UserId};

use super::{PageQuery, declaration::endpoints, parameter::query};
use crate::{
    CreateDevice, CreatedDevice, DeviceAuthorities, DeviceCertificate, DeviceList, RevokeDeviceCertificate,
    SetDeviceAuthorities,
};

query! {
    /// Selects devices.
    #[derive(Default)]
    DevicesQuery {
        /// Only devices whose name, ID or user's email address contains this text, in any case.
        "search" search: Option<String>,
        /// Most entries on the page: 1 to 1000, and 1000 by default.
        "limit" limit: Option<u64>,
        /// Number of entries to skip. Not with `cursor`.
        "offset" offset: Option<u64>,
        /// The value of `pagination.next` on the previous page.
        "cursor" cursor: Option<String>,
    }
}

endpoints! {
    /// Issue a client certificate for a device of a user.
    /// A repeated request gets 409, because the cluster does not store the key.
    PutDevice(user: UserId) = PUT "/user/{userId}/device"
        { permission: Administrator, body: CreateDevice, response: 201 CreatedDevice, recent_sign_in: true }
    /// List the devices of all users.
    GetDevices = GET "/devices" { permission: Administrator, query: DevicesQuery, response: 200 DeviceList }
    /// List the devices of a user.
    GetUserDevices(user: UserId) = GET "/user/{userId}/devices"
        { permission: Administrator, query: PageQuery, response: 200 DeviceList }
    /// Revoke a device.
    DeleteDevice(device: String) = DELETE "/device/{deviceId}"
        { permission: Administrator, response: 200 () }
    /// List the authorities of devices that an organisation trusts, and their revoked certificates.
    GetDeviceAuthorities(org: Slug) = GET "/org/{orgId}/device-authorities"
        { permission: Owner, response: 200 DeviceAuthorities }
    /// Replace the authorities of devices that an organisation trusts.
    PutDeviceAuthorities(org: Slug) = PUT "/org/{orgId}/device-authorities"
        { permission: Owner, body: SetDeviceAuthorities, response: 200 DeviceAuthorities, recent_sign_in: true }
    /// Stop trusting all authorities of devices.
    DeleteDeviceAuthorities(org: Slug) = DELETE "/org/{orgId}/device-authorities"
        { permission: Owner, response: 200 DeviceAuthorities }
    /// Revoke a certificate from one of these authorities, and all others with the same key.
    PutRevokedDevice(org: Slug) = PUT "/org/{orgId}/revoked-device"
        { permission: Owner, body: RevokeDeviceCertificate, response: 200 DeviceCertificate }
}
