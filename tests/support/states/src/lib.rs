//! Sample commands and states of a cluster, for the tests of `core` and of the crates above it.

pub mod full;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use pangolin_core::{
    Actor, Body, Cause, ClusterId, ClusterState, Command, DomainId, FeatureLevel, Fence, HostName, NodeId,
    Outcome, ResourceId, SiteId, Slug, Timestamp, TokenId,
    model::{
        CertificateIssued, ClusterCreated, NodeAdmitted,
        certificates::{Challenge, Issuer, OrderProblem, OrderStep, ProblemKind, Rate, Rates},
        legacy::{CatalogChange, RetiredBody},
        record::{Authority, Digest, JoinToken, Method, NodeRole, NodeSpec, Sealed, Settings, TunnelKey},
    },
    values::feature,
};

pub fn slug(text: &str) -> Slug {
    text.parse().expect("a short name")
}

pub fn host(text: &str) -> HostName {
    text.parse().expect("a host name")
}

pub fn sealed() -> Sealed {
    Sealed { kek: 1, wrapped_key: vec![1, 2, 3], content: vec![4, 5, 6] }
}

pub fn settings() -> Settings {
    Settings {
        zone: host("demo.test"),
        control_host: host("control.demo.test"),
        tunnel_network: "100.90.0.0/16".parse().expect("a network"),
        ttl: 30,
    }
}

/// Returns the properties of a node. All addresses, ports and keys are derived from `n`.
pub fn spec(name: &str, n: u8) -> NodeSpec {
    let address = Ipv4Addr::new(192, 0, 2, n);
    NodeSpec {
        name: slug(name),
        role: NodeRole::Data,
        peer_address: SocketAddr::from((address, 7420)),
        spki: Digest([n; 32]),
        public_addresses: vec![IpAddr::V4(address)],
        https_port: 443,
        tunnel_endpoint: format!("{address}:51820"),
        tunnel_key: TunnelKey([n; 32]),
        region: None,
        version: "0.1.0".to_owned(),
        feature_level: feature::FIRST,
    }
}

pub fn created(spec: NodeSpec) -> Body {
    Body::ClusterCreated(Box::new(ClusterCreated {
        id: ClusterId([7; 16]),
        name: slug("demo"),
        authority: Authority { certificate: vec![1], key: sealed() },
        issuer: Authority { certificate: vec![2], key: sealed() },
        settings: settings(),
        node: NodeId(1),
        spec,
    }))
}

pub fn token(n: u8, expires_at: Timestamp) -> JoinToken {
    JoinToken {
        id: TokenId([n; 8]),
        secret: sealed(),
        role: NodeRole::Data,
        expires_at,
        replaces: None,
        created_at: Timestamp(0),
        used: None,
    }
}

pub fn admitted(token: u8, spec: NodeSpec) -> Body {
    let csr = Digest(spec.spki.0);
    Body::NodeAdmitted(Box::new(NodeAdmitted { token: TokenId([token; 8]), csr, spec }))
}

pub fn certificate(names: Vec<HostName>) -> Body {
    Body::CertificateIssued(Box::new(CertificateIssued {
        names,
        chain: vec![vec![1, 2, 3]],
        key: sealed(),
        not_before: Timestamp(0),
        not_after: Timestamp(1_000_000),
    }))
}

/// Upgrades every node, and raises the feature level.
pub fn upgrade(state: &mut ClusterState, level: FeatureLevel) {
    let nodes = state.nodes().clone();
    let mut apply = |body| {
        let index = state.revision().index + 1;
        let at = state.time().0;
        let outcome = state.apply(index, &command(at, body));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    };
    for (node, known) in nodes {
        let spec = Box::new(NodeSpec { feature_level: level, ..known.spec });
        apply(Body::NodeChanged { node, spec });
    }
    apply(Body::FeatureLevelRaised(level));
}

/// Directory URL of the sample issuer.
pub const DIRECTORY: &str = "https://ca.test/directory";

