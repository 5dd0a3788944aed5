//! Strategies for generated data. They use only few names and numbers, so that commands affect each other.

use std::net::SocketAddr;

use pangolin_core::{
    Actor, Body, Cause, CertificateId, Command, DnsName, DomainId, Epoch, FeatureLevel, Fence, HostName,
    NodeId, Object, RequestId, ResourceId, Revision, RoleId, SiteId, Slug, TargetId, Timestamp, TokenId,
    UserId,
    model::{
        LineageBegun, UpgradeChange,
        access::{
            AccessChange, AccessKey, AccessKeyKind, AccessSettings, AccountChange, AccountLink, ClaimRole,
            Confirmation, IdentityChange, IdentityProvider, Passkey, SecondFactor, Session, SharedSecret,
            SignIn, SignInRules, Totp,
        },
        certificates::{CertificatesChange, Issuer, OrderStep, Window},
        cluster::{
            keyring::{KeyringChange, Rewrapped, SealedPlace},
            node_authority::{AuthorityChange, AuthorityStep},
            rollover::{KeptKey, ParentRecords},
            tunnels::{Capacity, TunnelsChange},
        },
        dns::{AnswerPolicy, DnsChange},
        legacy::{
            Action, CatalogChange, HealthCheckPatch, ObjectChange, Patch, RetiredAccess, RetiredAccount,
            RetiredBody, RetiredCertificates, RetiredDns, RetiredIdentity, RetiredTunnels, RoutingChange,
            TargetPatch, TargetRouting, TrafficChange,
        },
        record::{
            AdminState, Authority, Autopilot, Digest, HealthCheck, JoinToken, KeyScope, Method, NodeHealth,
            NodeRole, NodeSpec, RecordData, RecordKind, RecordSet, RecoveryPublic, Sealed, Settings,
            TunnelKey,
        },
        routing::{HeaderField, PathMatch, PathRule, Redirect},
        traffic::{Balancing, PortKind, PortRules, ProxyProtocol, Share},
    },
    values::{ClientId, SessionId, feature},
};
use proptest::{
    collection::vec,
    option,
    prelude::{BoxedStrategy, Just, Strategy, any},
    prop_oneof,
    sample::select,
};

use super::*;

const ORGS: &[&str] = &["acme", "blue", "c"];
const HOSTS: &[&str] = &[
    "demo.test",
    "control.demo.test",
    "*.demo.test",
    "a.demo.test",
    "hello.demo.test",
    "n1.demo.test",
    "n2.demo.test",
    "example.org",
    "www.example.org",
    "*.example.org",
    "b.www.example.org",
    "test",
];
const TITLES: &[&str] = &["Home", "home", "Lab!", "", "\u{7}", "x", "A very long name that does not end"];

fn org() -> impl Strategy<Value = Slug> {
    select(ORGS).prop_map(slug)
}

fn title() -> impl Strategy<Value = String> {
    prop_oneof![8 => select(TITLES).prop_map(str::to_owned), 1 => Just("x".repeat(200))]
}

fn name() -> impl Strategy<Value = HostName> {
    select(HOSTS).prop_map(host)
}

/// Returns one of few numbers. Most of them are valid IDs in a long log.
fn number() -> impl Strategy<Value = u64> {
    1..14u64
}

fn node() -> impl Strategy<Value = NodeId> {
    number().prop_map(NodeId)
}

fn site() -> impl Strategy<Value = SiteId> {
    number().prop_map(SiteId)
}

fn digest() -> impl Strategy<Value = Digest> {
    (0..3u8).prop_map(|n| Digest([n; 32]))
}

fn credential() -> impl Strategy<Value = String> {
    select(&["abcdefghijklmno", "ABCDEFGHIJKLMN0", "123456789012345", "short", ""][..])
        .prop_map(str::to_owned)
}

fn node_spec() -> impl Strategy<Value = NodeSpec> {
    let name = select(&["n1", "n2", "n3", "n4", "hello", "control"][..]);
    (name, 1..6u8, any::<bool>(), 0..20usize, 0..10u32).prop_map(|(name, n, witness, addresses, level)| {
        let plain = spec(name, n);
        NodeSpec {
            role: if witness { NodeRole::Witness } else { NodeRole::Data },
            public_addresses: vec![plain.public_addresses[0]; addresses],
            feature_level: FeatureLevel(level.min(feature::NEWEST.0)),
            ..plain
        }
    })
}

fn any_settings() -> impl Strategy<Value = Settings> {
    let networks = &["100.90.0.0/16", "10.0.0.0/22", "10.0.0.0/30"][..];
    (name(), name(), select(networks), any::<u32>()).prop_map(|(zone, control_host, network, ttl)| Settings {
        zone,
        control_host,
        tunnel_network: network.parse().expect("a network"),
        ttl,
    })
}

fn method() -> impl Strategy<Value = Method> {
    select(&[Method::Http, Method::Https, Method::H2c, Method::Tcp, Method::Udp][..])
}

fn health_check() -> impl Strategy<Value = Option<HealthCheck>> {
    let path = option::of(select(&["/", "/health", "no", "/a b"][..]).prop_map(str::to_owned));
    option::of((path, 0..40u32, 0..10u32, 0..4u32).prop_map(
        |(path, interval, timeout, unhealthy_threshold)| HealthCheck {
            path,
            interval,
            timeout,
            unhealthy_threshold,
        },
    ))
}

