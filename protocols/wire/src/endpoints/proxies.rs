//! Trusted proxies.

use pangolin_core::{model::routing::ClientSource, values::typed::network};

use super::declaration::endpoints;
use crate::{
    Proxy, ProxyList, RemoveProxy, TrustProxy,
    operations::{Cell, Described, Field, Form, Need, Row, Subject},
};

const SOURCES: [(ClientSource, &str); 2] = [
    (ClientSource::XForwardedFor, "in the header X-Forwarded-For"),
    (ClientSource::ProxyProtocol, "with the PROXY protocol"),
];

endpoints! {
    /// List the networks of trusted proxies.
    GetProxies = GET "/cluster/proxies" { permission: Administrator, response: 200 ProxyList }
    => "proxy list" of Proxy
        .group("Manage trusted proxies and CDNs in front of the cluster")
        .lists(|list| list.proxies);

    /// Trust the proxies in a network to send the address of the client.
    PostProxy = POST "/cluster/proxy" {
        permission: Administrator, body: TrustProxy, response: 200 ProxyList, recent_sign_in: true,
        has_deadline: true
    }
    => "proxy trust" of Proxy
        .with_key()
        .fields([
            Field::choice("source", "The proxies send the address of the visitor", "x-forwarded-for|proxy-protocol", &SOURCES)
                .need(Need::Always).help("How the proxies send the client's address"),
        ])
        .form("/settings/cluster/trust-proxy", || {
            Form::new("Trust a network of proxies", "Network trusted")
                .warning("Anyone in this network can claim any address. Access rules, rate limits and logs then use that address.")
                .consequence("With the PROXY protocol, connections from this network fail unless they start with its header.")
                .button("Trust the network")
        });

    /// Stop trusting the proxies in a network.
    PostProxyRemove = POST "/cluster/proxy/remove"
        { permission: Administrator, body: RemoveProxy, response: 200 ProxyList, has_deadline: true }
    => "proxy remove" of Proxy.with_key().form_for("Remove", "/settings/cluster/remove-proxy", removal);
}

impl Described for Proxy {
    fn subject() -> Subject {
        let key = Field::text("network", "Network", "NETWORK")
            .argument()
            .parsed(network)
            .help("Network such as 203.0.113.0/24, or an address");
        Subject {
            noun: "trusted proxy",
            title: "Trusted proxies",
            key: Some(key.example("203.0.113.0/24").hint("A network, or a single address.")),
            pages: super::cluster::PAGES,
            empty: "None. Add the networks of a CDN or load balancer in front of the cluster, so that rules and logs use the \
                    addresses of visitors.",
            ..Subject::default()
        }
    }

    fn row(&self) -> Row {
        let source = SOURCES.iter().find(|(source, _)| *source == self.source).map(|(_, words)| *words);
        Row::new(self.network)
            .cell("Network", Cell::code(self.network))
            .in_terminals("Client address from", Cell::text(self.source))
            .on_pages("Address of the visitor", source)
    }
}

fn removal(proxy: &Proxy) -> Form {
    Form::new(format!("Stop trusting {}", proxy.network), "Network removed").dangerous().warning(match proxy
        .source
    {
        ClientSource::XForwardedFor => {
            "Access rules, rate limits and logs then use the address of the proxy for all its visitors."
        }
        ClientSource::ProxyProtocol => {
            "Connections from these proxies fail while they still use the PROXY protocol."
        }
    })
}
