//! Devices: which handshakes ask for a certificate, and which requests it admits.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, SystemTime},
};

use pangolin_core::model::{Der, access::AccessSettings, record::Method};
use pangolin_edge::Limits;
use pangolin_peer::keys::{IssuedDevice, read_client_certificate};
use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
use rustls::{
    ClientConfig, SignatureScheme, client::ResolvesClientCert, crypto::aws_lc_rs::sign::any_supported_type,
    sign::CertifiedKey,
};

use crate::{
    access::{HOST, ask, lab},
    lab::{CONTROL, Lab, Target, client_config, connect_with, empty},
    open_requests::{Echo, access},
    personal_tokens::lab_for_ann,
};

const OTHER: &str = "other.test.example";
const PAGE: (&str, &str) = ("sec-fetch-mode", "navigate");

/// Sends a certificate to anyone who asks, and counts that.
#[derive(Debug)]
struct Keychain {
    certificate: Option<Arc<CertifiedKey>>,
    asked: AtomicUsize,
}

impl ResolvesClientCert for Keychain {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.asked.fetch_add(1, Relaxed);
        self.certificate.clone()
    }

    fn has_certs(&self) -> bool {
        true
    }
}

fn config(protocol: &[u8], chain: &[&[u8]], key: &[u8]) -> (Arc<ClientConfig>, Arc<Keychain>) {
    let certificate = (!chain.is_empty()).then(|| {
        let key = any_supported_type(&key.try_into().expect("a key")).expect("a key");
        Arc::new(CertifiedKey::new(chain.iter().map(|der| der.to_vec().into()).collect(), key))
    });
    let keychain = Arc::new(Keychain { certificate, asked: AtomicUsize::new(0) });
    let mut config = client_config(&[protocol]);
    config.client_auth_cert_resolver = Arc::clone(&keychain) as _;
    (Arc::new(config), keychain)
}

fn add_device(lab: &Lab, person: &str) -> IssuedDevice {
    let device = IssuedDevice::new(person, CONTROL, Duration::from_secs(600)).expect("a certificate");
    let (certificate, _) = read_client_certificate(&device.certificate).expect("a certificate");
    lab.gate.devices.lock().insert(certificate.key, person.to_owned());
    device
}

fn require_device(lab: &mut Lab) {
    access(lab).devices.required = true;
    lab.apply();
}

async fn lab_for_devices() -> (Lab, Target) {
    let (mut lab, target) = lab(AccessSettings::public()).await;
    lab.publish_local(OTHER, Method::Http, 2, &target);
    (lab, target)
}

#[tokio::test]
async fn only_names_that_need_a_device_ask_and_other_connections_get_421() {
    let (mut lab, target) = lab_for_devices().await;
    require_device(&mut lab);
    let device = add_device(&lab, "ann@example.com");
    let (config, keychain) = config(b"h2", &[&device.certificate], &device.key_pkcs8);
    for host in [OTHER, CONTROL] {
        let (mut shared, _) = lab.client(host, &config).await;
        shared.host = HOST.into();
        assert_eq!(shared.get("/").await.status, 421);
        shared.host = host.into();
        assert_eq!(shared.get("/").await.status, 200);
    }
    assert_eq!((keychain.asked.load(Relaxed), target.hits()), (0, 1));
    assert_eq!(lab.client(HOST, &config).await.0.get("/").await.status, 200);
    assert_eq!(keychain.asked.load(Relaxed), 1);
}

#[tokio::test]
async fn connections_and_sessions_from_before_the_requirement_are_replaced() {
    for protocol in [&b"h2"[..], b"http/1.1"] {
        let (mut lab, _target) = lab_for_devices().await;
        let device = add_device(&lab, "ann@example.com");
        let (config, _) = config(protocol, &[&device.certificate], &device.key_pkcs8);
        assert_eq!(lab.client(HOST, &config).await.0.get("/").await.status, 200);
        let (mut earlier, is_resumed) = lab.client(HOST, &config).await;
        assert!(is_resumed && earlier.get("/").await.status == 200);
        require_device(&mut lab);
        assert_eq!(earlier.get("/").await.status, 421);
        let again = earlier.request("GET", "/", empty());
        assert!(earlier.try_ask(again).await.is_err(), "the connection is closed");
        for status in [200, 200, 403] {
            if status == 403 {
                lab.gate.devices.lock().clear();
            }
            let (mut client, is_resumed) = lab.client(HOST, &config).await;
            assert_eq!((is_resumed, client.get("/").await.status.as_u16()), (false, status));
        }
    }
}

#[tokio::test]
async fn http3_asks_for_the_same_names_and_does_not_resume_their_sessions() {
    let (over_tcp, target) = lab_for_devices().await;
    let mut lab = Lab::with_http3(Limits::default()).await;
    lab.publish_local(HOST, Method::Http, 1, &target);
    lab.publish_local(OTHER, Method::Http, 2, &target);
    lab.plan = over_tcp.plan.clone();
    lab.apply();
    let device = add_device(&lab, "ann@example.com");
    let (with_device, keychain) = config(b"h3", &[&device.certificate], &device.key_pkcs8);
    let mut earlier = lab.http3_with(HOST, &with_device).await.expect("a handshake");
    assert_eq!(earlier.get("/").await.status, 200);
    require_device(&mut lab);
    assert_eq!(earlier.get("/").await.status, 421);
    assert!(earlier.ask(("GET", "/"), &[], &[]).await.is_err(), "the connection is closed");

    let mut shared = lab.http3_with(OTHER, &with_device).await.expect("a handshake");
    assert_eq!(shared.get("/").await.status, 200);
    shared.host = HOST.into();
    assert_eq!((shared.get("/").await.status.as_u16(), keychain.asked.load(Relaxed)), (421, 0));
    for asked in [1, 2] {
        let mut client = lab.http3_with(HOST, &with_device).await.expect("a handshake");
        assert_eq!((client.get("/").await.status.as_u16(), keychain.asked.load(Relaxed)), (200, asked));
    }
    let refused = lab.http3(HOST).await.expect("a handshake").get("/").await;
    assert_eq!((refused.text(), refused.header("alt-svc")), ("device_required\n", "clear"));
    let served = lab.http3_with(HOST, &with_device).await.expect("a handshake").get("/").await;
    assert_eq!((served.status.as_u16(), served.header("alt-svc")), (200, "clear"));
}

