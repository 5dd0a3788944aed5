//! A cluster with objects of every kind, in which every setting differs from its default.

use pangolin_core::{
    Actor, Body, ClusterState, NodeId, Object, Refusal,
    model::{Batch, Form, Key, Kind, Shape, Spec, dns::DnsChange, record::RecordKind},
    values::feature,
};
use serde_json::{Value, json};

use super::{applied, beginning, command, host, sealed, slug, upgrade};

/// Proposes a batch as an operator.
pub fn commit(state: &mut ClusterState, batch: Batch) -> Result<Option<Object>, Refusal> {
    let bodies = batch.into_bodies().expect("a batch of limited length");
    let mut outcomes = bodies.into_iter().map(|body| {
        let index = state.revision().index + 1;
        let at = state.time().0 + 1;
        state.apply(index, &command(at, body)).into_result()
    });
    outcomes.try_fold(None, |_, outcome| outcome)
}

/// Adds an object to a batch, as the API does.
pub fn put(batch: &mut Batch, state: &ClusterState, key: &Key, json: &Value) {
    let mut spec = Spec::from_json(key.kind(), json).unwrap_or_else(|error| panic!("{key}: {error:?}"));
    spec.prepare(key, state.spec(key)).unwrap_or_else(|error| panic!("{key}: {error:?}"));
    batch.put(state, key.clone(), &spec);
}

/// Returns the cluster of [`beginning`] at the newest feature level, with a key for zone transfers.
pub fn small_cluster() -> ClusterState {
    let mut state = applied(&beginning());
    upgrade(&mut state, feature::NEWEST);
    let key = DnsChange::TransferKeySet { name: host("transfer"), secret: Some(sealed()) };
    state.apply(state.revision().index + 1, &command(100, Body::Dns(Box::new(key))));
    state
}

