//! The forms that create a resource.

use std::sync::Arc;

use maud::{Html, html};
use pangolin_core::Slug;
use pangolin_wire::{
    AccessMode, Address, Code, Failure, Resource,
    endpoints::{GetCatalogue, GetOrgSignIn, GetVpn, PostAccess, PutPublication, PutResource},
    read_json,
};
use serde_json::{Value, json};

use super::{
    choices::{chosen_site, host_field, own_orgs, site_field},
    inquiries,
    network::NEW_NETWORK,
    path,
    publication::{ADMIT_SECONDS, Publication},
    setup, target_certificate,
};
use crate::{
    api::{failure, invalid},
    content::PageError,
    context::PageContext,
    form::{ChangeForm, CommandLine, DeadlineChoices, Done, Field, Prepared, Submission, When, file::Object},
    icons::{EXCHANGE, GLOBE, LOCK, PEOPLE, SHIELD, TERMINAL},
    pages::people::lifetime,
    text,
};

/// Returns the organisations that the user can change, or the one in `?org=`. Forms need the first one for their endpoint.
pub(super) async fn orgs_with_first(ctx: &PageContext) -> Result<(Vec<Slug>, Slug), PageError> {
    let mut orgs = own_orgs(ctx).await?;
    if let Some(chosen) = orgs.iter().find(|org| org.as_str() == ctx.query.get("org")) {
        orgs = vec![chosen.clone()];
    }
    match orgs.first().cloned() {
        Some(first) => Ok((orgs, first)),
        None if ctx.can_change(None) => Err(PageError::redirect("/setup")),
        None => Err(failure(Code::Forbidden, "only administrators can publish").into()),
    }
}

pub(super) fn missing(what: &str, list: &str) -> Html {
    html! { p.note.warn { "You need a " (what) " first. " a href=(list) { "Add a " (what) } } }
}

/// Publishes a web application or a port. With `?setup=1`, the first run continues afterwards.
pub(crate) async fn publish_form(ctx: PageContext) -> Prepared {
    let (orgs, first) = orgs_with_first(&ctx).await?;
    let host = host_field(&ctx, &orgs).await?;
    let site = site_field(&ctx, &orgs).await?;
    let containers = inquiries::containers(&ctx, &orgs).await;
    let label = ctx.filter("name").and_then(|name| Slug::from_title(&name));
    let is_setup = ctx.filter("setup").is_some() || ctx.path().starts_with("/setup");
    let network_form =
        text::address(NEW_NETWORK, &[("org", ctx.query.get("org")), ("site", ctx.query.get("site"))]);
    let introduction = html! {
        p.soft {
            @if is_setup { "Publish a web application, or a TCP or UDP port, of one of your sites under a name." } @else {
                "You can also " a href=(network_form) { "publish a whole network" } " in the VPN, or "
                a href="/resources/create" { "start without a target" } " for a redirect."
            }
        }
        @if host.is_none() { (missing("domain", "/dns")) }
        @if site.is_none() { (missing("site", "/sites/new")) }
        (containers)
    };
    let access = [
        ("members", "Members, after they sign in"),
        ("vpn", "Members, only in the VPN"),
        ("pin", "Anyone with a PIN"),
        ("public", "Everyone on the internet"),
    ];
    let kinds = [("web", "Web application"), ("tcp", "TCP, such as SSH"), ("udp", "UDP")];
    let members_at_ports = format!(
        "Members first sign in to their account, and allow their network for {}.",
        lifetime::words(ADMIT_SECONDS)
    );
    let entries = setup::catalogue(&ctx).await;
    let known = entries.iter().map(|entry| (entry.id.as_str(), entry.name.as_str()));
    let applications = [("", "Any other")].into_iter().chain(known);
    let is_vpn_off = ctx.get(GetVpn).await.is_ok_and(|vpn| !vpn.enabled);
    let is_port = When::is("kind", ["tcp", "udp"]);
    let form = ChangeForm::new("Publish an application", &PutPublication(first))
        .giving_access()
        .introduction(introduction)
        .fields([
            Field::radios("kind", "Kind", kinds).icons(&[GLOBE, TERMINAL, EXCHANGE]).value("web").required(),
            Field::text("name", "Name")
                .value(ctx.filter("name"))
                .placeholder("Wiki")
                .hint("What people see. Empty: the host name."),
            host.unwrap_or_else(|| Field::text("fullDomain", "Host name").required()).value(label),
            Field::select("app", "Application", applications)
                .value(ctx.filter("app"))
                .hint("For a known one, the next page shows what to set in it."),
            site.unwrap_or_else(|| Field::select("site", "Site", [("", "No site yet")]).required()),
            Field::text("address", "Address of the application")
                .placeholder("http://10.0.0.5:8080")
                .hint("As the connector of the site reaches it. `localhost` is the host of the connector.")
                .errors_of("ip")
                .errors_of("to")
                .value(ctx.filter("address"))
                .required()
                .parsed(|text| Address::with_any_method(text).map(|_| text.to_owned()).map_err(String::from)),
            Field::number("port", "Port for visitors")
                .when("kind", ["tcp", "udp"])
                .placeholder("Same as in the address")
                .hint("Outside the VPN, the firewalls of all nodes must allow it.")
                .errors_of("ports")
                .errors_of("privatePorts"),
            Field::radios("access", "Who has access?", access)
                .icons(&[PEOPLE, SHIELD, LOCK, GLOBE])
                .choice_when("pin", When::is("kind", ["web"]))
                .value("members")
                .required(),
            Field::secret("pin", "PIN").placeholder("6 to 12 digits").when("access", ["pin"]),
        ])
        .consequence_when(
            [When::is("kind", ["web"])],
            "The cluster adds the name to DNS, and provides a certificate.",
        )
        .consequence_when([is_port.clone()], "The cluster adds the name to DNS.")
        .consequence_when([is_port, When::is("access", ["members"])], members_at_ports)
        .consequence("You can add targets and change the access later.")
        .button("Publish the application")
        .notice("Application published")
        .action(move |submission| publish(submission, is_setup))
        .test(inquiries::test_address)
        .command(publish_command)
        .file(publish_file);
    let form = match is_vpn_off {
        true => form.consequence_when(
            [When::is("access", ["vpn"])],
            html! { "This works after you " a href="/vpn/enable" target="_blank" { "enable the VPN" } "." },
        ),
        false => form,
    };
    Ok(if is_setup {
        form
    } else {
        form.wide().below("Applications", "/resources").deadlines(DeadlineChoices::Usual)
    })
}

