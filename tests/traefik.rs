//! Three nodes beside a real Traefik, which has the public port on two hosts and is behind the node on one.

use std::{
    fs::Permissions,
    net::{Ipv4Addr, SocketAddr},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use pangolin_chaos::{
    cluster::{Cluster, START_TIMEOUT},
    dns::{self, Kind},
    https::Https,
    process::Process,
    site::{ORG, Site},
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
    time::timeout,
};

use crate::{
    cases::tenants::org_client,
    hosts::{TIMEOUT, free_port, pangolinctl, test_options, wait_for},
    traffic::tls_backend,
};

/// The node that has the public port itself. It runs during the whole test.
const NODE_IN_FRONT: usize = 1;
const VISITOR: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 77);
const OTHER_VISITOR: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 78);
const PASSWORD: &str = "correct horse battery staple";

fn find_traefik() -> Option<PathBuf> {
    std::env::var_os("TRAEFIK_BIN").map(PathBuf::from).or_else(|| {
        let path = std::env::var_os("PATH")?;
        std::env::split_paths(&path).map(|dir| dir.join("traefik")).find(|program| program.is_file())
    })
}

/// The Traefik on the host of a node.
struct Traefik {
    process: Process,
    directory: PathBuf,
    /// The node's listener for it.
    listener: SocketAddr,
    /// Trusts only the wildcard certificate of its own route.
    own_client: Https,
}

/// Starts Traefik with a route and a middleware of its own, and adds it to the configuration of the node.
fn start_traefik(program: &Path, cluster: &Cluster, position: usize) -> Traefik {
    let node = &cluster.nodes[position];
    let own_host = own_host(cluster);
    let directory = cluster.dir().join(format!("traefik-{}", node.name));
    let (pair, _) = self_signed(&own_host, &["demo.test", "*.demo.test"]);
    let own = json!({ "tls": { "certificates": [{ "certFile": pair["chain"], "keyFile": pair["key"] }] }, "http": {
        "routers": { "own": { "rule": format!("Host(`{own_host}`)"), "service": "ping@internal", "tls": {} } },
        "middlewares": { "mark": { "headers": { "customResponseHeaders": { "x-mark": "yes" } } } },
    } });
    std::fs::create_dir(&directory).expect("created");
    std::fs::set_permissions(&directory, Permissions::from_mode(0o2750)).expect("changed");
    std::fs::write(directory.join("own.yml"), format!("{own:#}")).expect("written");

    let [listener, https, http] = [(); 3].map(|()| SocketAddr::new(node.address, free_port(cluster)));
    let mut config = std::fs::read_to_string(node.config()).expect("read");
    config += &format!("\n[traefik]\ndirectory = {directory:?}\nlisten = \"{listener}\"\n");
    let mut command = Command::new(program);
    if position == NODE_IN_FRONT {
        config += &format!("address = \"{https}\"\nhosts = [\"{own_host}\"]\n");
        command.arg(format!("--entrypoints.websecure.address={https}"));
        command.arg("--entrypoints.websecure.proxyProtocol.trustedIPs=127.0.0.0/8");
    } else {
        let public_port = node.https().port();
        config = config
            .replace(
                &format!("[\"{}\"]", node.https()),
                &format!("[\"{https}\"]\npublic_port = {public_port}"),
            )
            .replace(&format!("[\"{}\"]", node.http()), &format!("[\"{http}\"]"));
        command.arg(format!("--entrypoints.websecure.address={}", node.https()));
        command.arg(format!("--entrypoints.web.address={}", node.http()));
    }
    std::fs::write(node.config(), config).expect("written");
    command.arg(format!("--providers.file.directory={}", directory.display())).args([
        "--providers.providersThrottleDuration=100ms",
        "--ping.manualRouting=true",
        "--global.checkNewVersion=false",
        "--global.sendAnonymousUsage=false",
    ]);
    let process =
        Process::spawn("traefik", command, &directory.with_extension("log")).expect("Traefik starts");
    let own_client = Https::trusting(pair["chain"].as_str().expect("PEM")).expect("the certificate");
    Traefik { process, directory, listener, own_client }
}

fn own_host(cluster: &Cluster) -> String {
    format!("own.{}", cluster.options.zone)
}

