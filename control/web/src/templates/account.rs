//! Pages for people with an account: signing in, and managing the account.

use maud::{Markup, html};
use qrcode::{Color, QrCode};

use super::{layout::page, style::script};

/// Fields that a form sends back unchanged.
pub type Hidden<'a> = &'a [(&'a str, String)];

fn hidden(fields: Hidden<'_>) -> Markup {
    html! { @for (name, value) in fields { input type="hidden" name=(name) value=(value); } }
}

fn error(text: Option<&str>) -> Markup {
    html! { @if let Some(text) = text { p .error role="alert" { (text) } } }
}

/// Asks for an email address and a password.
#[derive(Clone, Copy, Debug)]
pub struct SignIn<'a> {
    /// The service to which the visitor wants to go.
    pub host: Option<&'a str>,
    /// Where the form is sent.
    pub action: &'a str,
    /// Its hidden fields.
    pub hidden: Hidden<'a>,
    /// The email address that was entered before.
    pub email: &'a str,
    /// Identity providers with which people can sign in instead.
    pub providers: &'a [Provider],
    /// The form for a passkey. `None`: no user has one.
    pub passkey: Option<&'a PasskeyForm>,
    /// The page for a forgotten password. `None`: only administrators can send a link.
    pub reset: Option<&'a str>,
    /// What was wrong with the last attempt.
    pub error: Option<&'a str>,
}

/// A form that the script of the page fills and sends. Without scripts, it is not shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PasskeyForm {
    /// Where the form is sent.
    pub action: String,
    /// The text that the passkey signs.
    pub challenge: String,
    /// The host for which the passkey works.
    pub host: String,
    /// ID and email address of the user who adds a passkey. `None`: a user signs in.
    pub user: Option<(String, String)>,
    /// IDs of the passkeys that the user already has.
    pub known: Vec<String>,
}

impl PasskeyForm {
    fn form(&self, hidden_fields: Hidden<'_>) -> Markup {
        let (purpose, fields) = match self.user {
            Some(_) => ("create", ["client", "data", "key", "algorithm"]),
            None => ("get", ["client", "data", "id", "signature"]),
        };
        html! {
            form method="post" action=(self.action) data-passkey=(purpose) data-challenge=(self.challenge)
                data-host=(self.host) data-user=[self.user.as_ref().map(|(id, _)| id)]
                data-name=[self.user.as_ref().map(|(_, name)| name)] data-known=(self.known.join(" ")) hidden {
                (hidden(hidden_fields))
                @for name in fields { input type="hidden" name=(name); }
                p .error role="alert" hidden { "That did not work. Try again." }
                button type="submit" { @if self.user.is_some() { "Add a passkey" } @else { "Sign in with a passkey" } }
            }
            (script())
        }
    }
}

/// A passkey on the account page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Passkey {
    /// ID, for removing it.
    pub id: String,
    /// Browser and operating system with which it was created.
    pub device: String,
    /// Creation time.
    pub since: String,
}

/// An identity provider on the sign-in page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Provider {
    /// Display name.
    pub name: String,
    /// The address at which the sign-in begins.
    pub address: String,
}

impl SignIn<'_> {
    /// Returns the page.
    #[must_use]
    pub fn page(&self) -> String {
        let title = self.host.map_or_else(|| "Sign in".to_owned(), |host| format!("Sign in to {host}"));
        let content = html! {
            h1 { (title) }
            @for provider in self.providers {
                p { a .button href=(provider.address) data-fragment="store" { "Continue with " (provider.name) } }
            }
            @if let Some(passkey) = self.passkey { (passkey.form(self.hidden)) }
            form method="post" action=(self.action) {
                (hidden(self.hidden))
                label for="email" { "Email address" }
                input #email name="email" type="email" autocomplete="username webauthn" maxlength="254" value=(self.email)
                    required autofocus[self.email.is_empty()];
                label for="password" { "Password" }
                input #password name="password" type="password" autocomplete="current-password" maxlength="256"
                    required autofocus[!self.email.is_empty()];
                (error(self.error))
                button type="submit" { "Sign in" }
            }
            @match self.reset {
                Some(page) => small { a href=(page) { "Forgot your password?" } },
                None => small { "Forgot your password? An administrator can send you a new link." },
            }
        };
        page(&title, &content)
    }
}

