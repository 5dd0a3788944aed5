//! The applications of a signed-in user, and the menu of their pages.

use maud::{Markup, html};

use super::{account::Goal, layout::frame};
use crate::accounts::{ACCOUNT, APPLICATIONS, SIGN_OUT};

/// An application to which the user has access.
#[derive(Clone, Debug)]
pub struct Application {
    /// ID of the resource.
    pub id: String,
    /// Display name.
    pub name: String,
    /// Host name.
    pub host: String,
    /// Its address. A wildcard has none.
    pub address: Option<String>,
}

impl Application {
    pub(super) fn link(&self) -> Markup {
        html! {
            div {
                @match &self.address { Some(address) => a href=(address) { (self.name) }, None => (self.name) }
                @if self.name != self.host { small { (self.host) } }
            }
        }
    }
}

pub(super) const NO_APPLICATION: &str = "You don't have access to an application yet. Ask an administrator.";

/// The way of a user with rights to the dashboard.
#[derive(Clone, Debug)]
pub struct DashboardLink {
    /// The address, which first asks for a missing second factor.
    pub address: String,
    /// Whether the session has only one factor.
    pub needs_second_factor: bool,
}

/// Returns a page with the menu. `at` is its path.
pub(super) fn with_menu(
    title: &str,
    at: &str,
    dashboard: Option<&DashboardLink>,
    content: &Markup,
) -> String {
    let menu = html! {
        nav aria-label="Main" {
            @if let Some(dashboard) = dashboard { a href=(dashboard.address) { "Dashboard" } }
            @for (path, label) in [(APPLICATIONS, "Applications"), (ACCOUNT, "Account")] {
                a href=(path) aria-current=[(path == at).then_some("page")] { (label) }
            }
            form method="post" action=(SIGN_OUT) { button .plain type="submit" { "Sign out" } }
        }
    };
    frame(title, Some(&menu), content)
}

pub(super) fn second_factor_note(dashboard: Option<&DashboardLink>) -> Markup {
    html! {
        @if let Some(link) = dashboard.filter(|link| link.needs_second_factor) {
            p .note { (Goal::Dashboard.need_for_second_factor()) " " a href=(link.address) { "Continue to the dashboard" } }
        }
    }
}

/// The applications of a user. For users without the dashboard, it is the first page of the control host.
#[derive(Clone, Copy, Debug)]
pub struct Applications<'a> {
    /// Email address of the user.
    pub email: &'a str,
    /// The user's applications.
    pub applications: &'a [Application],
    /// Whether the user has more applications than these.
    pub has_more: bool,
    /// `None`: the user has no rights.
    pub dashboard: Option<&'a DashboardLink>,
}

impl Applications<'_> {
    /// Returns the page.
    #[must_use]
    pub fn page(&self) -> String {
        let content = html! {
            h1 { "Your applications" }
            p { "You are signed in as " (self.email) "." }
            (second_factor_note(self.dashboard))
            @if self.applications.is_empty() { p { (NO_APPLICATION) } }
            ul .tiles { @for application in self.applications { li { (application.link()) } } }
            @if self.has_more { p { "This page shows only the first " (self.applications.len()) " applications." } }
        };
        with_menu("Your applications", APPLICATIONS, self.dashboard, &content)
    }
}
