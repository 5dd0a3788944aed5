//! DNSSEC: the DS records of a zone, with the links to its forms.

use maud::{Html, html};
use pangolin_core::values::typed;
use pangolin_wire::DomainStatus;

use super::{delegation::fields, explain, path};
use crate::{
    components::{copy, record, section},
    context::PageContext,
    form::{Field, Prepared},
    operations,
    routes::Routes,
};

pub(super) fn routes(routes: &mut Routes) {
    for path in ["/dns/{zone}/signing/stop", "/dns/{zone}/rollover/finish", "/dns/{zone}/rollover/cancel"] {
        routes.form(path, with_parent_server);
    }
}

pub(super) fn state_word(zone: &DomainStatus) -> &'static str {
    match (&zone.delegation_signer, &zone.next_delegation_signer) {
        (None, _) => "not signed",
        (_, None) => "signed",
        _ => "rollover in progress",
    }
}

pub(super) fn show(ctx: &PageContext, zone: &DomainStatus) -> Html {
    let buttons = |buttons: &[(&str, &str)]| {
        html! {
            @if ctx.can_change(zone.org_id.as_ref()) {
                p.row { @for (name, page) in buttons { a.button href={ (path(&zone.name)) (page) } { (name) } } }
            }
        }
    };
    let content = html! {
        #live-signing.stack {
            @match (&zone.delegation_signer, &zone.next_delegation_signer) {
                (None, _) if !zone.secondaries.is_empty() => { p.soft { "A zone with secondaries can't be signed." } }
                (None, _) => {
                    p.soft { "The zone is not signed. Signatures let resolvers detect forged answers." }
                    (buttons(&[("Sign the zone", "/signing/start")]))
                }
                (Some(current), None) => {
                    p { "The zone is signed. Resolvers check the signatures if the parent zone has this DS record." }
                    (signer(current))
                    (buttons(&[("Replace the key", "/rollover/start"), ("Stop signing", "/signing/stop")]))
                }
                (Some(current), Some(next)) => {
                    p { "A rollover is in progress. Add the DS record of the next key to the parent zone, then finish the rollover." }
                    (signer(next))
                    p { "Keep the DS record of the current key until the rollover is finished." }
                    (signer(current))
                    (buttons(&[("Finish the rollover", "/rollover/finish"), ("Cancel the rollover", "/rollover/cancel")]))
                }
            }
        }
    };
    section("DNSSEC", "", content)
}

/// Shows a DS record as the fields that registrars ask for (RFC 4034 §5.1).
fn signer(line: &str) -> Html {
    let value = fields(line).map_or("", |(_, _, value)| value);
    let parts: Vec<_> =
        ["Key tag", "Algorithm", "Digest type", "Digest"].into_iter().zip(value.split_whitespace()).collect();
    html! { div { (record(&parts)) details { summary { "Show as zone file" } (copy(line)) } } }
}

/// Lets administrators of the cluster choose the server that the form queries.
async fn with_parent_server(ctx: PageContext) -> Prepared {
    let server = Field::text("server", "Name server of the parent zone")
        .placeholder("192.0.2.53")
        .hint("Empty: the node finds the servers through its resolver.")
        .parsed(|text| typed::server(text, 53).map_err(explain))
        .advanced();
    Ok(operations::form(&ctx).await?.fields(ctx.can_change(None).then_some(server)))
}
