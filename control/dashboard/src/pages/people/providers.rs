//! Identity providers, and the roles that they assign.

use maud::html;
use pangolin_core::{Slug, model::Key, values::credentials::Service};
use pangolin_wire::{
    Failure, IdentityProviderInfo, RoleOfClaim, RoleSummary, certificates_as_pem,
    endpoints::{GetIdentityProviders, GetRoleSummaries, GetUser, PutIdentityProvider},
};
use serde_json::{Value, json};

use super::{
    action,
    change::way_back,
    differences, identity,
    lifetime::{self, DAY, HOUR, MINUTE, Unlimited},
    person, roles,
};
use crate::{
    components::{Tone, crumbs, facts, record, section, state, table, title},
    content::{Content, PageError, Shown},
    context::PageContext,
    form::{ChangeForm, CommandLine, Done, Field, Prepared},
    operations,
    pages::{all_settings, resources::readable_orgs},
    routes::Routes,
    text,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.form("/identity/new-provider", add);
    routes.page("/identity/providers/{id}", show);
    routes.form("/identity/providers/{id}/edit", edit);
    routes.form("/identity/providers/{providerId}/remove", remove);
    routes.form("/identity/providers/{id}/roles/new", add_role);
    routes.form("/identity/providers/{id}/roles/remove", remove_role);
}

async fn find(ctx: &PageContext) -> Result<IdentityProviderInfo, PageError> {
    let id: Slug = ctx.parameter("id")?;
    let all = ctx.get(GetIdentityProviders).await?.identity_providers;
    all.into_iter().find(|provider| provider.provider_id == id).ok_or(PageError::NotFound)
}

async fn show(ctx: PageContext) -> Shown {
    let provider = find(&ctx).await?;
    let base = provider.page();
    let can_change = ctx.can_change(None);
    let buttons = html! { @if can_change {
        a.button href={ (base) "/edit" } { "Edit" }
        (all_settings::link(Key::Provider(provider.provider_id.clone())))
        a.button.danger href={ (base) "/remove" } { "Remove" }
    } };
    let addresses = match (provider.unverified_emails, provider.emails_verified) {
        (true, _) => state(Tone::Warning, "also unverified ones", None),
        (_, true) => html! { "all except unverified ones" },
        _ => html! { "only verified ones" },
    };
    let time = |seconds: Option<u32>| html! { @if let Some(seconds) = seconds { (lifetime::words(seconds.into())) } };
    let settings = [
        ("Client ID", html! { span.code { (provider.client_id) } }),
        ("Domains", html! { (provider.domains_text()) }),
        ("Addresses", addresses),
        ("New accounts", html! { (provider.new_accounts_text()) }),
        (
            "Second factor",
            html! { @if provider.second_factor { "required by the provider" } @else { "not guaranteed" } },
        ),
        ("More scopes", html! { (provider.scopes.join(", ")) }),
        ("Checked every", time(provider.check_seconds)),
        ("Session lifetime", time(provider.session_seconds)),
    ];
    let rows = provider.roles.iter().zip(&provider.role_names).map(|(mapping, name)| {
        let id = mapping.role_id.to_string();
        let query = [("claim", mapping.claim.as_str()), ("value", &mapping.value), ("role", &id)];
        let remove = text::address(&format!("{base}/roles/remove"), &query);
        [
            html! { (mapping.claim) " = " span.code { (mapping.value) } },
            html! { a href={ "/roles/" (id) } { (name) } },
            action(can_change, &remove, "Remove", &format!("{name} for {}", mapping.value)),
        ]
    });
    let mappings = html! {
        (table("mappings", ["Claim", "Role", "Actions|actions"], rows, "The provider assigns no roles."))
        p.small.soft { "These roles are updated at every sign-in. Roles that you assign stay." }
    };
    let addresses = record(&[
        ("Redirect URI", &provider.redirect_url),
        ("Back-channel logout URI", &provider.logout_url),
    ]);
    let main = html! {
        (crumbs(&[(identity::name(&ctx), identity::PATH)]))
        (title(&provider.name, &provider.issuer, buttons))
        .two {
            div {
                (section("Enter these at the provider", "", addresses))
                (section("Roles from claims", html! { @if can_change { a href={ (base) "/roles/new" } { "Assign a role" } } }, mappings))
            }
            (section("Settings", "", facts("settings", settings)))
        }
    };
    Ok(Content::new(&provider.name, main))
}