pub fn issuer() -> Issuer {
    Issuer {
        name: slug("ca"),
        directory: DIRECTORY.to_owned(),
        roots: vec![],
        contacts: vec!["mailto:ops@demo.test".to_owned()],
        profile: None,
        external: None,
        caa: vec![],
        rates: Rates { set: Some(Rate { burst: 5, every_ms: 1000 }), ..Rates::default() },
    }
}

/// Returns all steps of an order for `demo.test` and its wildcard.
pub fn order_steps() -> Vec<OrderStep> {
    let challenge = |number: u8| Challenge {
        name: host("demo.test"),
        authorization: format!("https://ca.test/authorization/{number}"),
        url: format!("https://ca.test/challenge/{number}"),
        value: format!("proof-{number}"),
    };
    vec![
        OrderStep::KeyReady { key: sealed(), csr: vec![7, 8, 9] },
        OrderStep::Ordered {
            url: "https://ca.test/order/1".to_owned(),
            expires: Some(Timestamp(5)),
            replaces: false,
        },
        OrderStep::TxtPublished(vec![challenge(1), challenge(2)]),
        OrderStep::Triggered,
        OrderStep::Finalizing,
        OrderStep::Issued {
            chain: vec![vec![1, 2, 3]],
            not_before: Timestamp(1_800_000_000_000),
            not_after: Timestamp(1_807_776_000_000),
        },
    ]
}

pub fn failed_step() -> OrderStep {
    OrderStep::Failed {
        problem: OrderProblem {
            kind: ProblemKind::Unproved,
            detail: "no TXT record".to_owned(),
            at: Timestamp(1),
        },
        again_at: Timestamp(2),
        hold_until: Some(Timestamp(1_900_000_000_000)),
        give_up: true,
        park: false,
    }
}

/// Returns the state after these commands.
pub fn applied(commands: &[Command]) -> ClusterState {
    let mut state = ClusterState::default();
    for (command, index) in commands.iter().zip(1..) {
        state.apply(index, command);
    }
    state
}

/// Returns a command of an operator at this time, in milliseconds.
pub fn command(at: u64, body: Body) -> Command {
    Command {
        request: None,
        at: Timestamp(at),
        cause: Cause::new(Actor::Operator("root".to_owned()), "as asked"),
        fence: Fence::None,
        body,
    }
}

/// Returns the first commands of a cluster: two nodes, an organisation with a site, a domain, a resource and a target.
pub fn beginning() -> Vec<Command> {
    use CatalogChange as C;
    let catalog = |change| Body::Retired(RetiredBody::Catalog(Box::new(change)));
    let bodies = [
        created(spec("n1", 1)),
        Body::LeaderStarted { term: 1, node: NodeId(1) },
        Body::TokenCreated(Box::new(token(1, Timestamp(1_000_000)))),
        admitted(1, spec("n2", 2)),
        catalog(C::OrgCreated { id: slug("acme"), name: "Acme".to_owned() }),
        catalog(C::SiteCreated {
            id: None,
            org: slug("acme"),
            nice_id: None,
            name: "Home".to_owned(),
            connector_id: "abcdefghijklmno".to_owned(),
            connector_secret: Digest([1; 32]),
        }),
        catalog(C::DomainCreated { id: None, org: slug("acme"), name: host("demo.test") }),
        catalog(C::ResourceCreated {
            id: None,
            org: slug("acme"),
            nice_id: None,
            name: "Hello".to_owned(),
            domain: DomainId(3),
            host: host("hello.demo.test"),
        }),
        catalog(C::TargetCreated {
            id: None,
            resource: ResourceId(4),
            site: SiteId(2),
            method: Method::Http,
            host: "127.0.0.1".to_owned(),
            port: 8080,
            health_check: None,
        }),
    ];
    bodies.into_iter().zip(1..).map(|(body, at)| command(at, body)).collect()
}
