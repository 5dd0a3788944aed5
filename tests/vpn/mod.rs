//! Private access with `wg-quick` behind a router. The ignored tests also check the promised times: `night.sh` runs them alone.

#![allow(clippy::print_stdout, reason = "a test that is skipped says so, and the others print their times")]

mod failures;
pub(crate) mod lab;
pub(crate) mod lan;
mod network_programs;
mod networks;
mod sharing;

use std::{
    io::ErrorKind,
    net::{IpAddr, UdpSocket},
    time::Duration,
};

use pangolin_chaos::connector::Connector;
use pangolin_test_support::HANG_LIMIT;

use self::lab::{DEVICES, Lab, ROUTER, SITE, connect, echoes, echoes_datagram, is_reset, until};

const WEB: &str = "https://web.demo.test/headers";

/// The site has one tunnel, so two gateways relay.
#[tokio::test(flavor = "multi_thread")]
async fn only_listed_people_reach_private_services() {
    let Some(lab) = Lab::start(&Connector::newt_or_plain().expect("a connector"), false).await else {
        return;
    };
    all_steps(&lab);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "checks times"]
async fn access_changes_within_a_second() {
    let Some(lab) = Lab::start(&Connector::Pangolin(None), true).await else { return };
    all_steps(&lab);
}

fn all_steps(lab: &Lab) {
    let (id, _) = lab.add_profile("laptop");
    lookups_are_answered(lab);
    ports_stay_private(lab);
    applications_accept_profiles(lab);
    others_are_refused(lab);
    networks_are_admitted(lab);
    withdrawals_end_flows(lab, &id);
    gateways_can_be_changed(lab);
}

/// A large web page causes hundreds of queries at once, each from its own port.
fn lookups_are_answered(lab: &Lab) {
    until("the private name", || lab.resolve("nas"));
    let answered = lab.device.network.within(|| {
        let mut sockets = Vec::new();
        for (id, kind) in (0..450_u16).zip([1, 28, 65].into_iter().cycle()) {
            let header = [&id.to_be_bytes()[..], &[1, 0, 0, 1, 0, 0, 0, 0, 0, 0]].concat();
            let socket = UdpSocket::bind("0.0.0.0:0")?;
            socket.set_read_timeout(Some(HANG_LIMIT))?;
            socket.send_to(
                &[&header[..], b"\x03nas\x04demo\x04test\0", &[0, kind, 0, 1]].concat(),
                "100.88.0.1:53",
            )?;
            sockets.push(socket);
            // The test is about the limits of the gateway, not about the buffers of the hosts on the way.
            std::thread::sleep(Duration::from_millis(2));
        }
        Ok(sockets.iter().take_while(|socket| socket.recv(&mut [0; 512]).is_ok()).count())
    });
    assert_eq!(answered.expect("sent"), 450);
}

fn gateways_can_be_changed(lab: &Lab) {
    for port in [53, 443, 51820] {
        assert!(lab.try_ctl(&format!("vpn enable --port {port}")).stderr.contains("invalid port"), "{port}");
    }
    lab.ctl("vpn enable --node n2");
    lab.ctl("vpn disable --yes");
    assert_eq!(lab.json("vpn enable")["gateways"].as_array().map(Vec::len), Some(1));
}

#[track_caller]
fn expect_status(status: &str, request: impl Fn() -> String) -> String {
    until(status, || Some(request()).filter(|response| response.ends_with(status)))
}

#[track_caller]
fn expect_refusal(lab: &Lab, to: (IpAddr, u16)) {
    let is_refused =
        || connect(&lab.device.network, to).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused);
    lab.within(1, "a refusal", || until(&format!("a refusal by {to:?}"), || is_refused().then_some(())));
}

