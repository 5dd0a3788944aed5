//! The tab of a resource that shows and changes who has access.

mod admissions;
pub(super) mod change;
mod conditions;
mod explain;
mod keys;
mod methods;
mod oidc;
mod oidc_change;
pub(super) mod org_rules;
mod questions;
mod report;
mod rules;
pub(super) mod summary;

use maud::{Html, html};
use pangolin_core::model::{ResourceSpec, access::VpnAccess};
use pangolin_wire::{
    AccessKey, AccessMode, Resource, ResourceAccess,
    endpoints::{Endpoint, GetAccess, GetAccessKeys, GetOrgSignIn},
};

use super::{
    deadlines,
    people::{action, lifetime},
    resources, sites,
};
use crate::{
    components::{facts, section, table},
    content::{Content, PageError, Shown},
    context::PageContext,
    form::ChangeForm,
    routes::Routes,
    text,
};

/// The name of the method with which programs sign in.
const BASIC: &str = "User name and password for programs (HTTP Basic)";

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/resources/{org}/{name}/access", show);
    methods::routes(routes);
    rules::routes(routes);
    org_rules::routes(routes);
    keys::routes(routes);
    oidc::routes(routes);
    admissions::routes(routes);
    report::routes(routes);
}

/// A resource with its access settings.
struct Access {
    resource: Resource,
    settings: ResourceAccess,
    tag: Option<String>,
    spec: ResourceSpec,
    /// Unlike the field of `settings`, this is also set while the resource is public.
    org_needs_second_factor: bool,
    /// The path of the tab.
    path: String,
    can_change: bool,
}

impl Access {
    /// Reads the resource that the path names.
    async fn find(ctx: &PageContext) -> Result<Self, PageError> {
        let resource = resources::find(ctx).await?;
        let (settings, tag) = ctx.get_tagged(GetAccess(resource.resource_id)).await?;
        let (spec, _) = resources::spec_of(ctx, resource.resource_id).await?;
        let org_needs_second_factor = ctx.get(GetOrgSignIn(resource.org_id.clone())).await?.second_factor;
        let path = format!("{}/access", resources::path(&resource));
        Ok(Self {
            can_change: ctx.can_change(Some(&resource.org_id)),
            resource,
            settings,
            tag,
            spec,
            org_needs_second_factor,
            path,
        })
    }

    fn host(&self) -> &str {
        self.resource.full_domain.as_str()
    }

    fn is_public(&self) -> bool {
        self.settings.access == AccessMode::Public
    }

    /// Whether its list of people requires a second factor. A public resource has that list only for tokens.
    fn list_needs_second_factor(&self) -> bool {
        self.settings.sign_in.as_ref().is_some_and(|sign_in| sign_in.second_factor)
    }

    /// Says that a manifest or a site can revert a change.
    fn manager_note(&self) -> Html {
        resources::manager_note(&self.spec)
    }

    fn is_network(&self) -> bool {
        self.spec.network.is_some()
    }

    /// Whether it has only TCP and UDP ports, at which nobody can sign in.
    fn has_only_ports(&self) -> bool {
        self.resource.only_ports && !self.passes_tls()
    }

    fn passes_tls(&self) -> bool {
        resources::passes_tls(&self.resource)
    }

    /// Returns a form below the tab.
    fn form(&self, title: impl Into<String>, endpoint: &impl Endpoint<Query = ()>) -> ChangeForm {
        ChangeForm::new(title, endpoint)
            .below("Applications", "/resources")
            .below(self.host(), resources::path(&self.resource))
            .below("Access", &self.path)
    }

    /// A link to such a form.
    fn action(&self, form: &str, verb: &str, object: &str) -> Html {
        action(self.can_change, &format!("{}/{form}", self.path), verb, object)
    }
}

pub(super) fn has_valid_key(keys: &[AccessKey]) -> bool {
    let now = pangolin_host::clock::now();
    keys.iter().any(|key| key.expires_at.is_none_or(|at| at.0 > now))
}

