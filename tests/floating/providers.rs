//! Addresses that a hosting company routes: a stand-in for Hetzner's Cloud API, and a program. Both change a route of the router.

use std::{
    net::{IpAddr, TcpListener},
    os::unix::fs::PermissionsExt as _,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use http::{Method, Response};
use pangolin_chaos::host::Network;
use parking_lot::Mutex;
use serde_json::{Value, json};
use warp::{Filter as _, filters::path::FullPath};

use super::lab::{Lab, ROUTER, SITE, stays};
use crate::{cases::networks::ip, vpn::lab::until};

const ADDRESS: &str = "203.0.113.9";
const TOKEN: &str = "token-of-the-project";
/// How long an action runs, which is assumed. The address is locked meanwhile.
const ACTION_TIME: Duration = Duration::from_secs(2);

/// One project with a server for each node, whose ID is its position, and one Floating IP.
struct Hetzner {
    router: Network,
    servers: Vec<IpAddr>,
    assigned: Option<usize>,
    /// The running action: its server and its start.
    action: Option<(usize, Instant)>,
    /// Statuses with which the next assignments are refused.
    refusals: Vec<u16>,
    /// The nodes that have sent assignments.
    writers: Vec<usize>,
}

impl Hetzner {
    fn assign(&mut self, server: usize) {
        ip(&self.router, &format!("route replace {ADDRESS} via {}\n", self.servers[server]));
        self.assigned = Some(server);
    }

    fn respond(&mut self, node: usize, route: &str, authorization: &str, body: &[u8]) -> (u16, Value) {
        if let Some((server, _)) = self.action.take_if(|(_, began)| began.elapsed() >= ACTION_TIME) {
            self.assign(server);
        }
        let error = |status, code: &str| (status, json!({ "error": { "code": code, "message": code } }));
        let action = |status: &str| json!({ "action": { "id": 13, "status": status, "error": null } });
        let floating =
            json!({ "id": 7, "ip": ADDRESS, "type": "ipv4", "server": self.assigned, "blocked": false });
        let meta = json!({ "pagination": { "next_page": null } });
        match route {
            _ if authorization != format!("Bearer {TOKEN}") => error(401, "unauthorized"),
            "GET /v1/floating_ips" => (200, json!({ "floating_ips": [floating], "meta": meta })),
            "GET /v1/floating_ips/7" => (200, json!({ "floating_ip": floating })),
            "GET /v1/floating_ips/actions/13" => {
                (200, action(if self.action.is_some() { "running" } else { "success" }))
            }
            "GET /v1/servers" => {
                let server =
                    |(id, own)| json!({ "id": id, "public_net": { "ipv4": { "ip": own }, "ipv6": null } });
                (
                    200,
                    json!({ "servers": Vec::from_iter(self.servers.iter().enumerate().map(server)), "meta": meta }),
                )
            }
            "POST /v1/floating_ips/7/actions/assign" => {
                assert_eq!(serde_json::from_slice::<Value>(body).expect("JSON"), json!({ "server": node }));
                self.writers.push(node);
                match self.refusals.pop().or(self.action.map(|_| 423)) {
                    Some(429) => error(429, "rate_limit_exceeded"),
                    Some(status) => error(status, "locked"),
                    None => {
                        self.action = Some((node, Instant::now()));
                        (201, action("running"))
                    }
                }
            }
            _ => error(404, "not_found"),
        }
    }
}

/// Serves the API on the loopback interface of each node.
fn serve_hetzner(lab: &Lab) -> Arc<Mutex<Hetzner>> {
    let router = lab.host(ROUTER).clone();
    let servers = lab.cluster.nodes.iter().map(|node| node.address).collect();
    let hetzner =
        Hetzner { router, servers, assigned: None, action: None, refusals: Vec::new(), writers: Vec::new() };
    let hetzner = Arc::new(Mutex::new(hetzner));
    for node in 0..SITE {
        let listener = lab.host(node).within(|| Ok(TcpListener::bind("127.0.0.1:8080")?)).expect("bound");
        listener.set_nonblocking(true).expect("set");
        let shared = Arc::clone(&hetzner);
        let request = warp::method()
            .and(warp::path::full())
            .and(warp::header("authorization"))
            .and(warp::body::bytes());
        let routes =
            request.map(move |method: Method, path: FullPath, authorization: String, body: Bytes| {
                let (status, body) = shared.lock().respond(
                    node,
                    &format!("{method} {}", path.as_str()),
                    &authorization,
                    &body,
                );
                Response::builder().status(status).body(body.to_string())
            });
        tokio::spawn(
            warp::serve(routes)
                .incoming(tokio::net::TcpListener::from_std(listener).expect("a listener"))
                .run(),
        );
    }
    hetzner
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_confirmed_holder_assigns_a_floating_ip() {
    let Some(lab) = Lab::start(3, |_| {}).await else { return };
    let hetzner = serve_hetzner(&lab);
    let file = lab.cluster.dir().join("token");
    let add = |token: &str| {
        std::fs::write(&file, format!("{token}\r\n")).expect("written");
        lab.try_ctl(
            0,
            &format!(
                "floating add {ADDRESS} --driver hetzner --url http://127.0.0.1:8080 --token-file {}",
                file.display()
            ),
        )
    };
    let refused = add("another-token");
    assert!(
        !refused.success && refused.stderr.contains("401") && !refused.stderr.contains("another-token"),
        "{refused:?}"
    );
    hetzner.lock().assigned = Some(99);
    assert!(add(TOKEN).stderr.contains("assigned to the server 99, which is not a node"));
    hetzner.lock().assigned = None;
    add(TOKEN).ok("floating add").expect("added");
    let first = lab.served_by_one(ADDRESS, None);
    assert!((0..SITE).all(|node| hetzner.lock().writers.contains(&node)), "every node was tested");

    lab.cut_off(first);
    hetzner.lock().refusals = vec![423, 429];
    let is_moved = || hetzner.lock().assigned.filter(|server| *server != first);
    let next = until("another server", is_moved);
    until("the page", || lab.serves(ADDRESS).then_some(()));
    hetzner.lock().writers.clear();
    // As if a request of the former holder had arrived late.
    hetzner.lock().assign(first);
    assert_eq!(until("the repair", is_moved), next);
    stays("the former holder writes nothing", 4, || !hetzner.lock().writers.contains(&first));
    lab.network.unblock("cut").expect("removed");
    assert_eq!(lab.served_by_one(ADDRESS, Some(first)), next);
}

/// Starts nodes with a program that notes its calls in `claim.log`, and fails if the file `claim.NODE` exists.
async fn start_with_program() -> Option<Lab> {
    let configure = |lab: &Lab| {
        let program = lab.cluster.dir().join("claim");
        let router = lab.host(ROUTER).path();
        let script = format!(
            "#!/bin/sh\nPATH=$PATH:/usr/sbin\necho \"$2 $3\" >> \"$0.log\"\n\
             [ ! -e \"$0.$2\" ] || {{ echo no credentials >&2; exit 1; }}\n\
             nsenter --net={} ip route replace \"$1\" via \"10.77.0.1${{2#n}}\"\n",
            router.display()
        );
        std::fs::write(&program, script).expect("written");
        std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).expect("executable");
        for node in &lab.cluster.nodes {
            let text = std::fs::read_to_string(node.config()).expect("read");
            std::fs::write(node.config(), format!("{text}\n[floating]\ncommand = {program:?}\n"))
                .expect("written");
        }
    };
    Lab::start(3, configure).await
}

#[tokio::test]
#[ignore = "takes more than a minute"]
async fn a_holder_whose_program_fails_lets_another_node_try() {
    let Some(lab) = start_with_program().await else { return };
    lab.ctl(0, &format!("floating add {ADDRESS} --driver command"));
    let broken = (lab.served_by_one(ADDRESS, None) + 1) % 3;
    std::fs::write(lab.cluster.dir().join(format!("claim.n{}", broken + 1)), "").expect("written");
    let moved = lab.try_ctl(0, &format!("floating move {ADDRESS} n{}", broken + 1));
    assert!(moved.stderr.contains("no credentials") && lab.serves(ADDRESS), "{moved:?}");
    lab.served_by_one(ADDRESS, Some(broken));
}

#[tokio::test]
async fn only_the_confirmed_holder_runs_its_program() {
    let Some(lab) = start_with_program().await else { return };
    let calls = || std::fs::read_to_string(lab.cluster.dir().join("claim.log")).expect("calls");
    lab.ctl(0, &format!("floating add {ADDRESS} --driver command"));
    let first = lab.served_by_one(ADDRESS, None);
    lab.cut_off(first);
    let other = (first + 1) % 3;
    let is_moved = |known: &pangolin_wire::FloatingAddress| {
        known.state == "active" && known.node != Some(format!("n{}", first + 1))
    };
    let moved = until("another holder", || lab.listed(other, ADDRESS).filter(is_moved));
    until("the page", || lab.serves(ADDRESS).then_some(()));
    let call = format!("{} {}", moved.node.expect("a holder"), moved.epoch);
    stays("only the new holder runs it", 8, || {
        calls().lines().skip_while(|line| *line != call).all(|line| line == call)
    });
    assert!(calls().contains(&call), "{}", calls());
}
