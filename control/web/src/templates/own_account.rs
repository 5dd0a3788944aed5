//! Pages of a signed-in user: the applications, and the account with its sessions and credentials.

use maud::{Markup, html};

use super::{
    account::{PasskeyForm, Provider, code_field, error, new_password},
    layout::page,
};

/// The lifetimes of personal tokens that people can choose, in days.
pub const TOKEN_DAYS: [u64; 3] = [30, 90, 365];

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

fn application_list(applications: &[Application]) -> Markup {
    html! {
        @if applications.is_empty() { p { "You don't have access to an application yet. Ask an administrator." } }
        ul {
            @for Application { name, host, address, .. } in applications {
                li {
                    @match address { Some(address) => a href=(address) { (name) }, None => (name) }
                    @if name != host { br; small { (host) } }
                }
            }
        }
    }
}

/// The first page of the control host.
#[derive(Clone, Copy, Debug)]
pub struct Applications<'a> {
    /// Email address of the user.
    pub email: &'a str,
    /// The user's applications.
    pub applications: &'a [Application],
    /// The path of the account page.
    pub account: &'a str,
    /// The path that ends the session.
    pub sign_out: &'a str,
}

impl Applications<'_> {
    /// Returns the page.
    #[must_use]
    pub fn page(&self) -> String {
        let content = html! {
            h1 { "Your applications" }
            p { "You are signed in as " (self.email) "." }
            (application_list(self.applications))
            a .button .secondary href=(self.account) { "Your account" }
            form method="post" action=(self.sign_out) { button .secondary type="submit" { "Sign out" } }
        };
        page("Your applications", &content)
    }
}

/// A session in the list of the account page.
#[derive(Clone, Debug)]
pub struct Session {
    /// ID, for ending it.
    pub id: String,
    /// Browser and operating system.
    pub device: String,
    /// Time at which the user signed in.
    pub since: String,
    /// Whether it is the session of this request.
    pub current: bool,
}

/// A passkey, a personal token or a device.
#[derive(Clone, Debug)]
pub struct Credential {
    /// ID, for removing it.
    pub id: String,
    /// The device of a passkey, or the name of a token.
    pub name: String,
    /// Creation time.
    pub since: Option<String>,
    /// Time of expiry.
    pub until: Option<String>,
}

/// The user's own account.
#[derive(Clone, Debug)]
pub struct Account<'a> {
    /// Display name.
    pub name: &'a str,
    /// Email address.
    pub email: &'a str,
    /// The path of this page. Forms are sent to paths below it.
    pub path: &'a str,
    /// The user's applications.
    pub applications: &'a [Application],
    /// The sessions, newest first.
    pub sessions: &'a [Session],
    /// What the user must do before changing credentials, and the address for it.
    pub missing_proof: Option<(&'a str, &'a str)>,
    /// Whether the user can add a password, passkeys and tokens.
    pub allows_local: bool,
    /// Number of recovery codes that are left. `None`: there is no authenticator app.
    pub recovery_codes: Option<usize>,
    /// The passkeys.
    pub passkeys: &'a [Credential],
    /// The form that adds a passkey.
    pub new_passkey: Option<PasskeyForm>,
    /// The personal tokens. `None` during an upgrade from a version without them.
    pub tokens: Option<Vec<Credential>>,
    /// The devices.
    pub devices: &'a [Credential],
    /// The names of the identity providers to which the account is linked.
    pub linked: &'a [String],
    /// The identity providers that the user can link.
    pub providers: &'a [Provider],
    /// Whether the user can sign in with a password.
    pub has_password: bool,
    /// Minimum number of characters of a password.
    pub password_min: usize,
    /// What was done.
    pub done: Option<&'a str>,
    /// What was wrong.
    pub error: Option<&'a str>,
}