fn target_host() -> impl Strategy<Value = String> {
    select(&["10.1.2.3", "backend", "::1", "*.x", "not a host", ""][..]).prop_map(str::to_owned)
}

/// Returns the owner name of a record: a host name, or the name of a service below it.
fn owner() -> impl Strategy<Value = DnsName> {
    (name(), any::<bool>()).prop_map(|(name, service)| match service {
        true => format!("Office Laser._ipp._tcp.{name}").parse().unwrap_or_else(|_| name.into()),
        false => name.into(),
    })
}

fn record_data() -> impl Strategy<Value = RecordData> {
    prop_oneof![
        any::<u32>().prop_map(|a| RecordData::A(a.into())),
        any::<u128>().prop_map(|a| RecordData::Aaaa(a.into())),
        (0..5000usize).prop_map(|n| RecordData::Txt(vec![b'x'; n])),
        vec(vec(any::<u8>(), 0..300), 0..4).prop_map(|strings| RecordData::from_strings(&strings)),
        name().prop_map(RecordData::Cname),
        name().prop_map(RecordData::Ns),
        (any::<u16>(), name()).prop_map(|(p, h)| RecordData::Mx(p, h)),
        (any::<u16>(), name()).prop_map(|(p, h)| RecordData::Srv(p, 1, 2, h)),
        Just(RecordData::Caa(0, "issue".to_owned(), b"ca.example".to_vec())),
        Just(RecordData::NullMx),
        any::<u16>().prop_map(|port| RecordData::NullSrv(1, 2, port)),
        (any::<u16>(), 0..40usize).prop_map(|(kind, n)| RecordData::Other(kind, vec![7; n])),
    ]
}

fn record_set() -> impl Strategy<Value = CatalogChange> {
    (name(), vec(record_data(), 0..3), option::weighted(0.8, any::<u32>())).prop_map(|(name, data, ttl)| {
        let kind = data.first().map_or(RecordKind::Txt, RecordData::kind);
        CatalogChange::RecordSetSet { name, kind, set: ttl.map(|ttl| RecordSet { ttl, data }) }
    })
}

fn dns() -> impl Strategy<Value = DnsChange> {
    use DnsChange as D;
    let network =
        || select(&["10.0.0.0/8", "10.1.0.0/8", "::/0"][..]).prop_map(|n| n.parse().expect("a network"));
    let policy = [AnswerPolicy::Home, AnswerPolicy::HomeFirst, AnswerPolicy::All, AnswerPolicy::Nearest];
    let secondary = || (0..3u8).prop_map(|n| SocketAddr::from(([192, 0, 2, n], 53)));
    prop_oneof![
        (owner(), option::of(any::<u32>()), record_data())
            .prop_map(|(name, ttl, data)| D::Retired(RetiredDns::RecordAdded { name, ttl, data })),
        (owner(), record_data(), any::<bool>()).prop_map(|(name, data, all)| D::Retired(
            RetiredDns::RecordRemoved { name, kind: data.kind(), data: (!all).then_some(data) }
        )),
        (name(), any::<bool>(), vec((owner(), vec(record_data(), 0..3)), 0..3)).prop_map(
            |(zone, replace, sets)| {
                let sets = sets.into_iter().map(|(name, data)| (name, RecordSet { ttl: 60, data }));
                D::Retired(RetiredDns::RecordsImported { zone, replace, sets: sets.collect() })
            }
        ),
        (number(), select(policy.to_vec()))
            .prop_map(|(id, policy)| D::Retired(RetiredDns::PolicySet { resource: ResourceId(id), policy })),
        (network(), option::of(org()))
            .prop_map(|(network, region)| D::Retired(RetiredDns::RegionSet { network, region })),
        (name(), 62..66usize).prop_map(|(zone, bytes)| D::SigningStarted {
            zone,
            public: vec![1; bytes],
            private: sealed()
        }),
        name().prop_map(D::SigningStopped),
        (name(), any::<bool>())
            .prop_map(|(name, exists)| D::TransferKeySet { name, secret: exists.then(sealed) }),
        (name(), secondary(), option::of(name()))
            .prop_map(|(zone, address, key)| D::Retired(RetiredDns::SecondarySet { zone, address, key })),
        (name(), 63..66usize).prop_map(|(zone, bytes)| D::RolloverStarted {
            zone,
            public: vec![2; bytes],
            private: sealed()
        }),
        (name(), any::<(bool, bool, bool)>(), option::of(any::<u32>()), kept()).prop_map(
            |(zone, (current, next, any), ttl, kept)| {
                let found = ParentRecords { current, next, any, ttl };
                D::ParentAsked { zone, found, kept }
            }
        ),
        (name(), any::<bool>()).prop_map(|(zone, next)| D::RolloverEnded {
            zone,
            kept: if next { KeptKey::Next } else { KeptKey::Current }
        }),
    ]
}

fn kept() -> impl Strategy<Value = Option<KeptKey>> {
    select(&[None, Some(KeptKey::Next), Some(KeptKey::Current)][..])
}

