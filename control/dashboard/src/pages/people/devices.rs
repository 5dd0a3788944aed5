//! Devices, and the authorities that organisations trust.

use std::sync::Arc;

use maud::{Html, html};
use pangolin_core::{UserId, values::sort};
use pangolin_wire::{
    CreatedDevice, Device, DeviceAuthorities, DeviceCertificate, Failure, device_file_name,
    endpoints::{
        DeleteDevice, DevicesQuery, GetDeviceAuthorities, GetDevices, GetUserSummaries, PutDevice,
        UserSummariesQuery,
    },
};
use serde_json::json;

use super::{
    action, expiry, heading,
    lifetime::{self, DAY, Unlimited},
    person, show_once,
};
use crate::{
    api::invalid,
    components::{PAGE_SIZE, Tone, offset, pager, primary_link, search, section, state, table, time},
    content::{Content, PageError, Shown},
    context::PageContext,
    form::{ChangeForm, Done, Field, Prepared, Submission},
    routes::Routes,
    text,
};

/// How many days before its expiry a device is marked. Certificates of devices are not renewed.
const EXPIRY_WARNING_DAYS: u64 = 30;

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/devices", list);
    routes.form("/devices/new", add);
    routes.form("/devices/{id}/revoke", revoke);
}

async fn list(ctx: PageContext) -> Shown {
    let summary =
        "A known device is a phone or computer with a client certificate. Applications can require one.";
    let button = html! { @if ctx.can_change(None) { (primary_link("/devices/new", "Add a device")) } };
    let main = html! {
        (heading(&ctx, "Devices", summary, button))
        @if ctx.sees_cluster() { (issued(&ctx).await?) }
        @else { p.note { "Administrators of the cluster issue certificates for devices. You can also trust your own authority." } }
        (authorities(&ctx).await?)
    };
    Ok(Content::new("Devices", main))
}

fn status(device: &Device) -> Html {
    let now = pangolin_host::clock::now();
    match device.expires_at.0 {
        until if until <= now => state(Tone::Off, "expired", None),
        _ if device.suspended => state(Tone::Off, "suspended", None),
        until if until.since(now).as_secs() < EXPIRY_WARNING_DAYS * DAY => {
            state(Tone::Warning, "expires soon", None)
        }
        _ => state(Tone::Good, "active", None),
    }
}

async fn issued(ctx: &PageContext) -> Result<Html, Failure> {
    let query = DevicesQuery {
        search: ctx.filter("q"),
        limit: Some(PAGE_SIZE),
        offset: Some(offset(ctx)),
        cursor: None,
    };
    let mut list = ctx.get_with(GetDevices, query).await?;
    sort::by(&mut list.devices, |one, other| (&one.email, &one.name).cmp(&(&other.email, &other.name)));
    let rows = list.devices.iter().map(|device| {
        let revoke = format!("/devices/{}/revoke", text::segment(&device.device_id));
        [
            html! { (device.name) br; span.small.code { (device.device_id) } },
            status(device),
            html! { a href=(person::path(device.user_id)) { (device.email) } },
            time(device.created_at),
            expiry(Some(device.expires_at)),
            action(ctx.can_change(None), &revoke, "Revoke", &format!("{} of {}", device.name, device.email)),
        ]
    });
    let empty = if ctx.filter("q").is_some() {
        "No device matches this filter."
    } else {
        "The cluster has not issued a certificate for a device yet."
    };
    Ok(html! {
        .filters { (search(ctx, "Name, ID or email", &["org"], "")) }
        (table("devices", ["Device", "State", "Person", "Added|whole", "Expires|whole", "Actions|actions"], rows, empty))
        (pager(ctx, list.pagination.total))
    })
}

/// The authorities of the organisation that the query names, or of the first one.
async fn authorities(ctx: &PageContext) -> Result<Html, Failure> {
    let orgs = ctx.orgs().await?;
    let chosen = orgs.iter().find(|org| org.org_id.as_str() == ctx.query.get("org")).or(orgs.first());
    let Some(chosen) = chosen else { return Ok(html! {}) };
    let DeviceAuthorities { org_id: org, authorities, revoked } =
        ctx.get(GetDeviceAuthorities(chosen.org_id.clone())).await?;
    let links = html! {
        @if ctx.can_change(Some(&org)) { span.links {
            a href={ "/devices/authorities/" (org) "/edit" } { @if authorities.is_empty() { "Trust an authority" } @else { "Replace" } }
            @if !authorities.is_empty() {
                a href={ "/devices/authorities/" (org) "/revoke" } { "Revoke a certificate" }
                a href={ "/devices/authorities/" (org) "/remove" } { "Stop trusting" }
            }
        } }
    };
    let row = |one: &DeviceCertificate, status: Html| {
        [html! { (one.subject) }, status, html! { span.code { (one.key_id) } }, expiry(Some(one.expires_at))]
    };
    let trusted = authorities.iter().map(|one| row(one, state(Tone::Good, "trusted authority", None)));
    let listed =
        revoked.iter().take(PAGE_SIZE as usize).map(|one| row(one, state(Tone::Off, "revoked", None)));
    let more = revoked.len().saturating_sub(PAGE_SIZE as usize);
    let empty = "None. If your device management issues client certificates, trust its authority here.";
    let content = html! {
        @if orgs.len() > 1 {
            .filters { form action="/devices" {
                select name="org" aria-label="Organisation" {
                    @for known in &orgs { option selected[known.org_id == org] { (known.org_id) } }
                }
                button { "Show" }
            } }
        }
        (table("authorities", ["Subject", "State", "Key", "Expires|whole"], trusted.chain(listed), empty))
        p.soft #live-more-revoked { @if more > 0 { "and " (text::count(more, "more revoked certificate", "more revoked certificates")) } }
    };
    Ok(section(&format!("Authorities that {org} trusts"), links, content))
}