/// Returns objects for [`small_cluster`], with the temporary IDs of `batch`. They belong to the organisation `full`.
pub fn objects(batch: &mut Batch) -> Vec<(Key, Value)> {
    let [role, user, site, domain, resource, open, target, leaver, port_target] =
        [(); 9].map(|()| batch.new_id());
    let key = |kind: Kind, id| kind.key(id).expect("a kind with IDs");
    let hash = "$argon2id$hash";
    let digest = [7; 32];
    let rate = json!({ "burst": 1, "every_ms": 2 });
    let fields = json!([{ "name": "x-one", "value": "confidential" }]);
    let zone_key = json!({ "public": vec![1; 64], "private": sealed(), "made_at": 5 });
    vec![
        (
            Key::Cluster,
            json!({
                "autopilot": { "stableMs": 1, "exchangeAfterS": null, "removeAfterS": 600 },
                "proxies": { "192.0.2.0/24": "proxy-protocol" }, "regions": { "198.51.100.0/24": "eu" },
                "controlAliases": ["old.demo.test"],
                "locationDatabases": {
                    "country": { "sha256": "0f".repeat(32), "size": 9, "databaseType": "Test", "builtAt": "2026-01-02T00:00:00.000Z" },
                },
                "nearestNode": true, "requestLogDays": 30, "requestLogRows": 1000, "requestDiskMib": 100,
                "idleLimitSeconds": 900, "operatorName": "Full Ltd", "logo": "data:image/png;base64,iVBORw0KGgo=",
            }),
        ),
        (Key::Node(NodeId(1)), json!({ "weight": 2, "sites": 9 })),
        (
            Key::Org(slug("full")),
            json!({
                "name": "Full", "statusNote": "Soon", "language": "de", "trustChecks": true, "secondFactor": true, "sessionLimitSeconds": 3600, "deviceAuthorities": ["AQID"],
                "limits": { "objects": 900, "ports": 5, "provisioningKeys": 1, "certificates": 9, "firstPort": 2000, "lastPort": 3000 },
            }),
        ),
        (key(Kind::Role, role), json!({ "orgId": "full", "name": "staff" })),
        (
            key(Kind::User, user),
            json!({
                "email": "ada@example.com", "name": "Ada", "administrator": true, "memberships": { "full": [role] },
                "suspended": false,
            }),
        ),
        (
            key(Kind::User, leaver),
            json!({ "email": "eve@example.com", "name": "Eve", "givenName": "Eve", "familyName": "Adams", "onlyOrg": "full", "viewer": false }),
        ),
        (
            Key::ApiKey("FULLFULLFULLKEY".to_owned()),
            json!({ "name": "robot", "orgId": "full", "secret": digest, "userId": user }),
        ),
        (
            key(Kind::Site, site),
            json!({
                "orgId": "full", "niceId": "rack", "name": "The rack", "enabled": false, "region": "eu", "local": [1],
                "connectorId": "fullfullfullful", "connectorSecret": digest, "manifest": "all",
                "importedSecret": "$argon2id$imported", "streams": true,
                "blueprints": {
                    "domains": ["full.example"], "withoutLogin": true, "ports": ["2222/tcp"], "roles": ["staff"],
                    "graceSeconds": 5,
                },
                "blueprintWarnings": { "labels": ["wiki: missing field full-domain"] },
                "blueprintRefusals": { "labels": { "count": 1, "waitingFor": ["open.full.example"] } },
            }),
        ),
        (
            key(Kind::Domain, domain),
            json!({ "orgId": "full", "baseDomain": "full.example", "manifest": "all" }),
        ),
        (Key::Zone(host("full.example")), json!({ "secondaries": { "192.0.2.53:53": "transfer" } })),
        (Key::Zone(host("demo.test")), json!({ "signingKey": zone_key })),
        (
            Key::RecordSet(host("full.example").into(), RecordKind::Mx),
            json!({
                "ttl": 60, "values": ["10 mx.full.example.", "20 mx.example.org."], "manifest": "all",
            }),
        ),
        (
            key(Kind::Resource, resource),
            json!({
                "orgId": "full", "niceId": "wiki", "name": "Our wiki", "domainId": domain, "fullDomain": "wiki.full.example",
                "enabled": false, "answers": "nearest", "balancing": "cookie", "requestLog": false, "manifest": "all",
                "middlewares": ["crowdsec@file", "compress"], "compression": true, "ruleIds": { "10": 7 },
                "signInProvider": "sso", "icon": "shop",
                "access": {
                    "pin": hash, "password": hash, "basic": { "ci": hash }, "guests": ["*@example.org"],
                    "signIn": { "members": true, "users": [user], "roles": [role], "secondFactor": true },
                    "rules": ["10 deny path /admin/*"], "origins": ["https://app.example"], "device": true,
                    "ruleLimits": [["deny path /limited"]],
                    "isolatedGraceSeconds": null, "requestsPerMinute": 60, "clusterRequestsPerMinute": 90,
                },
                "ports": { "2053/udp": {
                    "proxyProtocol": "v2", "allow": ["192.0.2.0/24"], "deny": ["192.0.2.1/32"], "connections": 10,
                    "perSource": 2, "idleSeconds": 30,
                } },
                "maintenance": {
                    "start": "2030-01-01T02:00:00Z", "end": "2030-01-01T03:00:00Z", "automatic": true, "text": "Back soon",
                },
                "origin": {
                    "site": 2, "source": "labels", "disabledBySite": true, "unpublished": "2030-01-01T02:00:00Z",
                    "needs": { "host": "wiki.full.example", "ports": ["2053/udp"], "roles": ["staff"], "withoutLogin": true },
                },
                "requestHeaders": fields, "responseHeaders": fields,
                "redirects": [{ "path": "/old", "pathMatchType": "exact", "to": "/new", "status": 308, "keepPath": true }],
            }),
        ),
        (
            key(Kind::Resource, open),
            json!({
                "orgId": "full", "niceId": "open", "name": "Open", "domainId": domain, "fullDomain": "open.full.example",
                "access": { "public": true }, "maintenance": { "enabled": true }, "manifest": "all",
            }),
        ),
        (
            key(Kind::Target, target),
            json!({
                "resourceId": resource, "siteId": site, "method": "https", "ip": "10.0.0.5", "port": 8443, "enabled": false,
                "healthCheck": { "path": "/health", "interval": 7, "timeout": 2, "unhealthyThreshold": 1 },
                "healthRequest": { "host": "status", "port": 9000, "tls": false, "method": "HEAD", "status": 204 },
                "watch": "never", "weight": 3, "priority": 1, "path": "/app", "pathMatchType": "prefix", "rewritePath": "/",
                "hostHeader": "inner.example", "tlsServerName": "inner.example", "tlsVerify": true, "tlsRoots": ["AQID"],
            }),
        ),
        (
            key(Kind::Target, port_target),
            json!({
                "resourceId": resource, "siteId": site, "method": "udp", "ip": "10.0.0.5", "port": 53, "publicPort": 2053,
                "tlsVerify": false, "restorePrefix": false,
            }),
        ),
        (Key::Issuer(slug("first")), json!({ "directory": "https://first.test/directory" })),
        (
            Key::Issuer(slug("backup")),
            json!({
                "position": 1, "directory": "https://ca.test/directory", "roots": ["AQID"], "contacts": ["mailto:ops@example.com"],
                "profile": "short", "externalAccount": { "keyId": "one", "key": sealed() }, "caa": ["ca.test"],
                "rates": { "orders": rate, "zone": rate, "set": rate, "failures": rate },
            }),
        ),
        (
            Key::Provider(slug("sso")),
            json!({
                "name": "SSO", "issuer": "https://sso.test", "clientId": "cluster", "clientSecret": sealed(), "roots": ["AQID"],
                "domains": ["example.com"], "orgId": "full", "emailsVerified": true, "secondFactor": true,
                "roles": [{ "claim": "groups", "value": "staff", "role": role }],
                "scopes": ["groups"], "checkSeconds": 60, "sessionSeconds": 600,
            }),
        ),
        (
            Key::Mail,
            json!({
                "host": "mail.test", "port": 465, "encryption": "tls", "credentials": { "user": "cluster", "password": sealed() },
                "roots": ["AQID"], "from": "lab@example.com",
                "oauth": { "tokenUrl": "https://sso.test/token", "clientId": "mail", "scope": "smtp", "refreshToken": sealed() },
            }),
        ),
        (
            Key::Postgres,
            json!({ "url": "postgres://db.test/lab", "password": sealed(), "roots": ["AQID"], "synchronous": true }),
        ),
        (Key::Valkey, json!({ "url": "rediss://cache.test", "password": sealed(), "roots": ["AQID"] })),
        (
            Key::AlertChannel(slug("hook")),
            json!({ "format": "json", "severity": "critical", "server": "https://hooks.test", "webhook": sealed(), "roots": ["AQID"] }),
        ),
        (
            Key::AlertChannel(slug("ops")),
            json!({ "format": "mail", "severity": "warning", "recipients": ["ops@example.com"] }),
        ),
        (
            Key::Heartbeat,
            json!({ "server": "https://monitor.test", "webhook": sealed(), "intervalSeconds": 120, "roots": ["AQID"] }),
        ),
        (Key::CrowdSec, json!({ "url": "https://crowdsec.test", "key": sealed(), "roots": ["AQID"] })),
        (
            Key::BlockList(slug("drop")),
            json!({ "server": "lists.test", "url": sealed(), "intervalSeconds": 60, "roots": ["AQID"] }),
        ),
        (Key::BlockList(slug("mine")), json!({ "file": vec![9; 32] })),
        (
            Key::BackupBucket,
            json!({
                "endpoint": "https://s3.test", "bucket": "copies", "region": "eu-1", "prefix": "lab", "virtualHosted": true,
                "keyId": "key", "secret": sealed(), "roots": ["AQID"], "lineage": 1,
            }),
        ),
        (
            Key::DnsProvider(host("demo.test")),
            json!({ "provider": "rfc2136", "server": "192.0.2.53", "token": sealed(), "ttl": 60 }),
        ),
        (
            Key::DnsProvider(host("shop.test")),
            json!({
                "provider": "webhook", "url": "http://localhost:8888", "roots": ["AQID"], "ttl": 30, "keep": ["shop.test"],
                "webhookChanges": "sets",
            }),
        ),
    ]
}

