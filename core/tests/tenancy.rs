//! Permissions and limits of organisations.

mod actors;
mod sizes;

use pangolin_core::{
    Actor, Body, Cause, CertificateId, ClusterState, Command, DomainId, Outcome, Refusal, ResourceId, SiteId,
    model::{
        Limits,
        certificates::CertificatesChange,
        cluster::tunnels::TunnelsChange,
        dns::DnsChange as D,
        legacy::{
            Action, CatalogChange as C, LimitsSet, ObjectChange, RetiredBody, RetiredDns, TrafficChange,
        },
        record::{Digest, KeyScope, Method, NodeSpec, RecordData, RecordKind, RecordSet},
        traffic::{PortKind, PortRules},
    },
    state::tenancy::usage,
    values::feature,
};

use crate::facts::{self, applied, beginning, command, created, host, sealed, slug, spec};

const KEY: &str = "KEYOFACMEABCDEF";

fn catalog(change: C) -> Body {
    Body::Retired(RetiredBody::Catalog(Box::new(change)))
}

fn dns(change: D) -> Body {
    Body::Dns(Box::new(change))
}

/// Returns a cluster with this feature level, and an organisation `acme` with an API key and the cluster's own zone as
/// a domain.
fn cluster(level: feature::FeatureLevel) -> ClusterState {
    let mut commands = beginning();
    let spec = |name, n| NodeSpec { feature_level: feature::SECOND, ..spec(name, n) };
    commands[0].body = created(NodeSpec { feature_level: level, ..spec("n1", 1) });
    commands[3].body = facts::admitted(1, spec("n2", 2));
    for change in [
        C::ApiKeyCreated {
            id: KEY.to_owned(),
            name: "acme".to_owned(),
            scope: KeyScope::Org(slug("acme")),
            secret: Digest([1; 32]),
        },
        C::DomainCreated { id: Some(DomainId(70)), org: slug("acme"), name: host("example.org") },
    ] {
        commands.push(command(20, catalog(change)));
    }
    applied(&commands)
}

fn command_of_acme(body: Body) -> Command {
    Command { cause: Cause::new(Actor::ApiKey(KEY.to_owned()), "as asked"), ..command(30, body) }
}

fn apply(state: &mut ClusterState, command: &Command) -> Outcome {
    state.apply(state.revision().index + 1, command)
}

fn record(name: &str, data: RecordData) -> Body {
    dns(D::Retired(RetiredDns::RecordAdded { name: host(name).into(), ttl: None, data }))
}

fn address() -> RecordData {
    RecordData::A([192, 0, 2, 66].into())
}

fn text() -> RecordData {
    RecordData::Txt(b"proof".to_vec())
}

fn resource(name: &str) -> Body {
    catalog(C::ResourceCreated {
        id: None,
        org: slug("acme"),
        nice_id: None,
        name: "x".to_owned(),
        domain: if name.ends_with("demo.test") { DomainId(3) } else { DomainId(70) },
        host: host(name),
    })
}

fn import(replace: bool, name: &str) -> Body {
    let sets = vec![(host(name).into(), RecordSet { ttl: 60, data: vec![address()] })];
    dns(D::Retired(RetiredDns::RecordsImported { zone: host("demo.test"), replace, sets }))
}

fn domain(name: &str) -> Body {
    catalog(C::DomainCreated { id: None, org: slug("acme"), name: host(name) })
}

fn port(kind: PortKind) -> Body {
    let rules = PortRules::usual(kind);
    Body::Retired(RetiredBody::Traffic(Box::new(TrafficChange::PortOpened {
        resource: ResourceId(4),
        kind,
        rules,
    })))
}

fn certificate(names: &[&str]) -> Body {
    let names = names.iter().copied().map(host).collect();
    let Body::CertificateIssued(issued) = facts::certificate(names) else { panic!("a certificate") };
    Body::Certificates(Box::new(CertificatesChange::Imported(*issued)))
}

fn signing(zone: &str) -> Body {
    dns(D::SigningStarted { zone: host(zone), public: vec![1; 64], private: sealed() })
}

