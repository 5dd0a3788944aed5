//! Explains the addresses, targets and certificate of a host name.

use std::{net::IpAddr, sync::Arc};

use super::{Explanation, Fact, certificate, deadlines, history::History, network, node, site};
use crate::{
    access::{
        sign_in::needs_second_factor,
        summary::{AccessSummary, Work},
    },
    explain::problems::hiding_records,
    model::{
        Object, RedirectSpec, TargetSpec,
        access::VpnAccess,
        decision::Decision,
        dns::AnswerPolicy,
        floating::visitor_addresses,
        reach::Family,
        record::{AdminState, Method, Node, NodeRole, RecordKind, RecordSet, Resource, Target},
        routing::{HeaderField, PathMatch, PathRule},
        traffic::{Balancing, PortKind},
    },
    plan::{Serving, answered_addresses, nodes_in_order},
    state::{url, zones::served_below},
    values::{HostName, sort},
};

pub(super) fn why(history: &History<'_>, name: &HostName) -> Explanation {
    let state = history.state;
    let about = format!("host {name}");
    let owner = state.name_service.owner_of(name).cloned();
    let Some(apex) = served_below(state, name) else {
        let text = "not in a zone of this cluster: DNS answers REFUSED, and the edge does not serve it";
        return Explanation { about, owner, facts: vec![history.org_fact(text, [])] };
    };
    let control = state.settings().is_some_and(|settings| settings.control_host == *name)
        || state.control_aliases().any(|alias| alias == name);
    let resource = state.resource_for(name);
    if let Some(explanation) =
        network::address_name(history, name).filter(|_| state.resource_at(name).is_none())
    {
        return explanation;
    }
    let owner = resource.map(|resource| resource.org.clone()).or(owner);
    let mut facts = Vec::new();
    if control {
        facts.push(history.org_fact(
            "the cluster's control host, for the API and the connectors",
            [history.edit(&Object::Cluster, &["control host"]), history.creation(&Object::Cluster)],
        ));
    } else if let Some(resource) = resource {
        facts.push(published(history, resource, name));
        facts.extend(deadlines::facts(history, resource));
    }
    // The gateways answer for the names of a network, and it has no certificate.
    if let Some(resource) = resource.filter(|resource| resource.enabled)
        && let Some(spec) = state.network_of(resource.id)
    {
        facts.push(access(history, resource));
        facts.extend(network::facts(history, resource, spec));
        return Explanation { about, owner, facts };
    }
    let records = own_records(history, name);
    let kinds: Vec<RecordKind> = records.iter().map(|(kind, _)| *kind).collect();
    facts.extend(records.into_iter().map(|(_, fact)| fact));
    let enabled = resource.is_some_and(|resource| resource.enabled);
    // A wildcard does not match a name that has its own records (RFC 4592 §2.2.1).
    let is_hidden = resource.is_some_and(|resource| !resource.has_name(name)) && !kinds.is_empty();
    if (control || enabled) && !is_hidden {
        match provider(history, name) {
            Some(fact) => facts.push(fact),
            None => match hiding_records(state, name) {
                Some((records, commands)) => {
                    let text = format!(
                        "DNS leads to another host with {records}. Unless that is your proxy, run {commands}"
                    );
                    facts.push(history.org_fact(text, []));
                    // An address record leaves the other address family to the nodes.
                    if kinds.iter().any(|kind| matches!(kind, RecordKind::A | RecordKind::Aaaa)) {
                        facts.extend(addresses(history, resource, &kinds));
                    }
                }
                None if kinds.contains(&RecordKind::Cname) => {}
                None => facts.extend(addresses(history, resource, &kinds)),
            },
        }
    }
    if let Some(resource) = resource.filter(|resource| resource.enabled) {
        facts.extend(route(history, resource));
    }
    if !control && !enabled {
        facts.extend(name_server(history, name));
    }
    if facts.is_empty() {
        facts.extend(wildcard_above(history, name));
    }
    if facts.is_empty() {
        let text = format!("nothing is published under this name in the zone {apex}: DNS answers NXDOMAIN");
        facts.push(history.org_fact(text, [removal(history, name)]));
    }
    if control || enabled {
        facts.extend(certificate::facts(history, name));
    }
    Explanation { about, owner, facts }
}