fn ctl(cluster: &Cluster, words: &[&str]) -> String {
    let words = [&["--org", ORG, "--timeout", "60s"][..], words].concat();
    pangolinctl(cluster, NODE_IN_FRONT, &words).ok("pangolinctl").expect("it succeeds").stdout
}

/// Sends one request with more header `fields`, and returns the response in lower case.
async fn exchange(mut stream: impl AsyncRead + AsyncWrite + Unpin, host: &str, fields: &str) -> String {
    let request = format!("GET / HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{fields}\r\n");
    let mut response = Vec::new();
    if stream.write_all(request.as_bytes()).await.is_ok() && stream.flush().await.is_ok() {
        let _ = stream.read_to_end(&mut response).await;
    }
    String::from_utf8_lossy(&response).to_lowercase()
}

/// Waits until the response at an address contains all these texts, and returns it.
async fn expect(https: &Https, at: SocketAddr, (host, fields): (&str, &str), texts: &[&str]) -> String {
    wait_for(&format!("{host} at {at} returns {texts:?}"), || async {
        let response = exchange(https.connect(at, host).await.ok()?, host, fields).await;
        texts.iter().all(|text| response.contains(text)).then_some(response)
    })
    .await
}

async fn connect_from(visitor: Ipv4Addr, at: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind((visitor, 0).into()).expect("bound");
    socket.connect(at).await.expect("connected")
}

async fn certificate(https: &Https, at: SocketAddr, host: &str) -> Option<Vec<u8>> {
    Some(https.connect(at, host).await.ok()?.get_ref().1.peer_certificates()?.first()?.to_vec())
}

#[tokio::test]
#[expect(clippy::print_stdout, reason = "a skipped test says so")]
async fn traefik_applies_middlewares_in_both_arrangements() {
    let Some(program) = find_traefik() else {
        println!("skipped: traefik is not installed (set TRAEFIK_BIN, or add it to PATH)");
        return;
    };
    let mut cluster = Cluster::prepare(test_options(3)).expect("configuration files");
    let mut traefiks = vec![start_traefik(&program, &cluster, 0), start_traefik(&program, &cluster, 1)];
    cluster.init().await.expect("a cluster");
    for position in [1, 2] {
        cluster.join(position).await.expect("joined");
    }
    cluster.wait_until_healthy(START_TIMEOUT).await.expect("healthy");
    Site::create_org(&cluster).await.expect("an organisation and a domain");
    let mut site = Site::publish(&cluster, "lab", "hello", None).await.expect("a site");
    site.wait_for_tunnels(&cluster, START_TIMEOUT).await.expect("tunnels");
    let https = cluster.https_client().await.expect("the authority");
    let public: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.https()).collect();
    let host = site.host.as_str();
    let marked = ["http/1.1 200", "x-backend: hello", "x-mark: yes"];

    // The third node has no Traefik yet, so it refuses the resource.
    ctl(&cluster, &["resource", "update", host, "--middleware", "mark@file"]);
    expect(&https, public[2], (host, ""), &["http/1.1 503", "has no traefik"]).await;
    let problem = format!("n3 refuses the requests for {host}");
    wait_for(&problem, || async { ctl(&cluster, &["problems"]).contains(&problem).then_some(()) }).await;
    cluster.nodes[2].terminate(TIMEOUT).expect("it stops");
    traefiks.push(start_traefik(&program, &cluster, 2));
    cluster.nodes[2].start_ready().await.expect("the node starts");

    for (at, traefik) in public.iter().copied().zip(&traefiks) {
        expect(&https, at, (host, ""), &marked).await;
        assert_eq!(https.websocket(at, host, "a word", TIMEOUT).await.expect("an echo"), "a word");
        expect(&https, at, (host, "Authorization: NTLM TlRM\r\n"), &["http/1.1 403", "ntlm and negotiate"])
            .await;
        check_addresses_and_names(&cluster, (&https, &traefik.own_client), at, host).await;
        check_listener(traefik).await;
    }
    let redirect =
        exchange(TcpStream::connect(cluster.nodes[0].http()).await.expect("connected"), host, "").await;
    assert!(redirect.contains(&format!("location: https://{host}:{}/", public[0].port())), "{redirect}");
    Box::pin(check_tls_port(&cluster, &https, &site, &public)).await;

    // A Traefik that keeps its previous configuration does not serve the resource without its new middlewares.
    let broken = traefiks[0].directory.join("broken.yml");
    std::fs::write(&broken, "http: [").expect("written");
    ctl(&cluster, &["resource", "update", host, "--middleware", "mark"]);
    let forged = (host, "X-Pangolin-Middlewares: [mark]\r\n");
    expect(&https, public[0], forged, &["http/1.1 503", "middlewares were not applied"]).await;
    std::fs::remove_file(broken).expect("removed");

    let password = cluster.dir().join("password");
    std::fs::write(&password, PASSWORD).expect("written");
    let password = password.to_str().expect("text");
    ctl(&cluster, &["access", "set", host, "--no-public", "--basic", "ada", "--basic-file", password]);
    let credentials = format!("Authorization: Basic {}\r\n", STANDARD.encode(format!("ada:{PASSWORD}")));
    let before = certificate(&https, public[0], host).await.expect("a certificate");
    ctl(&cluster, &["cert", "renew", host]);
    for at in public.iter().copied() {
        let refusal = expect(&https, at, (host, ""), &["http/1.1 401", "x-mark: yes"]).await;
        assert!(!refusal.contains("x-backend"), "{refusal}");
        expect(&https, at, (host, &credentials), &marked).await;
        wait_for("Traefik serves the renewed certificate", || async {
            certificate(&https, at, host).await.filter(|served| *served != before)
        })
        .await;
    }

    cluster.wait_until_healthy(TIMEOUT).await.expect("healthy");
    traefiks[0].process.kill();
    expect_withdrawal(&cluster, 0, host).await;
    cluster.nodes[0].kill();
    for at in &public[1..] {
        expect(&https, *at, (host, &credentials), &marked).await;
    }

    ctl(&cluster, &["access", "set", host, "--device"]);
    for at in &public[1..] {
        expect(&https, *at, (host, &credentials), &["http/1.1 421", "traefik does not pass on"]).await;
    }

    traefiks[NODE_IN_FRONT].process.kill();
    expect_withdrawal(&cluster, NODE_IN_FRONT, host).await;
}