/// Asks for the email address of a user who forgot the password.
#[derive(Clone, Copy, Debug)]
pub struct ResetPassword<'a> {
    /// Where the form is sent.
    pub action: &'a str,
}

impl ResetPassword<'_> {
    /// Returns the page.
    #[must_use]
    pub fn page(&self) -> String {
        let content = html! {
            h1 { "Choose a new password" }
            form method="post" action=(self.action) {
                label for="email" { "Email address" }
                input #email name="email" type="email" autocomplete="username" maxlength="254" required autofocus;
                button type="submit" { "Send a link" }
            }
        };
        page("Choose a new password", &content)
    }
}

/// Asks for a code of the authenticator app.
#[derive(Clone, Copy, Debug)]
pub struct SecondFactor<'a> {
    /// Where the form is sent.
    pub action: &'a str,
    /// Its hidden fields.
    pub hidden: Hidden<'a>,
    /// What was wrong with the last attempt.
    pub error: Option<&'a str>,
}

impl SecondFactor<'_> {
    /// Returns the page.
    #[must_use]
    pub fn page(&self) -> String {
        let content = html! {
            h1 { "Enter your code" }
            p { "Open your authenticator app, and enter the code that it shows for this cluster." }
            form method="post" action=(self.action) {
                (hidden(self.hidden))
                (code_field(true))
                (error(self.error))
                button type="submit" { "Continue" }
            }
            small { "Lost your phone? Enter one of your recovery codes instead." }
        };
        page("Enter your code", &content)
    }
}

fn code_field(autofocus: bool) -> Markup {
    html! {
        label for="code" { "Code" }
        input #code name="code" autocomplete="one-time-code" maxlength="40" spellcheck="false" required
            autofocus[autofocus];
    }
}

/// Asks the recipient of a one-time link for a new password.
#[derive(Clone, Copy, Debug)]
pub struct ChoosePassword<'a> {
    /// The email address of the account. `None`: the form asks for it, and for a name.
    pub email: Option<&'a str>,
    /// Where the form is sent.
    pub action: &'a str,
    /// Minimum number of characters.
    pub password_min: usize,
    /// What was wrong with the last attempt.
    pub error: Option<&'a str>,
}

impl ChoosePassword<'_> {
    /// Returns the page.
    #[must_use]
    pub fn page(&self) -> String {
        let title = if self.email.is_some() { "Choose a password" } else { "Create the administrator" };
        let content = html! {
            h1 { (title) }
            form method="post" action=(self.action) {
                @match self.email {
                    Some(email) => {
                        label for="email" { "Email address" }
                        input #email name="email" type="email" autocomplete="username" value=(email) readonly;
                    }
                    None => {
                        label for="name" { "Name" }
                        input #name name="name" autocomplete="name" maxlength="100" required autofocus;
                        label for="email" { "Email address" }
                        input #email name="email" type="email" autocomplete="username" maxlength="254" required;
                    }
                }
                (new_password(self.password_min))
                (error(self.error))
                button type="submit" { "Save" }
            }
        };
        page(title, &content)
    }
}

