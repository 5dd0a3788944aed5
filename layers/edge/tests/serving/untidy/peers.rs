//! Real Caddy, Traefik and nginx in front of a target.

use std::{
    fs,
    net::{SocketAddr, TcpListener, TcpStream},
    process::Stdio,
};

use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::lab::wait_until;

/// The command line of each proxy, and its file `config.yml`.
const PROXIES: [(&str, &str); 3] = [
    (
        "caddy run --adapter caddyfile --config config.yml",
        "{\nadmin off\nauto_https off\n}\n:PORT {\nbind IP\nreverse_proxy TARGET\n}",
    ),
    (
        "traefik --global.checkNewVersion=false --entryPoints.web.address=IP:PORT --providers.file.filename=config.yml",
        "http: {routers: {a: {rule: 'PathPrefix(`/`)', service: a}}, services: {a: {loadBalancer: {servers: [url: 'http://TARGET']}}}}",
    ),
    (
        "/usr/sbin/nginx -p . -e stderr -c config.yml",
        "daemon off; master_process off; pid pid; events {} http { access_log off; client_body_temp_path t; proxy_temp_path t; \
         fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t; \
         server { listen IP:PORT; location / { proxy_pass http://TARGET; proxy_http_version 1.1; } } }",
    ),
];

pub(super) struct Peer {
    pub(super) program: &'static str,
    pub(super) address: SocketAddr,
    _running: (Child, TempDir),
}

/// Starts those that are installed.
pub(super) async fn start(target: SocketAddr) -> Vec<Peer> {
    let mut peers = Vec::new();
    for (line, config) in PROXIES {
        let any = SocketAddr::from(([127, 4, rand::random(), rand::random::<u8>() | 1], 0));
        let address = TcpListener::bind(any).and_then(|free| free.local_addr()).expect("a port");
        let fill = |text: &str| {
            text.replace("IP", &address.ip().to_string())
                .replace("PORT", &address.port().to_string())
                .replace("TARGET", &target.to_string())
        };
        let folder = tempfile::tempdir().expect("a folder");
        let (program, words) = line.split_once(' ').expect("words");
        fs::write(folder.path().join("config.yml"), fill(config)).expect("written");
        let mut command = Command::new(program);
        command
            .args(fill(words).split(' '))
            .current_dir(&folder)
            .env("HOME", folder.path())
            .kill_on_drop(true);
        let Ok(child) = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn() else {
            println!("skipped: {program} is not installed");
            continue;
        };
        wait_until(program, || TcpStream::connect(address).is_ok()).await;
        peers.push(Peer { program, address, _running: (child, folder) });
    }
    peers
}