async fn fields(ctx: &PageContext, known: Option<&IdentityProviderInfo>) -> Result<Vec<Field>, Failure> {
    let orgs = readable_orgs(ctx).await?.into_iter();
    let orgs =
        orgs.chain(known.and_then(|known| known.org_id.clone())).collect::<std::collections::BTreeSet<_>>();
    let orgs =
        orgs.into_iter().map(|org| (Some(org.clone()), format!("Create an account, as a member of {org}")));
    let secret_hint = if known.is_some() {
        "Empty: keep it. A new issuer needs a new secret."
    } else {
        "Empty if the provider has issued none."
    };
    let [check, session] = known.map_or([Some(15 * MINUTE), Some(12 * HOUR)], |known| {
        [known.check_seconds, known.session_seconds].map(|seconds| seconds.map(u64::from))
    });
    Ok(vec![
        Field::text("name", "Text on the sign-in button").placeholder("Google").required(),
        Field::text("issuer", "Issuer URL").placeholder("https://accounts.google.com").required(),
        Field::text("clientId", "Client ID").required(),
        Field::token("clientSecret", "Client secret", Service::IDENTITY_PROVIDER).hint(secret_hint),
        Field::lines("domains", "Email domains").placeholder("example.com").hint("One per line. `*` stands for all.").required(),
        Field::select("orgId", "People without an account", [(None, "Refuse them".to_owned())].into_iter().chain(orgs)),
        Field::check("secondFactor", "The provider requires a second factor from everyone")
            .hint("Its sign-in then counts as two factors, also for the dashboard."),
        Field::check("emailsVerified", "Accept addresses that the provider doesn't call verified")
            .hint("Only if its users can't choose their address. Otherwise, they can sign in as someone else.")
            .advanced(),
        Field::lines("scopes", "More scopes").hint("One per line, such as `groups`.").advanced(),
        lifetime::field("checkSeconds", "Check sessions with the provider every", &[MINUTE, 5 * MINUTE, 15 * MINUTE, HOUR], check, Unlimited::Impossible)
            .advanced(),
        lifetime::field("sessionSeconds", "Session lifetime", &[HOUR, 12 * HOUR, DAY, 7 * DAY], session, Unlimited::Impossible)
            .hint("Applies if the provider sends no refresh token.")
            .advanced(),
        Field::file("roots", "Roots file")
            .hint("Certificates to trust for the connection, in addition to those of the system. A file replaces the stored ones.")
            .parsed_bytes(|file| certificates_as_pem(file).map_err(|error| text::sentence(&error.to_string())))
            .advanced(),
    ])
}

/// Adds the options of the fields that the user has changed.
fn options(command: CommandLine) -> CommandLine {
    let plain = [
        ("--display-name", "name"),
        ("--issuer", "issuer"),
        ("--client-id", "clientId"),
        ("--domain", "domains"),
        ("--create-accounts", "orgId"),
        ("--second-factor", "secondFactor"),
        ("--emails-verified", "emailsVerified"),
        ("--scope", "scopes"),
        ("--roots", "roots"),
    ];
    let add = |command: CommandLine, (option, field)| {
        command.if_changed(&[field], |command| command.option(option, field))
    };
    plain
        .into_iter()
        .fold(command, add)
        .if_changed(&["clientSecret"], |command| command.with("--client-secret-file", "SECRET_FILE"))
        .if_changed(&["orgId"], |command| command.flag("--no-create-accounts", "orgId", Value::Null))
        .if_changed(&["scopes"], |command| {
            if *command.value("scopes") == json!([]) { command.with("--scope", "") } else { command }
        })
        .if_changed(&["checkSeconds"], |command| {
            lifetime::option(command, "--check-interval", "checkSeconds")
        })
        .if_changed(&["sessionSeconds"], |command| {
            lifetime::option(command, "--session-lifetime", "sessionSeconds")
        })
}