/// Waits until DNS answers leave out a node whose Traefik is down, and a problem says so.
async fn expect_withdrawal(cluster: &Cluster, position: usize, host: &str) {
    let node = &cluster.nodes[position];
    wait_for(&format!("DNS drops {}", node.name), || async {
        let answer = dns::ask_once(cluster.nodes[NODE_IN_FRONT].dns(), host, Kind::A).await.ok()?;
        (!answer.addresses.is_empty() && !answer.addresses.contains(&node.address)).then_some(())
    })
    .await;
    let problem = format!("the Traefik of {} is down", node.name);
    wait_for(&problem, || async {
        let listed = pangolinctl(cluster, NODE_IN_FRONT, &["problems"]);
        listed.stdout.contains(&problem).then_some(())
    })
    .await;
}

/// Returns a request that imports a self-signed certificate, and the certificate.
fn self_signed(common_name: &str, names: &[&str]) -> (Value, Vec<u8>) {
    let key = rcgen::KeyPair::generate().expect("a key");
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let mut params = rcgen::CertificateParams::new(names).expect("names");
    params.distinguished_name.push(rcgen::DnType::CommonName, common_name);
    let certificate = params.self_signed(&key).expect("a certificate");
    (json!({ "chain": certificate.pem(), "key": key.serialize_pem() }), certificate.der().to_vec())
}

#[tokio::test]
#[expect(clippy::print_stdout, reason = "a skipped test says so")]
async fn traefik_serves_each_name_with_the_right_certificate() {
    let Some(program) = find_traefik() else {
        println!("skipped: traefik is not installed (set TRAEFIK_BIN, or add it to PATH)");
        return;
    };
    let mut cluster = Cluster::prepare(test_options(1)).expect("configuration files");
    let traefik = start_traefik(&program, &cluster, 0);
    cluster.init().await.expect("a cluster");
    Site::create_org(&cluster).await.expect("an organisation and a domain");
    an_imported_certificate_cannot_take_the_name_of_another_organisation(&cluster).await;
    each_name_keeps_its_trusted_certificate_through_reloads(&cluster, traefik).await;
}