fn published(history: &History<'_>, resource: &Resource, name: &HostName) -> Fact {
    let object = Object::Resource(resource.id);
    let own = resource.name_for(name);
    let mut by = if own == name { String::new() } else { format!(", published as {own}") };
    let mut fields = vec!["enabled", "fullDomain", "host"];
    if *own != resource.host {
        by += &format!(", an alias of {}", resource.host);
        fields.push("aliases");
    }
    let state = if resource.enabled { "enabled" } else { "disabled: neither in DNS nor routed" };
    let text =
        format!("resource {} of org {} (id {}){by}, {state}", resource.nice_id, resource.org, resource.id);
    history.org_fact(text, [history.edit(&object, &fields), history.creation(&object)])
}

/// A wildcard matches all names below it in DNS (RFC 4592), but only one label at the edge, as in certificates.
fn wildcard_above(history: &History<'_>, name: &HostName) -> Option<Fact> {
    let matches_name = |host: &&HostName| {
        let base = host.as_str().strip_prefix("*.").and_then(|base| base.parse::<HostName>().ok());
        base.is_some_and(|base| name.is_within(&base) && *name != base)
    };
    let mut enabled = history.state.resources().values().filter(|resource| resource.enabled);
    let (resource, wildcard) =
        enabled.find_map(|resource| Some((resource, resource.names().find(matches_name)?)))?;
    let text = format!(
        "DNS answers as for {wildcard}, but the edge does not serve the name: there, a wildcard covers one label only"
    );
    Some(history.org_fact(text, [history.creation(&Object::Resource(resource.id))]))
}

/// Returns the decision that removed the resource of a name.
fn removal<'a>(history: &History<'a>, name: &HostName) -> Option<&'a Arc<Decision>> {
    let fits = |object: &Object, known: &str| matches!(object, Object::Resource(_)) && known == name.as_str();
    let object = history.find_removed(fits)?;
    history.creation(&object)
}

/// Records of operators replace generated ones.
fn own_records(history: &History<'_>, name: &HostName) -> Vec<(RecordKind, Fact)> {
    let sets = history.state.record_sets().iter().filter(|((owner, _), _)| **owner == *name);
    sets.map(|((_, kind), RecordSet { ttl, data })| {
        let word = kind.to_string();
        let data: Vec<String> = data.iter().map(ToString::to_string).collect();
        let text = format!("{word} {} (TTL {ttl}): a record set of the operator's own", data.join(", "));
        let decision = history.edit(&Object::RecordSet(name.clone().into()), &[word.as_str()]);
        (*kind, history.org_fact(text, [decision]))
    })
    .collect()
}

/// Explains that the cluster does not answer for a name, if its domain has address records instead of a delegation.
fn provider(history: &History<'_>, name: &HostName) -> Option<Fact> {
    let state = history.state;
    let domains = state.domains().values().map(|domain| &domain.name);
    let domains = domains.chain(state.setup.own_zones());
    let domain =
        domains.filter(|domain| name.is_within(domain)).max_by_key(|domain| domain.as_str().len())?;
    let text = format!(
        "the DNS provider of {domain} answers, not the cluster: `pangolinctl dns check` compares its records with the nodes"
    );
    (state.provider_above(name).is_some() || state.direct_names().contains(&domain.wildcard().ok()?))
        .then(|| history.org_fact(text, []))
}

