//! The servers at the site of `visitor`, and the commands that publish them in a cluster.

use std::{
    ffi::OsStr,
    fs::{self, File},
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use anyhow::Result;
use pangolin_chaos::host::Network;
use tempfile::NamedTempFile;

use super::{
    echoes, load, page,
    setup::{APPLICATION_PORT, host_in},
};
use crate::{
    edge::{
        client::{Client, HOST, Load, Sent},
        servers::{self, FORWARD_UPGRADE, Server, WEBSOCKET_PATH},
    },
    traffic::lab::Lab,
};

pub(super) const GRPC_PORT: u16 = 8082;
pub(super) const BULK_PORT: u16 = 7780;
/// Name of the published ports.
pub(super) const PORTS_HOST: &str = "ports.bench.test";
/// Size of a file that no download completes, in bytes. It needs no space.
const ENDLESS: u64 = 1 << 36;
/// Sizes of gRPC messages in bytes.
const SMALL_MESSAGE: u32 = 100;
const LARGE_MESSAGE: u32 = 1 << 20;

/// Returns the port of the node that leads to a port of the site.
pub(super) const fn node_port(site_port: u16) -> u16 {
    site_port + 10_000
}

/// Starts all servers, and returns those that don't run in this process.
///
/// # Errors
/// A program is missing or does not start.
pub(super) fn start(site: &Network) -> Result<Vec<Server>> {
    load::serve_at(site, BULK_PORT)?;
    echoes::serve(site)?;
    Ok(vec![start_application(site)?, start_grpc_server(site)?])
}

fn start_application(site: &Network) -> Result<Server> {
    let dir = tempfile::tempdir()?;
    page::write(dir.path())?;
    File::create(dir.path().join("endless"))?.set_len(ENDLESS)?;
    // As in Debian's nginx.conf, the header and a small body share a packet. Otherwise, the body would wait 40 ms behind
    // rathole, which does not set TCP_NODELAY on its connections from nginx.
    let settings = format!(
        "tcp_nopush on; {} location {WEBSOCKET_PATH} {{ proxy_pass http://127.0.0.1:{}; {FORWARD_UPGRADE} }}",
        page::NGINX_SETTINGS,
        echoes::WEBSOCKET_PORT
    );
    servers::start_service_in(
        dir,
        &host_in(site),
        (Ipv4Addr::UNSPECIFIED, APPLICATION_PORT).into(),
        &settings,
    )
}

/// Starts `nghttpd`, which answers each call with the message in a file and with the trailer of gRPC.
fn start_grpc_server(site: &Network) -> Result<Server> {
    let dir = tempfile::tempdir()?;
    let methods = dir.path().join("grpc");
    fs::create_dir(&methods)?;
    fs::write(methods.join("small.grpc"), grpc_message(SMALL_MESSAGE))?;
    fs::write(methods.join("large.grpc"), grpc_message(LARGE_MESSAGE))?;
    let root = format!("--htdocs={}", dir.path().display());
    let port = GRPC_PORT.to_string();
    let words = [
        "nghttpd",
        "--no-tls",
        "--no-content-length",
        "--trailer=grpc-status: 0",
        &root,
        &port,
        "--mime-types-file",
    ];
    let host = host_in(site);
    let server = Server::spawn(&host, dir, &words, "application/grpc grpc\n")?;
    server.wait_for_port(&host, (Ipv4Addr::LOCALHOST, GRPC_PORT).into())
}

/// Returns an uncompressed message with its prefix.
fn grpc_message(size: u32) -> Vec<u8> {
    [&[0][..], &size.to_be_bytes(), &vec![b'a'; size as usize]].concat()
}

/// Sends unary gRPC calls with a small message.
///
/// # Errors
/// As for [`Client::send`].
pub(super) fn call_grpc(client: &Client, load: Load, seconds: u32) -> Result<Sent> {
    let message = NamedTempFile::new()?;
    fs::write(message.path(), grpc_message(SMALL_MESSAGE))?;
    let options = ["--header=content-type: application/grpc", "--header=te: trailers", "--data"];
    let options: Vec<_> = options.into_iter().map(OsStr::new).chain([message.path().as_os_str()]).collect();
    client.run(load, seconds, &options)
}

/// Publishes the gRPC server under a path of the application.
///
/// # Errors
/// The command fails.
pub(super) fn publish_grpc(lab: &Lab) -> Result<()> {
    publish(lab, &format!("{HOST} --path /grpc --to h2c://127.0.0.1:{GRPC_PORT} --public"))
}

/// Publishes the TCP and UDP servers. `audience` is `--public` or `--private`.
///
/// # Errors
/// A command fails.
pub(super) fn publish_ports(lab: &Lab, audience: &str) -> Result<()> {
    for (scheme, port) in [("udp", echoes::PORT), ("tcp", echoes::PORT), ("tcp", BULK_PORT)] {
        let node_port = node_port(port);
        publish(
            lab,
            &format!("{PORTS_HOST} --to {scheme}://127.0.0.1:{port} --port {node_port} {audience}"),
        )?;
    }
    Ok(())
}

fn publish(lab: &Lab, arguments: &str) -> Result<()> {
    lab.run_pangolinctl(&format!("publish {arguments} --site lab --no-wait --until-served")).map(drop)
}

/// Returns the address of the bulk server at a node.
pub(super) fn bulk_address(node: IpAddr) -> SocketAddr {
    SocketAddr::new(node, node_port(BULK_PORT))
}
