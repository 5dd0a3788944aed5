//! Translates the plan of the edge into Traefik's dynamic configuration.
//!
//! All inserted names are checked host names, or names of Traefik. They can't end a rule or begin a template action.

use std::collections::BTreeSet;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use pangolin_core::{HostName, model::traffic::PortKind, plan::EdgePlan};
use pangolin_edge::traefik::{
    MIDDLEWARES_FIELD, PASSTHROUGH_NAME, PLAIN_HTTP, REQUESTS_NAME, middlewares_value,
};
use pangolin_peer::keys::IssuedCertificate;
use serde_json::{Value, json};

use super::TraefikConfig;

/// Name of the services and transports, and the start of all other names.
const OWN: &str = "pangolin-cluster";
/// Below every router with a default priority, and above a fallback with priority 1.
const WILDCARD_PRIORITY: usize = 2;
/// Characters in a line of a PEM file (RFC 7468 §2).
const PEM_LINE: usize = 64;

/// Returns the configuration. It has no empty sections, which Traefik rejects.
pub(super) fn build(
    config: &TraefikConfig,
    plan: &EdgePlan,
    client: &IssuedCertificate,
    certificates: Vec<Value>,
) -> Value {
    let mut document = services(config, client);
    let tls_ports = plan.ports.iter().filter(|port| port.kind == PortKind::Tls).map(|port| &port.host);
    let passed: BTreeSet<&HostName> =
        tls_ports.chain(&plan.control_host).chain(&plan.control_aliases).collect();
    let challenged: BTreeSet<&HostName> = plan.proofs.iter().map(|proof| &proof.name).collect();
    let hosts: BTreeSet<&HostName> = plan.routes.keys().chain(passed.union(&challenged).copied()).collect();
    for host in hosts {
        let name = |kind: &str| format!("{OWN}-{kind}-{host}");
        let passthrough = match (passed.contains(host), host.is_wildcard()) {
            (true, true) => Some(format!("HostSNIRegexp(`^{}$`)", pattern(host))),
            (true, false) => Some(format!("HostSNI(`{host}`)")),
            // Traefik does not accept a rule for the protocol of TLS-ALPN-01 itself.
            (false, _) => challenged
                .contains(host)
                .then(|| format!("HostSNI(`{host}`) && !ALPN(`h2`) && !ALPN(`http/1.1`)")),
        };
        // A router with `Host` would take the connections from the TCP router. Names that pass through also need an HTTP
        // router, because browsers reuse a connection for all names in its certificate.
        let rule = match host.is_wildcard() || passthrough.is_some() {
            true => format!(r"HostRegexp(`^{}\.?$`)", pattern(host)),
            false => format!("Host(`{host}`)"),
        };
        // By default, the priority is the length of the rule. So the operator's own router for the same name wins.
        let priority =
            if host.is_wildcard() { WILDCARD_PRIORITY } else { host.as_str().len() + "Host(``)".len() - 1 };
        let router = |entry_point: &str, rule: &str| json!({ "entryPoints": [entry_point], "rule": rule, "priority": priority, "service": OWN });
        if let Some(rule) = passthrough {
            let mut tcp = router(&config.entry_point, &rule);
            tcp["tls"] = json!({ "passthrough": true });
            document["tcp"]["routers"][name("tls")] = tcp;
        }
        let resource = plan.routes.get(host).map(|route| route.resource);
        let mut middlewares = resource.and_then(|id| plan.middlewares.get(&id)).cloned().unwrap_or_default();
        let mark = if middlewares.is_empty() { format!("{OWN}-none") } else { name("applied") };
        document["http"]["middlewares"][&mark] = set_field(&middlewares_value(&middlewares));
        middlewares.push(mark);
        let mut https = router(&config.entry_point, &rule);
        (https["middlewares"], https["tls"]) = (json!(middlewares), json!({}));
        document["http"]["routers"][name("https")] = https;
        if let Some(entry_point) = &config.http_entry_point {
            let mut http = router(entry_point, &rule);
            let mark = format!("{OWN}-plain");
            document["http"]["middlewares"][&mark] = set_field(PLAIN_HTTP);
            http["middlewares"] = json!([mark]);
            document["http"]["routers"][name("http")] = http;
        }
    }
    if !certificates.is_empty() {
        document["tls"]["certificates"] = certificates.into();
    }
    document
}

/// Returns whether two plans are equal in everything that the file depends on.
pub(super) fn is_same_for(a: &EdgePlan, b: &EdgePlan) -> bool {
    let mut routes = a.routes.changes(&b.routes).map(|change| change.before.zip(change.after));
    a.control_host == b.control_host
        && a.control_aliases == b.control_aliases
        && a.ports == b.ports
        && a.proofs == b.proofs
        && a.middlewares == b.middlewares
        && a.certificates == b.certificates
        && routes.all(|both| both.is_some_and(|(a, b)| a.resource == b.resource))
}