#[tokio::test]
async fn a_request_needs_the_device_of_its_person_and_its_key() {
    let (mut lab, target) = lab_for_ann().await;
    require_device(&mut lab);
    let [ann, bob] = ["ann@example.com", "bob@example.com"].map(|person| add_device(&lab, person));
    let unknown =
        IssuedDevice::new("ann@example.com", CONTROL, Duration::from_secs(600)).expect("a certificate");
    let fields = [PAGE, ("cookie", "__Host-pangolin_visit=user.1")];
    for (chain, key, expected) in [
        (&[][..], &ann, "device Missing"),
        (&[&unknown.certificate[..]], &unknown, "device Unknown"),
        (&[&unknown.certificate[..], &ann.certificate[..]], &unknown, "device Unknown"),
        (&[&bob.certificate[..]], &bob, "device OtherPerson"),
        (&[&ann.certificate[..]], &ann, "t1\n"),
    ] {
        let (mut client, _) = lab.client(HOST, &config(b"h2", chain, &key.key_pkcs8).0).await;
        assert!(ask(&mut client, "GET", "/.pangolin/sign-out", &fields).await.text().starts_with("own GET"));
        let response = ask(&mut client, "GET", "/", &fields).await;
        assert!(response.text().starts_with(expected), "{response:?}");
    }
    assert_eq!((lab.get(HOST, "/").await.text(), target.hits()), ("device_required\n", 1));

    // With TLS 1.3, the client learns of the failure when it reads.
    let (config, _) = config(b"h2", &[&ann.certificate], &bob.key_pkcs8);
    let mut stream = connect_with(lab.https, HOST, config).await.expect("a handshake");
    assert!(tokio::io::AsyncReadExt::read_u8(&mut stream).await.is_err());
}

#[tokio::test]
async fn a_revocation_ends_open_streams_and_the_use_of_open_connections() {
    let (mut lab, _target) = lab_for_devices().await;
    Arc::make_mut(&mut access(&mut lab).settings).rules = vec!["1: deny path /echo and device not".into()];
    lab.apply();
    let device = add_device(&lab, "ann@example.com");
    let (mut client, _) = lab.client(HOST, &config(b"h2", &[&device.certificate], &device.key_pkcs8).0).await;
    let stream = Echo::open(&mut client, PAGE).await;
    lab.gate.devices.lock().clear();
    lab.gate.revision.fetch_add(1, Relaxed);
    stream.wait_for_failure("revoked").await;
    assert_eq!(client.get("/").await.status, 200);
    assert_eq!(client.get("/echo").await.text(), "device_required\n");
}

/// Returns a certificate and its key. Without an issuer, it is self-signed.
fn issue(
    name: &str,
    issuer: Option<&Issuer<'_, KeyPair>>,
    change: impl Fn(&mut CertificateParams),
) -> (Vec<u8>, Issuer<'static, KeyPair>) {
    let mut params = CertificateParams::default();
    let key = KeyPair::generate().expect("a key");
    params.distinguished_name.push(DnType::CommonName, name);
    change(&mut params);
    let certificate =
        issuer.map_or_else(|| params.self_signed(&key), |issuer| params.signed_by(&key, issuer));
    (certificate.expect("a certificate").der().to_vec(), Issuer::new(params, key))
}

#[tokio::test]
async fn certificates_of_an_authority_count_while_it_is_trusted() {
    let authority = |params: &mut CertificateParams| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let (root, by_root) = issue("root", None, authority);
    let (_, by_other) = issue("root", None, authority);
    let (middle, by_middle) = issue("middle", Some(&by_root), authority);
    let (mut lab, _target) = lab_for_devices().await;
    access(&mut lab).devices.authorities = Arc::new(vec![Der(root)]);
    require_device(&mut lab);
    let connect = async |lab: &Lab, issuer, change: fn(&mut CertificateParams)| {
        let (certificate, own) = issue("laptop", Some(issuer), change);
        lab.client(HOST, &config(b"h2", &[&certificate, &middle], &own.key().serialize_der()).0).await.0
    };
    let refused: [(_, fn(&mut CertificateParams)); 4] = [
        (&by_other, |_| {}),
        (&by_root, |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]),
        (&by_root, |params| params.not_after = (SystemTime::now() - Duration::from_secs(60)).into()),
        (&by_root, |params| params.not_before = (SystemTime::now() + Duration::from_secs(600)).into()),
    ];
    for (case, (issuer, change)) in refused.into_iter().enumerate() {
        assert_eq!(connect(&lab, issuer, change).await.get("/").await.status, 403, "case {case}");
    }
    let stream = Echo::open(&mut connect(&lab, &by_middle, |_| {}).await, PAGE).await;
    access(&mut lab).devices.authorities = Arc::default();
    lab.apply();
    stream.wait_for_failure("the authority was removed").await;
}
