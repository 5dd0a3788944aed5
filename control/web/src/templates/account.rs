//! Pages for people with an account: signing in and out, and setting up a password or an authenticator app.

use maud::{Markup, html};
use qrcode::{Color, QrCode};

use super::{layout::page, style::script};

/// Fields that a form sends back unchanged.
pub type Hidden<'a> = &'a [(&'a str, String)];

fn hidden(fields: Hidden<'_>) -> Markup {
    html! { @for (name, value) in fields { input type="hidden" name=(name) value=(value); } }
}

pub(super) fn error(text: Option<&str>) -> Markup {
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
    /// Whether the visitor has just signed out.
    pub has_signed_out: bool,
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
    pub(super) fn form(&self, hidden_fields: Hidden<'_>) -> Markup {
        let (purpose, fields) = match self.user {
            Some(_) => ("create", &["client", "data", "key", "algorithm"][..]),
            None => ("get", &["client", "data", "id", "signature", "user"][..]),
        };
        html! {
            form method="post" action=(self.action) data-passkey=(purpose) data-challenge=(self.challenge)
                data-host=(self.host) data-user=[self.user.as_ref().map(|(id, _)| id)]
                data-name=[self.user.as_ref().map(|(_, name)| name)] data-known=(self.known.join(" ")) hidden {
                (hidden(hidden_fields))
                @for name in fields { input type="hidden" name=(name); }
                p .error role="alert" hidden { "That did not work. Try again." }
                button .secondary type="submit" { @if self.user.is_some() { "Add a passkey" } @else { "Sign in with a passkey" } }
            }
            (script())
        }
    }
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
            @if self.has_signed_out { p role="status" { "You have signed out." } }
            (error(self.error))
            @for provider in self.providers {
                p { a .button href=(provider.address) data-fragment="store" { "Continue with " (provider.name) } }
            }
            @if let Some(passkey) = self.passkey { (passkey.form(self.hidden)) }
            @if !self.providers.is_empty() { p .or { "or" } }
            form method="post" action=(self.action) {
                (hidden(self.hidden))
                label for="email" { "Email address" }
                input #email name="email" type="email" autocomplete="username webauthn" maxlength="254" value=(self.email)
                    required autofocus[self.email.is_empty()];
                label for="password" { "Password" }
                input #password name="password" type="password" autocomplete="current-password" maxlength="256"
                    required autofocus[!self.email.is_empty()];
                button .secondary[!self.providers.is_empty()] type="submit" { "Sign in" }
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
            p { "Open your authenticator app, and enter the code that it shows for this account." }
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

pub(super) fn code_field(autofocus: bool) -> Markup {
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

pub(super) fn new_password(min: usize) -> Markup {
    html! {
        label for="password" { "New password" }
        input #password name="password" type="password" autocomplete="new-password" minlength=(min) maxlength="256"
            required aria-describedby="rule";
        small #rule { "At least " (min) " characters." }
    }
}

/// Shows the secret for an authenticator app, and asks for the first code.
#[derive(Clone, Copy, Debug)]
pub struct NewSecondFactor<'a> {
    /// Where the form is sent.
    pub action: &'a str,
    /// Its hidden fields.
    pub hidden: Hidden<'a>,
    /// The service that requires a second factor.
    pub host: Option<&'a str>,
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
            p {
                @if let Some(host) = self.host { (host) " requires a second factor. " }
                "Scan this code with the app, or enter the key " code { (in_groups(self.secret)) } "."
            }
            (qr_code(self.address))
            form method="post" action=(self.action) {
                (hidden(self.hidden))
                (code_field(true))
                (error(self.error))
                button type="submit" { "Turn on" }
            }
            small { a href="/account" { "Back to your account" } }
        };
        page("Set up an authenticator app", &content)
    }
}

/// Returns a key in groups of four characters.
fn in_groups(key: &str) -> String {
    let letters: Vec<char> = key.chars().collect();
    letters.chunks(4).map(String::from_iter).collect::<Vec<_>>().join(" ")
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

/// Asks a user whose second factor is a passkey to use it.
#[must_use]
pub fn use_passkey(form: &PasskeyForm, fields: Hidden<'_>) -> String {
    let content = html! {
        h1 { "Use your passkey" }
        p { "This needs your second factor." }
        (form.form(fields))
        small { "Lost your passkey? An administrator can remove it." }
    };
    page("Use your passkey", &content)
}

/// Says that an account does not give access to a service.
#[must_use]
pub fn no_access(host: &str, email: &str, sign_out: &str, fields: Hidden<'_>) -> String {
    let title = format!("You don't have access to {host}");
    let content = html! {
        h1 { (title) }
        p { "You are signed in as " (email) ". Ask an administrator for access, or use another account." }
        form method="post" action=(sign_out) { (hidden(fields)) button type="submit" { "Sign out" } }
    };
    page(&title, &content)
}

/// Asks before a session ends, because any page can link to this one.
#[must_use]
pub fn sign_out(email: &str, action: &str, fields: Hidden<'_>) -> String {
    let content = html! {
        h1 { "Sign out" }
        p { "You are signed in as " (email) ". This signs you out of all applications in this browser." }
        form method="post" action=(action) { (hidden(fields)) button type="submit" autofocus { "Sign out" } }
        small { a href="/" { "Back to your applications" } }
    };
    page("Sign out", &content)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::templates::style::{FRAGMENT_SCRIPT, SCRIPT};

    #[test]
    fn text_is_escaped_wherever_it_is_inserted() {
        let evil = "\"><script>alert('1')</script>&";
        let fields = [("to", evil.to_owned())];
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
            has_signed_out: true,
            error,
        };
        for page in [
            sign_in.page(),
            SecondFactor { action: evil, hidden, error }.page(),
            ChoosePassword { email: Some(evil), action: evil, password_min: 8, error }.page(),
            use_passkey(&passkey, hidden),
            sign_out(evil, evil, hidden),
            NewSecondFactor { action: evil, hidden, host: Some(evil), secret: evil, address: evil, error }
                .page(),
            recovery_codes(&[evil.to_owned()], evil),
            no_access(evil, evil, evil, hidden),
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