/// Explains which nodes are in the answer, and which are not. Skips address families for which an operator has created
/// records.
fn addresses(history: &History<'_>, resource: Option<&Resource>, own: &[RecordKind]) -> Vec<Fact> {
    let state = history.state;
    if let Some(addresses) = resource
        .and_then(|resource| crate::plan::vpn::public_answer(state, resource.id))
        .filter(|_| !own.contains(&RecordKind::A))
    {
        let text = format!(
            "DNS answers {}: addresses inside the VPN, at its gateways",
            crate::values::join(&addresses)
        );
        return vec![history.org_fact(text, [])];
    }
    let serving = Serving::of(state);
    let answered = nodes_in_order(state, resource.map(|resource| resource.id), &serving);
    let ttl = serving.ttl(state.settings().map_or(0, |settings| settings.ttl));
    let floating = state.answered_floating();
    let of_nodes = answered_addresses(state, &answered);
    let mut addresses = visitor_addresses(&floating, of_nodes.clone());
    addresses
        .retain(|address| !own.contains(&if address.is_ipv4() { RecordKind::A } else { RecordKind::Aaaa }));
    if addresses.is_empty() && own.iter().any(|kind| matches!(kind, RecordKind::A | RecordKind::Aaaa)) {
        return Vec::new();
    }
    let holder = |address: &IpAddr| {
        let name = state.node_name(state.topology.floating_address(*address)?.holder?);
        let decision = history.edit(&Object::Cluster, &[&format!("floating address {address}")]);
        Some(history.fact(format!("{name} holds the floating address {address}"), [decision]))
    };
    let holders: Vec<Fact> = addresses.iter().filter_map(holder).collect();
    let is_all_floating = !holders.is_empty() && holders.len() == addresses.len();
    let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    let listed = if addresses.is_empty() { "no address".to_owned() } else { addresses.join(", ") };
    let mut facts = Vec::new();
    let named = match (serving.open && !answered.is_empty(), answered.iter().any(|node| node.in_service())) {
        _ if is_all_floating => "the floating addresses",
        _ if !holders.is_empty() => "the floating addresses, and for the other family the nodes",
        (false, _) => "the nodes in service",
        (true, false) => "all nodes, because none is in service",
        (true, true) => "also other nodes, because too few are in service",
    };
    let text = format!("DNS answers {listed} (TTL {ttl}): {named}");
    facts.push(history.fact(text, []).with_org_text(format!("DNS answers {listed} (TTL {ttl})")));
    facts.extend(holders);
    if is_all_floating {
        return facts;
    }
    facts.extend(resource.and_then(|resource| policy(history, resource)));
    let is_answered = |node: &Node| node.spec.public_addresses.iter().any(|own| of_nodes.contains(own));
    for node in &answered {
        let is_left_out = state.topology.has_withdrawal(node.id) && !is_answered(node);
        let included = if is_left_out { "is not included" } else { "is included" };
        facts.push(node_fact(history, node, included, &of_nodes));
    }
    let has_withdrawal = answered.iter().any(|node| state.topology.has_withdrawal(node.id));
    let others = state
        .nodes()
        .values()
        .filter(|node| node.spec.role == NodeRole::Data && !answered.iter().any(|other| other.id == node.id));
    for node in others {
        let replaces = has_withdrawal && is_answered(node);
        let included = if replaces { "replaces a withdrawn node" } else { "is not included" };
        facts.push(node_fact(history, node, included, &of_nodes));
    }
    facts
}

/// Explains how the nodes are chosen and sorted, if this is not the default.
fn policy(history: &History<'_>, resource: &Resource) -> Option<Fact> {
    let how = match history.state.answer_policy(resource.id) {
        AnswerPolicy::HomeFirst => return None,
        AnswerPolicy::Home => "only the node with the site's tunnel, while it is in service",
        AnswerPolicy::All => "all nodes, in a different order for each application",
        AnswerPolicy::Nearest if history.state.answers_with_nearest_nodes() => {
            "the nodes in service that are nearest to the client, if its location is known"
        }
        AnswerPolicy::Nearest => "only the nodes in the client's region, if any are in service",
    };
    let decision = history.edit(&Object::Resource(resource.id), &["answers"]);
    Some(history.org_fact(format!("answer policy: {how}"), [decision]))
}