fn ports_stay_private(lab: &Lab) {
    let _flows = lab.flows();
    lab.ctl("publish git.demo.test --to tcp://127.0.0.1:8 --port 22 --public");
    let public = (lab.cluster.nodes[1].address, 22);
    let earlier = until("the public port", || connect(&lab.device.network, public).ok().filter(echoes));
    let revision = lab.json("status")["revision"].as_str().expect("a revision").to_owned();
    lab.ctl("access set git.demo.test --sign-in");
    lab.ctl(r#"settings resource git.demo.test --ports {"22/tcp":null} --private-ports {"22/tcp":{}}"#);
    until("the end of the public connection", || (!echoes(&earlier)).then_some(()));
    assert_ne!(lab.open("git", 22).peer_addr().ok(), lab.open("nas", 22).peer_addr().ok());

    for line in [
        "port open 22/tcp --public --resource git.demo.test",
        "publish git.demo.test --to tcp://127.0.0.1:8 --port 2222 --public",
    ] {
        let output = lab.try_ctl(line);
        assert!(!output.success && output.stderr.contains("private"), "{output:?}");
    }
    lab.ctl(&format!("backup restore --at {revision} --yes"));
    let private = lab.open("git", 22).peer_addr().expect("an address");
    lab.ctl("access set git.demo.test --public");
    expect_refusal(lab, (private.ip(), 22));
    lab.cluster.nodes.iter().for_each(|node| expect_refusal(lab, (node.address, 22)));
    assert!(lab.ctl("export").contains("private_ports:"));

    // The outer address of a tunnel opens no public port, and a restore closes an application again.
    let allowed = format!(r#"{{"2223/tcp":{{"allow":["{}/32"]}}}}"#, lab.network.plugs[ROUTER].address);
    lab.ctl("publish shell.demo.test --to tcp://127.0.0.1:8 --port 2223 --public");
    lab.ctl("access set shell.demo.test --sign-in --vpn-only");
    let inside = lab.open("shell", 2223).peer_addr().expect("an address");
    lab.ctl(&format!("settings resource shell.demo.test --ports {allowed}"));
    expect_refusal(lab, (inside.ip(), 2223));
    let revision = lab.json("status")["revision"].as_str().expect("a revision").to_owned();
    lab.ctl("access set shell.demo.test --no-vpn");
    lab.ctl(&format!("backup restore --at {revision} --yes"));
    assert_eq!(lab.json("access show shell.demo.test")["vpn"], "only");
    lab.ctl("resource delete shell.demo.test --yes");

    assert!(lab.ctl("access show nas.demo.test").contains("22/tcp"));
    assert!(lab.ctl("why nas.demo.test --verbose").contains("100.88.0.2, 100.88.64.2, 100.88.128.2"));
    lab.wait_for_output("vpn list", &format!("at n3 from {}", lab.network.plugs[ROUTER].address));
}

fn applications_accept_profiles(lab: &Lab) {
    lab.ctl("access set web.demo.test --sign-in --vpn");
    let fields = until("the user", || {
        Some(lab.curl(WEB)).filter(|fields| fields.contains(r#""remote-user":"ada@example.com""#))
    });
    // The device can forge its public address, so the application gets the one inside the VPN.
    let profiles = lab.json("vpn list");
    let mut addresses =
        profiles["profiles"].as_array().into_iter().flatten().map(|profile| &profile["address"]);
    assert!(addresses.any(|address| fields.contains(&format!(r#""x-forwarded-for":{address}"#))), "{fields}");
    expect_status("401", || lab.outside(WEB));
    for (options, status) in [
        ("-d a=b", "200"),
        ("-X POST -H origin:https://other.test", "403"),
        ("-H sec-fetch-site:cross-site -H sec-fetch-dest:iframe -H sec-fetch-mode:navigate", "403"),
        ("-H sec-fetch-site:cross-site -H sec-fetch-dest:document -H sec-fetch-mode:navigate", "200"),
    ] {
        assert!(lab.curl(&format!("{options} {WEB}")).ends_with(status), "{options}");
    }
    assert!(lab.curl("-L http://web.demo.test/").ends_with("200"));

    let browser =
        || lab.outside(&format!("-L -b cookies -H sec-fetch-mode:navigate -H accept:text/html {WEB}"));
    expect_status("200", browser);
    lab.ctl("access set web.demo.test --vpn-only --rule '10 allow path /headers'");
    assert!(expect_status("403", browser).contains("needs the VPN"));
    assert_eq!(lab.curl("-o /dev/null -w %{size_download} https://web.demo.test/bytes?3000000"), "3000000");
    lab.ctl("access set web.demo.test --vpn --no-rule 10");
}

fn others_are_refused(lab: &Lab) {
    let nas = lab.resolve("nas").expect("an address");
    for to in [(nas, 23), (nas, 7420), ([100, 88, 0, 1].into(), 7420), ([100, 88, 0, 99].into(), 22)] {
        expect_refusal(lab, to);
    }
    lab.wait_for_output("requests", "the port is not published");

    for url in [WEB, DEVICES] {
        expect_status("421", || lab.curl(&format!("--connect-to ::{nas}: {url}")));
    }

    let own = lab.device.run("cat lab.conf").expect("read").stdout;
    lab.ctl("org create other");
    let lists_ada = |org: &str| {
        crate::hosts::pangolinctl(&lab.cluster, 0, &["--org", org, "vpn", "list"])
            .ok("vpn list")
            .expect("listed")
            .stdout
            .contains("ada@example.com")
    };
    assert!(lists_ada("demo") && !lists_ada("other"));
    let invited =
        crate::hosts::pangolinctl(&lab.cluster, 0, &["--org", "other", "user", "invite", "eve@example.com"]);
    assert!(invited.success, "{invited:?}");
    let other = lab.ctl("vpn add eve@example.com --name phone");
    lab.use_profile(&other);
    expect_refusal(lab, (nas, 22));
    expect_refusal(lab, (nas, 443));
    assert!(!lab.ctl("requests").contains("eve@"));
    for (person, expected) in [("ada", "has access: VPN profile"), ("eve", "has no access: no permission")] {
        let text = lab.ctl(&format!(
            "access explain nas.demo.test --as {person}@example.com --from 192.0.2.1 --vpn --port 22/tcp"
        ));
        assert!(text.contains(expected), "{text}");
    }
    let address = |profile: &str| {
        profile.lines().find(|line| line.starts_with("Address")).expect("an address").to_owned()
    };
    lab.use_profile(&other.replace(&address(&other), &address(&own)));
    assert_eq!(
        connect(&lab.device.network, (nas, 22)).err().map(|error| error.kind()),
        Some(ErrorKind::TimedOut)
    );
    lab.use_profile(&own);
}

fn networks_are_admitted(lab: &Lab) {
    lab.ctl("access set web.demo.test --admit 12h");
    lab.ctl("target create --resource web.demo.test --site home --ip 127.0.0.1 --port 8 --method tcp");
    lab.ctl("port open 9000/tcp --resource web.demo.test --admit 1h");
    let node = lab.cluster.nodes[2].address;
    let neighbour = &lab.network.plugs[SITE].network;
    let has_access = |from| echoes(&until("the port", || connect(from, (node, 9000)).ok()));
    assert!(!has_access(&lab.device.network));
    assert!(lab.outside(&format!("-b cookies {DEVICES}")).contains("Everyone on this network"));
    let admit = format!("action=admit&id={}", lab.json("resource show web.demo.test")["resourceId"]);
    let proxied = lab.outside(&format!("-b cookies -H x-forwarded-for:198.51.100.7 -d '{admit}' {DEVICES}"));
    assert!(proxied.contains("only the address of a proxy") && proxied.ends_with("400"));
    assert!(!has_access(&lab.device.network));
    lab.submit(&admit);
    let own = lab.network.plugs[ROUTER].address;
    lab.wait_for_output("access show web.demo.test", &format!("{own}/32"));
    lab.wait_for_output("access admission list web.demo.test", "ada@example.com");
    assert!(!expect_status("200", || lab.outside(WEB)).contains("remote-user"));
    assert!(!has_access(neighbour));
    let forged = format!(
        "curl -sk --connect-to ::{node}: -H x-forwarded-for:{} {WEB}",
        lab.network.plugs[ROUTER].address
    );
    let other = pangolin_chaos::vpn_device::VpnDevice::new(neighbour.clone()).expect("a device");
    assert_eq!(other.run(&forged).expect("curl runs").stdout, "sign_in_required\n");

    let sign_out = || drop(lab.outside("-b cookies -d '' https://control.demo.test/sign-out"));
    let expire = || {
        lab.ctl("port update 9000/tcp --resource web.demo.test --admit 1s");
        lab.ctl("access set web.demo.test --admit 1s");
    };
    let withdraw = || drop(lab.ctl(&format!("access admission end web.demo.test {own}/32")));
    for (what, end) in [
        ("an administrator", &withdraw as &dyn Fn()),
        ("a sign-out", &sign_out),
        ("the end of an admission", &expire),
    ] {
        lab.submit(&admit);
        let stream =
            until("the admission", || connect(&lab.device.network, (node, 9000)).ok().filter(echoes));
        std::thread::scope(|scope| {
            let request = scope.spawn(|| lab.outside("https://web.demo.test/wait?15000"));
            std::thread::sleep(lab::SECOND / 2);
            end();
            lab.within(1, what, || {
                assert!(is_reset(&stream) && !request.join().expect("curl ends").ends_with("200"))
            });
        });
        lab.sign_in();
    }
}

fn withdrawals_end_flows(lab: &Lab, id: &str) {
    let withdraw = |line: &str| {
        let flows = lab.flows();
        lab.ctl(line);
        lab.within(1, line, || {
            assert!(flows.iter().all(|(stream, _)| is_reset(stream)), "{line}");
            flows.iter().for_each(|(_, socket)| until(line, || (!echoes_datagram(socket)).then_some(())));
        });
    };
    withdraw(&format!("access set nas.demo.test --rule '10 deny net {}'", lab.network.plugs[ROUTER].address));
    lab.ctl("access set nas.demo.test --rule '10 deny path /*'");
    lab.ctl("role create family");
    lab.ctl("user assign ada@example.com --role family");
    lab.ctl("access set nas.demo.test --role family");
    withdraw("user assign ada@example.com --no-roles");
    lab.wait_for_output("requests --user ada@example.com", "no permission");
    lab.ctl("access set nas.demo.test --sign-in");

    withdraw("org sign-in demo --session-limit 1h");
    assert!(lab.resolve("control").is_some() && lab.ctl("vpn list").contains("locked"));
    assert!(lab.curl(&format!("-H sec-fetch-mode:navigate -H accept:text/html {WEB}")).contains(DEVICES));
    lab.submit(&format!("action=unlock&id={id}"));
    lab.within(1, "an unlock", || lab.open("nas", 22));

    let revision = lab.json("status")["revision"].as_str().expect("a revision").to_owned();
    withdraw(&format!("vpn remove {id} --yes"));
    let page = lab.submit("action=add&name=phone");
    lab.use_profile(
        page.split_once("<pre>").and_then(|(_, rest)| rest.split_once("</pre>")).expect("a profile").0,
    );
    withdraw("user suspend ada@example.com");
    lab.ctl("user resume ada@example.com");
    lab.ctl(&format!("backup restore --at {revision} --yes"));
    assert_eq!(lab.json("vpn list ada")["profiles"], serde_json::json!([]));
}
