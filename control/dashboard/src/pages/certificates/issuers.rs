//! The public certificate authorities (ACME) that the cluster uses.

use maud::{Html, html};
use pangolin_core::{
    Slug,
    values::{credentials::Service, typed},
};
use pangolin_wire::{
    CertificateIssuer, Failure, IssuerRates, LETS_ENCRYPT, LETS_ENCRYPT_STAGING,
    endpoints::{GetIssuers, PutIssuer},
};
use serde_json::json;

use super::{LIST, forms::pem};
use crate::{
    components::{Tone, action_link, picks, section, state, table, time, with_code},
    content::PageError,
    context::PageContext,
    form::{ChangeForm, CommandLine, Field, Prepared},
    operations,
    pages::dns::explain,
    routes::Routes,
    text,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.form("/certificates/issuers/new", add);
    routes.form("/certificates/issuers/{name}/edit", edit);
    routes.form("/certificates/issuers/{name}/remove", remove);
}

/// The list of issuers. Nothing for users without rights for the cluster.
pub(super) async fn show(ctx: &PageContext) -> Result<Html, Failure> {
    if !ctx.sees_cluster() {
        return Ok(html! {});
    }
    let issuers = ctx.get(GetIssuers).await?.issuers;
    let can_change = ctx.can_change(None);
    let rows = issuers.iter().enumerate().map(|(position, issuer)| {
        let link = |verb: &str, page: &str| {
            let address = format!("{LIST}/issuers/{}/{page}", text::segment(&issuer.name));
            action_link(&address, verb, &issuer.name)
        };
        [
            html! { (issuer.name) .small.value { (issuer.directory) } },
            status(issuer, position == 0),
            html! { (contacts(issuer).join(", ")) },
            html! {
                @if can_change {
                    (link("Edit", "edit"))
                    @if issuer.account.is_some() { (link("Replace key", "rollover")) }
                    (link("Remove", "remove"))
                }
            },
        ]
    });
    let add = html! { @if can_change { a href="/certificates/issuers/new" { "Add an issuer" } } };
    let empty = "There is no public issuer, so browsers warn about all certificates that you have not imported. Let's Encrypt is free.";
    Ok(section(
        "Issuers, in order of use",
        add,
        table("issuers", ["Issuer", "State", "Contact", "Actions|actions"], rows, empty),
    ))
}

fn contacts(issuer: &CertificateIssuer) -> Vec<&str> {
    issuer.contacts.iter().map(|contact| contact.trim_start_matches("mailto:")).collect()
}

fn status(issuer: &CertificateIssuer, is_first: bool) -> Html {
    let (tone, word) = match issuer {
        CertificateIssuer { account_error: Some(_), .. } => (Tone::Bad, "not registered"),
        CertificateIssuer { held_until: Some(_), .. } => (Tone::Warning, "paused"),
        CertificateIssuer { account: None, .. } => (Tone::Waiting, "registering"),
        _ if is_first => (Tone::Good, "active"),
        _ => (Tone::Waiting, "standby"),
    };
    html! {
        (state(tone, word, None))
        @if let Some(until) = issuer.held_until { " until " (time(until)) }
        @if let Some(reason) = issuer.account_error.as_ref().or(issuer.held_because.as_ref()) {
            .small.value { (with_code(&text::sentence(reason))) }
        }
        @if issuer.key_exchange { .small { "The account key is being replaced." } }
    }
}

fn form(title: impl Into<String>) -> ChangeForm {
    ChangeForm::new(title, &PutIssuer).below("Certificates", LIST)
}