async fn publish(submission: Arc<Submission>, is_setup: bool) -> Result<Done, Failure> {
    let body = &submission.body;
    let host = submission.text("fullDomain");
    let publication = with_application(&submission.ctx, body).await?;
    match (body["access"] == "pin", body["pin"].is_null()) {
        (true, true) => return Err(invalid("pin", "enter a PIN of 6 to 12 digits")),
        (false, false) => {
            return Err(invalid("access", "you entered a PIN: choose access with a PIN, or leave it empty"));
        }
        _ => {}
    }
    let site = chosen_site(&submission.ctx, &body["site"]).await?;
    if body["access"] == "pin" && submission.ctx.get(GetOrgSignIn(site.org_id.clone())).await?.second_factor {
        let reason =
            format!("{} requires a second factor, so a PIN gives no access: choose its members", site.org_id);
        return Err(invalid("access", reason));
    }
    let mut request = publication.request();
    (request["fullDomain"], request["site"]) = (host.into(), site.site_id.to_string().into());
    for field in ["name", "app", "pin"] {
        request[field] = body[field].clone();
    }
    let sent = submission.send_to(PutPublication(site.org_id), (), &request).await;
    // The form has no field for the domain that its host name implies.
    let published = sent.map_err(|failure| {
        let is_about_name = failure.reason.as_deref() == Some("exists")
            || matches!(failure.field.as_deref(), Some("baseDomain" | "newDomain"));
        if is_about_name { Failure { field: Some("fullDomain".to_owned()), ..failure } } else { failure }
    })?;
    let resource = published.resource;
    if let Some(target) = &published.target
        && let Some(form) =
            target_certificate::if_refused(&submission.ctx, &resource, target, body["app"].as_str()).await
    {
        return Ok(Done::Go(form));
    }
    let id = resource.resource_id.to_string();
    Ok(Done::Go(match body["app"].as_str() {
        Some(app) => text::address(&format!("{}/setup", path(&resource)), &[("app", app)]),
        None if is_setup => text::address("/setup/done", &[("resource", &id)]),
        None => path(&resource),
    }))
}

