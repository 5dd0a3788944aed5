//! The proxies with which the edge is compared, and the service behind them. Each is one process.

use std::{
    fs,
    net::{SocketAddr, TcpStream},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use pangolin_chaos::{
    host::Host,
    process::{self, Process},
};
use tempfile::TempDir;

use super::client::HOST;

/// Time limit for the start of a server.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// Idle connections from a proxy to the service: one for each concurrent request of the largest load.
const IDLE_CONNECTIONS: usize = 256;
/// Maximum number of connections of a server. The service has those of all proxies.
const CONNECTIONS_MAX: usize = 4096;
/// Keeps nginx from closing a connection after 1,000 requests, which the other proxies don't do.
const KEEP_CONNECTIONS: &str = "keepalive_requests 100000000;";

/// A running server. Fields are dropped in order, so it ends before its files are deleted.
pub(crate) struct Server {
    pub(crate) process: Process,
    _dir: TempDir,
}

/// Starts nginx as the service, with a small and a large file.
///
/// # Errors
/// The program does not start.
pub(crate) fn start_service(host: &Host, address: SocketAddr) -> Result<Server> {
    let dir = tempfile::tempdir()?;
    fs::write(dir.path().join("small"), vec![b'a'; 1024])?;
    fs::write(dir.path().join("large"), vec![b'a'; 1024 * 1024])?;
    let path = dir.path().display();
    // After the PIN, the browser opens the first page.
    let http =
        format!("access_log off; sendfile on; server {{ listen {address}; root {path}; index small; }}");
    run_nginx(host, address, dir, &http)
}

/// Starts nginx in front of the service.
///
/// # Errors
/// The program does not start.
pub(crate) fn start_nginx(host: &Host, address: SocketAddr, service: SocketAddr) -> Result<Server> {
    let dir = create_certificate()?;
    let path = dir.path().display();
    // nginx 1.22 has TLS 1.3 only with this setting, as in Debian's nginx.conf. With TLS 1.2, a resumed handshake would have no
    // key exchange.
    let http = format!(
        "access_log {path}/access.log; ssl_protocols TLSv1.2 TLSv1.3; \
         upstream service {{ server {service}; keepalive {IDLE_CONNECTIONS}; {KEEP_CONNECTIONS} }} \
         server {{ listen {address} ssl http2; ssl_certificate {path}/cert.pem; ssl_certificate_key {path}/key.pem; \
         location / {{ proxy_pass http://service; proxy_http_version 1.1; proxy_set_header Connection \"\"; \
         proxy_set_header Host $host; proxy_set_header X-Forwarded-For $remote_addr; \
         client_max_body_size 0; proxy_request_buffering off; proxy_max_temp_file_size 0; }} }}"
    );
    run_nginx(host, address, dir, &http)
}

/// Starts HAProxy in front of the service. Like the other proxies, it uses the cipher that the client prefers.
pub(super) fn start_haproxy(address: SocketAddr, service: SocketAddr) -> Result<Server> {
    let dir = create_certificate()?;
    let file = |name: &str| dir.path().join(name);
    fs::write(file("both.pem"), [fs::read(file("cert.pem"))?, fs::read(file("key.pem"))?].concat())?;
    let config = format!(
        "global\n nbthread 1\n log stdout format raw local0\n\
         defaults\n mode http\n log global\n option httplog\n option forwardfor\n http-reuse always\n \
         timeout connect 5s\n timeout client 30s\n timeout server 30s\n\
         frontend edge\n bind {address} ssl crt {} alpn h2,http/1.1 prefer-client-ciphers\n default_backend service\n\
         backend service\n server service {service}\n",
        file("both.pem").display()
    );
    start(&Host::default(), address, dir, &["haproxy", "-db", "-f"], &config)
}

/// Starts Caddy in front of the service.
pub(super) fn start_caddy(address: SocketAddr, service: SocketAddr) -> Result<Server> {
    let dir = create_certificate()?;
    let path = dir.path().display();
    let ip = address.ip();
    let port = address.port();
    let config = format!(
        "{{\n admin off\n auto_https disable_redirects\n}}\nhttps://{HOST}:{port} {{\n bind {ip}\n \
         tls {path}/cert.pem {path}/key.pem\n log {{\n output file {path}/access.log\n }}\n \
         reverse_proxy {service} {{\n transport http {{\n keepalive_idle_conns_per_host {IDLE_CONNECTIONS}\n }}\n }}\n}}\n"
    );
    start(&Host::default(), address, dir, &["caddy", "run", "--adapter", "caddyfile", "--config"], &config)
}

/// Returns a new directory with `cert.pem` and `key.pem`.
fn create_certificate() -> Result<TempDir> {
    let dir = tempfile::tempdir()?;
    let mut command = Command::new("openssl");
    command
        .args("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2".split(' '))
        .args(["-subj", &format!("/CN={HOST}"), "-addext", &format!("subjectAltName=DNS:{HOST}")])
        .args(["-keyout", "key.pem", "-out", "cert.pem"])
        .current_dir(dir.path());
    process::run(command, "", START_TIMEOUT)?.ok("openssl")?;
    Ok(dir)
}

fn run_nginx(host: &Host, address: SocketAddr, dir: TempDir, http: &str) -> Result<Server> {
    let path = dir.path().display();
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|name| format!("{name}_temp_path {path}/{name};"))
        .concat();
    let config = format!(
        "daemon off; master_process off; worker_processes 1; error_log stderr; pid {path}/pid; \
         events {{ worker_connections {CONNECTIONS_MAX}; }} http {{ {temporary} {KEEP_CONNECTIONS} {http} }}"
    );
    start(host, address, dir, &["nginx", "-c"], &config)
}

/// Starts a program with the path of its configuration as the last argument, and waits until it accepts connections.
fn start(host: &Host, address: SocketAddr, dir: TempDir, words: &[&str], config: &str) -> Result<Server> {
    let name = words[0];
    let file = dir.path().join("config");
    fs::write(&file, config)?;
    let mut command = Command::new("prlimit");
    command.arg(format!("--nofile={CONNECTIONS_MAX}:")).args(words).arg(file);
    command.env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").env("HOME", dir.path());
    command.env("OPENSSL_CONF", "/dev/null");
    host.configure(&mut command);
    let mut process = Process::spawn(name, command, &dir.path().join("output.log"))?;
    let connect = move || anyhow::Ok(TcpStream::connect(address).is_ok());
    let until = Instant::now() + START_TIMEOUT;
    while !host.network.as_ref().map_or_else(connect, |network| network.within(connect))? {
        let is_starting = process.exit_status().is_none() && Instant::now() < until;
        ensure!(is_starting, "{name} does not start\n{}", process.tail());
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(Server { process, _dir: dir })
}