fn port_kind() -> impl Strategy<Value = PortKind> {
    select(&[0, 53, 443, 7420, 25_565, 51_820][..])
        .prop_flat_map(|port| select(vec![PortKind::Tcp(port), PortKind::Udp(port), PortKind::Tls]))
}

fn traffic() -> impl Strategy<Value = TrafficChange> {
    use TrafficChange as T;
    let network =
        || select(&["10.0.0.0/8", "10.1.0.1/8", "::/0"][..]).prop_map(|n| n.parse().expect("a network"));
    let proxy_protocol =
        option::of(select(&[ProxyProtocol::V1, ProxyProtocol::V2, ProxyProtocol::V2Datagrams][..]));
    let rules = (proxy_protocol, vec(network(), 0..2), vec(network(), 0..2), 0..3u32, 0..3u32, 0..3u32)
        .prop_map(|(proxy_protocol, allow, deny, connections, per_source, idle)| PortRules {
            proxy_protocol,
            allow,
            deny,
            connections,
            per_source,
            idle,
        });
    prop_oneof![
        (number(), select(&Balancing::ALL[..]))
            .prop_map(|(id, balancing)| T::BalancingSet { resource: ResourceId(id), balancing }),
        (number(), 0..4u16, 0..2u8).prop_map(|(id, weight, priority)| T::ShareSet {
            target: TargetId(id),
            share: Share { weight, priority }
        }),
        (number(), port_kind(), option::of(rules)).prop_map(|(id, kind, rules)| T::PortOpened {
            resource: ResourceId(id),
            kind,
            rules: rules.unwrap_or_else(|| PortRules::usual(kind))
        }),
        (number(), port_kind()).prop_map(|(id, kind)| T::PortClosed { resource: ResourceId(id), kind }),
        (site(), option::of(vec(node(), 0..3))).prop_map(|(site, nodes)| T::LocalSiteSet { site, nodes }),
    ]
}

fn tunnels() -> impl Strategy<Value = TunnelsChange> {
    use TunnelsChange as F;
    let id = || select(&["aaaaaaaaaaaaaaa", "bbbbbbbbbbbbbbb", "short"][..]).prop_map(str::to_owned);
    let capacity = (0..3u16, option::of(0..3u32)).prop_map(|(weight, sites)| Capacity { weight, sites });
    prop_oneof![
        (node(), capacity)
            .prop_map(|(node, capacity)| F::Retired(RetiredTunnels::CapacitySet { node, capacity })),
        (site(), option::of(org()))
            .prop_map(|(site, region)| F::Retired(RetiredTunnels::SiteRegionSet { site, region })),
        (id(), org(), title(), option::of(0..3u32), option::of(0..90_000u64)).prop_map(
            |(id, org, name, uses, lifetime_s)| F::ProvisioningKeyCreated {
                id,
                org,
                name,
                secret: Digest([3; 32]),
                uses,
                lifetime_s
            }
        ),
        id().prop_map(F::ProvisioningKeyRemoved),
        (id(), option::of(title()), 0..9u8, any::<u8>()).prop_map(|(key, name, n, secret)| {
            let connector_secret = Digest([secret; 32]);
            F::SiteProvisioned { key, name, connector_id: format!("{n:015}"), connector_secret }
        }),
        (site(), 0..3u8, 0..90_000u64).prop_map(|(site, secret, lifetime_s)| {
            F::ConnectorInvited { site, secret: Digest([secret; 32]), lifetime_s }
        }),
        (site(), 0..3u8, any::<u8>()).prop_map(|(site, secret, connector)| F::InvitationUsed {
            site,
            secret: Digest([secret; 32]),
            connector_secret: Digest([connector; 32])
        }),
    ]
}

fn routing() -> impl Strategy<Value = RoutingChange> {
    use RoutingChange as R;
    let rule = || {
        (select(&["/", "/api", "/api/v2", "/a?b"][..]), any::<bool>()).prop_map(|(path, exact)| {
            let kind = if exact { PathMatch::Exact } else { PathMatch::Prefix };
            PathRule { kind, path: path.to_owned() }
        })
    };
    let redirect = (select(&["/new", "new"][..]), 300..303u16).prop_map(|(to, status)| Redirect {
        to: to.to_owned(),
        status,
        keep_path: false,
    });
    let fields = || {
        let field = select(&["x-env", "server", "host"][..])
            .prop_map(|name| HeaderField { name: name.to_owned(), value: "a".to_owned() });
        option::of(vec(field, 0..2))
    };
    prop_oneof![
        (number(), option::of(rule()), any::<bool>()).prop_map(|(id, path, removed)| {
            let rewrite = removed.then(|| "/".to_owned());
            let routing = TargetRouting { path, rewrite, ..TargetRouting::default() };
            R::TargetSet { target: TargetId(id), routing }
        }),
        (number(), fields(), fields()).prop_map(|(id, request, response)| R::HeadersSet {
            resource: ResourceId(id),
            request,
            response
        }),
        (number(), rule(), option::of(redirect)).prop_map(|(id, path, redirect)| R::RedirectSet {
            resource: ResourceId(id),
            path,
            redirect
        }),
    ]
}

