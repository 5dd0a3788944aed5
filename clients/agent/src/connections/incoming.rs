//! Accepts other agents, and connects them to the server of this host.

use std::{net::Ipv4Addr, sync::Arc, time::Duration};

use anyhow::{Context as _, bail, ensure};
use pangolin_core::{
    NodeId,
    decide::database::{
        report::{Request, Server},
        tracker::REPORT_LIFETIME,
    },
    model::database::Kind,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream, UnixStream},
    sync::Semaphore,
    time::timeout,
};

use super::{CONNECTIONS_MAX, Forwarded, Purpose, Route, Stream, forward, read_line, spawn, write_line};
use crate::{config::ServerConfig, exchange, files, host::Host, postgres};

/// How long the other side can take for the handshake and its first line. Anyone on the network can connect.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Postgres has the same limit for the first message of a client.
const STARTUP_MAX: u32 = 10_000;

pub(super) async fn run(host: Arc<Host>, listener: TcpListener) {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let accepted = listener.accept().await;
        spawn(accepted, &places, |(stream, _)| Box::pin(handle(host.clone(), stream))).await;
    }
}

async fn handle(host: Arc<Host>, stream: TcpStream) -> anyhow::Result<()> {
    let greeting = async {
        let (stream, key) = host.tls.accept(stream).await?;
        let mut stream = BufReader::new(stream);
        anyhow::Ok((key, read_line::<Purpose>(&mut stream).await?, stream))
    };
    let (key, purpose, mut stream) = timeout(HANDSHAKE_TIMEOUT, greeting).await??;
    let known = host.read(|state| {
        let record = state.agent.record.as_ref()?;
        let member = record.members.iter().find(|(_, member)| member.contact.key == key);
        Some((member.map(|(node, _)| *node), record.adopted, record.version))
    });
    let (member, adopted, version) = known.context("the database is not adopted")?;
    let (from, route, epoch, is_remote) = match (member, purpose) {
        (Some(from), Purpose::Connect { route, epoch, is_remote }) => (from, route, epoch, is_remote),
        (Some(_), Purpose::Forward(request)) => {
            let request = Request { kind: host.config.kind, key, is_forwarded: true, ..*request };
            let answer = timeout(HANDSHAKE_TIMEOUT, exchange::ask_node(&host, &request)).await?;
            let answer = Box::new(answer.map_err(|error| format!("{error:#}")));
            return write_line(&mut stream, &Forwarded::Answer(answer)).await;
        }
        (None, Purpose::Forward(_)) => {
            return write_line(&mut stream, &Forwarded::NoMember { adopted, version }).await;
        }
        (None, Purpose::Connect { .. }) => bail!("the other agent is not a member"),
    };
    let server = open_server(&host, from, route, epoch, is_remote).await;
    let response = server.as_ref().map(drop).map_err(|error| format!("{error:#}"));
    write_line(&mut stream, &response).await?;
    let mut server = server?;
    if host.config.kind == Kind::Postgres && !matches!(route, Route::Primary | Route::Standby) {
        timeout(HANDSHAKE_TIMEOUT, skip_startup(&mut stream)).await??;
        server.write_all(&startup(&postgres::user()?, from, route)).await?;
    }
    forward(&host, stream, server, |routes| routes.epoch == epoch && routes.members.contains(&from)).await;
    Ok(())
}

/// Connects a member to the server, if it has the role that the route needs.
pub(super) async fn open_server(
    host: &Host,
    from: NodeId,
    route: Route,
    epoch: Option<u64>,
    is_remote: bool,
) -> anyhow::Result<Box<dyn Stream>> {
    let now = files::now();
    let kind = host.config.kind;
    host.read(|state| {
        let record = state.agent.record.as_ref().context("the database is not adopted")?;
        let is_primary = epoch.is_some() && state.agent.serves(now) == epoch;
        let has_primary = record.is_serving() && now.since(state.replied) < REPORT_LIFETIME;
        let is_standby =
            state.agent.saved.data.is_some() && matches!(state.agent.server, Server::Standby { .. });
        match route {
            Route::Standby if is_standby && (state.is_current || !has_primary) => {}
            _ => ensure!(is_primary, "its {kind} is not ready"),
        }
        match route {
            // Clients of other hosts must not get what the server allows to local ones.
            Route::Primary | Route::Standby
                if !state.needs_password && (kind == Kind::Postgres || is_remote) =>
            {
                bail!(
                    "its {kind} accepts clients without a password: see pangolinctl {} status",
                    kind.command()
                )
            }
            Route::Primary | Route::Standby => {}
            _ => ensure!(record.has_server(from), "this host is not a standby"),
        }
        Ok(())
    })?;
    let port = match (host.config.server.as_ref().context("it has no server")?, route) {
        (ServerConfig::Valkey(valkey), _) => valkey.port,
        (ServerConfig::Postgres(config), Route::Primary | Route::Standby) => config.port,
        (ServerConfig::Postgres(config), _) => {
            if route == Route::Rewind {
                // Until then, `pg_rewind` finds the timeline from before the promotion.
                postgres::checkpoint(config.clone()).await?;
            }
            return Ok(Box::new(
                UnixStream::connect(config.socket_dir.join(format!(".s.PGSQL.{}", config.port))).await?,
            ));
        }
    };
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    stream.set_nodelay(true)?;
    Ok(Box::new(stream))
}

/// Reads the first message of a client of Postgres.
pub(super) async fn skip_startup(stream: &mut (impl AsyncRead + Unpin)) -> anyhow::Result<()> {
    let length = stream.read_u32().await?;
    ensure!((8..=STARTUP_MAX).contains(&length), "invalid startup message");
    stream.read_exact(&mut vec![0; length as usize - 4]).await?;
    Ok(())
}

/// Returns the first message for a route. The name of a standby decides whether its replies acknowledge commits, so the
/// standby does not choose it.
fn startup(user: &str, from: NodeId, route: Route) -> Vec<u8> {
    let name = postgres::standby_name(from);
    let parameters = match route {
        // The slot of a lost standby must be free when it returns.
        Route::Replication => {
            format!("replication\0true\0application_name\0{name}\0options\0-c wal_sender_timeout=10s\0")
        }
        Route::Copy => format!("replication\0true\0application_name\0{name}_copy\0"),
        _ => format!("database\0postgres\0application_name\0{name}_rewind\0"),
    };
    // Version 3.0 of the protocol.
    let body = format!("\0\x03\0\0user\0{user}\0{parameters}\0");
    [&(body.len() as u32 + 4).to_be_bytes(), body.as_bytes()].concat()
}