async fn an_imported_certificate_cannot_take_the_name_of_another_organisation(cluster: &Cluster) {
    let wiki = "wiki.demo.test";
    let own = "own.other.test";
    let plain = "plain.other.test";
    for line in [
        "org create other",
        "--org other domain create other.test",
        "--org other resource create own.other.test --public",
        "--org other resource create plain.other.test --public",
        "--org demo resource create wiki.demo.test --public",
    ] {
        pangolinctl(cluster, 0, &line.split(' ').collect::<Vec<_>>()).ok(line).expect("created");
    }
    let https = cluster.https_client().await.expect("the authority");
    let at = cluster.nodes[0].https();
    for host in [wiki, own, "control.demo.test"] {
        wait_for(host, || certificate(&https, at, host)).await;
    }

    let other = org_client(cluster, "other").await;
    for (common_name, names) in [
        (wiki, &[own][..]),
        ("My server,WIKI.demo.test.", &[own]),
        ("*.demo.test", &[own]),
        (own, &[own, "127.0.0.1"]),
    ] {
        let refused = other.put::<_, Value>("/certificate", &self_signed(common_name, names).0).await;
        let error = refused.expect_err(common_name).to_string();
        assert!(error.contains("not in your domains"), "{error}");
    }

    // An administrator can store such a certificate, as organisations could with version 0.3.0.
    let operator = cluster.nodes[0].client().with_deadline(TIMEOUT);
    let stored: Value = operator.put("/certificate", &self_signed(wiki, &[own]).0).await.expect("imported");
    assert!(stored["warnings"].to_string().contains("Traefik does not get"), "{stored}");
    let (request, der) = self_signed("Other, Inc.", &[plain]);
    other.put::<_, Value>("/certificate", &request).await.expect("imported");
    let pem = request["chain"].as_str().expect("PEM");
    let trusting = Https::trusting(pem).expect("the certificate");
    assert_eq!(
        wait_for("Traefik has read the later import", || certificate(&trusting, at, plain)).await,
        der
    );
    for host in [wiki, own] {
        assert!(certificate(&https, at, host).await.is_some(), "{host} has lost the cluster's certificate");
    }
    let remarks = cluster.status().await.expect("a status").remarks;
    let about_traefik: Vec<_> =
        remarks.iter().filter(|remark| remark.starts_with("Traefik does not get")).collect();
    assert!(about_traefik.len() == 1 && about_traefik[0].contains(own), "{remarks:?}");
}

async fn each_name_keeps_its_trusted_certificate_through_reloads(cluster: &Cluster, traefik: Traefik) {
    let run = |line: &str| {
        pangolinctl(cluster, 0, &line.split(' ').collect::<Vec<_>>()).ok(line).expect("done").stdout
    };
    let mut clients = vec![(own_host(cluster), traefik.own_client)];
    let operator = cluster.nodes[0].client().with_deadline(TIMEOUT);
    // In each domain, another resource has only the internal certificate.
    for (domain, imported, host, other) in
        [("a.test", "*.a.test", "wiki.a.test", "a.test"), ("b.test", "b.test", "b.test", "*.b.test")]
    {
        for line in [
            format!("--org demo domain create {domain}"),
            format!("--org demo resource create {host} --public"),
            format!("--org demo resource create {other} --public"),
        ] {
            run(&line);
        }
        let (request, _) = self_signed(imported, &[imported]);
        operator.put::<_, Value>("/certificate", &request).await.expect("imported");
        clients.push((
            host.to_owned(),
            Https::trusting(request["chain"].as_str().expect("PEM")).expect("the certificate"),
        ));
    }
    let https = cluster.https_client().await.expect("the authority");
    let at = cluster.nodes[0].https();
    for round in 0..20 {
        let new = format!("r{round}.demo.test");
        run(&format!("--org demo resource create {new} --public"));
        for host in [&new, "a.test", "any.b.test"] {
            wait_for(host, || certificate(&https, at, host)).await;
        }
        for (host, client) in &clients {
            assert!(certificate(client, at, host).await.is_some(), "{host} after reload {round}");
        }
    }
    assert!(run("problems").contains("own sites that match *.b.test"));
}