fn access_settings() -> impl Strategy<Value = Option<Box<AccessSettings>>> {
    let secret =
        || {
            option::of((0..3u64, any::<bool>()).prop_map(|(generation, other)| SharedSecret {
                generation,
                hash: format!("$argon2id${other}"),
            }))
        };
    let rule = select(&["1 deny", "1 allow net 10.0.0.0/8", "2 pass path /a/*", "no rule"][..]);
    let settings = (any::<bool>(), secret(), secret(), vec(rule, 0..3), option::of(0..3u32));
    let settings = settings.prop_map(|(public, pin, password, rules, requests_per_minute)| {
        let rules = rules.into_iter().map(str::to_owned).collect();
        Box::new(AccessSettings { public, pin, password, rules, requests_per_minute, ..Default::default() })
    });
    option::weighted(0.8, settings)
}

fn access() -> impl Strategy<Value = AccessChange> {
    use AccessChange as A;
    let id = || (0..4u8).prop_map(|n| format!("{n:015}"));
    let kind = select(&[AccessKeyKind::Link, AccessKeyKind::Token][..]);
    let key = (number(), kind, title(), option::of(0..4000u64), option::of(0..3u32)).prop_map(
        |(resource, kind, name, until, uses_left)| AccessKey {
            resource: ResourceId(resource),
            kind,
            name,
            secret: Digest([3; 32]),
            created: Timestamp(0),
            until: until.map(Timestamp),
            uses_left,
        },
    );
    prop_oneof![
        (number(), access_settings())
            .prop_map(|(id, settings)| A::Retired(RetiredAccess::Set { resource: ResourceId(id), settings })),
        (id(), key).prop_map(|(id, key)| A::KeyCreated { id, key: Box::new(key) }),
        id().prop_map(A::KeyRevoked),
        id().prop_map(A::LinkUsed),
    ]
}

/// Boxed for the same reason as [`object`].
fn account() -> BoxedStrategy<AccountChange> {
    use AccountChange as A;
    let user = || number().prop_map(UserId);
    let session_id = || (0..4u8).prop_map(|n| SessionId([n; 16]));
    let hash = || select(&["$argon2id$1", "$argon2id$2", "password"][..]).prop_map(str::to_owned);
    let session = || {
        (0..6000u64, digest()).prop_map(|(until, secret)| Session {
            secret,
            created: Timestamp(until / 2),
            until: Timestamp(until),
            factors: 1,
            device: "Firefox on Linux".to_owned(),
        })
    };
    let totp = (Just(sealed()), 0..4u64).prop_map(|(secret, last_step)| Totp { secret, last_step });
    let sign_in = (any::<bool>(), number(), number(), any::<bool>()).prop_map(
        |(members, user, role, second_factor)| SignIn {
            members,
            users: [UserId(user)].into(),
            roles: if role % 2 == 0 { [RoleId(role)].into() } else { [].into() },
            second_factor,
        },
    );
    let id = || (0..4u8).prop_map(|n| format!("{n:015}"));
    let link = (option::of(user()), 0..4000u64).prop_map(|(user, until)| AccountLink {
        user,
        secret: Digest([3; 32]),
        until: Timestamp(until),
    });
    let administrator = option::of((Just("ada@example.com".to_owned()), title()));
    let proof = prop_oneof![
        (0..4u64).prop_map(SecondFactor::Totp),
        digest().prop_map(SecondFactor::RecoveryCode),
        Just(SecondFactor::Provider),
        (0..3u8, 0..4u32).prop_map(|(id, signatures)| SecondFactor::Passkey { id: vec![id], signatures }),
    ];
    prop_oneof![
        (id(), link).prop_map(|(id, link)| A::LinkCreated { id, link }),
        (id(), administrator, hash()).prop_map(|(id, administrator, password)| A::LinkUsed {
            id,
            administrator,
            password
        }),
        (user(), hash(), option::of(session_id())).prop_map(|(user, password, keep)| A::PasswordSet {
            user,
            password,
            keep
        }),
        (user(), option::of((totp, vec(digest(), 0..3))), option::of((session_id(), session()))).prop_map(
            |(user, factor, session)| A::SecondFactorSet {
                user,
                factor: factor.map(|(totp, codes)| (totp, codes.into_iter().collect())),
                session,
            }
        ),
        (user(), session_id(), session(), option::of(proof)).prop_map(
            |(user, id, session, second_factor)| A::SessionOpened { user, id, session, second_factor }
        ),
        (user(), option::of(session_id())).prop_map(|(user, id)| A::SessionsEnded { user, id }),
        (number(), access_settings(), option::of(sign_in)).prop_map(|(id, settings, sign_in)| {
            A::Retired(RetiredAccount::AccessSet { resource: ResourceId(id), settings, sign_in })
        }),
        (org(), any::<bool>(), option::of(0..9u32)).prop_map(|(org, second_factor, session_limit)| {
            A::Retired(RetiredAccount::RulesSet { org, rules: SignInRules { second_factor, session_limit } })
        }),
    ]
    .boxed()
}