/// Reads the values of the form, and adds the settings that its application needs.
async fn with_application(ctx: &PageContext, body: &Value) -> Result<Publication, Failure> {
    let publication = Publication::read(body)?;
    let Some(id) = body["app"].as_str() else { return Ok(publication) };
    let entry = ctx.get(GetCatalogue).await?.applications.into_iter().find(|entry| entry.id == id);
    publication.for_application(entry.ok_or_else(|| invalid("app", "choose an application from the list"))?)
}

fn publish_command(command: CommandLine) -> CommandLine {
    let Ok(publication) = Publication::read(command.values()) else { return command };
    let command = publication.command(command);
    if command.value("name").is_null() {
        return command;
    }
    command.run("resource update").argument("fullDomain").option("--name", "name")
}

async fn publish_file(ctx: PageContext, body: Value) -> Result<String, Failure> {
    let site = chosen_site(&ctx, &body["site"]).await?;
    new_file(&ctx, &site.org_id, &body, with_application(&ctx, &body).await?.entry(site.nice_id.as_str()))
        .await
}

/// Returns the file for a new resource, with the names that the API derives.
pub(super) async fn new_file(
    ctx: &PageContext,
    org: &Slug,
    body: &Value,
    mut entry: Value,
) -> Result<String, Failure> {
    let host = body["fullDomain"].as_str().unwrap_or_default();
    let title = body["name"].as_str().unwrap_or(host);
    let name = Slug::from_title(title)
        .or_else(|| Slug::from_title(host))
        .ok_or_else(|| invalid("fullDomain", "enter a host name"))?;
    (entry["host"], entry["name"]) = (host.into(), title.into());
    Object::resource(org, name).create(ctx, entry).await
}

/// Creates a resource for redirects, or for targets that follow later.
pub(super) async fn create_form(ctx: PageContext) -> Prepared {
    let (orgs, first) = orgs_with_first(&ctx).await?;
    let host = host_field(&ctx, &orgs).await?;
    let introduction = html! {
        p.soft { "Start with the name. Then add redirects, targets or ports." }
        @if host.is_none() { (missing("domain", "/dns")) }
    };
    let access = [
        ("members", "Members of the organisation, after they sign in"),
        ("public", "Everyone on the internet"),
    ];
    let choices = orgs.iter().map(|org| (org, org.as_str()));
    let org_of =
        |body: &Value| read_json::<Slug>(&body["org"]).map_err(|_| invalid("org", "choose an organisation"));
    Ok(ChangeForm::new("Create an application without a target", &PutResource(first.clone()))
        .giving_access()
        .below("Applications", "/resources")
        .introduction(introduction)
        .fixed(json!({ "org": first }))
        .fields((orgs.len() > 1).then(|| Field::select("org", "Organisation", choices).required()))
        .fields([host.unwrap_or_else(|| Field::text("fullDomain", "Host name").required())])
        .fields([Field::radios("access", "Who has access?", access).value("members").required()])
        .button("Create the application")
        .notice("Application created")
        .action(move |submission| async move {
            let is_public = submission.body["access"] == "public";
            let mode = if is_public { AccessMode::Public } else { AccessMode::Protected };
            let request = json!({ "fullDomain": submission.body["fullDomain"], "access": mode });
            let resource: Resource =
                submission.send_to(PutResource(org_of(&submission.body)?), (), &request).await?;
            if !is_public {
                submission
                    .send_to(PostAccess(resource.resource_id), (), &json!({ "signIn": { "members": true } }))
                    .await?;
            }
            Ok(Done::Go(path(&resource)))
        })
        .command(|command| {
            let command = command.run("resource create").argument("fullDomain").option("--org", "org");
            if command.value("access") == "public" {
                return command.word("--public");
            }
            command.run("access set").argument("fullDomain").option("--org", "org").word("--sign-in")
        })
        .file(move |ctx, body| async move {
            let access = if body["access"] == "public" {
                json!("public")
            } else {
                json!({ "sign_in": { "members": true } })
            };
            new_file(&ctx, &org_of(&body)?, &body, json!({ "access": access })).await
        }))
}