/// It is separate from [`objects`], whose IDs are part of a recorded batch.
fn private_resource(batch: &mut Batch, others: &[(Key, Value)]) -> (Key, Value) {
    let domain = others.iter().find_map(|(_, settings)| settings.get("domainId"));
    let client = json!({
        "secret": vec![9; 32], "redirects": ["https://nas.full.example/callback"],
        "logoutRedirects": ["https://nas.full.example/goodbye"], "backchannelLogout": "/logout",
    });
    let settings = json!({
        "orgId": "full", "niceId": "nas", "name": "NAS", "domainId": domain, "fullDomain": "nas.full.example",
        "aliases": ["files.full.example"],
        "access": { "signIn": { "members": true }, "vpn": "also", "admitSeconds": 60, "oidc": client }, "manifest": "all",
        "ports": { "9000/tcp": { "admitSeconds": 60 } },
        "maintenance": { "repeat": "sun 04:00-04:30 Europe/Berlin", "periodEnd": "2030-01-06T03:10:00Z" },
        "privatePorts": { "22/tcp": {
            "proxyProtocol": "v2", "allow": ["192.0.2.0/24"], "deny": ["192.0.2.1/32"], "connections": 10,
            "perSource": 2, "idleSeconds": 30,
        } },
    });
    (Kind::Resource.key(batch.new_id()).expect("a kind with IDs"), settings)
}