const TRUST: &str = "The provider can sign in to every account with an address in these domains, also those of administrators.";

async fn add(ctx: PageContext) -> Prepared {
    let known = ctx.get(GetIdentityProviders).await?.identity_providers;
    // The API would change a provider with the same name.
    let unused = move |text: &str| match text.parse::<Slug>() {
        Ok(id) if known.iter().any(|known| known.provider_id == id) => {
            Err("A provider with this name exists. Choose another one".to_owned())
        }
        Ok(id) => Ok(id),
        Err(_) => Err("Use a-z, 0-9 and hyphens".to_owned()),
    };
    let redirect = format!("https://{}{}/sign-in/from/SHORT-NAME", ctx.dashboard.control_host(), ctx.port);
    Ok(ChangeForm::new("Add an identity provider", &PutIdentityProvider)
        .below(identity::name(&ctx), identity::PATH)
        .introduction(html! { .once data-ends-with="f-providerId" {
            p { "First create a client at your provider. Its redirect URI ends with the short name that you enter below." }
            (record(&[("Redirect URI", &redirect)]))
        } })
        .fields([Field::text("providerId", "Short name").placeholder("google").hint("It can't be changed later.").parsed(unused).required()])
        .fields(fields(&ctx, None).await?)
        .consequence("The node tests the issuer and the secret. Then the provider appears on the sign-in page.")
        .warning(TRUST)
        .button("Test and add the provider")
        .notice("Provider added")
        .action(|form| async move { Ok(Done::Go(form.send::<IdentityProviderInfo>().await?.page())) })
        .command(|command| options(command.run("provider set").argument("providerId")).flag("--no-client-secret", "clientSecret", Value::Null)))
}

/// Returns a form below the page of a provider.
fn form(ctx: &PageContext, provider: &IdentityProviderInfo, form: ChangeForm) -> ChangeForm {
    form.below(identity::name(ctx), identity::PATH).below(&provider.name, provider.page())
}

/// Returns a warning if the user can sign in only with this provider.
async fn lockout(ctx: &PageContext, provider: &Slug) -> Result<Option<String>, PageError> {
    let user = ctx.get(GetUser(ctx.caller.user_id.ok_or(PageError::NotFound)?)).await?;
    let has_other =
        person::first_factors(&user).any(|own| own.kind != "provider" || own.name != provider.as_str());
    let way_back = way_back(ctx, &user).await?.filter(|_| !has_other);
    Ok(way_back.map(|way_back| {
        format!("You sign in only with this provider. If it stops working, you are locked out. {way_back}")
    }))
}

async fn edit(ctx: PageContext) -> Prepared {
    let provider = find(&ctx).await?;
    let id = provider.provider_id.clone();
    let before = json!(provider);
    let form =
        form(&ctx, &provider, ChangeForm::new(format!("Edit {}", provider.name), &PutIdentityProvider))
            .fields(fields(&ctx, Some(&provider)).await?)
            .filled_from(&provider)
            .consequence("Another issuer ends all sessions from this provider, and its links to accounts.")
.warning("If you remove a domain, its people immediately lose their sessions, roles and memberships from this provider.")
            .warning(TRUST);
    Ok(lockout(&ctx, &id)
        .await?
        .into_iter()
        .fold(form, ChangeForm::warning)
        .button("Test and save the provider")
        .notice("Provider saved")
        .action(move |form| {
            let mut request = Value::Object(differences(&form.body, &before));
            request["providerId"] = before["providerId"].clone();
            async move { form.send_body::<Value>(&request).await.map(|_| Done::Back) }
        })
        .command(move |command| options(command.run("provider set").word(&id))))
}