/// `answered` are the addresses of nodes in the answer.
fn node_fact(history: &History<'_>, node: &Node, included: &str, answered: &[IpAddr]) -> Fact {
    let addresses: Vec<String> = node.spec.public_addresses.iter().map(ToString::to_string).collect();
    let verdict = node::verdict(history, node);
    let admin = node::admin(history, node);
    let mut steps = verdict.steps;
    steps.extend(admin.steps);
    if let Some(withdrawal) = node::withdrawal(history, node) {
        steps.extend(withdrawal.steps);
    }
    let describe = |address: &IpAddr| {
        if answered.contains(address) {
            format!("; {address} is withdrawn, but stays because no other address is left")
        } else {
            format!("; {address} is withdrawn, because it could not serve visitors")
        }
    };
    let is_withdrawn =
        |address: &&IpAddr| history.state.topology.is_withdrawn(node.id, Family::of(**address));
    let withdrawn: Vec<String> =
        node.spec.public_addresses.iter().filter(is_withdrawn).map(describe).collect();
    let name = &node.spec.name;
    let service = if node.admin == AdminState::Active { String::new() } else { format!(", {}", admin.text) };
    let text = format!(
        "{name} ({}) {included}: {}{service}{}",
        addresses.join(" "),
        verdict.text,
        withdrawn.concat()
    );
    Fact { steps, ..Fact::new(text) }
}

/// Explains the targets, and the tunnels to them.
fn route(history: &History<'_>, resource: &Resource) -> Vec<Fact> {
    let state = history.state;
    let targets: Vec<&Target> = state.targets_of(resource.id).collect();
    let redirects = redirects(history, resource);
    let is_limited = |kind| state.port_spec(resource.id, kind).is_some_and(|port| !port.allow.is_empty());
    let has_only_limited_ports = redirects.is_empty()
        && targets.iter().all(|target| matches!(target.method, Method::Tcp | Method::Udp))
        && state.ports_of(resource.id).next().is_some()
        && state.ports_of(resource.id).all(is_limited)
        && state.private_ports_of(resource.id).next().is_none();
    let mut facts = if has_only_limited_ports { Vec::new() } else { vec![access(history, resource)] };
    facts.extend(middlewares(history, resource));
    facts.extend(maintenance(history, resource));
    facts.extend(targets.iter().map(|target| target_fact(history, target)));
    if targets.is_empty() && redirects.is_empty() {
        facts.push(history.org_fact("requests fail: the application has no target", []));
    }
    facts.extend(redirects);
    facts.extend(headers(history, resource));
    facts.extend(balancing(history, resource));
    facts.extend(ports(history, resource));
    facts.extend(state.private_ports_of(resource.id).map(|kind| {
        let text = format!(
            "port {kind} is private: only people with an account and access reach it, through the VPN"
        );
        history.org_fact(
            text,
            [history.edit(&Object::Resource(resource.id), &[&format!("privatePorts.{kind}")])],
        )
    }));
    let mut sites: Vec<_> = targets.iter().filter_map(|target| state.sites().get(&target.site)).collect();
    sort::by_key(&mut sites, |site| site.id);
    sites.dedup_by_key(|site| site.id);
    for site in sites {
        facts.push(
            site::placement(history, site).with_prefix(&format!("site {}/{}: ", site.org, site.nice_id)),
        );
    }
    facts
}