fn patch() -> impl Strategy<Value = Patch> {
    let check = (option::of(0..40u32), option::of(0..4u32)).prop_map(|(interval, unhealthy_threshold)| {
        HealthCheckPatch { interval, unhealthy_threshold, ..Default::default() }
    });
    let target = (option::of(target_host()), option::of(0..300u16), option::of(option::of(check)));
    prop_oneof![
        (option::of(title()), option::of(any::<bool>()))
            .prop_map(|(name, administrator)| Patch::User { name, administrator }),
        (option::of(title()), option::of(any::<bool>()))
            .prop_map(|(name, enabled)| Patch::Site { name, enabled }),
        (option::of(title()), option::of(any::<bool>()))
            .prop_map(|(name, enabled)| Patch::Resource { name, enabled }),
        target.prop_map(|(host, weight, health_check)| Patch::Target(TargetPatch {
            host,
            weight,
            health_check,
            ..Default::default()
        })),
        (option::of(0..3u16), option::of(option::of(0..3u32)))
            .prop_map(|(weight, sites)| Patch::Node { weight, sites }),
        (option::of(any::<bool>()), access_settings())
            .prop_map(|(enabled, settings)| Patch::Access { enabled, settings }),
    ]
}

/// Boxed, because the strategy is too large for the stack of a test.
fn object() -> BoxedStrategy<ObjectChange> {
    let publishing_change = publishing_change().boxed();
    let patch = patch().boxed();
    let object = || {
        number().prop_flat_map(|n| {
            select(vec![
                Object::User(UserId(n)),
                Object::Site(SiteId(n)),
                Object::Resource(ResourceId(n)),
                Object::Target(TargetId(n)),
                Object::Node(NodeId(n)),
            ])
        })
    };
    let action = prop_oneof![
        publishing_change.clone().prop_map(Action::Catalog),
        (publishing_change, patch.clone()).prop_map(|(change, patch)| Action::Create(change, patch)),
        (object(), patch).prop_map(|(object, patch)| Action::Update(object, patch)),
    ];
    let condition = option::weighted(0.1, (object(), digest()));
    (condition, action).prop_map(|(condition, action)| ObjectChange { condition, action }).boxed()
}

/// Returns a change of organisations, users, roles or API keys.
fn user_change() -> impl Strategy<Value = CatalogChange> {
    use CatalogChange as C;
    let email = select(&["a@x", "A@X", "b@x", "nobody"][..]).prop_map(str::to_owned);
    let id = || number().prop_map(UserId);
    prop_oneof![
        (org(), title()).prop_map(|(id, name)| C::OrgCreated { id, name }),
        (org(), title()).prop_map(|(id, name)| C::OrgChanged { id, name }),
        org().prop_map(C::OrgRemoved),
        (option::of(id()), email, title(), any::<bool>()).prop_map(|(id, email, name, administrator)| {
            C::UserCreated { id, email, name, administrator }
        }),
        (id(), title(), any::<bool>()).prop_map(|(id, name, administrator)| C::UserChanged {
            id,
            name,
            administrator
        }),
        id().prop_map(C::UserRemoved),
        (option::of(number().prop_map(RoleId)), org(), title()).prop_map(|(id, org, name)| C::RoleCreated {
            id,
            org,
            name
        }),
        number().prop_map(|n| C::RoleRemoved(RoleId(n))),
        (id(), org(), option::of(vec(number().prop_map(RoleId), 0..3)))
            .prop_map(|(user, org, roles)| C::MembershipSet { user, org, roles }),
        (credential(), title(), option::of(org()), digest()).prop_map(|(id, name, org, secret)| {
            let scope = org.map_or(KeyScope::Cluster, KeyScope::Org);
            C::ApiKeyCreated { id, name, scope, secret }
        }),
        credential().prop_map(C::ApiKeyRemoved),
    ]
}

/// Returns a change of sites, domains, resources, targets or records.
fn publishing_change() -> impl Strategy<Value = CatalogChange> {
    use CatalogChange as C;
    let slugs = || option::of(select(&["home", "lab", "x"][..]).prop_map(slug));
    let resource = || number().prop_map(ResourceId);
    let target = || number().prop_map(TargetId);
    let port = || select(&[0u16, 80, 8080, 65535][..]);
    prop_oneof![
        (option::of(site()), org(), slugs(), title(), credential(), digest()).prop_map(
            |(id, org, nice_id, name, connector_id, connector_secret)| {
                C::SiteCreated { id, org, nice_id, name, connector_id, connector_secret }
            }
        ),
        (site(), title(), any::<bool>()).prop_map(|(id, name, enabled)| C::SiteChanged { id, name, enabled }),
        (site(), digest()).prop_map(|(id, connector_secret)| C::SiteSecretChanged { id, connector_secret }),
        site().prop_map(C::SiteRemoved),
        (option::of(number().prop_map(DomainId)), org(), name())
            .prop_map(|(id, org, name)| C::DomainCreated { id, org, name }),
        number().prop_map(|n| C::DomainRemoved(DomainId(n))),
        (option::of(resource()), org(), slugs(), title(), number().prop_map(DomainId), name()).prop_map(
            |(id, org, nice_id, name, domain, host)| {
                C::ResourceCreated { id, org, nice_id, name, domain, host }
            }
        ),
        (resource(), title(), any::<bool>()).prop_map(|(id, name, enabled)| C::ResourceChanged {
            id,
            name,
            enabled
        }),
        resource().prop_map(C::ResourceRemoved),
        (option::of(target()), resource(), site(), method(), target_host(), port(), health_check()).prop_map(
            |(id, resource, site, method, host, port, health_check)| {
                C::TargetCreated { id, resource, site, method, host, port, health_check }
            }
        ),
        (target(), method(), target_host(), port(), any::<bool>(), health_check()).prop_map(
            |(id, method, host, port, enabled, health_check)| {
                C::TargetChanged { id, method, host, port, enabled, health_check }
            }
        ),
        target().prop_map(C::TargetRemoved),
        record_set(),
    ]
}