async fn remove(ctx: PageContext) -> Prepared {
    let form = operations::form(&ctx).await?;
    Ok(lockout(&ctx, &ctx.parameter("providerId")?).await?.into_iter().fold(form, ChangeForm::warning))
}

/// Writes the command that replaces all mappings. Roles are named by ID, because their names can contain a colon.
fn roles_command(command: CommandLine, id: &Slug, mappings: &Value) -> CommandLine {
    mappings.as_array().into_iter().flatten().fold(
        command.run("provider set").word(id),
        |command, mapping| {
            let [claim, value] = ["claim", "value"].map(|field| mapping[field].as_str().unwrap_or_default());
            command.with("--role", format!("{claim}={value}:{}", mapping["roleId"]))
        },
    )
}

fn with_mapping(current: &[RoleOfClaim], new: &Value) -> Value {
    current
        .iter()
        .map(|mapping| json!(mapping))
        .filter(|mapping| mapping != new)
        .chain([new.clone()])
        .collect()
}

async fn add_role(ctx: PageContext) -> Prepared {
    let provider = find(&ctx).await?;
    let choice = |summary: &RoleSummary| {
        let role = &summary.role;
        (Some(role.role_id), format!("{}/{}: {}", role.org_id, role.name, roles::effect(summary)))
    };
    let roles = ctx.get(GetRoleSummaries).await?.roles;
    let id = provider.provider_id.clone();
    let current = provider.roles.clone();
    Ok(form(&ctx, &provider, ChangeForm::new(format!("Assign a role from {}", provider.name), &PutIdentityProvider))
        .fields([
            Field::text("new.claim", "Claim").value("groups").hint("Dots lead into objects, as in `realm_access.roles`.").required(),
            Field::text("new.value", "Value").placeholder("editors").errors_of("roles").required(),
            Field::select("new.roleId", "Role", [(None, "Choose a role".to_owned())].into_iter().chain(roles.iter().map(choice))).required(),
        ])
        .consequence("People whose claim contains this value get the role when they next sign in.")
        .consequence("Anyone who can change this claim at the provider can assign the role.")
        .button("Assign the role")
        .notice("Role assigned")
        .command(move |command| {
            let mappings = with_mapping(&current, command.value("new"));
            roles_command(command, &id, &mappings)
        })
        .action(move |form| {
            let request = json!({ "providerId": provider.provider_id, "roles": with_mapping(&provider.roles, &form.body["new"]) });
            async move { form.send_body::<Value>(&request).await.map(|_| Done::Back) }
        }))
}

async fn remove_role(ctx: PageContext) -> Prepared {
    let provider = find(&ctx).await?;
    let [claim, value, role] = ["claim", "value", "role"].map(|name| ctx.query.get(name));
    let is_named =
        |one: &RoleOfClaim| one.claim == claim && one.value == value && one.role_id.to_string() == role;
    let (_, name) = provider
        .roles
        .iter()
        .zip(&provider.role_names)
        .find(|(one, _)| is_named(one))
        .ok_or(PageError::NotFound)?;
    let kept: Value = provider.roles.iter().filter(|one| !is_named(one)).map(|one| json!(one)).collect();
    let id = provider.provider_id.clone();
    let form = form(&ctx, &provider, ChangeForm::new(format!("Stop assigning {name}"), &PutIdentityProvider))
        .fixed(json!({ "providerId": id, "roles": kept }))
        .dangerous()
        .consequence(format!("People with {claim} = {value} no longer get the role from {}.", provider.name))
        .warning(format!("Everyone who has {name} from this provider loses it immediately. This can include you and other administrators."))
        .consequence("People who also get it through another claim get it back when the provider next confirms them.")
        .button("Stop assigning the role")
        .notice("The role is no longer assigned");
    // `pangolinctl` can't remove the last one, so the form then shows the request.
    Ok(if kept == json!([]) { form } else { form.command(move |command| roles_command(command, &id, &kept)) })
}
