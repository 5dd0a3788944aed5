//! The proxies with which the edge is compared, and the service behind them.

use std::{
    fs,
    net::{SocketAddr, TcpStream},
    path::PathBuf,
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
/// Settings of a `location` with which nginx reuses its connections to an upstream.
const REUSE_UPSTREAM: &str =
    "proxy_http_version 1.1; proxy_set_header Connection \"\"; proxy_set_header Host $host;";
/// Start of the paths of WebSockets, and the settings of a `location` with which nginx forwards them.
pub(crate) const WEBSOCKET_PATH: &str = "/websocket/";
pub(crate) const FORWARD_UPGRADE: &str = "proxy_http_version 1.1; proxy_set_header Connection upgrade; \
     proxy_set_header Upgrade $http_upgrade; proxy_set_header Host $host;";

/// A running server. Fields are dropped in order, so it ends before its files are deleted.
pub(crate) struct Server {
    pub(crate) process: Process,
    dir: TempDir,
}

impl Server {
    /// Starts a program with the path of its configuration as the last argument. `dir` is its home directory.
    ///
    /// # Errors
    /// The configuration can't be written, or the program can't be started.
    pub(crate) fn spawn(host: &Host, dir: TempDir, words: &[&str], config: &str) -> Result<Self> {
        Self::spawn_behind(&[], host, dir, words, config)
    }

    /// Like [`Self::spawn`], in new namespaces for processes and mounts. The children of the program therefore end with it,
    /// and the shell commands in `preparation` can replace files of the system for this program alone.
    ///
    /// # Errors
    /// As for [`Self::spawn`].
    pub(crate) fn spawn_contained(
        host: &Host,
        dir: TempDir,
        preparation: &str,
        words: &[&str],
        config: &str,
    ) -> Result<Self> {
        let script = format!("{preparation}\nexec \"$@\"");
        let wrapper = ["unshare", "--pid", "--fork", "--kill-child", "--mount", "sh", "-ec", &script, "sh"];
        Self::spawn_behind(&wrapper, host, dir, words, config)
    }

    fn spawn_behind(
        wrapper: &[&str],
        host: &Host,
        dir: TempDir,
        words: &[&str],
        config: &str,
    ) -> Result<Self> {
        let file = dir.path().join("config");
        fs::write(&file, config)?;
        let mut command = Command::new("prlimit");
        command.arg(format!("--nofile={CONNECTIONS_MAX}:")).args(wrapper).args(words).arg(file);
        command.env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").env("HOME", dir.path());
        command.env("OPENSSL_CONF", "/dev/null");
        host.configure(&mut command);
        let process = Process::spawn(words[0], command, &dir.path().join("output.log"))?;
        Ok(Self { process, dir })
    }

    /// Waits until an address accepts connections from `host`.
    ///
    /// # Errors
    /// The program ends, or this takes too long.
    pub(crate) fn wait_for_port(mut self, host: &Host, address: SocketAddr) -> Result<Self> {
        let connect = move || anyhow::Ok(TcpStream::connect(address).is_ok());
        let until = Instant::now() + START_TIMEOUT;
        while !host.network.as_ref().map_or_else(connect, |network| network.within(connect))? {
            let is_starting = self.process.exit_status().is_none() && Instant::now() < until;
            ensure!(is_starting, "{} does not start\n{}", self.process.name(), self.process.tail());
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(self)
    }

    /// Returns the path of the certificate of a proxy.
    pub(super) fn certificate(&self) -> PathBuf {
        self.dir.path().join("cert.pem")
    }
}

/// Starts nginx as the service, with a small and a large file.
///
/// # Errors
/// The program does not start.
pub(crate) fn start_service(host: &Host, address: SocketAddr) -> Result<Server> {
    start_service_in(tempfile::tempdir()?, host, address, "")
}

/// Like [`start_service`], with the further files in `dir`, and further settings of the block `server`.
///
/// # Errors
/// The program does not start.
pub(crate) fn start_service_in(
    dir: TempDir,
    host: &Host,
    address: SocketAddr,
    settings: &str,
) -> Result<Server> {
    fs::write(dir.path().join("small"), vec![b'a'; 1024])?;
    fs::write(dir.path().join("large"), vec![b'a'; 1024 * 1024])?;
    let path = dir.path().display();
    // After the PIN, the browser opens the first page.
    let http = format!(
        "access_log off; sendfile on; server {{ listen {address}; root {path}; index small; {settings} }}"
    );
    run_nginx(host, address, dir, &http)
}

/// Starts nginx in front of the service, as one process with the default buffers.
///
/// # Errors
/// The program does not start.
pub(crate) fn start_nginx(host: &Host, address: SocketAddr, service: SocketAddr) -> Result<Server> {
    let dir = create_certificate()?;
    let log = dir.path().join("access.log");
    let proxy = nginx_proxy(&dir, "http", service, &format!("listen {address} ssl http2;"));
    run_nginx(host, address, dir, &format!("access_log {}; {proxy}", log.display()))
}

/// Starts nginx in front of the service, with a worker for each processor and larger buffers. With the address of an
/// oauth2-proxy, it checks each request there.
///
/// # Errors
/// The program does not start.
pub(crate) fn start_tuned_nginx(
    host: &Host,
    address: SocketAddr,
    service: SocketAddr,
    oauth2_proxy: Option<SocketAddr>,
) -> Result<Server> {
    run_tuned_nginx(host, address, "http", service, oauth2_proxy)
}

/// Like [`start_tuned_nginx`], in front of another proxy that it reaches with TLS.
///
/// # Errors
/// The program does not start.
pub(crate) fn start_relaying_nginx(host: &Host, address: SocketAddr, proxy: SocketAddr) -> Result<Server> {
    run_tuned_nginx(host, address, "https", proxy, None)
}

fn run_tuned_nginx(
    host: &Host,
    address: SocketAddr,
    scheme: &str,
    service: SocketAddr,
    oauth2_proxy: Option<SocketAddr>,
) -> Result<Server> {
    let dir = create_certificate()?;
    let mut http = format!(
        "access_log {} combined buffer=64k; proxy_buffer_size 64k; proxy_buffers 8 64k; ",
        dir.path().join("access.log").display()
    );
    // Without `reuseport`, one worker accepts most connections.
    let mut server = format!("listen {address} ssl http2 reuseport;");
    if let Some(oauth2_proxy) = oauth2_proxy {
        http += &nginx_upstream("oauth2", oauth2_proxy);
        // A request without a session gets 401 instead of the usual redirect, which `wrk` would count as a success.
        server += &format!(
            " auth_request /oauth2/auth; \
             location /oauth2/ {{ auth_request off; proxy_pass http://oauth2; {REUSE_UPSTREAM} \
             proxy_set_header X-Real-IP $remote_addr; \
             proxy_pass_request_body off; proxy_set_header Content-Length \"\"; }}"
        );
    }
    http += &nginx_proxy(&dir, scheme, service, &server);
    // Only root can use the directory.
    let config = nginx_config(&dir, "user root; worker_processes auto;", &http);
    Server::spawn_contained(host, dir, "", &["nginx", "-c"], &config)?.wait_for_port(host, address)
}

fn nginx_upstream(name: &str, address: SocketAddr) -> String {
    format!("upstream {name} {{ server {address}; keepalive {IDLE_CONNECTIONS}; {KEEP_CONNECTIONS} }} ")
}

/// Returns the settings of a proxy in front of the service. `server` becomes a part of its block `server`.
fn nginx_proxy(dir: &TempDir, scheme: &str, service: SocketAddr, server: &str) -> String {
    let path = dir.path().display();
    let upstream = nginx_upstream("service", service);
    // nginx 1.22 has TLS 1.3 only with this setting, as in Debian's nginx.conf. With TLS 1.2, a resumed handshake would have no
    // key exchange.
    format!(
        "ssl_protocols TLSv1.2 TLSv1.3; {upstream} \
         server {{ {server} ssl_certificate {path}/cert.pem; ssl_certificate_key {path}/key.pem; \
         location {WEBSOCKET_PATH} {{ proxy_pass {scheme}://service; {FORWARD_UPGRADE} }} \
         location / {{ proxy_pass {scheme}://service; {REUSE_UPSTREAM} proxy_set_header X-Forwarded-For $remote_addr; \
         client_max_body_size 0; proxy_request_buffering off; proxy_max_temp_file_size 0; }} }}"
    )
}

/// Starts HAProxy in front of the service. Like the other proxies, it uses the cipher that the client prefers. `options`
/// become a part of its line `server`.
///
/// # Errors
/// The program does not start.
pub(crate) fn start_haproxy(
    host: &Host,
    address: SocketAddr,
    service: SocketAddr,
    options: &str,
) -> Result<Server> {
    let dir = create_certificate()?;
    let file = |name: &str| dir.path().join(name);
    fs::write(file("both.pem"), [fs::read(file("cert.pem"))?, fs::read(file("key.pem"))?].concat())?;
    let config = format!(
        "global\n nbthread 1\n log stdout format raw local0\n\
         defaults\n mode http\n log global\n option httplog\n option forwardfor\n http-reuse always\n \
         timeout connect 5s\n timeout client 30s\n timeout server 30s\n\
         frontend edge\n bind {address} ssl crt {} alpn h2,http/1.1 prefer-client-ciphers\n default_backend service\n\
         backend service\n server service {service} {options}\n",
        file("both.pem").display()
    );
    start(host, address, dir, &["haproxy", "-db", "-f"], &config)
}

/// Starts Caddy in front of the service.
///
/// # Errors
/// The program does not start.
pub(crate) fn start_caddy(host: &Host, address: SocketAddr, service: SocketAddr) -> Result<Server> {
    let dir = create_certificate()?;
    let path = dir.path().display();
    let ip = address.ip();
    let port = address.port();
    let config = format!(
        "{{\n admin off\n auto_https disable_redirects\n}}\nhttps://{HOST}:{port} {{\n bind {ip}\n \
         tls {path}/cert.pem {path}/key.pem\n log {{\n output file {path}/access.log\n }}\n \
         reverse_proxy {service} {{\n transport http {{\n keepalive_idle_conns_per_host {IDLE_CONNECTIONS}\n }}\n }}\n}}\n"
    );
    start(host, address, dir, &["caddy", "run", "--adapter", "caddyfile", "--config"], &config)
}

/// Returns a new directory with `cert.pem` and `key.pem`.
///
/// # Errors
/// `openssl` fails.
pub(crate) fn create_certificate() -> Result<TempDir> {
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

/// Returns the whole configuration of nginx, with these settings of its processes and of the block `http`.
fn nginx_config(dir: &TempDir, processes: &str, http: &str) -> String {
    let path = dir.path().display();
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|name| format!("{name}_temp_path {path}/{name};"))
        .concat();
    format!(
        "daemon off; {processes} error_log stderr; pid {path}/pid; \
         events {{ worker_connections {CONNECTIONS_MAX}; }} http {{ {temporary} {KEEP_CONNECTIONS} {http} }}"
    )
}

fn run_nginx(host: &Host, address: SocketAddr, dir: TempDir, http: &str) -> Result<Server> {
    let config = nginx_config(&dir, "master_process off; worker_processes 1;", http);
    start(host, address, dir, &["nginx", "-c"], &config)
}

/// Starts a program, and waits until it accepts connections.
fn start(host: &Host, address: SocketAddr, dir: TempDir, words: &[&str], config: &str) -> Result<Server> {
    Server::spawn(host, dir, words, config)?.wait_for_port(host, address)
}
