//! Devices, and the authorities that organisations trust.

use pangolin_core::{Slug, UserId};

use super::{PageQuery, declaration::endpoints, parameter::query};
use crate::{
    CreateDevice, CreatedDevice, DeviceAuthorities, DeviceCertificate, DeviceList, RevokeDeviceCertificate,
    SetDeviceAuthorities, certificates_as_pem,
    operations::{Ask, Described, Field, Form, Need, Row, Subject},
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
    => "device authority show" of DeviceAuthorities
        .about("Show the authorities, and the revoked certificates")
        .shows(|all| all);

    /// Replace the authorities of devices that an organisation trusts.
    PutDeviceAuthorities(org: Slug) = PUT "/org/{orgId}/device-authorities"
        { permission: Owner, body: SetDeviceAuthorities, response: 200 DeviceAuthorities, recent_sign_in: true }
    => "device authority set" of DeviceAuthorities
        .about("Trust the authorities in a file, instead of the earlier ones")
        .fields([certificate_file("certificates").argument().example("authorities.pem").hint(
            "The certificates of all your authorities, PEM or DER. Include intermediate ones that clients don't send.")])
        .form_for("Replace", "/devices/authorities/{orgId}/edit", trust);

    /// Stop trusting all authorities of devices.
    DeleteDeviceAuthorities(org: Slug) = DELETE "/org/{orgId}/device-authorities"
        { permission: Owner, response: 200 DeviceAuthorities }
    => "device authority remove" of DeviceAuthorities
        .about("Stop trusting all authorities. Their certificates stop working immediately")
        .form_for("Stop trusting", "/devices/authorities/{orgId}/remove", distrust);

    /// Revoke a certificate from one of these authorities, and all others with the same key.
    PutRevokedDevice(org: Slug) = PUT "/org/{orgId}/revoked-device"
        { permission: Owner, body: RevokeDeviceCertificate, response: 200 DeviceCertificate }
    => "device revoke" of DeviceAuthorities
        .about("Revoke a device. It stops working immediately")
        .fields([
            Field::text("id", "Id of the device", "ID").argument().need(Need::Optional).only_in_command().unsent(),
            certificate_file("certificate").need(Need::InForms).example("device.pem").conflicts_with(&["id"])
                .help("Revoke the certificate in this file, which your own authority has issued")
                .hint("The certificate of one device from your own authority, PEM or DER."),
        ])
        .asks(Ask::ToWithdraw, "revoke the certificate in {certificate}")
        .form_for("Revoke a certificate", "/devices/authorities/{orgId}/revoke", revocation);
}

/// Only the forms use this. The command and the page show a table of its certificates.
impl Described for DeviceAuthorities {
    fn subject() -> Subject {
        Subject { noun: "authority of devices", ..Subject::default() }
    }

    fn row(&self) -> Row {
        Row::default().of_org(&self.org_id)
    }
}

fn certificate_file(name: &'static str) -> Field {
    Field::file(name, "Certificate file", certificates_as_pem)
        .help("File with the certificates, PEM or DER (- reads standard input)")
}

fn form(all: &DeviceAuthorities, title: &str, notice: &str) -> Form {
    Form::new(format!("{title} {}", all.org_id), notice)
        .below("Devices", format!("/devices?org={}", all.org_id))
}

fn subjects(all: &DeviceAuthorities) -> String {
    Vec::from_iter(all.authorities.iter().map(|one| one.subject.as_str())).join("; ")
}

fn trust(all: &DeviceAuthorities) -> Form {
    let form = form(all, "Trust authorities of devices in", "Authorities saved")
        .warning("Every client certificate from these authorities counts as a known device. Don't trust a public authority.")
        .button("Trust the authorities");
    if all.authorities.is_empty() {
        return form;
    }
    form.warning(format!("The file replaces the current authorities: {}.", subjects(all)))
}

fn distrust(all: &DeviceAuthorities) -> Form {
    let names = subjects(all);
    form(all, "Stop trusting the authorities of", "Authorities removed")
        .dangerous()
        .warning(format!(
            "Devices with certificates from these authorities immediately lose access: {names}."
        ))
        .consequence("Certificates that the cluster has issued still count.")
        .button("Stop trusting them")
}

fn revocation(all: &DeviceAuthorities) -> Form {
    let org = &all.org_id;
    form(all, "Revoke a certificate in", "Certificate revoked")
        .dangerous()
        .warning(format!(
            "Every certificate with the same key stops counting in {org}. This can't be undone."
        ))
        .button("Revoke the certificate")
}