/// Returns a change of nodes, placements, certificates or settings.
fn cluster_change() -> impl Strategy<Value = Body> {
    let admin = select(&[AdminState::Active, AdminState::Drained, AdminState::Leaving][..]);
    let verdict = any::<bool>().prop_map(|d| if d { NodeHealth::Down } else { NodeHealth::Up });
    prop_oneof![
        node_spec().prop_map(created),
        (0..4u64, node()).prop_map(|(term, node)| Body::LeaderStarted { term, node }),
        (0..4u8, 0..2000u64, option::weighted(0.2, node())).prop_map(|(n, expires, replaces)| {
            Body::TokenCreated(Box::new(JoinToken { replaces, ..token(n, Timestamp(expires)) }))
        }),
        (0..4u8).prop_map(|n| Body::TokenRevoked(TokenId([n; 8]))),
        (0..4u8, node_spec()).prop_map(|(n, spec)| admitted(n, spec)),
        (node(), node_spec()).prop_map(|(node, spec)| Body::NodeChanged { node, spec: Box::new(spec) }),
        (node(), admin).prop_map(|(node, admin)| Body::NodeAdmin { node, admin }),
        (node(), verdict).prop_map(|(node, verdict)| Body::NodeVerdict { node, verdict }),
        node().prop_map(Body::NodeRemoved),
        (site(), node(), vec(node(), 0..6)).prop_map(|(site, home, standbys)| Body::SitePlaced {
            site,
            home,
            standbys
        }),
        (site(), 0..3u8, any::<bool>(), any::<bool>()).prop_map(|(site, key, long, multi_homed)| {
            let version = if long { "v".repeat(100) } else { "1.2.3".to_owned() };
            Body::ConnectorRegistered { site, tunnel_key: TunnelKey([key; 32]), version, multi_homed }
        }),
        vec(name(), 0..3).prop_map(certificate),
        any_settings().prop_map(|settings| Body::Retired(RetiredBody::SettingsChanged(Box::new(settings)))),
        (0..=feature::NEWEST.0).prop_map(|level| Body::FeatureLevelRaised(FeatureLevel(level))),
        upgrade().prop_map(Body::Upgrade),
        restore_command(),
        node().prop_map(Body::NodePromoted),
        (0..700_000u32, option::of(0..100u32), option::of(0..100u32)).prop_map(
            |(stable_ms, exchange_after_s, remove_after_s)| {
                Body::Retired(RetiredBody::AutopilotChanged(Autopilot {
                    stable_ms,
                    exchange_after_s,
                    remove_after_s,
                }))
            }
        ),
        node().prop_map(|survivor| Body::Disbanded { survivor }),
        (node(), node()).prop_map(|(from, to)| Body::LeadershipHanded { from, to }),
        number().prop_map(|n| Body::CertificateRemoved(CertificateId(n))),
        certificates().prop_map(|change| Body::Certificates(Box::new(change))),
        keyring().prop_map(|change| Body::Keyring(Box::new(change))),
    ]
}

fn keyring() -> impl Strategy<Value = KeyringChange> {
    let kek = || 1..4u32;
    let place = prop_oneof![
        Just(SealedPlace::Authority),
        Just(SealedPlace::InternalIssuer),
        (0..4u8).prop_map(|n| SealedPlace::Token(TokenId([n; 8]))),
        number().prop_map(|n| SealedPlace::Certificate(CertificateId(n))),
        number().prop_map(|n| SealedPlace::Order(CertificateId(n))),
        Just(SealedPlace::Account(DIRECTORY.to_owned())),
        Just(SealedPlace::External(DIRECTORY.to_owned())),
        name().prop_map(SealedPlace::ZoneKey),
        name().prop_map(SealedPlace::TransferKey),
        name().prop_map(SealedPlace::NextZoneKey),
        Just(SealedPlace::NextAccount(DIRECTORY.to_owned())),
    ];
    let rewrapped =
        (place, kek()).prop_map(|(place, kek)| Rewrapped { place, sealed: Sealed { kek, ..sealed() } });
    prop_oneof![
        kek().prop_map(|number| KeyringChange::Made { number, fingerprint: Digest([7; 32]) }),
        (node(), kek()).prop_map(|(node, number)| KeyringChange::Held { node, number }),
        kek().prop_map(KeyringChange::Activated),
        vec(rewrapped, 0..12).prop_map(KeyringChange::Rewrapped),
        kek().prop_map(KeyringChange::Retired),
    ]
}

fn order_step() -> impl Strategy<Value = OrderStep> {
    prop_oneof![8 => select(order_steps()), 1 => Just(failed_step())]
}