/// Explains the access settings.
fn access(history: &History<'_>, resource: &Resource) -> Fact {
    let accesses = history.state.accesses();
    let settings = history.state.access_of(resource.id);
    let has_key = |is_token| {
        accesses.keys.values().any(|key| key.resource == resource.id && key.kind.is_token() == is_token)
    };
    let one_factor = !needs_second_factor(history.state, resource);
    let methods = [
        ("an account", settings.sign_in.is_some()),
        ("a code sent by mail", one_factor && !settings.guests.is_empty()),
        ("the PIN", one_factor && settings.pin.is_some()),
        ("the password", one_factor && settings.password.is_some()),
        ("Basic credentials", one_factor && !settings.basic.is_empty()),
        ("a VPN profile", settings.sign_in.is_some() && settings.vpn == VpnAccess::Also),
        ("an admitted network", settings.admit_seconds.is_some()),
        ("a share link", has_key(false)),
        ("an access token", has_key(true)),
    ];
    let methods: Vec<&str> = methods.iter().filter(|(_, is_set)| *is_set).map(|(name, _)| *name).collect();
    let mut text = match (settings.public, methods.is_empty()) {
        (true, _) => "access: anyone who can reach the name".to_owned(),
        (false, true) if !one_factor => "access: nobody, because a second factor is required".to_owned(),
        (false, true) => "access: nobody, because no access method is set".to_owned(),
        (false, false) if history.state.network_of(resource.id).is_some() => {
            "access: people with an account and a VPN profile".to_owned()
        }
        (false, false) => format!("access: visitors with {}", methods.join(" or ")),
    };
    if settings.vpn == VpnAccess::Only {
        text.push_str(", only through the VPN");
    }
    if settings.device {
        text.push_str(", only from a known device");
    }
    let printed = |stored: &[String]| {
        crate::model::rules::print_numbered(&history.state.with_site_names(&resource.org, stored))
    };
    if !settings.rules.is_empty() {
        let rules = printed(&settings.rules);
        text.push_str(&format!(", with these rules before: {}", rules.join("; ")));
    }
    for list in &settings.rule_limits {
        text.push_str(&format!(", limited by: {}", list.join("; ")));
    }
    let org_rules = printed(history.state.org_rules_for(resource));
    if !org_rules.is_empty() {
        text.push_str(&format!(", limited by the rules of org {}: {}", resource.org, org_rules.join("; ")));
    } else if !history.state.org_rules(&resource.org).is_empty() {
        text.push_str(&format!(", exempt from the rules of org {}", resource.org));
    }
    let summary = AccessSummary::of(history.state, resource, &mut Work::for_resource());
    let has_other_ways =
        !summary.ports.is_empty() || !summary.bypasses.is_empty() || summary.tokens.is_some();
    if settings.has_rules() || !org_rules.is_empty() || has_other_ways {
        text.push_str(&format!(". Who can get in: {summary}"));
    }
    let fields = ["access", "public", "users", "guests", "PIN", "password", "Basic users", "device", "rules"];
    let of_org =
        history.edit(&Object::Org(resource.org.clone()), &["rules"]).filter(|_| !org_rules.is_empty());
    history.org_fact(text, [history.edit(&Object::Resource(resource.id), &fields), of_org])
}

/// Lists the middlewares. Only Traefik knows whether they exist.
fn middlewares(history: &History<'_>, resource: &Resource) -> Option<Fact> {
    let names = &history.state.resource_spec(resource.id)?.middlewares;
    let text = format!(
        "Traefik first applies the middlewares {}. Nodes can't check that they exist: if visitors get \
         \"404 page not found\", look for an unknown middleware in Traefik's log",
        names.join(", ")
    );
    let decision = history.edit(&Object::Resource(resource.id), &["middlewares"]);
    (!names.is_empty()).then(|| history.org_fact(text, [decision]))
}

/// Explains when visitors get the maintenance page.
fn maintenance(history: &History<'_>, resource: &Resource) -> Option<Fact> {
    let spec = &history.state.resource_spec(resource.id)?.maintenance;
    let schedule = spec.repeat.as_ref().map(|schedule| format!("on the schedule {schedule}"));
    let automatic = spec.automatic.then(|| "whenever no target works".to_owned());
    let parts: Vec<String> = [spec.period(), schedule, automatic].into_iter().flatten().collect();
    let when = Some(parts.join(", and ")).filter(|when| !when.is_empty())?;
    let decision = history.edit(&Object::Resource(resource.id), &["maintenance"]);
    Some(history.org_fact(format!("visitors get the maintenance page {when}"), [decision]))
}

