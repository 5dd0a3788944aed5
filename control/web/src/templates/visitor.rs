//! Pages for visitors of services with access settings.

use maud::{Markup, html};

use super::layout::page;

/// Asks for a PIN, a shared password, or the email address of a guest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SignIn<'a> {
    /// The host of the service.
    pub host: &'a str,
    /// Where the forms are sent.
    pub action: &'a str,
    /// The path to which the visitor returns.
    pub path: &'a str,
    /// A PIN gives access.
    pub pin: bool,
    /// A shared password gives access.
    pub password: bool,
    /// People without an account get a code by mail.
    pub guests: bool,
    /// The address at which people can sign in with an account instead.
    pub account: Option<&'a str>,
    /// What was wrong with the last attempt.
    pub error: Option<&'a str>,
    /// Days for which the browser stays signed in.
    pub days: u64,
}

impl SignIn<'_> {
    /// Returns the page.
    #[must_use]
    pub fn page(&self) -> String {
        let title = format!("Sign in to {}", self.host);
        let content = html! {
            h1 { (title) }
            @if self.pin || self.password {
                p { "Enter the " @if self.pin { "PIN" } @if self.pin && self.password { " or the " }
                    @if self.password { "password" } " of this service." }
            }
            @if self.pin { (self.form("pin", "PIN")) }
            @if self.password { (self.form("password", "Password")) }
            @if self.guests {
                p { "Guests get a code by mail." }
                (self.form("email", "Email address"))
            }
            @if let Some(account) = self.account {
                p { a href=(account) data-fragment="keep" { "Sign in with your account instead" } }
            }
            small { "You stay signed in on this device for " (self.days) " days." }
        };
        page(&title, &content)
    }

    fn form(&self, name: &str, label: &str) -> Markup {
        // The first field gets the focus and describes the error.
        let is_first = match name {
            "pin" => true,
            "password" => !self.pin,
            _ => !self.pin && !self.password,
        };
        let is_email = name == "email";
        let error = self.error.filter(|_| is_first);
        html! {
            form method="post" action=(self.action) {
                input type="hidden" name="path" value=(self.path);
                label for=(name) { (label) }
                input id=(name) name=(name) type=(if is_email { "email" } else { "password" })
                    inputmode=[(name == "pin").then_some("numeric")]
                    autocomplete=(if is_email { "email" } else { "off" }) maxlength="256" required autofocus[is_first]
                    aria-invalid=[error.map(|_| "true")] aria-describedby=[error.map(|_| "error")];
                @if let Some(error) = error { p #error .error role="alert" { (error) } }
                button type="submit" { @if is_email { "Send a code" } @else { "Sign in" } }
            }
        }
    }
}

/// Asks a guest for the code that was sent by mail.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GuestCode<'a> {
    /// The host of the service.
    pub host: &'a str,
    /// Where the form is sent.
    pub action: &'a str,
    /// The path to which the guest returns.
    pub path: &'a str,
    /// The email address, as it was entered.
    pub email: &'a str,
    /// What was wrong with the last attempt.
    pub error: Option<&'a str>,
}

impl GuestCode<'_> {
    /// Returns the page.
    #[must_use]
    pub fn page(&self) -> String {
        let content = html! {
            h1 { "Check your mail" }
            p { "If " (self.email) " has access to " (self.host) ", a code was sent there." }
            form method="post" action=(self.action) {
                input type="hidden" name="path" value=(self.path);
                input type="hidden" name="email" value=(self.email);
                label for="code" { "Code" }
                input #code name="code" inputmode="numeric" autocomplete="one-time-code" maxlength="20" required autofocus
                    aria-invalid=[self.error.map(|_| "true")] aria-describedby=[self.error.map(|_| "error")];
                @if let Some(error) = self.error { p #error .error role="alert" { (error) } }
                button type="submit" { "Sign in" }
            }
        };
        page("Check your mail", &content)
    }
}

/// Says something to a visitor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message<'a> {
    /// The headline.
    pub title: &'a str,
    /// What it means and what to do.
    pub text: &'a str,
    /// A link to sign in, which opens in a new tab.
    pub sign_in: Option<&'a str>,
    /// The label of a button that sends the same address as a form.
    pub button: Option<&'a str>,
    /// The ID of the request, for the owner of the service. Empty: not shown.
    pub request_id: &'a str,
}

impl Message<'_> {
    /// Returns the page.
    #[must_use]
    pub fn page(&self) -> String {
        let content = html! {
            h1 { (self.title) }
            p { (self.text) }
            @if let Some(address) = self.sign_in {
                p { a .button href=(address) target="_blank" rel="noopener" { "Sign in" } }
            }
            @if let Some(label) = self.button { form method="post" { button type="submit" { (label) } } }
            @if !self.request_id.is_empty() { small { "Request " (self.request_id) } }
        };
        page(self.title, &content)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::templates::style::{FRAGMENT_SCRIPT, STYLE};

    #[test]
    fn text_is_escaped_wherever_it_is_inserted() {
        let evil = "\"><script>alert('1')</script>&";
        let sign_in = SignIn {
            host: evil,
            action: evil,
            path: evil,
            pin: true,
            password: true,
            guests: true,
            account: Some(evil),
            error: Some(evil),
            days: 30,
        };
        let message =
            Message { title: evil, text: evil, sign_in: Some(evil), button: Some(evil), request_id: evil };
        let code = GuestCode { host: evil, action: evil, path: evil, email: evil, error: Some(evil) };
        for page in [sign_in.page(), message.page(), code.page()] {
            let page = page.replace(&format!("<script>{FRAGMENT_SCRIPT}</script>"), "");
            assert!(!page.contains("<script") && !page.contains("\">&lt;script"), "{page}");
            assert!(page.contains("&lt;script&gt;"));
        }
    }

    #[test]
    fn only_the_methods_of_the_service_are_offered() {
        for (pin, password, guests, text) in [
            (true, false, false, "the PIN of"),
            (false, true, false, "the password of"),
            (true, true, true, "the PIN or the password of"),
            (false, false, true, "a code by mail"),
        ] {
            let page = SignIn { host: "a.example", pin, password, guests, ..SignIn::default() }.page();
            assert!(page.contains(text), "{page}");
            assert_eq!(page.contains("name=\"pin\""), pin);
            assert_eq!(page.contains("name=\"password\""), password);
            assert_eq!(page.contains("name=\"email\""), guests);
            assert_eq!(page.matches("autofocus").count(), 1);
        }
    }

    #[test]
    fn the_policy_allows_the_style_of_the_page() {
        let page = SignIn::default().page();
        let (_, rest) = page.split_once("<style>").expect("a style");
        assert_eq!(rest.split_once("</style>").expect("its end").0, STYLE);
        assert!(crate::templates::security_policy().contains("style-src 'sha256-"));
    }
}