fn new_password(min: usize) -> Markup {
    html! {
        label for="password" { "New password" }
        input #password name="password" type="password" autocomplete="new-password" minlength=(min) maxlength="256"
            required aria-describedby="rule";
        small #rule { "At least " (min) " characters." }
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

/// The user's own account.
#[derive(Clone, Copy, Debug)]
pub struct Account<'a> {
    /// Display name.
    pub name: &'a str,
    /// Email address.
    pub email: &'a str,
    /// The path of this page. Forms are sent to paths below it.
    pub path: &'a str,
    /// The sessions, newest first.
    pub sessions: &'a [Session],
    /// Number of recovery codes that are left. `None`: there is no second factor.
    pub recovery_codes: Option<usize>,
    /// The passkeys.
    pub passkeys: &'a [Passkey],
    /// The form that adds a passkey.
    pub new_passkey: Option<&'a PasskeyForm>,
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
        let action = |name: &str| format!("{}/{name}", self.path);
        let content = html! {
            h1 { (self.name) }
            p { (self.email) }
            @if let Some(done) = self.done { p role="status" { (done) } }
            (error(self.error))
            h2 { "Sessions" }
            ul {
                @for session in self.sessions {
                    li {
                        (session.device) @if session.current { " (this browser)" }
                        br;
                        small { "since " (session.since) }
                        form method="post" action=(action("end-session")) {
                            input type="hidden" name="session" value=(session.id);
                            button type="submit" { @if session.current { "Sign out" } @else { "End" } }
                        }
                    }
                }
            }
            h2 { "Second factor" }
            @match self.recovery_codes {
                Some(left) => {
                    p { "Signing in needs a code of your authenticator app. " (left) " recovery codes are left." }
                    form method="post" action=(action("remove-second-factor")) {
                        (code_field(false))
                        button type="submit" { "Remove the second factor" }
                    }
                }
                None => p { a .button href=(action("second-factor")) { "Set up an authenticator app" } },
            }
            h2 { "Passkeys" }
            p { "Sign in with your fingerprint, your face or the PIN of your device, without a password." }
            ul {
                @for passkey in self.passkeys {
                    li {
                        (passkey.device)
                        br;
                        small { "since " (passkey.since) }
                        form method="post" action=(action("remove-passkey")) {
                            input type="hidden" name="id" value=(passkey.id);
                            button type="submit" { "Remove" }
                        }
                    }
                }
            }
            @if let Some(form) = self.new_passkey { (form.form(&[])) }
            @if self.has_password {
                h2 { "Password" }
                form method="post" action=(action("password")) {
                    input type="hidden" name="email" autocomplete="username" value=(self.email);
                    label for="current" { "Current password" }
                    input #current name="current" type="password" autocomplete="current-password" maxlength="256"
                        required;
                    (new_password(self.password_min))
                    button type="submit" { "Change password" }
                }
            }
        };
        page("Your account", &content)
    }
}

/// Shows the secret for an authenticator app, and asks for the first code.
#[derive(Clone, Copy, Debug)]
pub struct NewSecondFactor<'a> {
    /// Where the form is sent.
    pub action: &'a str,
    /// Its hidden fields.
    pub hidden: Hidden<'a>,
    /// The secret, for typing it.
    pub secret: &'a str,
    /// The same as an `otpauth` address, for the QR code.
    pub address: &'a str,
    /// What was wrong with the last attempt.
    pub error: Option<&'a str>,
}

impl NewSecondFactor<'_> {
    /// Returns the page.
    #[must_use]
    pub fn page(&self) -> String {
        let content = html! {
            h1 { "Set up an authenticator app" }
            p { "Scan this code with the app, or enter the key " code { (self.secret) } "." }
            (qr_code(self.address))
            form method="post" action=(self.action) {
                (hidden(self.hidden))
                (code_field(true))
                (error(self.error))
                button type="submit" { "Turn on" }
            }
        };
        page("Set up an authenticator app", &content)
    }
}

/// Draws a QR code. Without one, people enter the key.
fn qr_code(text: &str) -> Markup {
    let Ok(code) = QrCode::new(text) else { return html! {} };
    let (width, margin) = (code.width(), 4);
    let dark = code.to_colors().into_iter().enumerate().filter(|(_, color)| *color == Color::Dark);
    let squares = dark.map(|(at, _)| format!("M{} {}h1v1h-1z", at % width + margin, at / width + margin));
    let (path, size) = (squares.collect::<String>(), width + 2 * margin);
    html! {
        svg .qr viewBox=(format!("0 0 {size} {size}")) role="img" aria-label="QR code" {
            rect width=(size) height=(size) fill="#fff" {}
            path d=(path) fill="#000" {}
        }
    }
}

