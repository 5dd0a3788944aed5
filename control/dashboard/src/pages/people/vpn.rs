//! The gateways of the VPN, and the profiles of people.

use std::sync::Arc;

use maud::{Html, html};
use pangolin_core::{model::access::PROFILE_DAYS, values::sort};
use pangolin_web::templates::{pictures::qr_code, vpn::download};
use pangolin_wire::{
    CreatedVpnProfile, Failure, VpnStatus,
    endpoints::{
        DevicesQuery, GetNodes, GetVpn, GetVpnProfiles, PostVpnProfileCompletion, PutVpn, PutVpnProfile,
    },
};
use serde_json::json;

use super::{
    action,
    devices::named_user,
    expiry,
    lifetime::{self, DAY, Unlimited},
    person, show_once,
};
use crate::{
    components::{PAGE_SIZE, Tone, copy, crumbs, offset, pager, search, section, state, table, time, title},
    content::{Content, PageError, Shown},
    context::PageContext,
    form::{ChangeForm, Done, Field, Prepared, Submission},
    routes::Routes,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/vpn", show);
    routes.form("/vpn/enable", enable);
    routes.form("/vpn/new", add);
    routes.form("/vpn/profiles/{profile}/complete", complete);
}

async fn show(ctx: PageContext) -> Shown {
    let vpn = ctx.get(GetVpn).await?;
    let (address, verb) =
        if vpn.enabled { ("/vpn/new", "Add a profile") } else { ("/vpn/enable", "Enable the VPN") };
    let summary = "People reach private ports and applications with the WireGuard app.";
    let main = html! {
        (title("VPN", summary, html! { @if ctx.can_change(None) { a.button.primary href=(address) { (verb) } } }))
        p.note {
            "People can add their own devices on their account page as soon as one of their applications uses the VPN. Publish it "
            b { "only in the VPN" } ", or set up " b { "Devices in the VPN" } " on its tab " b { "Access" } "."
        }
        (gateways(&ctx, &vpn))
        (section("Profiles", "", profiles(&ctx).await?))
    };
    Ok(Content::new("VPN", main))
}

fn gateways(ctx: &PageContext, vpn: &VpnStatus) -> Html {
    let rows = vpn.gateways.iter().map(|one| {
        let status = one
            .problem
            .as_ref()
            .map_or_else(|| state(Tone::Good, "up", None), |problem| state(Tone::Warning, problem, None));
        [html! { (one.name) }, status, html! { (one.endpoint) "/udp" }, html! { (one.range) }]
    });
    let link = |address, verb| action(vpn.enabled && ctx.can_change(None), address, verb, "the VPN");
    let links = html! { span.links { (link("/vpn/enable", "Change")) (link("/vpn/disable", "Disable")) } };
    let empty = if vpn.enabled { "The nodes of all gateways were removed." } else { "The VPN is off." };
    section("Gateways", links, table("gateways", ["Node", "State", "Endpoint", "Range"], rows, empty))
}

async fn profiles(ctx: &PageContext) -> Result<Html, Failure> {
    let query = DevicesQuery {
        search: ctx.filter("q"),
        limit: Some(PAGE_SIZE),
        offset: Some(offset(ctx)),
        cursor: None,
    };
    let mut list = ctx.get_with(GetVpnProfiles, query).await?;
    sort::by(&mut list.profiles, |one, other| (&one.email, &one.name).cmp(&(&other.email, &other.name)));
    let rows = list.profiles.iter().map(|profile| {
        let person = person::path(profile.user_id);
        let remove = format!("{person}/credentials/vpn-{}/remove", profile.profile_id);
        let lacks_networks = !profile.missing_networks.is_empty();
        let word = profile.state.as_str();
        let status = match profile.shared {
            true => state(Tone::Warning, &format!("{word}, on two devices"), None),
            false => state(if word == "active" { Tone::Good } else { Tone::Warning }, word, None),
        };
        let can_complete = ctx.can_change(None) && word != "expired" && (word == "outdated" || lacks_networks);
        let complete = format!("/vpn/profiles/{}/complete", profile.profile_id);
        let name = format!("{} of {}", profile.name, profile.email);
        [
            html! { (profile.name) br; span.small.code { (profile.profile_id) } },
            html! {
                (status)
                @if !profile.networks.is_empty() { br; span.small { "routes " (profile.networks.join(", ")) } }
                @if lacks_networks { br; span.small { "lacks " (profile.missing_networks.join(", ")) } }
            },
            html! { a href=(person) { (profile.email) } },
            html! { @if let Some(used) = profile.last_used.first() { (time(used.at)) br; span.small { (used.from) " at " (used.node) } } },
            expiry(Some(profile.expires_at)),
            html! { (action(can_complete, &complete, "Complete", &name)) (action(ctx.can_change(None), &remove, "Remove", &name)) },
        ]
    });
    let empty = if ctx.filter("q").is_some() {
        "No profile matches this filter."
    } else {
        "No one has a profile yet."
    };
    Ok(html! {
        .filters { (search(ctx, "Name, ID or email", &[], "")) }
        (table("profiles", ["Device", "State", "Person", "Last use", "Expires|whole", "Actions|actions"], rows, empty))
        (pager(ctx, list.pagination.total))
    })
}