/// Lists the redirects.
fn redirects(history: &History<'_>, resource: &Resource) -> Vec<Fact> {
    let redirects = history.state.resource_spec(resource.id).into_iter().flat_map(|spec| &spec.redirects);
    let redirects = redirects.map(|redirect| {
        let path = redirect.rule();
        let RedirectSpec { to, status, keep_path, .. } = redirect;
        let kept = if *keep_path { ", with the path and query" } else { "" };
        let text = format!("requests for {path} are redirected to {to} ({status}){kept}");
        let field = format!("redirect of {path}");
        history.org_fact(text, [history.edit(&Object::Resource(resource.id), &["redirects", field.as_str()])])
    });
    redirects.collect()
}

/// Lists the names of header fields. Their values can be secret.
fn headers(history: &History<'_>, resource: &Resource) -> Vec<Fact> {
    let Some(spec) = history.state.resource_spec(resource.id) else { return Vec::new() };
    let fact = |(messages, labels, fields): (&str, [&str; 2], &Vec<HeaderField>)| {
        let names: Vec<&str> = fields.iter().map(|field| field.name.as_str()).collect();
        let text = format!("{messages} get the header fields {}", names.join(", "));
        let decision = history.edit(&Object::Resource(resource.id), &labels);
        (!names.is_empty()).then(|| history.org_fact(text, [decision]))
    };
    [
        ("requests", ["requestHeaders", "request headers"], &spec.request_headers),
        ("responses", ["responseHeaders", "response headers"], &spec.response_headers),
    ]
    .into_iter()
    .filter_map(fact)
    .collect()
}

/// Explains how targets are chosen, if this is not the default.
fn balancing(history: &History<'_>, resource: &Resource) -> Option<Fact> {
    let how = match history.state.resource_spec(resource.id)?.balancing {
        Balancing::RoundRobin => return None,
        Balancing::LeastConnections => "the least busy one",
        Balancing::Cookie => "the same one for each browser, with a cookie",
        Balancing::Address => "the same one for each client address",
    };
    let decision = history.edit(&Object::Resource(resource.id), &["balancing"]);
    Some(history.org_fact(format!("if several targets are healthy, requests go to {how}"), [decision]))
}

/// Lists the open ports.
fn ports(history: &History<'_>, resource: &Resource) -> Vec<Fact> {
    let ports = history.state.ports_of(resource.id);
    ports
        .map(|kind| {
            let mut text = match kind {
                PortKind::Tcp(_) => format!("port {kind} of every node is forwarded to its tcp targets"),
                PortKind::Udp(_) => format!("port {kind} of every node is forwarded to its udp targets"),
                PortKind::Tls => {
                    "TLS connections for its name are forwarded to its tcp targets without decryption"
                        .to_owned()
                }
            };
            if let Some(port) =
                history.state.port_spec(resource.id, kind).filter(|port| !port.allow.is_empty())
            {
                let networks: Vec<String> = port.allow.iter().map(ToString::to_string).collect();
                text.push_str(&format!(", only for clients from {}", networks.join(", ")));
            }
            if history.state.port_spec(resource.id, kind).is_some_and(|port| port.admit_seconds.is_some()) {
                text.push_str("; a network that is not listed must be admitted by a person");
            }
            let field = format!("ports.{kind}");
            let label = format!("port {kind}");
            history.org_fact(text, [history.edit(&Object::Resource(resource.id), &[&field, &label])])
        })
        .collect()
}