async fn show(ctx: PageContext) -> Shown {
    let access = Access::find(&ctx).await?;
    if access.is_network() {
        return Ok(Box::pin(show_network(&ctx, &access)).await);
    }
    let keys = ctx.get_all(GetAccessKeys(access.resource.resource_id)).await?.access_keys;
    let mut sentence =
        summary::sentence(&access.settings, access.resource.org_id.as_str(), has_valid_key(&keys));
    if access.passes_tls() {
        sentence.push_str(" These settings don't apply to HTTPS while the port tls is open.");
    }
    let admissions = admissions::show(&ctx, &access).await?;
    let oidc = oidc::show(&ctx, &access).await?;
    let temporary = deadlines::notes(&ctx, access.resource.resource_id).await;
    let effect_of_methods = match (access.has_only_ports(), access.is_public()) {
        (true, _) => "for ports in the VPN, and those that need an admission",
        (false, true) => "adding one protects the application",
        (false, false) => "one of these is enough",
    };
    let main = html! {
        (resources::heading(&ctx, &access.resource))
        (temporary)
        #live-access {
            .title.verdict {
                p { (sentence) }
                @if access.can_change && access.has_only_ports() { a.button href={ (resources::path(&access.resource)) "#live-ports" } { "Change the ports" } }
                @else if access.can_change && access.is_public() { a.button href={ (access.path) "/people" } { "Protect" } }
                @else if access.can_change { a.button href={ (access.path) "/public" } { "Make public" } }
            }
            (keys::summary(&access.settings.access_keys))
            (manager(&access))
            @for warning in &access.settings.warnings { p.note.warn { (crate::advice::warning(&ctx, warning, &access.settings.advice)) } }
        }
        .two {
            div {
                (section("Who has access", effect_of_methods, methods(&access)))
                (rules::show(&access))
                (org_rules::inherited(&access))
                @if !access.has_only_ports() || !keys.is_empty() { (keys::show(&access, &keys)) }
                (admissions)
                @if !access.has_only_ports() || access.settings.oidc { (oidc) }
            }
            div {
                (explain::show(&ctx, &access, &keys).await)
                (report::link(&access.path))
                (section("Known devices and limits", access.action("settings", "Edit", "known devices and limits"), limits(&access.settings)))
            }
        }
    };
    Ok(explain::without_repeats(&ctx, Content::new(format!("Access to {}", access.host()), main)))
}

/// Only accounts and rules decide about a network, so its tab has no other methods.
async fn show_network(ctx: &PageContext, access: &Access) -> Content {
    let settings = &access.settings;
    let people = settings.sign_in.as_ref();
    let main = html! {
        (resources::heading(ctx, &access.resource))
        #live-access {
            .title.verdict { p { "Who can get in: " (settings.access_summary) "." } }
            (manager(access))
            @for warning in &settings.warnings { p.note.warn { (crate::advice::warning(ctx, warning, &settings.advice)) } }
        }
        .two {
            div {
                (section("Who has access", access.action("people", "Change", "the people"), html! { #live-methods {
                    @if let Some(people) = people { (methods::describe_people(access, people, settings.needs_second_factor)) }
                    @else { p.soft { "No people are selected." } }
                    p.small.soft { "Each person needs a VPN profile. Of the rules, only those that deny without a path or a method apply." }
                } }))
                (rules::show(access))
                (org_rules::inherited(access))
            }
            div { (explain::show(ctx, access, &[]).await) (report::link(&access.path)) }
        }
    };
    Content::new(format!("Access to {}", access.host()), main)
}

fn manager(access: &Access) -> Html {
    let ResourceAccess { managed_by, restrictions, .. } = &access.settings;
    let resource = &access.resource;
    let lift = sites::blueprints::lift_path(&resource.org_id, &resource.full_domain);
    html! {
        @if let Some(manager) = managed_by {
            p.soft {
                "Managed by " (manager) ". "
                @if !restrictions.is_empty() {
                    "The site can't change these restrictions: " (restrictions.join(", ")) ". "
                    (action(access.can_change, &lift, "Lift", "restrictions"))
                }
            }
        }
    }
}

