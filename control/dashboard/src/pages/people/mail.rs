//! The mail server of the cluster.

use maud::{Html, html};
use pangolin_wire::{Failure, MailServerInfo, endpoints::GetMailServer, operations::Described as _};

use crate::{
    components::{action_link, section},
    context::PageContext,
    form::{Field, Prepared},
    operations,
    routes::Routes,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.form("/identity/mail/edit", settings);
    routes.form("/identity/mail/oauth", with_oauth);
    routes.form("/identity/mail/test", test);
}

/// The section about the mail server. It links to only one of the two forms for its settings.
pub(super) async fn show(ctx: &PageContext) -> Result<Html, Failure> {
    let server = ctx.get(GetMailServer).await?;
    let links = html! { span.links #live-mail-links {
        @if ctx.can_change(None) && server.exists() {
            a href="/identity/mail/test" { "Send a test" }
            (action_link(if server.oauth.is_some() { "/identity/mail/oauth" } else { "/identity/mail/edit" }, "Edit", "the mail server"))
            (action_link("/identity/mail/remove", "Remove", "the mail server"))
        } @else if ctx.can_change(None) { a href="/identity/mail/edit" { "Add a mail server" } }
    } };
    let content = html! { #live-mail {
        @if server.exists() { (operations::facts("mail-server", &server)) } @else { p.soft { (MailServerInfo::subject().empty) } }
    } };
    Ok(section("Mail server", links, content))
}

/// The API replaces all settings, so the form starts with the stored certificates.
async fn settings(ctx: PageContext) -> Prepared {
    let roots = Field::area("roots", "Certificates to trust")
        .hint(
            "PEM, in addition to those of the system. For your own authority, or a self-signed certificate.",
        )
        .value(ctx.get(GetMailServer).await?.roots);
    Ok(operations::form(&ctx).await?.with_field(roots.advanced()))
}

async fn with_oauth(ctx: PageContext) -> Prepared {
    let user = Field::text("user", "User name").value(ctx.get(GetMailServer).await?.user);
    Ok(settings(ctx).await?.with_field(user.required()))
}

async fn test(ctx: PageContext) -> Prepared {
    let recipient = Field::text("to", "Recipient").value(&ctx.caller.email);
    Ok(operations::form(&ctx).await?.with_field(recipient.required()))
}