impl Account<'_> {
    /// Returns the page.
    #[must_use]
    pub fn page(&self) -> String {
        let content = html! {
            h1 { (self.name) }
            @if self.name != self.email { p { (self.email) } }
            @if let Some(done) = self.done { p role="status" { (done) } }
            (error(self.error))
            h2 { "Applications" }
            (application_list(self.applications))
            (self.sessions())
            @if let Some((text, address)) = self.missing_proof {
                h2 { "Confirm that it's you" }
                p { (text) a .button href=(address) { "Sign in again" } }
            }
            (self.providers())
            (self.authenticator())
            @if self.allows_local { (self.passkeys()) }
            @if let Some(tokens) = self.tokens.as_ref().filter(|own| self.allows_local || !own.is_empty()) {
                (self.tokens(tokens))
            }
            @if !self.devices.is_empty() {
                h2 { "Devices" }
                p { "If one is lost, ask an administrator to revoke it." }
                (self.credential_list(self.devices, false))
            }
            @if self.can_add() { (self.password()) }
        };
        page("Your account", &content)
    }

    fn action(&self, name: &str) -> String {
        format!("{}/{name}", self.path)
    }

    fn can_add(&self) -> bool {
        self.allows_local && self.missing_proof.is_none()
    }

    fn sessions(&self) -> Markup {
        html! {
            h2 { "Sessions" }
            ul {
                @for session in self.sessions {
                    li {
                        (session.device) @if session.current { " (this browser)" }
                        br;
                        small { "since " (session.since) }
                        form method="post" action=(self.action("end-session")) {
                            input type="hidden" name="session" value=(session.id);
                            button type="submit" { @if session.current { "Sign out" } @else { "End" } }
                        }
                    }
                }
            }
        }
    }

    fn providers(&self) -> Markup {
        let offered = if self.missing_proof.is_none() { self.providers } else { &[] };
        html! {
            @if !self.linked.is_empty() || !offered.is_empty() {
                h2 { "Identity providers" }
                ul { @for name in self.linked { li { (name) } } }
                @for provider in offered { a .button .secondary href=(provider.address) { "Link " (provider.name) } }
            }
            @if !self.allows_local {
                p { "For a password, passkeys or personal tokens, ask an administrator." }
            }
        }
    }

    fn authenticator(&self) -> Markup {
        html! {
            h2 { "Authenticator app" }
            @match self.recovery_codes {
                Some(left) => {
                    p { "Signing in needs a code of your authenticator app. " (left) " recovery codes are left." }
                    form method="post" action=(self.action("remove-second-factor")) {
                        @if self.missing_proof.is_some() { (code_field(false)) }
                        button .secondary type="submit" { "Remove the authenticator app" }
                    }
                }
                None => p { a .button .secondary href=(self.action("second-factor")) { "Set up an authenticator app" } },
            }
        }
    }

    fn credential_list(&self, credentials: &[Credential], can_remove: bool) -> Markup {
        html! {
            ul {
                @for credential in credentials {
                    li {
                        (credential.name)
                        br;
                        small {
                            @if let Some(since) = &credential.since { "since " (since) }
                            @if let Some(until) = &credential.until { ", until " (until) }
                        }
                        @if can_remove {
                            form method="post" action=(self.action("remove-credential")) {
                                input type="hidden" name="id" value=(credential.id);
                                button type="submit" { "Remove" }
                            }
                        }
                    }
                }
            }
        }
    }

    fn passkeys(&self) -> Markup {
        html! {
            h2 { "Passkeys" }
            p { "Sign in with your fingerprint, your face or the PIN of your device, without a password." }
            (self.credential_list(self.passkeys, self.missing_proof.is_none()))
            @if let Some(form) = self.new_passkey.as_ref().filter(|_| self.can_add()) { (form.form(&[])) }
        }
    }

    fn tokens(&self, tokens: &[Credential]) -> Markup {
        html! {
            h2 { "Personal tokens" }
            p { "With a token as their password, programs such as git and calendars use applications in your name." }
            (self.credential_list(tokens, true))
            @if self.can_add() {
                form method="post" action=(self.action("token")) {
                    label for="token-name" { "Name of the program" }
                    input #token-name name="name" maxlength="100" required;
                    label for="resource" { "Application" }
                    select #resource name="resource" {
                        option value="" { "All my applications" }
                        @for application in self.applications { option value=(application.id) { (application.host) } }
                    }
                    label for="days" { "Valid for" }
                    select #days name="days" {
                        @for days in TOKEN_DAYS { option value=(days) selected[days == TOKEN_DAYS[1]] { (days) " days" } }
                    }
                    button .secondary type="submit" { "Create a token" }
                }
            }
        }
    }

    fn password(&self) -> Markup {
        html! {
            h2 { "Password" }
            form method="post" action=(self.action("password")) {
                input type="hidden" name="email" autocomplete="username" value=(self.email);
                @if self.has_password {
                    label for="current" { "Current password" }
                    input #current name="current" type="password" autocomplete="current-password" maxlength="256"
                        required;
                }
                (new_password(self.password_min))
                button .secondary type="submit" { @if self.has_password { "Change password" } @else { "Set a password" } }
            }
        }
    }
}

/// Shows a personal token, which is shown only once.
#[must_use]
pub fn new_token(token: &str, next: &str) -> String {
    let content = html! {
        h1 { "Copy your token" }
        p { "Enter it in the program as the password, with any user name. It is not shown again." }
        pre { (token) }
        p { a .button href=(next) { "Continue" } }
    };
    page("Copy your token", &content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_escaped_wherever_it_is_inserted() {
        let evil = "\"><img src=x>&";
        let text = || evil.to_owned();
        let credential = Credential { id: text(), name: text(), since: Some(text()), until: Some(text()) };
        let applications =
            &[Application { id: text(), name: text(), host: format!("{evil}!"), address: Some(text()) }];
        let account = Account {
            name: evil,
            email: evil,
            path: evil,
            applications,
            sessions: &[Session { id: text(), device: text(), since: text(), current: true }],
            missing_proof: None,
            allows_local: true,
            recovery_codes: Some(3),
            passkeys: std::slice::from_ref(&credential),
            new_passkey: None,
            devices: std::slice::from_ref(&credential),
            tokens: Some(vec![credential.clone()]),
            linked: &[text()],
            providers: &[Provider { name: text(), address: text() }],
            has_password: true,
            password_min: 8,
            done: Some(evil),
            error: Some(evil),
        };
        for page in [
            account.page(),
            Account { missing_proof: Some((evil, evil)), ..account }.page(),
            Applications { email: evil, applications, account: evil, sign_out: evil }.page(),
            new_token(evil, evil),
        ] {
            assert!(!page.contains("<img") && page.contains("&lt;img"), "{page}");
        }
    }
}