fn methods(access: &Access) -> Html {
    let ResourceAccess { sign_in, guests, pin, password, basic, needs_second_factor, .. } = &access.settings;
    let unused = html! {
        @if access.is_public() { " " span.tag { "unused while public" } }
        @else if *needs_second_factor { " " span.tag { "blocked: needs a second factor" } }
    };
    let row = |name: &str, form: &str, value: Option<Html>| {
        let actions = html! {
            (access.action(form, if value.is_some() { "Change" } else { "Add" }, name))
            @if value.is_some() { (access.action(&format!("{form}/remove"), "Remove", name)) }
        };
        [html! { (name) }, value.unwrap_or_else(|| html! { span.soft { "not used" } }), actions]
    };
    // The list of a public resource is in the section for OpenID Connect.
    let accounts = sign_in.as_ref().filter(|_| !access.is_public());
    let accounts = accounts.map(|sign_in| methods::describe_people(access, sign_in, *needs_second_factor));
    let users = basic.iter().map(|user| {
        let remove = text::address("basic/remove", &[("user", user)]);
        let change = text::address("basic", &[("user", user)]);
        let name = format!("the user name {user}");
        let actions =
            html! { (access.action(&change, "Change", &name)) (access.action(&remove, "Remove", &name)) };
        [html! { (BASIC) }, html! { (user) (unused) }, actions]
    });
    let secrets = [
        (
            "Guests with an email code",
            "guests",
            (!guests.is_empty()).then(|| html! { (guests.join(", ")) (unused) }),
        ),
        ("PIN", "pin", pin.then(|| html! { "set" (unused) })),
        ("Shared password", "password", password.then(|| html! { "set" (unused) })),
    ];
    // A port can't ask for a secret. A stored one stays visible, so that it can be removed.
    let secrets = secrets.into_iter().filter(|(.., value)| value.is_some() || !access.has_only_ports());
    let rows = [("People with an account", "people", accounts)].into_iter().chain(secrets);
    let rows = rows.map(|(name, form, value)| row(name, form, value));
    let new_user = match basic.is_empty() {
        _ if access.has_only_ports() => None,
        true => Some(row(BASIC, "basic", None)),
        false => access
            .can_change
            .then(|| [html! { "Another user name" }, html! {}, access.action("basic", "Add", "a user name")]),
    };
    table(
        "methods",
        ["Method", "Setting", "Actions|actions"],
        rows.chain(without_sign_in(access)).chain(users).chain(new_user),
        "",
    )
}

/// The rows for the ways on which people with an account bring in devices that can't sign in.
fn without_sign_in(access: &Access) -> [[Html; 3]; 2] {
    let row = |name: &str, value: Option<String>| {
        let action = access.action("settings", if value.is_some() { "Change" } else { "Set up" }, name);
        [
            html! { (name) },
            html! { @if let Some(value) = &value { (value) } @else { span.soft { "not used" } } },
            action,
        ]
    };
    let vpn = match access.settings.vpn {
        VpnAccess::Off => None,
        VpnAccess::Also => Some("need no sign-in".to_owned()),
        VpnAccess::Only => Some("are the only ones with access".to_owned()),
    };
    let admits =
        |seconds: u32| format!("people can admit their network for {}", lifetime::words(seconds.into()));
    [row("Devices in the VPN", vpn), row("TVs", access.settings.admit_seconds.map(admits))]
}

fn limits(settings: &ResourceAccess) -> Html {
    let rate = |limit: Option<u32>| html! { @if let Some(limit) = limit { (text::number(limit)) " requests a minute" } @else { "no limit" } };
    let grace = settings
        .isolated_grace_seconds
        .map_or_else(|| "without a limit".to_owned(), |seconds| format!("for {}", lifetime::words(seconds)));
    facts(
        "limits",
        [
            ("Known device", html! { @if settings.device { "required" } @else { "not required" } }),
            ("One visitor, at each node", rate(settings.requests_per_minute)),
            ("One visitor, in total", rate(settings.cluster_requests_per_minute)),
            ("Trusted websites", html! { (settings.origins.join(", ")) }),
            ("A node that is cut off", html! { "keeps visitors signed in " (grace) }),
        ],
    )
}