fn provisioning_key(n: u32) -> Body {
    Body::Tunnels(Box::new(TunnelsChange::ProvisioningKeyCreated {
        id: format!("{n:015}"),
        org: slug("acme"),
        name: "x".to_owned(),
        secret: Digest([1; 32]),
        uses: None,
        lifetime_s: None,
    }))
}

#[test]
fn only_administrators_can_change_names_that_the_cluster_needs() {
    let set = |name: &str, kind, set| catalog(C::RecordSetSet { name: host(name), kind, set });
    let cases = [
        (record("control.demo.test", address()), false),
        (record("n1.demo.test", address()), false),
        (record("demo.test", RecordData::Ns(host("ns.example.org"))), false),
        (record("demo.test", RecordData::Caa(0, "issue".to_owned(), b";".to_vec())), false),
        (record("_acme-challenge.demo.test", text()), false),
        (record("_acme-challenge.control.demo.test", text()), false),
        (record("_acme-challenge.n2.demo.test", text()), false),
        // It would match _acme-challenge.demo.test.
        (record("*.demo.test", text()), false),
        (record("*.demo.test", address()), true),
        (record("_acme-challenge.shop.demo.test", text()), true),
        (record("shop.demo.test", address()), true),
        (record("example.org", text()), true),
        (set("control.demo.test", RecordKind::A, None), false),
        (set("shop.demo.test", RecordKind::A, Some(RecordSet { ttl: 60, data: vec![address()] })), true),
        (
            dns(D::Retired(RetiredDns::RecordRemoved {
                name: host("demo.test").into(),
                kind: RecordKind::Txt,
                data: None,
            })),
            false,
        ),
        (import(false, "shop.demo.test"), true),
        (import(false, "control.demo.test"), false),
        // This would remove the administrators' record at demo.test.
        (import(true, "shop.demo.test"), false),
        (resource("demo.test"), false),
        (resource("*.demo.test"), true),
        (resource("_acme-challenge.demo.test"), false),
        (domain("shop.demo.test"), true),
        (domain("n1.demo.test"), false),
        (domain("www.example.org"), true),
        (domain("example.net"), false),
        (signing("demo.test"), false),
        (signing("example.org"), true),
        (certificate(&["shop.demo.test"]), true),
        (certificate(&["*.demo.test"]), false),
        (certificate(&["shop.demo.test", "control.demo.test"]), false),
        (Body::Certificates(Box::new(CertificatesChange::RenewalWanted(CertificateId(90)))), false),
        (port(PortKind::Tcp(22)), false),
        (port(PortKind::Udp(1023)), false),
        (port(PortKind::Tcp(25565)), true),
        (port(PortKind::Tls), true),
    ];
    // The same rules apply to objects that are created with their settings.
    let together = cases.iter().filter_map(|(body, allowed)| {
        let Body::Retired(RetiredBody::Catalog(change)) = body else { return None };
        let action = Action::Catalog((**change).clone());
        Some((
            Body::Retired(RetiredBody::Object(Box::new(ObjectChange { condition: None, action }))),
            *allowed,
        ))
    });
    let mut state = cluster(feature::SECOND);
    apply(&mut state, &command(30, record("demo.test", text())));
    for (body, allowed) in cases.iter().cloned().chain(together) {
        let outcome = apply(&mut state.clone(), &command_of_acme(body.clone()));
        match outcome {
            Outcome::Done(_) => assert!(allowed, "{body:?}"),
            Outcome::Refused(Refusal::Forbidden(_)) => assert!(!allowed, "{body:?}: {outcome:?}"),
            // Certificate 90 does not exist.
            Outcome::Refused(Refusal::NotFound(_)) => assert!(!allowed),
            Outcome::Refused(other) => panic!("{body:?}: {other}"),
        }
        let outcome = apply(&mut state.clone(), &command(30, body.clone()));
        let forbidden = matches!(outcome, Outcome::Refused(Refusal::Forbidden(_)));
        assert!(!forbidden, "an administrator can do everything: {body:?}: {outcome:?}");
    }
}