async fn add(ctx: PageContext) -> Prepared {
    let own = ctx.caller.user_id.ok_or(PageError::NotFound)?;
    let lifetimes = [30 * DAY, 90 * DAY, 365 * DAY, 3650 * DAY];
    // The person is known only after the form is sent.
    Ok(ChangeForm::new("Add a device", &PutDevice(own))
        .below("Devices", "/devices")
        .fields([
            super::person_field(&ctx).await.value(ctx.filter("email")),
            Field::text("name", "Name of the device").placeholder("phone").required(),
            lifetime::field("lifetimeSeconds", "Valid for", &lifetimes, Some(730 * DAY), Unlimited::Impossible),
        ])
        .consequence("You get a file with the certificate and its key, and a password for it. The cluster stores neither.")
        .consequence("The certificate is not renewed. Add a new one before it expires.")
        .button("Issue the certificate")
        .action(issue)
        .command(|command| lifetime::option(command.run("device add").argument("email").option("--name", "name"), "--for", "lifetimeSeconds")))
}

/// Returns the user with the address in the field `email`.
pub(super) async fn named_user(form: &Submission) -> Result<UserId, Failure> {
    let email = form.text("email");
    let query = UserSummariesQuery { search: Some(email.clone()), ..UserSummariesQuery::default() };
    let users = form.ctx.get_with(GetUserSummaries, query).await?.users;
    let user = users.iter().find(|user| user.email.eq_ignore_ascii_case(&email));
    let user = user.ok_or_else(|| {
        invalid("email", "no one has an account with this address: invite the person first")
    })?;
    Ok(user.user_id)
}

async fn issue(form: Arc<Submission>) -> Result<Done, Failure> {
    let request = json!({ "name": form.body["name"], "lifetimeSeconds": form.body["lifetimeSeconds"] });
    let CreatedDevice { device, pkcs12, password } =
        form.send_to(PutDevice(named_user(&form).await?), (), &request).await?;
    let file = device_file_name(&device.email, &device.name);
    // The page is the only copy of the key, so the link contains the file.
    let advice = html! {
        p { "This is the password of the file. Download the file before you leave this page." }
        p { a.button.primary download=(file) href={ "data:application/x-pkcs12;base64," (pkcs12) } { "Download " (file) } }
        ul.outcome {
            li { "Send the file and its password separately. Delete the file after the import." }
            li { "Windows, macOS and iOS: open the file. Android: install it in Settings as a \"VPN and app user certificate\"." }
            li { "Firefox, and Chromium on Linux: import it in the browser's settings, under \"Your certificates\"." }
            li { "Then restart the browser." }
        }
    };
    Ok(show_once(
        &format!("Device {} of {} added", device.name, device.email),
        "Devices",
        "/devices",
        &password,
        advice,
    ))
}

async fn revoke(ctx: PageContext) -> Prepared {
    let id: String = ctx.parameter("id")?;
    let found = ctx
        .get_with(GetDevices, DevicesQuery { search: Some(id.clone()), ..DevicesQuery::default() })
        .await?;
    let device =
        found.devices.into_iter().find(|device| device.device_id == id).ok_or(PageError::NotFound)?;
    Ok(ChangeForm::new(format!("Revoke the device {} of {}", device.name, device.email), &DeleteDevice(id.clone()))
        .below("Devices", "/devices")
        .dangerous()
        .consequence("Within a second, the device no longer opens applications that require a known device.")
        .consequence(html! { "The sessions of " a href=(person::path(device.user_id)) { (device.email) } " continue. If the device is lost, end them too." })
        .warning("The certificate can't be restored.")
        .button("Revoke the device")
        .notice(format!("Device {} revoked", device.name))
        .command(move |command| command.run("device revoke").word(&id)))
}