/// Checks the address of the visitor, Traefik's own route, and the control host.
async fn check_addresses_and_names(
    cluster: &Cluster,
    (https, own_client): (&Https, &Https),
    at: SocketAddr,
    host: &str,
) {
    let page = https.get_on(connect_from(VISITOR, at).await, host, "/headers", TIMEOUT).await;
    let fields: Value = serde_json::from_slice(&page.expect("a page").body).expect("JSON");
    assert_eq!(fields["x-forwarded-for"], VISITOR.to_string(), "at {at}");
    assert!(fields["x-pangolin-middlewares"].is_null(), "{fields}");

    let own = expect(own_client, at, (&own_host(cluster), ""), &["http/1.1 200"]).await;
    assert!(!own.contains("x-pangolin-node"), "{own}");

    let control = format!("control.{}", cluster.options.zone);
    let pong = https.get(at, &control, "/ping", TIMEOUT).await.expect("a response");
    assert_eq!(pong.text(), "pong\n");
    // The node terminates this connection, so the middlewares would not apply.
    let reused = exchange(https.connect(at, &control).await.expect("connected"), host, "").await;
    assert!(reused.starts_with("http/1.1 421"), "{reused}");
}

/// Checks that a TLS port leads to its target without decryption, only for allowed visitors, and only while it is open.
async fn check_tls_port(cluster: &Cluster, https: &Https, site: &Site, public: &[SocketAddr]) {
    let host = format!("vault.{}", cluster.options.zone);
    let host = host.as_str();
    let site_id = site.id.to_string();
    let (target, der) = tls_backend(host).await;
    let pem = format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(der));
    let client = Https::trusting(&pem).expect("the certificate of the target");
    let ip = target.ip().to_string();
    let port = target.port().to_string();
    let destination = ["--site", site_id.as_str(), "--ip", ip.as_str(), "--port", port.as_str()];
    ctl(cluster, &["resource", "create", host, "--public"]);
    ctl(
        cluster,
        &[&["target", "create", "--resource", host, "--method", "tcp"][..], &destination[..]].concat(),
    );
    ctl(cluster, &["port", "open", "tls", "--resource", host, "--allow", &format!("{VISITOR}/32")]);
    for at in public.iter().copied() {
        let what = format!("the target responds at {at}");
        let response = wait_for(&what, || ask_target(&client, VISITOR, at, host)).await;
        assert_eq!(response, "from the backend");
        assert_eq!(ask_target(&client, OTHER_VISITOR, at, host).await, None, "at {at}");
    }

    ctl(cluster, &["port", "close", "tls", "--resource", host]);
    // Traefik gets a certificate only for a name with an HTTP target.
    ctl(
        cluster,
        &[&["target", "create", "--resource", host, "--method", "http"][..], &destination[..]].concat(),
    );
    for at in public.iter().copied() {
        wait_for(&format!("the name has the cluster's certificate at {at}"), || certificate(https, at, host))
            .await;
        assert_eq!(ask_target(&client, VISITOR, at, host).await, None, "at {at}");
    }
}

/// Returns the response of the target of a TLS port. `client` trusts only the target's own certificate.
async fn ask_target(client: &Https, visitor: Ipv4Addr, at: SocketAddr, host: &str) -> Option<String> {
    let asking = async {
        let mut stream = client.secure(connect_from(visitor, at).await, host).await.ok()?;
        stream.write_all(b"hello").await.ok()?;
        stream.flush().await.ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await.ok()?;
        Some(response)
    };
    timeout(Duration::from_secs(5), asking).await.ok()?
}

/// Checks that the node's listener does not respond without Traefik's certificate.
async fn check_listener(traefik: &Traefik) {
    let file = std::fs::read_to_string(traefik.directory.join("pangolin-cluster.yml")).expect("read");
    let document: Value = serde_json::from_str(file.split_once('\n').expect("a comment").1).expect("JSON");
    let transport = &document["http"]["serversTransports"]["pangolin-cluster"];
    let name = transport["serverName"].as_str().expect("a name");
    let client = Https::trusting(transport["rootCAs"][0].as_str().expect("PEM")).expect("an authority");
    assert_eq!(
        exchange(client.connect(traefik.listener, name).await.expect("connected"), name, "").await,
        ""
    );
}