/// Returns a public resource whose users get tokens. Like [`private_resource`], it is newer than the recorded batch.
fn public_client(batch: &mut Batch, others: &[(Key, Value)]) -> (Key, Value) {
    let domain = others.iter().find_map(|(_, settings)| settings.get("domainId"));
    let client = json!({ "publicClient": true, "redirects": ["https://photos.full.example/callback"] });
    let settings = json!({
        "orgId": "full", "niceId": "photos", "name": "Photos", "domainId": domain, "fullDomain": "photos.full.example",
        "access": { "public": true, "signIn": { "members": true }, "oidc": client }, "manifest": "all",
    });
    (Kind::Resource.key(batch.new_id()).expect("a kind with IDs"), settings)
}

/// Switches on the options that are stored by name, so that a new one is tested without a change of this file.
fn set_named_options(shape: &Shape, value: &mut Value) {
    let (Form::Object(fields), Value::Object(values)) = (&shape.form, value) else { return };
    for (name, field) in fields {
        match (field.level, &field.default, values.get_mut(name)) {
            (_, _, Some(inner)) => set_named_options(field, inner),
            (Some(_), Some(Value::Bool(default)), None) => {
                drop(values.insert(name.clone(), (!default).into()))
            }
            _ if name == "sentValues" => drop(values.insert(name.clone(), "{}".into())),
            _ => {}
        }
    }
}

/// Returns [`small_cluster`] with all [`objects`].
pub fn full_cluster() -> ClusterState {
    let mut state = small_cluster();
    let mut batch = Batch::default();
    let mut all = objects(&mut batch);
    let private = private_resource(&mut batch, &all);
    let client = public_client(&mut batch, &all);
    all.extend([private, client]);
    for (key, mut json) in all {
        set_named_options(key.kind().shape(), &mut json);
        if matches!(key, Key::Cluster | Key::Org(_)) {
            json["bans"] = json!({ "203.0.113.0/24": { "until": "2100-01-01T00:00:00Z", "reason": "spam" } });
            json["banExemptions"] = json["bans"].clone();
        }
        if key == Key::Cluster {
            json["scanners"] = "observe".into();
            json["defaultsLevel"] = 8.into();
        }
        if key.kind() == Kind::ApiKey {
            json["expiresAt"] = "2100-01-01T00:00:00Z".into();
        }
        // These lists are newer than the recorded batch of `objects`.
        if key.kind() == Kind::Org {
            json["rules"] = json!(["10 deny path /internal/*"]);
        }
        if key.kind() == Kind::Role {
            json["manifest"] = "all".into();
        }
        for pointer in ["/blueprints", "/origin/needs"] {
            if let Some(fields) = json.pointer_mut(pointer) {
                fields["privatePorts"] = json!(["22/tcp"]);
            }
        }
        put(&mut batch, &state, &key, &json);
    }
    commit(&mut state, batch).expect("accepted");
    state
}

/// Adds the network `lan` to a [`full_cluster`], whose own site is local. It is at the site `left`, and `right` is unused.
pub fn with_network(mut state: ClusterState) -> ClusterState {
    let mut batch = Batch::default();
    let [left, right, resource] = [(); 3].map(|()| batch.new_id());
    for (id, name) in [(left, "left"), (right, "right")] {
        let site =
            json!({ "orgId": "full", "niceId": name, "name": name, "connectorId": format!("{name:0<15}") });
        put(&mut batch, &state, &Kind::Site.key(id).expect("a kind with IDs"), &site);
    }
    let domain = find(&state, Kind::Domain, "full.example").id();
    let settings = json!({
        "orgId": "full", "niceId": "lan", "name": "LAN", "domainId": domain, "fullDomain": "lan.full.example",
        "network": { "siteId": left, "addresses": "10.0.0.0/28", "ports": ["22/tcp", "80-89/tcp"], "includedTargets": ["10.0.0.7:22"] },
    });
    put(&mut batch, &state, &Kind::Resource.key(resource).expect("a kind with IDs"), &settings);
    commit(&mut state, batch).expect("accepted");
    state
}

/// Returns the key of the object of a kind with this name.
pub fn find(state: &ClusterState, kind: Kind, name: &str) -> Key {
    let has_name = |key: &&Key| key.kind() == kind && state.name_of(key).as_deref() == Some(name);
    state.specs().keys().rev().find(has_name).unwrap_or_else(|| panic!("no {kind:?} {name}")).clone()
}

/// Creates an API key with these settings.
pub fn add_key(state: &mut ClusterState, id: &str, settings: &Value) -> Actor {
    let mut batch = Batch::default();
    let mut json = settings.clone();
    (json["name"], json["secret"]) = (id.into(), vec![1; 32].into());
    put(&mut batch, state, &Key::ApiKey(id.to_owned()), &json);
    commit(state, batch).expect("a key");
    Actor::ApiKey(id.to_owned())
}
