//! The facts, fields and forms of the mail server.

use pangolin_core::{model::access::MailEncryption, values::credentials::Service};
use serde_json::Value;

use crate::{
    MailServerInfo,
    operations::{Described, Field, Form, Need, Row, Subject},
    port_number,
};

const TOKEN_URL: &str = "oauth.tokenUrl";
const ENCRYPTIONS: [(MailEncryption, &str); 3] =
    [(MailEncryption::StartTls, "STARTTLS"), (MailEncryption::Tls, "TLS"), (MailEncryption::None, "None")];

impl Described for MailServerInfo {
    fn subject() -> Subject {
        Subject {
            noun: "mail server",
            title: "Mail server",
            pages: super::PAGES,
            empty: "None. The cluster needs one for invitations, new passwords, codes for guests, and alerts by email.",
            ..Subject::default()
        }
    }

    fn exists(&self) -> bool {
        self.host.is_some()
    }

    fn row(&self) -> Row {
        let encryption = ENCRYPTIONS.iter().find(|(known, _)| *known == self.encryption);
        let tokens =
            self.oauth.as_ref().map(|oauth| format!("{}, client {}", oauth.token_url, oauth.client_id));
        Row::default()
            .cell("Server", format!("{}, port {}", host(self), self.port))
            .cell("Encryption", encryption.map(|(_, name)| *name))
            .cell("User", self.user.as_ref())
            .cell("Access tokens", tokens)
            .cell("Sender", &self.from)
    }
}

fn host(server: &MailServerInfo) -> &str {
    server.host.as_deref().unwrap_or_default()
}

pub(super) fn fields() -> [Field; 12] {
    [
        Field::text("host", "Server", "SERVER")
            .argument()
            .example("smtp.example.com")
            .help("Host name of the server, and its port if it is not the usual one: HOST[:PORT]"),
        Field::number("port", "Port")
            .parsed(port_number)
            .help("Port of the server, instead of HOST:PORT")
            .hint("Usually 587 with STARTTLS, and 465 with TLS."),
        Field::choice("encryption", "Encryption", "ENCRYPTION", &ENCRYPTIONS)
            .help("Encryption of the connection [default: tls with port 465 or 2465, otherwise starttls]")
            .hint("Choose None only for a server on the nodes themselves."),
        Field::text("from", "Sender", "ADDRESS")
            .need(Need::InForms)
            .example("Lab <lab@example.com>")
            .hint("An address, with or without a name before it."),
        Field::text("user", "User name", "USER")
            .help("User name. '' removes it")
            .hint("Empty if the server needs no sign-in."),
        Field::text(TOKEN_URL, "Token URL", "URL")
            .need(Need::InForms)
            .example("https://login.microsoftonline.com/TENANT-ID/oauth2/v2.0/token")
            .requires(&["user", "oauth.clientId"])
            .conflicts_with(&["password"])
            .help("Sign in with access tokens from this address (XOAUTH2) instead of a password"),
        Field::secret("password", "Password")
            .example("password.txt")
            .asked_if(needs_password)
            .help("File with the password of the user (- reads standard input) [default: ask for it, or keep it]")
            .hint("Enter it again with every change."),
        Field::text("oauth.clientId", "Client ID", "ID").help("Client ID for access tokens").need(Need::InForms).requires(&[TOKEN_URL]),
        Field::token("oauth.clientSecret", "Client secret", |_| Service::MAIL_CLIENT)
            .need(Need::InForms)
            .example("secret.txt")
            .requires(&[TOKEN_URL])
            .help("File with the client secret (- reads standard input) [default: ask for it]")
            .hint("Enter it again with every change."),
        Field::token("oauth.refreshToken", "Refresh token", |_| Service::MAIL_REFRESH)
            .example("token.txt")
            .requires(&[TOKEN_URL])
            .hint("Google needs one."),
        Field::text("oauth.scope", "Scope", "SCOPE")
            .advanced()
            .requires(&[TOKEN_URL])
            .help("Scope of the access tokens [default for Microsoft: that of Exchange Online]")
            .hint("Empty: for Microsoft, that of Exchange Online."),
        Field::roots()
            .help("PEM file with more CA certificates to trust, or with the server's self-signed certificate"),
    ]
}

fn needs_password(values: &Value) -> bool {
    values["user"].as_str().is_some_and(|user| !user.is_empty()) && values["oauth"].is_null()
}

/// Returns what both forms for the settings have in common. They replace all settings.
fn settings_form(server: Option<&MailServerInfo>) -> Form {
    Form::new(
        if server.is_some() { "Edit the mail server" } else { "Add a mail server" },
        "Mail server saved",
    )
    .consequence("Saving tests the connection and the sign-in, but sends no message. Send a test afterwards.")
    .button("Save the mail server")
}

pub(super) fn with_password(server: Option<&MailServerInfo>) -> Form {
    let form = settings_form(server)
        .without(&[TOKEN_URL, "oauth.clientId", "oauth.clientSecret", "oauth.refreshToken", "oauth.scope"])
        .introduction("For Microsoft 365 and Google, you can")
        .link("use OAuth instead of a password", "/identity/mail/oauth");
    let has_oauth = server.is_some_and(|server| server.oauth.is_some());
    if has_oauth { form.warning("The settings for OAuth are removed.") } else { form }
}

pub(super) fn with_oauth(server: Option<&MailServerInfo>) -> Form {
    let form = settings_form(server)
        .without(&["password"])
        .introduction("The cluster signs in with OAuth. You can also")
        .link("use a password", "/identity/mail/edit");
    if server.and_then(|server| server.oauth.as_ref()).is_some_and(|oauth| oauth.has_refresh_token) {
        return form.warning("The stored refresh token is removed unless you enter it again.");
    }
    form
}

pub(super) fn test(server: &MailServerInfo) -> Form {
    Form::new("Send a test email", "The mail server has accepted the test email")
        .consequence(format!("This node sends a short message through {}.", host(server)))
}

pub(super) fn removal(server: &MailServerInfo) -> Form {
    Form::removal(server)
        .warning("Guests get no codes, people can't reset their password by email, and no alerts are sent by email.")
        .consequence(format!("The cluster deletes its settings and credentials for {}.", host(server)))
}