fn certificates() -> impl Strategy<Value = CertificatesChange> {
    use CertificatesChange as C;
    let id = || number().prop_map(CertificateId);
    let directory = || select(&[DIRECTORY, "https://other.test/", "http://bad"][..]).prop_map(str::to_owned);
    let window = option::of((0..9u64, 0..9u64, 0..9u64)).prop_map(|window| {
        window.map(|(start, end, selected)| Window {
            start: Timestamp(start),
            end: Timestamp(end),
            selected: Timestamp(selected),
            explanation: None,
        })
    });
    prop_oneof![
        vec(Just(issuer()), 0..3).prop_map(|value| C::Retired(RetiredCertificates::IssuersSet(value))),
        (select(&["ca", "other"][..]), any::<bool>(), any::<bool>()).prop_map(|(name, first, known)| {
            let issuer = Issuer { name: slug(name), ..issuer() };
            let before = known.then(|| issuer.digest());
            C::Retired(RetiredCertificates::IssuerSet { issuer: Box::new(issuer), first, before })
        }),
        select(&["ca", "other"][..])
            .prop_map(|name| C::Retired(RetiredCertificates::IssuerRemoved(slug(name)))),
        directory().prop_map(|directory| C::NextAccountKeyMade { directory, key: sealed() }),
        directory().prop_map(|directory| C::AccountKeyChanged { directory }),
        directory().prop_map(|directory| C::AccountKeyKept { directory }),
        directory().prop_map(|directory| C::AccountKeyMade { directory, key: sealed() }),
        (directory(), directory()).prop_map(|(directory, url)| C::AccountRegistered {
            directory,
            url,
            caa: vec![]
        }),
        (directory(), directory()).prop_map(|(directory, url)| C::AccountLost { directory, url }),
        (vec(name(), 0..3), 0..4u64, directory(), any::<bool>()).prop_map(
            |(names, generation, directory, replaces)| C::Retired(RetiredCertificates::OrderPlanned {
                names,
                generation,
                directory,
                replaces
            })
        ),
        (vec(name(), 0..3), 0..4u64, directory(), any::<bool>(), vec(name(), 0..3)).prop_map(
            |(names, generation, directory, replaces, domains)| C::OrderPlannedIn {
                names,
                generation,
                directory,
                replaces,
                domains
            }
        ),
        (id(), 0..4u64, 0..70u64, order_step()).prop_map(|(id, generation, index, step)| C::OrderMoved {
            id,
            generation,
            attempt: Revision { lineage: 1, index },
            step
        }),
        id().prop_map(C::RenewalWanted),
        (id(), 0..4u64, window).prop_map(|(id, generation, window)| C::WindowLearned {
            id,
            generation,
            window
        }),
        vec(name(), 0..3).prop_map(|names| match certificate(names) {
            Body::CertificateIssued(certificate) => C::Imported(*certificate),
            _ => C::RenewalWanted(CertificateId(1)),
        }),
        (id(), 0..12u8).prop_map(|(id, reason)| C::RevocationWanted { id, reason }),
        (id(), 0..4u64).prop_map(|(id, generation)| C::Revoked { id, generation }),
    ]
}

fn upgrade() -> impl Strategy<Value = UpgradeChange> {
    prop_oneof![
        any::<bool>().prop_map(|rollback| UpgradeChange::Started { rollback }),
        node().prop_map(UpgradeChange::NodeBegun),
        node().prop_map(UpgradeChange::NodeDone),
        Just(UpgradeChange::Finished),
    ]
}

fn restore_command() -> impl Strategy<Value = Body> {
    let catalog = || (0..2u8).prop_map(|n| Digest([n; 32]));
    prop_oneof![
        any::<u8>().prop_map(|n| Body::RecoveryKeyChanged(RecoveryPublic([n; 32]))),
        (catalog(), 0..3u32, vec(any::<u8>(), 0..20))
            .prop_map(|(catalog, part, bytes)| Body::CatalogStaged { catalog, part, bytes }),
        (catalog(), 0..3u32).prop_map(|(catalog, parts)| {
            Body::Retired(RetiredBody::CatalogReplaced { catalog, parts, from: Revision::default() })
        }),
        (0..4u64, node(), option::of(node_spec())).prop_map(|(lineage, node, spec)| {
            let from = Revision::default();
            Body::LineageBegun(Box::new(LineageBegun { lineage, node, spec, from }))
        }),
    ]
}

