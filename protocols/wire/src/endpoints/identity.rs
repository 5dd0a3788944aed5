//! Identity providers, and the mail server.

mod mail;

use pangolin_core::Slug;

use super::declaration::endpoints;
use crate::{
    IdentityProviderInfo, IdentityProviderList, MailServerInfo, SetIdentityProvider, SetMailServer, TestMail,
    operations::{Ask, Cell, Described, Field, Form, Row, Subject},
};

const PAGES: &[(&str, &str)] = &[("Sign-in and mail", "/identity")];

endpoints! {
    /// List the identity providers.
    GetIdentityProviders = GET "/identity-providers" { permission: Administrator, response: 200 IdentityProviderList }
    => "provider list" of IdentityProviderInfo.lists(|all| all.identity_providers);

    /// Add an identity provider, or change the given settings of an existing one.
    /// The node contacts the provider to check the settings.
    PutIdentityProvider = PUT "/identity-provider" {
        permission: Administrator, body: SetIdentityProvider, response: 201 IdentityProviderInfo,
        recent_sign_in: true
    }
    /// Delete an identity provider.
    DeleteIdentityProvider(provider: Slug) = DELETE "/identity-provider/{providerId}"
        { permission: Administrator, response: 200 () }
    => "provider delete" of IdentityProviderInfo
        .about("Delete an identity provider. Sessions that were opened with it end")
        .asks(Ask::ToWithdraw, "delete the identity provider {providerId}")
        .form_for("Remove", "/identity/providers/{providerId}/remove", removal);

    /// Get the settings of the mail server.
    GetMailServer = GET "/mail-server" { permission: Administrator, response: 200 MailServerInfo }
    => "mail show" of MailServerInfo.about("Show the mail server").shows(|server| server);

    /// Set the mail server.
    PutMailServer = PUT "/mail-server" {
        permission: Administrator, body: SetMailServer, response: 200 MailServerInfo, secret_body: true,
        recent_sign_in: true
    }
    => "mail set" of MailServerInfo
        .about("Set the server through which the cluster sends invitations and links for new passwords, or change some \
                of its settings")
        .examples("Examples:
  pangolinctl mail set smtp.example.com --user lab@example.com --from \"Lab <lab@example.com>\"
  pangolinctl mail set smtp.office365.com --user lab@example.com --from lab@example.com --client-id ID \\
      --token-url https://login.microsoftonline.com/TENANT-ID/oauth2/v2.0/token")
        .fields(mail::fields())
        .completes(|values| values["merge"] = true.into())
        .shows(|server| server)
        .form("/identity/mail/edit", || mail::with_password(None))
        .form("/identity/mail/oauth", || mail::with_oauth(None))
        .form_for("Edit", "/identity/mail/edit", |server| mail::with_password(Some(server)))
        .form_for("Edit", "/identity/mail/oauth", |server| mail::with_oauth(Some(server)));

    /// Remove the mail server.
    DeleteMailServer = DELETE "/mail-server" { permission: Administrator, response: 200 () }
    => "mail delete" of MailServerInfo
        .about("Send no mail any more")
        .asks(Ask::ToDelete, "delete the mail server")
        .form_for("Remove", "/identity/mail/remove", mail::removal);

    /// Send a test mail.
    PostMailTest = POST "/mail-server/test"
        { permission: Administrator, body: TestMail, response: 200 (), waits_for_postgres: false }
    => "mail test" of MailServerInfo
        .fields([Field::text("to", "Recipient", "ADDRESS").argument().help("E-mail address of the recipient")])
        .form_for("Send a test", "/identity/mail/test", mail::test);
}

impl Described for IdentityProviderInfo {
    fn subject() -> Subject {
        let name = Field::text("providerId", "Name of the provider", "NAME").argument();
        Subject {
            noun: "identity provider",
            title: "Providers",
            key: Some(name.parsed(str::parse::<Slug>)),
            pages: PAGES,
            empty: "None. With a provider such as Google, Microsoft Entra or Keycloak, people use the account that they \
                    already have.",
            ..Subject::default()
        }
    }

    fn row(&self) -> Row {
        Row::new(&self.provider_id)
            .named(&self.name)
            .in_terminals("Provider", &self.provider_id)
            .in_terminals("Name", &self.name)
            .on_pages("Provider", Cell::text(&self.name).link(self.page()))
            .cell("Issuer", Cell::text(&self.issuer).classes("wide"))
            .cell("Domains", self.domains_text())
            .cell("New accounts", self.new_accounts_text())
    }
}

impl IdentityProviderInfo {
    /// Returns the path of its page in the dashboard.
    #[must_use]
    pub fn page(&self) -> String {
        format!("/identity/providers/{}", self.provider_id)
    }

    /// Returns its domains in words.
    #[must_use]
    pub fn domains_text(&self) -> String {
        match &self.domains[..] {
            [] => "none".to_owned(),
            all if all.iter().any(|domain| domain == "*") => "all".to_owned(),
            all => all.join(", "),
        }
    }

    /// Says whether it creates accounts, and where.
    #[must_use]
    pub fn new_accounts_text(&self) -> String {
        self.org_id.as_ref().map_or_else(|| "not created".to_owned(), |org| format!("members of {org}"))
    }
}

fn removal(provider: &IdentityProviderInfo) -> Form {
    Form::removal(provider)
        .below(&provider.name, provider.page())
        .consequence("All sessions from this provider end, and people lose the roles that it has assigned.")
        .warning("People without a password or another provider can no longer sign in.")
        .confirmed_by(&provider.provider_id)
        .button("Remove the provider")
        .next("/identity")
}
