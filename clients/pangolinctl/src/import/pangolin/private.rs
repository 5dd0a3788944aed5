//! Converts private hosts and subnets. Each is written as a blueprint, so that both sources have one converter.

use std::{collections::BTreeSet, net::Ipv4Addr};

use pangolin_core::{
    HostName, Slug,
    edit::blueprint::{self, Defaults, PrivateResources},
    model::can_be_carried,
    values::typed::host_name,
};
use serde_json::{Value, json};

use super::{
    Args, Import,
    access::refuse_unknown,
    database::{Database, Row},
    domains::Domains,
    names::{ShortNames, title},
    report::Section,
    resources::base_domains,
    schema,
};

const TABLE: &str = "siteResources";
/// The label between a chosen name and its domain. It keeps these names apart from the public ones.
const SUBDOMAIN: &str = "vpn";

/// A private resource with its new names.
struct Named<'a> {
    row: &'a Row,
    org: &'a Slug,
    name: &'a Slug,
    host: &'a HostName,
}

impl Import {
    /// Adds the private resources. They displace no other resource, and none of the host names in `taken`.
    pub(super) fn add_private_resources(
        &mut self,
        database: &Database,
        args: &Args,
        domains: &mut Domains,
        mut taken: BTreeSet<HostName>,
    ) {
        for (old, org) in &self.orgs.clone() {
            let rows: Vec<&Row> = database.find(TABLE, "orgId", old).collect();
            let bases = base_domains(database, old).into_iter().filter_map(|base| host_name(base).ok());
            let bases: Vec<HostName> = bases.collect();
            let mut names = self.free_names(org, &rows);
            for row in rows {
                let name = names.assign(row.short_name(), &mut self.report);
                let subject = format!("private resource {org}/{name}");
                let mut notes = Vec::new();
                let converted = choose_host(row, &name, &bases, &taken).and_then(|host| {
                    let named = Named { row, org, name: &name, host: &host };
                    let entry = self.private_resource(database, &named, &args.ignore, &mut notes)?;
                    domains.claim(&host, org)?;
                    taken.insert(host);
                    Ok(entry)
                });
                match converted {
                    Ok(entry) => {
                        self.networks += usize::from(entry.get("network").is_some());
                        self.put(org, "resources", name.as_str(), entry);
                        for note in notes {
                            self.report.add(Section::Changed, &subject, note);
                        }
                    }
                    Err(reason) => self.report.add(Section::Unpublished, subject, reason),
                }
            }
        }
    }

    /// Returns the short names for private resources. In Pangolin, they can equal those of public ones.
    fn free_names(&mut self, org: &Slug, rows: &[&Row]) -> ShortNames {
        let public = self.manifests.get(org).and_then(|manifest| manifest["resources"].as_object());
        let public: Vec<&str> = public.into_iter().flat_map(|all| all.keys().map(String::as_str)).collect();
        let all = public.iter().copied().chain(rows.iter().map(|row| row.short_name()));
        let mut names = ShortNames::new("private resource", all);
        for name in public {
            names.assign(name, &mut self.report);
        }
        names
    }