/// Returns a change of identity providers, their sign-ins, or passkeys.
fn identity() -> BoxedStrategy<IdentityChange> {
    use IdentityChange as I;
    let user = || number().prop_map(UserId);
    let session_id = || (0..4u8).prop_map(|n| SessionId([n; 16]));
    let id = || select(&["home", "lab"][..]).prop_map(slug);
    let roles = || vec(number().prop_map(RoleId), 0..3);
    let email = select(&["ada@example.com", "eve@example.com", "eve"][..]).prop_map(str::to_owned);
    let provider = (option::of(org()), roles()).prop_map(|(org, roles)| IdentityProvider {
        name: "Login".to_owned(),
        issuer: "https://login.example".to_owned(),
        client_id: "a".to_owned(),
        client_secret: Some(sealed()),
        roots: vec![],
        domains: ["example.com".to_owned()].into(),
        org,
        emails_verified: false,
        second_factor: false,
        roles: roles
            .into_iter()
            .map(|role| ClaimRole { claim: "groups".to_owned(), value: "x".to_owned(), role })
            .collect(),
    });
    let confirmation = (id(), 0..3u8, option::of(email), roles(), session_id()).prop_map(
        |(provider, subject, email, roles, id)| Confirmation {
            provider,
            subject: subject.to_string(),
            email,
            name: "Eve".to_owned(),
            roles: roles.into_iter().collect(),
            id,
            session: Some("s".to_owned()),
        },
    );
    let passkey = (user(), 0..3u32).prop_map(|(user, signatures)| Passkey {
        user,
        algorithm: -7,
        public_key: vec![1],
        signatures,
        device: String::new(),
        created: Timestamp(1),
    });
    prop_oneof![
        1 => (id(), provider).prop_map(|(id, provider)| I::Retired(RetiredIdentity::ProviderSet { id, provider: Box::new(provider) })),
        1 => id().prop_map(|value| I::Retired(RetiredIdentity::ProviderRemoved(value))),
        4 => confirmation.prop_map(|value| I::Retired(RetiredIdentity::Confirmed(value))),
        1 => (0..3u8, passkey).prop_map(|(id, passkey)| I::PasskeyAdded { id: vec![id], passkey }),
        1 => (user(), 0..3u8).prop_map(|(user, id)| I::Retired(RetiredIdentity::PasskeyRemoved { user, id: vec![id] })),
        1 => (id(), option::of(0..3u8)).prop_map(|(provider, subject)| I::SessionsEnded {
            provider,
            subject: subject.map(|subject| subject.to_string()),
            session: None
        }),
    ]
    .boxed()
}

fn node_authority() -> impl Strategy<Value = AuthorityChange> {
    let step = select(&[AuthorityStep::Trust, AuthorityStep::Certify][..]);
    prop_oneof![
        1 => (0..4u8).prop_map(|n| AuthorityChange::Created(Authority { certificate: vec![n], key: sealed() })),
        4 => (node(), step).prop_map(|(node, step)| AuthorityChange::Ready { node, step }),
    ]
}

fn body() -> impl Strategy<Value = Body> {
    prop_oneof![
        1 => dns().prop_map(|change| Body::Dns(Box::new(change))),
        1 => traffic().prop_map(|change| Body::Retired(RetiredBody::Traffic(Box::new(change)))),
        1 => tunnels().prop_map(|change| Body::Tunnels(Box::new(change))),
        1 => routing().prop_map(|change| Body::Retired(RetiredBody::Routing(Box::new(change)))),
        1 => access().prop_map(|change| Body::Access(Box::new(change))),
        2 => account().prop_map(|change| Body::Account(Box::new(change))),
        1 => identity().prop_map(|change| Body::Identity(Box::new(change))),
        1 => node_authority().prop_map(|change| Body::NodeAuthority(Box::new(change))),
        2 => cluster_change(),
        1 => object().prop_map(|change| Body::Retired(RetiredBody::Object(Box::new(change)))),
        1 => user_change().prop_map(|change| Body::Retired(RetiredBody::Catalog(Box::new(change)))),
        2 => publishing_change().prop_map(|change| Body::Retired(RetiredBody::Catalog(Box::new(change)))),
    ]
}

fn fence() -> impl Strategy<Value = Fence> {
    prop_oneof![
        8 => Just(Fence::None),
        1 => (0..4u64).prop_map(Fence::Term),
        1 => (0..4u64, site(), (0..4u64).prop_map(Epoch))
            .prop_map(|(term, site, epoch)| Fence::Placement { term, site, epoch }),
    ]
}

/// Returns any command. There are only few clients and serial numbers, so that some requests are repeated.
pub(crate) fn command() -> impl Strategy<Value = Command> {
    let request = option::weighted(0.3, (0..2u8, 0..8u64)).prop_map(|request| {
        request.map(|(client, serial)| RequestId { client: ClientId([client; 16]), serial })
    });
    // The range is longer than a day, so that remembered requests and tokens expire.
    let at = prop_oneof![4 => 0..2000u64, 1 => 0..200_000_000u64].prop_map(Timestamp);
    (request, at, fence(), body()).prop_map(|(request, at, fence, body)| Command {
        request,
        at,
        cause: Cause::new(Actor::Operator("root".to_owned()), "as asked"),
        fence,
        body,
    })
}

/// Returns a log entry: a command, or an entry without one.
pub(crate) fn entry() -> impl Strategy<Value = Option<Command>> {
    option::weighted(0.95, command())
}

/// Returns a log. It usually starts with [`beginning`], so that later entries refer to existing objects.
pub(crate) fn log() -> impl Strategy<Value = Vec<Option<Command>>> {
    let begun = super::beginning().into_iter().map(Some).collect::<Vec<_>>();
    (prop_oneof![9 => Just(begun), 1 => Just(Vec::new())], vec(entry(), 0..60))
        .prop_map(|(begun, rest)| begun.into_iter().chain(rest).collect())
}