/// The settings of an issuer. `rates` is the first choice for its rate limits.
fn fields(rates: (Option<IssuerRates>, &'static str)) -> [Field; 8] {
    let known = [
        (Some(IssuerRates::Unlimited), "No limits"),
        (Some(IssuerRates::Letsencrypt), "Those of Let's Encrypt"),
        (Some(IssuerRates::LetsencryptStaging), "Those of its staging environment"),
    ];
    let others = known.into_iter().filter(|(known, _)| *known != rates.0);
    [
        Field::text("directory", "ACME directory")
            .placeholder("https://acme.example.com/directory")
            .parsed(|url| url.starts_with("https://").then(|| url.to_owned()).ok_or_else(|| "Enter a URL that starts with https://".to_owned()))
            .required(),
        Field::lines("contacts", "Email addresses, one per line").hint("The authority can send notices to them."),
        Field::text("externalAccount", "Key ID for external account binding")
            .hint("Some authorities, such as ZeroSSL, require it.")
            .advanced(),
        Field::token("externalKey", "HMAC key for external account binding", Service::EXTERNAL_ACCOUNT)
            .hint("In base64url. It is needed only with a new key ID or directory.")
            .advanced(),
        Field::file("roots", "Root certificates")
            .hint("A PEM file, if the nodes don't trust the HTTPS certificate of the authority. It replaces an earlier file.")
            .parsed_bytes(pem)
            .advanced(),
        Field::text("profile", "Certificate profile").hint("If the authority offers several, such as `shortlived`.").advanced(),
        Field::lines("caa", "Domains in CAA records, one per line").hint("Empty: those in the directory.").advanced(),
        Field::select("rates", "Rate limits", std::iter::once(rates).chain(others)).value(rates.0).advanced(),
    ]
}

fn first_field() -> Field {
    Field::check("first", "Use it before all other issuers")
        .hint("Otherwise, it is used only if the issuers before it fail.")
}

/// Adds the options for the settings that the user has changed. An empty value removes a setting.
fn options(command: CommandLine) -> CommandLine {
    let texts = [("--contact", "contacts"), ("--profile", "profile"), ("--caa", "caa")];
    let set = |command: CommandLine, option, field| match command.value(field) {
        value if value.is_null() || *value == json!([]) => command.with(option, ""),
        _ => command.option(option, field),
    };
    texts
        .into_iter()
        .fold(command, |command, (option, field)| {
            command.if_changed(&[field], |command| set(command, option, field))
        })
        .if_changed(&["externalAccount", "externalKey"], |command| {
            set(command, "--external-account", "externalAccount")
        })
        .if_changed(&["externalKey"], |command| command.with("--external-key-file", "hmac-key.txt"))
        .if_changed(&["roots"], |command| command.with("--roots", "roots.pem"))
        .option("--rates", "rates")
        .flag("--first", "first", true)
}

async fn add(ctx: PageContext) -> Prepared {
    let known: Vec<Slug> = ctx.get(GetIssuers).await?.issuers.into_iter().map(|issuer| issuer.name).collect();
    let (defaults, rates, note) = match ctx.query.get("authority") {
        "" => (
            json!({ "name": "letsencrypt", "directory": LETS_ENCRYPT }),
            (Some(IssuerRates::Letsencrypt), "Those of Let's Encrypt"),
            "Let's Encrypt issues free certificates that browsers trust. Your domains must be delegated to the nodes.",
        ),
        "staging" => (
            json!({ "name": "letsencrypt-staging", "directory": LETS_ENCRYPT_STAGING }),
            (Some(IssuerRates::LetsencryptStaging), "Those of its staging environment"),
            "The staging environment of Let's Encrypt has higher rate limits, but browsers don't trust its certificates.",
        ),
        _ => (
            json!({}),
            (Some(IssuerRates::Unlimited), "No limits"),
            "Any authority that supports ACME with DNS challenges.",
        ),
    };
    let authorities =
        [("Let's Encrypt", ""), ("Let's Encrypt staging", "staging"), ("Another authority", "other")];
    let is_only = known.is_empty();
    // The API would change an existing issuer.
    let name = Field::text("name", "Name").required().parsed(move |text| match typed::short_name(text) {
        Ok(name) if known.contains(&name) => {
            Err("An issuer with this name exists. Choose another name".to_owned())
        }
        name => name.map_err(explain),
    });
    Ok(form("Add an issuer")
        .introduction(html! { .section.thin.stack { (picks(&ctx, "Authority", "authority", &authorities)) p.soft { (note) } } })
        .fields([name])
        .fields(fields(rates))
        .fields((!is_only).then(first_field))
        .filled_from(&defaults)
        .consequence("The cluster registers an account, and accepts the terms of service of the authority for you.")
        .consequence("The first issuer receives the orders for all names. Public authorities list these names in public logs.")
        .consequence("The current certificates stay in use until new ones are available.")
        .button("Add the issuer")
        .notice("Issuer added")
        .command(|command| options(command.run("cert issuer set").argument("name").option("--directory", "directory"))))
}

async fn edit(ctx: PageContext) -> Prepared {
    let name: Slug = ctx.parameter("name")?;
    let mut issuers = ctx.get(GetIssuers).await?.issuers.into_iter().enumerate();
    let (position, issuer) = issuers.find(|(_, issuer)| issuer.name == name).ok_or(PageError::NotFound)?;
    let current = json!({
        "directory": issuer.directory, "contacts": contacts(&issuer), "externalAccount": issuer.external_account,
        "profile": issuer.profile, "caa": issuer.caa,
    });
    Ok(form(format!("Edit the issuer {}", issuer.name))
        .fixed(json!({ "name": issuer.name }))
        .fields(fields((None, "Unchanged")))
        .fields((position > 0).then(first_field))
        .filled_from(&current)
        .consequence("The cluster immediately repeats all failed orders.")
        .consequence("With another directory, it registers a new account.")
        .button("Save the issuer")
        .notice("Issuer saved")
        .command(|command| {
            let command = command.run("cert issuer set").argument("name");
            options(command.if_changed(&["directory"], |command| command.option("--directory", "directory")))
        }))
}

async fn remove(ctx: PageContext) -> Prepared {
    let form = operations::form(&ctx).await?;
    Ok(match ctx.get(GetIssuers).await?.issuers.len() {
        1 => form.warning("This is the only issuer. The internal issuer renews its certificates, and browsers then show a warning."),
        _ => form.consequence("Its certificates stay valid. Another issuer renews them, and continues its open orders."),
    })
}