/// Returns the services that lead to the edge.
fn services(config: &TraefikConfig, client: &IssuedCertificate) -> Value {
    let listen = config.link.listen;
    let authority: Vec<String> = client.chain.last().iter().map(|der| pem("CERTIFICATE", der)).collect();
    let certificates = [key_pair(&client.chain, &client.key_pkcs8)];
    let tls = |name: &str| json!({ "serverName": name, "rootCAs": authority, "certificates": certificates });
    let mut http = tls(REQUESTS_NAME);
    http["maxIdleConnsPerHost"] = json!(200);
    // Shorter than the idle timeout of the edge, so that no request meets a connection that closes.
    http["forwardingTimeouts"] = json!({ "idleConnTimeout": "60s" });
    let mut tcp = json!({ "proxyProtocol": { "version": 2 }, "tls": tls(PASSTHROUGH_NAME) });
    // By default, Traefik drops the rest of a response 100 ms after the client has finished sending.
    tcp["terminationDelay"] = json!("60s");
    let service =
        |server: Value| json!({ OWN: { "loadBalancer": { "servers": [server], "serversTransport": OWN } } });
    json!({
        "http": {
            "services": service(json!({ "url": format!("https://{listen}") })),
            "serversTransports": { OWN: http },
        },
        "tcp": {
            "services": service(json!({ "address": listen, "tls": true })),
            "serversTransports": { OWN: tcp },
        },
    })
}

/// Returns a middleware that tells the edge which router a request has passed.
fn set_field(value: &str) -> Value {
    json!({ "headers": { "customRequestHeaders": { MIDDLEWARES_FIELD: value } } })
}

/// Returns the regular expression for a name. A wildcard matches one label.
fn pattern(host: &HostName) -> String {
    host.as_str().replace('.', r"\.").replace('*', "[^.]+")
}

/// Traefik accepts the content of a file instead of its path.
pub(super) fn key_pair(chain: &[Vec<u8>], pkcs8: &[u8]) -> Value {
    let chain: String = chain.iter().map(|der| pem("CERTIFICATE", der)).collect();
    json!({ "certFile": chain, "keyFile": pem("PRIVATE KEY", pkcs8) })
}

fn pem(label: &str, der: &[u8]) -> String {
    let lines: Vec<String> = der.chunks(PEM_LINE / 4 * 3).map(|chunk| STANDARD.encode(chunk)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use pangolin_core::{
        ResourceId, Timestamp,
        model::record::Sealed,
        plan::{PlannedProof, Route},
    };
    use pangolin_edge::traefik::TraefikLink;

    use super::*;

    #[test]
    fn each_kind_of_name_gets_its_rules() {
        let host = |name: &str| name.parse::<HostName>().expect("a name");
        let route = |name, id| (host(name), Route { resource: ResourceId(id), ..Route::default() });
        let proof = PlannedProof {
            name: host("new.a.test"),
            key_authorization: String::new(),
            directory: String::new(),
            account_key: Sealed { kek: 1, wrapped_key: Vec::new(), content: Vec::new() },
        };
        let plan = EdgePlan {
            control_host: Some(host("control.a.test")),
            routes: [route("wiki.a.test", 1), route("*.a.test", 2), route("new.a.test", 3)].into(),
            middlewares: [(ResourceId(1), vec!["crowdsec@file".to_owned()])].into(),
            proofs: vec![proof],
            ..EdgePlan::default()
        };
        let listen = "127.0.0.1:7445".parse().expect("an address");
        let config = TraefikConfig {
            directory: "/a".into(),
            entry_point: "websecure".into(),
            http_entry_point: None,
            link: TraefikLink { listen, address: None, hosts: Vec::new(), public_port: 443 },
        };
        let not_before = Timestamp(0);
        let not_after = Timestamp(0);
        let client =
            IssuedCertificate { chain: vec![vec![1]], key_pkcs8: vec![2].into(), not_before, not_after };
        let document = build(&config, &plan, &client, Vec::new());
        for (name, http, tcp) in [
            ("wiki.a.test", "Host(`wiki.a.test`)", None),
            ("*.a.test", r"HostRegexp(`^[^.]+\.a\.test\.?$`)", None),
            ("control.a.test", r"HostRegexp(`^control\.a\.test\.?$`)", Some("HostSNI(`control.a.test`)")),
            (
                "new.a.test",
                r"HostRegexp(`^new\.a\.test\.?$`)",
                Some("HostSNI(`new.a.test`) && !ALPN(`h2`) && !ALPN(`http/1.1`)"),
            ),
        ] {
            assert_eq!(document["http"]["routers"][format!("{OWN}-https-{name}")]["rule"], http);
            assert_eq!(document["tcp"]["routers"][format!("{OWN}-tls-{name}")]["rule"].as_str(), tcp);
        }
        let wiki = &document["http"]["routers"]["pangolin-cluster-https-wiki.a.test"];
        assert_eq!(wiki["middlewares"], json!(["crowdsec@file", "pangolin-cluster-applied-wiki.a.test"]));
        assert!(document["tls"].is_null() && !format!("{document:#}").contains("{{"));
    }
}