/// Shows recovery codes, which are shown only once.
#[must_use]
pub fn recovery_codes(codes: &[String], next: &str) -> String {
    let content = html! {
        h1 { "Save your recovery codes" }
        p { "Each code works once, if you don't have your phone. They are not shown again." }
        pre { (codes.join("\n")) }
        p { a .button href=(next) data-fragment="keep" { "Continue" } }
    };
    page("Save your recovery codes", &content)
}

/// Continues to an address, with the fragment that the browser has stored before it went to an identity provider.
#[must_use]
pub fn restore_fragment(next: &str) -> String {
    let content = html! {
        h1 { "Signing in" }
        p { a .button href=(next) data-fragment="restore" { "Continue" } }
    };
    page("Signing in", &content)
}

/// Says that an account does not give access to a service.
#[must_use]
pub fn no_access(host: &str, email: &str, sign_out: &str) -> String {
    let title = format!("You don't have access to {host}");
    let content = html! {
        h1 { (title) }
        p { "You are signed in as " (email) ". Ask the owner of the service for access, or use another account." }
        form method="post" action=(sign_out) { button type="submit" { "Sign out" } }
    };
    page(&title, &content)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::templates::style::{FRAGMENT_SCRIPT, SCRIPT};

    #[test]
    fn text_is_escaped_wherever_it_is_inserted() {
        let evil = "\"><script>alert('1')</script>&";
        let fields = [("to", evil.to_owned())];
        let session = Session { id: evil.into(), device: evil.into(), since: evil.into(), current: true };
        let (hidden, error) = (&fields[..], Some(evil));
        let providers = &[Provider { name: evil.into(), address: evil.into() }][..];
        let passkey = PasskeyForm {
            action: evil.into(),
            challenge: evil.into(),
            host: evil.into(),
            user: Some((evil.into(), evil.into())),
            known: vec![evil.into()],
        };
        let sign_in = SignIn {
            host: Some(evil),
            action: evil,
            hidden,
            email: evil,
            providers,
            passkey: Some(&passkey),
            reset: Some(evil),
            error,
        };
        let account = Account {
            name: evil,
            email: evil,
            path: evil,
            sessions: &[session],
            recovery_codes: Some(3),
            passkeys: &[Passkey { id: evil.into(), device: evil.into(), since: evil.into() }],
            new_passkey: Some(&passkey),
            has_password: true,
            password_min: 8,
            done: error,
            error,
        };
        for page in [
            sign_in.page(),
            SecondFactor { action: evil, hidden, error }.page(),
            ChoosePassword { email: Some(evil), action: evil, password_min: 8, error }.page(),
            account.page(),
            NewSecondFactor { action: evil, hidden, secret: evil, address: evil, error }.page(),
            recovery_codes(&[evil.to_owned()], evil),
            no_access(evil, evil, evil),
            restore_fragment(evil),
        ] {
            let page = page.replace(SCRIPT, "").replace(FRAGMENT_SCRIPT, "").replace("<script></script>", "");
            assert!(!page.contains("<script") && !page.contains("\">&lt;script"), "{page}");
            assert!(page.contains("&lt;script&gt;"));
        }
    }

    #[test]
    fn a_link_for_an_administrator_asks_for_name_and_address() {
        let form = ChoosePassword { email: None, action: "/a", password_min: 8, error: None };
        assert!(form.page().contains("name=\"name\""));
        let form = ChoosePassword { email: Some("ada@example.com"), ..form };
        assert!(!form.page().contains("name=\"name\"") && form.page().contains("readonly"));
    }
}