/// Settings of a target that affect which requests it receives.
const TARGET_FIELDS: &[&str] = &[
    "ip",
    "siteId",
    "pathMatchType",
    "rewritePath",
    "hostHeader",
    "tlsServerName",
    "tlsVerify",
    "publicPort",
    "enabled",
    "host",
    "port",
    "method",
    "weight",
    "priority",
    "path",
    "rewritten to",
    "Host header",
    "TLS server name",
];

/// Returns the paths for which a target receives requests, and the changes in these requests, as texts.
fn routing(spec: &TargetSpec) -> (String, String) {
    let TargetSpec { rewrite_path: rewrite, host_header, tls_server_name: server_name, .. } = spec;
    let path = &spec.rule();
    let mut changed = String::new();
    match (rewrite.as_deref(), path) {
        (Some("/"), Some(PathRule { kind: PathMatch::Prefix, path })) => {
            changed.push_str(&format!(", without {path}"));
        }
        (Some(rewrite), Some(PathRule { path, .. })) => {
            changed.push_str(&format!(", with {rewrite} instead of {path}"));
        }
        _ => {}
    }
    if let Some(host) = host_header {
        changed.push_str(&format!(", with the Host header {host}"));
    }
    if let Some(name) = server_name {
        changed.push_str(&format!(", with the TLS server name {name}"));
    }
    if spec.tls_verify {
        changed.push_str(", with verification of its certificate");
    } else if spec.is_unverified() {
        changed.push_str(", with a certificate that is not verified");
    }
    let port = spec.public_port.map(|port| format!(" for port {port}"));
    (port.or_else(|| path.as_ref().map(|rule| format!(" for {rule}"))).unwrap_or_default(), changed)
}

fn target_fact(history: &History<'_>, target: &Target) -> Fact {
    let object = Object::Target(target.id);
    let site = history.state.sites().get(&target.site);
    let behind = site.map_or_else(String::new, |site| format!(" behind site {}/{}", site.org, site.nice_id));
    let address = format!("{}{behind}", url(target));
    let off = site.filter(|site| !site.enabled);
    let spec = history.state.target_spec(target.id);
    let share = match spec.map(|spec| (spec.weight, spec.priority)) {
        None | Some((1, 0)) => String::new(),
        Some((weight, 0)) => format!(", weight {weight}"),
        Some((weight, priority)) => format!(", weight {weight}, backup with priority {priority}"),
    };
    let (paths, changed) = spec.map(routing).unwrap_or_default();
    let text = match (target.enabled, off) {
        (false, _) => format!("target {address} (id {}) gets no requests: it is disabled", target.id),
        (true, Some(_)) => {
            format!("target {address} (id {}) gets no requests: its site is disabled", target.id)
        }
        (true, None) => format!("requests{paths} go to target {address} (id {}{share}){changed}", target.id),
    };
    let edited = history.edit(&object, TARGET_FIELDS);
    let site_edited = off.and_then(|site| history.edit(&Object::Site(site.id), &["enabled"]));
    history.org_fact(text, [site_edited, edited, history.creation(&object)])
}

/// Explains a node's own name in the cluster's zone, which does not depend on health.
fn name_server(history: &History<'_>, name: &HostName) -> Option<Fact> {
    let state = history.state;
    let zone = &state.settings()?.zone;
    let of_name = |node: &&Node| zone.child(node.spec.name.as_str()).is_ok_and(|host| host == *name);
    let node = state.nodes().values().find(of_name)?;
    let addresses: Vec<String> = node.spec.public_addresses.iter().map(ToString::to_string).collect();
    let text = format!(
        "DNS answers {}: the name server on node {} (id {}), even if it is down",
        addresses.join(", "),
        node.spec.name,
        node.id
    );
    let object = Object::Node(node.id);
    let fact = history.fact(text, [history.edit(&object, &["public addresses"]), history.creation(&object)]);
    Some(fact.with_org_text(format!("DNS answers {}: the cluster uses this name", addresses.join(", "))))
}