    /// Returns the entry for the manifest, or the reason why there is none.
    fn private_resource(
        &self,
        database: &Database,
        named: &Named<'_>,
        ignored: &[String],
        notes: &mut Vec<String>,
    ) -> Result<Value, String> {
        let Named { row, org, name, host } = *named;
        if row.text("status").is_some_and(|status| status != "approved") {
            return Err("it is not approved in Pangolin".to_owned());
        }
        let unknown = schema::unknown_columns(TABLE, row).filter(|column| row.is_set(column));
        refuse_unknown(&unknown.map(|column| format!("{TABLE}.{column}")).collect(), ignored)?;
        let mut declared = declaration(row)?;
        declared["alias"] = host.as_str().into();
        declared["name"] = title(row.text("name"), name.as_str()).into();
        declared["sites"] = json!(self.sites_of(database, org, row)?);

        let document = json!({ "private-resources": { name.as_str(): declared } });
        let defaults = Defaults { private: PrivateResources::All, ..Defaults::default() };
        let converted = blueprint::convert(&document, defaults).map_err(|error| error.to_string())?;
        let Some(entry) = converted.resources.into_values().next() else {
            return Err(converted.warnings.join("; "));
        };
        let mut entry = entry.map_err(|error| error.to_string())?;
        let id = row.id("siteResourceId");
        let rows = |table: &str| database.find(table, "siteResourceId", &id).collect::<Vec<_>>();
        entry["access"]["sign_in"] =
            self.admitted_people(org, &rows("roleSiteResources"), &rows("userSiteResources"))?;
        notes.extend(converted.warnings);
        if let Some(alias) = row.text("alias").filter(|alias| !alias.eq_ignore_ascii_case(host.as_str())) {
            notes.push(format!("its host name is {host} instead of {alias}"));
        }
        if entry.get("network").is_none() {
            notes.push(format!("people reach its ports only as {host}"));
        }
        Ok(entry)
    }

    /// Returns the imported sites of a private resource. In early versions, it has one.
    fn sites_of(&self, database: &Database, org: &Slug, row: &Row) -> Result<BTreeSet<&str>, String> {
        let rows = database.find("siteNetworks", "networkId", &row.id("networkId")).chain([row]);
        let sites = rows.filter_map(|row| self.sites.get(&row.id("siteId")));
        let sites: BTreeSet<&str> =
            sites.filter(|(own, _)| own == org).map(|(_, name)| name.as_str()).collect();
        if sites.is_empty() { Err("none of its sites is imported".to_owned()) } else { Ok(sites) }
    }
}

/// Returns the destination and the ports in the fields of a blueprint.
fn declaration(row: &Row) -> Result<Value, String> {
    let mode = row.id("mode");
    if mode != "host" && mode != "cidr" {
        return Err(format!(
            "the mode {mode} is not imported: publish it with `pangolinctl publish --private`"
        ));
    }
    let destination = row.id("destination");
    // As a network, a host keeps its address for the people who use that.
    let mut declared = match destination.trim().parse::<Ipv4Addr>() {
        Ok(address) if can_be_carried(address) => {
            json!({ "mode": "cidr", "destination": format!("{address}/32") })
        }
        _ => json!({ "mode": mode, "destination": destination }),
    };
    if row.flag("enabled") == Some(false) {
        declared["enabled"] = false.into();
    }
    // Versions without these columns open all ports. Null opens none.
    for (field, column) in [("tcp-ports", "tcpPortRangeString"), ("udp-ports", "udpPortRangeString")] {
        if let Some(ports) = row.0.get(column) {
            declared[field] = ports.clone();
        }
    }
    Ok(declared)
}

/// Returns the first free name: the alias if it is in a domain, or else its first label or the short name below one.
fn choose_host(
    row: &Row,
    name: &Slug,
    bases: &[HostName],
    taken: &BTreeSet<HostName>,
) -> Result<HostName, String> {
    let base = bases.first().ok_or("it needs a host name, but the organisation has no domain")?;
    let alias =
        row.text("alias").and_then(|alias| host_name(alias).ok()).filter(|alias| !alias.is_wildcard());
    let label = alias.as_ref().and_then(|alias| alias.as_str().split('.').next());
    let below = label.into_iter().chain([name.as_str()]);
    let below = below.filter_map(|label| host_name(&format!("{label}.{SUBDOMAIN}.{base}")).ok());
    let own = alias.clone().filter(|alias| bases.iter().any(|base| alias.is_within(base)));
    let free = own.into_iter().chain(below).find(|host| !taken.contains(host));
    free.ok_or_else(|| {
        format!("{name}.{SUBDOMAIN}.{base} is taken: publish it with `pangolinctl publish --private`")
    })
}