#[test]
fn during_an_upgrade_the_previous_rules_apply() {
    let mut state = cluster(feature::FIRST);
    for body in [record("control.demo.test", address()), domain("example.net"), port(PortKind::Tcp(22))] {
        let outcome = apply(&mut state, &command_of_acme(body));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }
}

#[test]
fn names_count_once_in_nested_domains() {
    let mut state = cluster(feature::SECOND);
    for (body, objects, certificates) in [
        (resource("example.org"), 8, 2),
        (resource("a.example.org"), 9, 2),
        (resource("b.a.example.org"), 10, 3),
        (resource("c.a.example.org"), 11, 4),
        (record("d.a.example.org", address()), 12, 4),
        (domain("a.example.org"), 13, 3),
        (record("a.example.org", text()), 14, 3),
    ] {
        assert!(matches!(apply(&mut state, &command_of_acme(body.clone())), Outcome::Done(_)), "{body:?}");
        let used = usage(&state, &slug("acme"));
        assert_eq!((used.objects, used.certificates), (objects, certificates), "{body:?}");
    }
}

#[test]
fn organisations_have_limits() {
    let mut state = cluster(feature::SECOND);
    let used = usage(&state, &slug("acme"));
    // One site, one resource, one target, one role, one API key, two domains.
    assert_eq!((used.objects, used.certificates, used.ports), (7, 2, 0));
    let limits = Limits { objects: 9, ports: 1, provisioning_keys: 2, certificates: 3, ..Limits::default() };
    let set =
        |limits| Body::Retired(RetiredBody::LimitsSet(Box::new(LimitsSet { org: slug("acme"), limits })));
    assert_eq!(apply(&mut state, &command(30, set(limits))), Outcome::Done(None));
    let mut refused = |body: Body| {
        matches!(apply(&mut state, &command_of_acme(body)), Outcome::Refused(Refusal::Limit { .. }))
    };
    assert!(!refused(provisioning_key(1)) && !refused(provisioning_key(2)) && refused(provisioning_key(3)));
    assert!(!refused(port(PortKind::Tcp(2001))) && refused(port(PortKind::Tcp(2002))));
    assert!(!refused(port(PortKind::Tcp(2001))), "an open port can be changed");
    assert!(!refused(domain("a.example.org")) && refused(domain("b.example.org")), "certificates");
    assert!(!refused(record("a.example.org", address())) && refused(record("b.example.org", address())));
    assert!(refused(record("a.example.org", text())));
    let target = C::TargetCreated {
        id: None,
        resource: ResourceId(4),
        site: SiteId(2),
        method: Method::Http,
        host: "10.0.0.9".to_owned(),
        port: 80,
        health_check: None,
    };
    assert!(refused(catalog(target)), "a target of an unchanged resource");
    assert!(!refused(catalog(C::ResourceChanged {
        id: ResourceId(4),
        name: "Hi".to_owned(),
        enabled: true
    })));

    // Existing objects remain after the limit is reduced, and can be removed.
    let limits = Limits { objects: 1, ..limits };
    assert_eq!(apply(&mut state, &command(30, set(limits))), Outcome::Done(None));
    let removed = D::Retired(RetiredDns::RecordRemoved {
        name: host("a.example.org").into(),
        kind: RecordKind::A,
        data: None,
    });
    assert!(matches!(apply(&mut state, &command_of_acme(dns(removed))), Outcome::Done(_)));
    // Administrators have no limits.
    assert!(matches!(apply(&mut state, &command(30, provisioning_key(3))), Outcome::Done(_)));

    let none = Limits { first_port: 3, last_port: 2, ..limits };
    assert!(matches!(apply(&mut state, &command(30, set(none))), Outcome::Refused(Refusal::Invalid(_))));
}

#[test]
fn a_deleted_key_has_no_permissions() {
    let mut state = cluster(feature::SECOND);
    apply(&mut state, &command(30, catalog(C::ApiKeyRemoved(KEY.to_owned()))));
    let outcome = apply(&mut state, &command_of_acme(record("shop.demo.test", address())));
    assert!(matches!(outcome, Outcome::Refused(Refusal::Forbidden(_))), "{outcome:?}");
}
