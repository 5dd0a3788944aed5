//! The fields and forms for the connection to the DNS provider of a zone.

use pangolin_core::{model::DnsApi, values::typed::host_name};
use serde_json::{Value, json};

use super::any_name;
use crate::operations::{Field, Form};

pub(super) fn zone() -> Field {
    let field = Field::text("zone", "Zone or domain without a delegation, such as lab.example.com", "ZONE");
    field.argument().parsed(host_name)
}

pub(super) fn connection_fields() -> [Field; 9] {
    let name = |api| match api {
        DnsApi::Cloudflare => "Cloudflare",
        DnsApi::Rfc2136 => "Your own name server (RFC 2136)",
        DnsApi::Route53 => "Amazon Route 53",
        DnsApi::Hetzner => "Hetzner",
        DnsApi::Desec => "deSEC",
        DnsApi::Webhook => "A webhook for external-dns",
    };
    [
        zone(),
        Field::choice("provider", "Provider", "PROVIDER", &DnsApi::ALL.map(|api| (api, name(api)))).argument(),
        Field::secret("token", "Token").example("token.txt").asked_if(|values| values["provider"] != "webhook").hint(
            "It can have the form `NAME=TOKEN`. For Route 53: `KEY_ID:SECRET`, or the content of the CSV file from AWS. For RFC \
             2136: a TSIG key, such as `hmac-sha256:NAME:SECRET`. A webhook has none.",
        ),
        Field::text("server", "Primary name server", "HOST[:PORT]").hint("Only for RFC 2136.").example("192.0.2.53"),
        Field::text("url", "Address of the API", "URL").hint("Only if it is not the usual one.").advanced(),
        Field::roots(),
        Field::seconds("ttl", "Time to live of the records", "ttl").value_name("SECONDS").if_empty("60").advanced(),
        names("keep", "Names to leave as they are").hint("The zone or its wildcard.").help("Leave the addresses of this name, the zone or its wildcard, as they are (can be repeated)"),
        Field::flag("noKeep", "Write the addresses of the zone and of its wildcard again")
            .conflicts_with(&["keep"])
            .only_in_command()
            .unsent(),
    ]
}

/// Returns the fields of all requests that start a connection.
pub(super) fn start_fields() -> [Field; 2] {
    [
        names("replace", "Names to replace").hint("The cluster deletes their other addresses or aliases."),
        Field::flag("dryRun", "Only test the access, and list the changes"),
    ]
}

fn names(name: &'static str, label: &'static str) -> Field {
    Field::text(name, label, "NAME").list().parsed(any_name).advanced()
}

pub(super) fn keep_omitted_settings(values: &mut Value) {
    values["merge"] = true.into();
    if values["noKeep"] == true {
        values["keep"] = json!([]);
    }
}

pub(super) fn start_form(verb: &str) -> Form {
    Form::new(format!("{verb} the DNS provider"), "DNS provider connected").below("DNS", "/dns").button(verb)
}
