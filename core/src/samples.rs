//! Sample data of a small cluster, for the tests of all crates.

use std::{net::Ipv4Addr, time::Duration};

use serde_json::{Value, json};

use crate::{
    access::{Location, RequestFacts, RequestKind},
    model::{
        Batch, Body, ClusterCreated, Key, Kind, Spec,
        record::{Authority, Digest, NodeRole, NodeSpec, Sealed, Settings, TunnelKey},
    },
    state::ClusterState,
    values::{ClusterId, HostName, NodeId, Timestamp, feature},
};

/// Returns the properties of a node. All addresses, ports and keys are derived from `n`.
///
/// # Panics
/// Never.
#[must_use]
pub fn node_spec(n: u8) -> NodeSpec {
    let address = Ipv4Addr::new(192, 0, 2, n);
    NodeSpec {
        name: format!("n{n}").parse().expect("a name"),
        role: NodeRole::Data,
        peer_address: (address, 7420).into(),
        spki: Digest([n; 32]),
        public_addresses: vec![address.into()],
        https_port: 443,
        tunnel_endpoint: format!("{address}:51820"),
        tunnel_key: TunnelKey([n; 32]),
        region: None,
        version: "1".to_owned(),
        feature_level: feature::NEWEST,
    }
}

/// Returns the first command of a cluster with this zone.
///
/// # Panics
/// The zone is not a host name.
#[must_use]
pub fn cluster_created(zone: &str) -> ClusterCreated {
    let authority = || Authority { certificate: vec![], key: sealed() };
    ClusterCreated {
        id: ClusterId([7; 16]),
        name: "lab".parse().expect("a name"),
        authority: authority(),
        issuer: authority(),
        settings: Settings {
            zone: zone.parse().expect("a zone"),
            control_host: format!("control.{zone}").parse().expect("a host"),
            tunnel_network: "100.89.0.0/16".parse().expect("a network"),
            ttl: 30,
        },
        node: NodeId(1),
        spec: node_spec(1),
    }
}

/// Returns the command that sets the settings of an object, if it is still as in `state`.
///
/// # Panics
/// The settings are invalid.
#[must_use]
pub fn put(state: &ClusterState, key: Key, settings: &Value) -> Body {
    with_object(Batch::default(), state, key, settings)
}

/// Returns the command that creates an object with the next free ID.
///
/// # Panics
/// The settings are invalid, or objects of this kind have no IDs.
#[must_use]
pub fn create(kind: Kind, settings: &Value) -> Body {
    let mut batch = Batch::default();
    let key = kind.key(batch.new_id()).expect("a kind with IDs");
    with_object(batch, &ClusterState::default(), key, settings)
}

/// Returns the command that creates an organisation.
///
/// # Panics
/// The ID is not a short name.
#[must_use]
pub fn create_org(id: &str) -> Body {
    put(&ClusterState::default(), Key::Org(id.parse().expect("a short name")), &json!({ "name": id }))
}

fn with_object(mut batch: Batch, state: &ClusterState, key: Key, settings: &Value) -> Body {
    let mut spec = Spec::from_json(key.kind(), settings).expect("valid settings");
    spec.prepare(&key, state.spec(&key)).expect("valid settings");
    batch.put(state, key, &spec);
    Body::Batch(Box::new(batch))
}

/// Returns an encrypted secret that can't be decrypted.
#[must_use]
pub fn sealed() -> Sealed {
    Sealed { kek: 1, wrapped_key: vec![], content: vec![] }
}

/// Returns a browser's request for a page, without credentials.
#[must_use]
pub fn request<'a>(host: &'a HostName, path: &'a str, now: Timestamp) -> RequestFacts<'a> {
    RequestFacts {
        now,
        host,
        method: "GET",
        method_override: None,
        path,
        client: [203, 0, 113, 7].into(),
        place: Location::default(),
        kind: RequestKind::Page,
        origin: None,
        cross_origin: false,
        session: None,
        pin: None,
        password: None,
        mail: None,
        link: None,
        token: None,
        personal_token: None,
        network: Default::default(),
        token_in_basic: false,
        device: None,
        basic: None,
        failures: 0,
        isolated: Duration::ZERO,
    }
}
