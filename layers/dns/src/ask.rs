//! Queries the TXT records of a node, to check what the cluster really serves.

use std::{net::SocketAddr, time::Duration};

use domain::{
    base::{Message, MessageBuilder, Name, Rtype, iana::Rcode},
    rdata::Txt,
};
use pangolin_core::{HostName, values::BoxError};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, UdpSocket},
    time::timeout,
};

use crate::Protocol;

/// Maximum time for an answer. The server is on this host.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Buffer size for UDP. Without EDNS, replies have at most 512 bytes (RFC 1035 §4.2.1).
const DATAGRAM_MAX: usize = 4096;

/// Why the TXT records of a node are unknown.
#[derive(Debug, thiserror::Error)]
pub enum TxtError {
    /// The name can't be in a query.
    #[error("can't query {name}: {source}")]
    InvalidName {
        /// The name.
        name: HostName,
        /// The reason.
        source: BoxError,
    },
    /// The query can't be built.
    #[error(transparent)]
    InvalidQuery(BoxError),
    /// The socket has failed.
    #[error("{server} ({protocol}): {source}")]
    Io {
        /// The server.
        server: SocketAddr,
        /// The transport.
        protocol: Protocol,
        /// The error of the system.
        source: std::io::Error,
    },
    /// There was no answer in time.
    #[error("{server} did not answer over {protocol} within {} s", TIMEOUT.as_secs())]
    Timeout {
        /// The server.
        server: SocketAddr,
        /// The transport.
        protocol: Protocol,
    },
    /// The answer can't be parsed.
    #[error("invalid answer: {0}")]
    InvalidAnswer(#[source] BoxError),
    /// The answer does not match the query.
    #[error("the answer is for another question")]
    OtherQuestion,
    /// The answer is incomplete.
    #[error("the answer is truncated")]
    Truncated,
    /// The server answers with an error.
    #[error("the answer is {0}")]
    Refused(Rcode),
}

/// Returns the values of the TXT records of a name at `server`, or nothing if there are none.
///
/// # Errors
/// The server does not answer in time, or with an error or an invalid message.
pub async fn ask_txt(
    server: SocketAddr,
    name: &HostName,
    protocol: Protocol,
) -> Result<Vec<Vec<u8>>, TxtError> {
    let question = question(name)?;
    let asked = async {
        match protocol {
            Protocol::Udp => query_udp(server, &question).await,
            Protocol::Tcp => query_tcp(server, &question).await,
        }
    };
    match timeout(TIMEOUT, asked).await {
        Ok(Ok(bytes)) => values(bytes, &question),
        Ok(Err(source)) => Err(TxtError::Io { server, protocol, source }),
        Err(_) => Err(TxtError::Timeout { server, protocol }),
    }
}

async fn query_udp(server: SocketAddr, question: &[u8]) -> std::io::Result<Vec<u8>> {
    let local: SocketAddr = if server.is_ipv4() { ([0; 4], 0).into() } else { ([0u16; 8], 0).into() };
    let socket = UdpSocket::bind(local).await?;
    socket.connect(server).await?;
    socket.send(question).await?;
    let mut answer = vec![0; DATAGRAM_MAX];
    let length = socket.recv(&mut answer).await?;
    answer.truncate(length);
    Ok(answer)
}

async fn query_tcp(server: SocketAddr, question: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    let length = u16::try_from(question.len()).unwrap_or(u16::MAX);
    stream.write_all(&[&length.to_be_bytes(), question].concat()).await?;
    let length = stream.read_u16().await?;
    let mut answer = vec![0; length.into()];
    stream.read_exact(&mut answer).await?;
    Ok(answer)
}

fn question(name: &HostName) -> Result<Vec<u8>, TxtError> {
    let name = name
        .as_str()
        .parse::<Name<Vec<u8>>>()
        .map_err(|error| TxtError::InvalidName { name: name.clone(), source: error.into() })?;
    let mut message = MessageBuilder::new_vec();
    message.header_mut().set_random_id();
    let mut message = message.question();
    message.push((name, Rtype::TXT)).map_err(|error| TxtError::InvalidQuery(error.into()))?;
    Ok(message.finish())
}

/// Returns the sorted values of the TXT records in an answer.
pub(crate) fn values(answer: Vec<u8>, question: &[u8]) -> Result<Vec<Vec<u8>>, TxtError> {
    let answer = Message::from_octets(answer).map_err(|error| TxtError::InvalidAnswer(error.into()))?;
    let question = Message::from_octets(question).map_err(|error| TxtError::InvalidAnswer(error.into()))?;
    let header = answer.header();
    if !answer.is_answer(&question) {
        return Err(TxtError::OtherQuestion);
    }
    match header.rcode() {
        Rcode::NOERROR if header.tc() => return Err(TxtError::Truncated),
        Rcode::NOERROR => {}
        Rcode::NXDOMAIN => return Ok(Vec::new()),
        other => return Err(TxtError::Refused(other)),
    }
    let section = answer.answer().map_err(|error| TxtError::InvalidAnswer(error.into()))?;
    let mut found = Vec::new();
    for record in section.limit_to::<Txt<_>>() {
        let record = record.map_err(|error| TxtError::InvalidAnswer(error.into()))?;
        found.push(record.data().iter().flatten().copied().collect());
    }
    found.sort_unstable();
    Ok(found)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn parsing_any_answer_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let name: HostName = "_acme-challenge.a.test".parse().expect("a name");
            let question = question(&name).expect("a question");
            let _ = values(bytes.clone(), &question);
            let _ = values([&question[..2], &[0x84, 0], &question[4..], &bytes].concat(), &question);
        }
    }
}