async fn enable(ctx: PageContext) -> Prepared {
    let vpn = ctx.get(GetVpn).await?;
    let nodes = ctx.get(GetNodes).await?.nodes;
    let gateways =
        Field::checks("nodeIds", "Gateways", nodes.iter().map(|node| (node.node_id, node.name.to_string())))
            .value(Vec::from_iter(vpn.gateways.iter().map(|gateway| gateway.node_id)))
            .hint("Up to three. None: the cluster chooses.");
    Ok(ChangeForm::new(if vpn.enabled { "Change the gateways" } else { "Enable the VPN" }, &PutVpn)
        .below("VPN", "/vpn")
        .fields([
            gateways,
            Field::number("port", "UDP port").value(vpn.port).required(),
            Field::text("network", "Network inside the VPN")
                .value(&vpn.network)
                .hint("A private /16. If devices also use Tailscale, enter `10.88.0.0/16`.")
                .required(),
        ])
        .consequence("You must allow the UDP port in the firewalls of the gateways.")
        .consequence("Existing profiles work only through gateways that keep their address and port.")
        .notice("VPN enabled")
        .command(|command| {
            command
                .run("vpn enable")
                .option("--node", "nodeIds")
                .option("--port", "port")
                .option("--network", "network")
        }))
}

async fn add(ctx: PageContext) -> Prepared {
    // The person is known only after the form is sent.
    Ok(ChangeForm::new("Add a profile", &PutVpnProfile(ctx.caller.user_id.ok_or(PageError::NotFound)?))
        .below("VPN", "/vpn")
        .fields([
            super::person_field(&ctx).await,
            Field::text("name", "Name of the device")
                .placeholder("phone")
                .hint("Create one profile for each device.")
                .required(),
            lifetime::field(
                "lifetimeSeconds",
                "Valid for",
                &[30 * DAY, 90 * DAY, 3650 * DAY],
                Some(PROFILE_DAYS * DAY),
                Unlimited::Impossible,
            ),
            Field::check("namesOnly", "Reach networks only by name")
                .hint("For a device inside a published network, which might otherwise send its local traffic through the VPN."),
        ])
        .consequence(
            "Anyone with the profile can act as this person in the VPN. The cluster does not store its key.",
        )
        .consequence("A profile for another person ends when you are no longer an administrator.")
        .button("Create the profile")
        .action(create)
        .command(|command| {
            lifetime::option(
                command.run("vpn add").argument("email").option("--name", "name").flag("--names-only", "namesOnly", true),
                "--for",
                "lifetimeSeconds",
            )
        }))
}

async fn create(form: Arc<Submission>) -> Result<Done, Failure> {
    let request = json!({
        "name": form.body["name"],
        "lifetimeSeconds": form.body["lifetimeSeconds"],
        "namesOnly": form.body["namesOnly"] == true,
    });
    let CreatedVpnProfile { profile, configuration, file_name } =
        form.send_to(PutVpnProfile(named_user(&form).await?), (), &request).await?;
    let advice = html! {
        p { "Import the file in the WireGuard app, or scan the code with it." }
        p { "Use one profile for each device: two devices with the same profile interrupt each other." }
        p { (download(&configuration, &file_name)) }
        .profile { (qr_code(&configuration)) }
    };
    Ok(show_once(
        &format!("Profile {} of {}", profile.name, profile.email),
        "VPN",
        "/vpn",
        &configuration,
        advice,
    ))
}

async fn complete(ctx: PageContext) -> Prepared {
    let id: String = ctx.parameter("profile")?;
    let query = DevicesQuery { search: Some(id.clone()), limit: Some(PAGE_SIZE), offset: None, cursor: None };
    let found = ctx.get_with(GetVpnProfiles, query).await?.profiles;
    let profile = found.into_iter().find(|profile| profile.profile_id == id).ok_or(PageError::NotFound)?;
    let title = format!("Complete the profile {} of {}", profile.name, profile.email);
    let form = ChangeForm::new(title, &PostVpnProfileCompletion(id.clone())).below("VPN", "/vpn");
    let form = match profile.missing_networks.is_empty() {
        true => form,
        false => form.consequence(format!("It then also routes {}.", profile.missing_networks.join(", "))),
    };
    Ok(form
        .consequence("It gets the current gateways, and keeps its key.")
        .consequence("You then see its new settings, which the person must enter on the device.")
        .button("Complete the profile")
        .action(show_completed)
        .command(move |command| command.run("vpn complete").word(&id)))
}

async fn show_completed(form: Arc<Submission>) -> Result<Done, Failure> {
    let CreatedVpnProfile { profile, configuration, .. } = form.send().await?;
    let heading = format!("New settings for {} of {}", profile.name, profile.email);
    let main = html! {
        (crumbs(&[("VPN", "/vpn")]))
        h1 { (heading) }
        .stack.once {
            p { "On the device, keep the line " code { "PrivateKey" } ", and replace all other settings of the tunnel with these:" }
            (copy(&configuration))
            p { a.button href="/vpn" { "Done" } }
        }
    };
    Ok(Done::Show(Content::new(heading, main)))
}
