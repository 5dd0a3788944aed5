//! Queries to other name servers.

use std::{net::SocketAddr, time::Duration};

use domain::{
    base::{Message, MessageBuilder, Name, Rtype, iana::Class},
    rdata::AllRecordData,
};
use pangolin_core::HostName;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
    time::timeout,
};

use crate::error::QueryError;

/// Maximum time for one exchange.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A received reply.
pub(crate) type ReplyMessage = Message<Vec<u8>>;

/// Returns the valid records of a reply, from all sections.
pub(crate) fn parsed_records(
    reply: &ReplyMessage,
) -> impl Iterator<Item = (HostName, AllRecordData<&[u8], domain::base::ParsedName<&[u8]>>)> {
    let records = reply.iter().filter_map(Result::ok);
    records.filter_map(|(record, _)| {
        let owner = record.owner().to_string().parse().ok()?;
        let data = record.to_any_record::<AllRecordData<_, _>>().ok()?.into_data();
        Some((owner, data))
    })
}

/// Builds a query with EDNS.
pub(crate) fn build_query(name: &str, kind: Rtype, recurse: bool) -> Result<Vec<u8>, QueryError> {
    let bad = |_| QueryError::InvalidQuery(name.to_owned());
    let name: Name<Vec<u8>> = name.parse().map_err(|_| QueryError::InvalidName(name.to_owned()))?;
    let mut builder = MessageBuilder::new_vec();
    builder.header_mut().set_random_id();
    builder.header_mut().set_rd(recurse);
    let mut question = builder.question();
    question.push((name, kind, Class::IN)).map_err(bad)?;
    let mut message = question.additional();
    let with_size = message.opt(|opt| {
        opt.set_udp_payload_size(crate::reply::UDP_PAYLOAD);
        Ok(())
    });
    with_size.map_err(bad)?;
    Ok(message.finish())
}

/// Queries over UDP, and over TCP if the reply is truncated.
pub(crate) async fn send_query(
    server: SocketAddr,
    name: &str,
    kind: Rtype,
    recurse: bool,
) -> Result<ReplyMessage, QueryError> {
    let query = build_query(name, kind, recurse)?;
    let reply = query_udp(server, &query).await?;
    if reply.header().tc() { query_tcp(server, &query).await } else { Ok(reply) }
}

/// Sends a query over UDP.
pub(crate) async fn query_udp(server: SocketAddr, query: &[u8]) -> Result<ReplyMessage, QueryError> {
    let exchange = async {
        let any = if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        let socket = UdpSocket::bind(any).await?;
        socket.connect(server).await?;
        socket.send(query).await?;
        let announced =
            Message::from_octets(query).ok().and_then(|query| Some(query.opt()?.udp_payload_size()));
        loop {
            let mut reply = vec![0; usize::from(announced.unwrap_or(0).max(crate::reply::UDP_PAYLOAD))];
            let length = socket.recv(&mut reply).await?;
            reply.truncate(length);
            if let Some(reply) = matching_reply(query, reply) {
                return Ok(reply);
            }
        }
    };
    with_timeout(exchange).await
}

/// Sends a query over TCP.
pub(crate) async fn query_tcp(server: SocketAddr, query: &[u8]) -> Result<ReplyMessage, QueryError> {
    let exchange = async {
        let mut stream = TcpStream::connect(server).await?;
        // Fits: a query has only one question, and an update has a limit.
        let framed = [&(query.len() as u16).to_be_bytes(), query].concat();
        stream.write_all(&framed).await?;
        let mut reply = vec![0; usize::from(stream.read_u16().await?)];
        stream.read_exact(&mut reply).await?;
        matching_reply(query, reply).ok_or_else(|| std::io::Error::other("the reply is for another question"))
    };
    with_timeout(exchange).await
}

async fn with_timeout(
    exchange: impl Future<Output = std::io::Result<ReplyMessage>>,
) -> Result<ReplyMessage, QueryError> {
    match timeout(TIMEOUT, exchange).await {
        Ok(reply) => reply.map_err(QueryError::Io),
        Err(_) => Err(QueryError::Timeout(TIMEOUT)),
    }
}

/// Returns the reply if it matches the query.
pub(crate) fn matching_reply(query: &[u8], reply: Vec<u8>) -> Option<ReplyMessage> {
    let reply = Message::from_octets(reply).ok()?;
    let query = Message::from_octets(query).ok()?;
    let same = reply.header().qr()
        && reply.header().id() == query.header().id()
        && reply.first_question()? == query.first_question()?;
    same.then_some(reply)
}
