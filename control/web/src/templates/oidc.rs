//! The pages on the way to an application with OpenID Connect.

use maud::html;
use pangolin_languages::tr;

use super::{
    layout::page,
    parts::{Hidden, ShownApplication, hidden},
};

/// Asks whether to continue to an application.
#[derive(Clone, Copy, Debug)]
pub struct Confirmation<'a> {
    /// The application.
    pub application: ShownApplication<'a>,
    /// The user.
    pub email: &'a str,
    /// The redirect address, if it leads to a program on the device.
    pub program: Option<&'a str>,
    /// Where the form is sent.
    pub action: &'a str,
    /// Its hidden fields.
    pub fields: Hidden<'a>,
    /// Where the form for another account is sent.
    pub sign_out: &'a str,
    /// Its hidden fields.
    pub sign_out_fields: Hidden<'a>,
}

impl Confirmation<'_> {
    /// Returns the page.
    #[must_use]
    pub fn page(&self) -> String {
        let title = tr!("Continue to {name}", name = self.application.name());
        let content = html! {
            (self.application.heading(&title))
            p { (tr!("You are signed in as {email}. The application receives your name, email address and roles.", email = self.email)) }
            @if let Some(address) = self.program {
                p { (tr!("This opens an app on this device. Continue only if you have just started to sign in there.")) }
                small { (tr!("Address of the app: {address}", address)) }
            }
            form method="post" action=(self.action) {
                (hidden(self.fields))
                button .primary type="submit" { (tr!("Continue")) }
            }
            form method="post" action=(self.sign_out) {
                (hidden(self.sign_out_fields))
                button type="submit" { (tr!("Use another account")) }
            }
        };
        page(&title, &content)
    }
}

/// Returns the page that posts a response to the redirect address. Without scripts, the person presses its button.
#[must_use]
pub fn form_post(host: &str, address: &str, fields: Hidden<'_>) -> String {
    let title = tr!("Continue to {name}", name = host);
    let content = html! {
        h1 { (title) }
        form method="post" action=(address) data-send { (hidden(fields)) button .primary type="submit" { (tr!("Continue")) } }
    };
    page(&title, &content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_escaped_wherever_it_is_inserted() {
        let evil = "\"><img src=x>";
        let fields = [("state", evil.to_owned())];
        let page = Confirmation {
            application: ShownApplication::called(evil),
            email: evil,
            program: Some(evil),
            action: evil,
            fields: &fields,
            sign_out: evil,
            sign_out_fields: &fields,
        };
        for page in
            crate::templates::made_up::translated(evil, || [page.page(), form_post(evil, evil, &fields)])
        {
            assert!(!page.contains("<img src=x"));
        }
    }
}
