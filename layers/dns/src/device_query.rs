//! Queries of devices in the VPN. WireGuard's apps send all of them to a gateway, so it forwards those for other names.

use std::{net::Ipv4Addr, time::Duration};

use domain::{
    base::{
        Message, MessageBuilder, Rtype,
        iana::{Class, Opcode, Rcode},
    },
    rdata::A,
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use pangolin_core::{HostName, model::access::VPN_TTL};
use tokio::time::timeout;

use crate::{
    Resolvers, Transport,
    exchange::{ReplyMessage, query_tcp, query_udp},
    reply::UDP_PAYLOAD,
};

/// After this time without a reply, the next resolver also gets the query.
const NEXT_RESOLVER: Duration = Duration::from_millis(500);

/// An ordinary query with one question.
pub struct DeviceQuery<'a> {
    message: Message<&'a [u8]>,
    kind: Rtype,
}

impl<'a> DeviceQuery<'a> {
    /// Longest query, in bytes.
    pub const LENGTH_MAX: usize = 1024;

    /// Returns `None` for anything else. Resolvers might allow updates and transfers to this host, but not to its devices.
    #[must_use]
    pub fn read(bytes: &'a [u8]) -> Option<Self> {
        let message = Message::from_octets(bytes).ok().filter(|_| bytes.len() <= Self::LENGTH_MAX)?;
        let header = message.header();
        let question = message.sole_question().ok()?;
        let kind = question.qtype();
        let is_query = !header.qr() && header.opcode() == Opcode::QUERY;
        (is_query && question.qclass() == Class::IN && ![Rtype::AXFR, Rtype::IXFR].contains(&kind))
            .then_some(Self { message, kind })
    }

    /// Returns the queried name, if it is a host name.
    #[must_use]
    pub fn host(&self) -> Option<HostName> {
        self.message.first_question()?.qname().to_string().parse().ok()
    }

    /// Returns whether the query is about how to connect to a host. Other records of a private name are the public ones.
    #[must_use]
    pub fn is_for_address(&self) -> bool {
        [Rtype::A, Rtype::AAAA, Rtype::HTTPS, Rtype::SVCB, Rtype::CNAME, Rtype::ANY].contains(&self.kind)
    }

    /// Returns the reply for a host that has only this address. `None` gives the error `SERVFAIL`.
    #[must_use]
    pub fn reply(&self, address: Option<Ipv4Addr>) -> Option<Vec<u8>> {
        let code = if address.is_some() { Rcode::NOERROR } else { Rcode::SERVFAIL };
        let mut reply = MessageBuilder::new_vec().start_answer(&self.message, code).ok()?;
        reply.header_mut().set_ra(true);
        if let Some(address) = address.filter(|_| [Rtype::A, Rtype::ANY].contains(&self.kind)) {
            reply.push((self.message.first_question()?.qname(), VPN_TTL, A::new(address))).ok()?;
        }
        let mut reply = reply.additional();
        if self.message.opt().is_some() {
            let with_size = reply.opt(|opt| {
                opt.set_udp_payload_size(UDP_PAYLOAD);
                Ok(())
            });
            with_size.ok()?;
        }
        Some(reply.finish())
    }

    /// Returns the first useful reply of a resolver, or else the last one. `private` is the gateway's address for the name.
    pub async fn forward(
        &self,
        resolvers: &Resolvers,
        transport: Transport,
        private: Option<Ipv4Addr>,
    ) -> Option<Vec<u8>> {
        match self.ask_in_turn(resolvers, transport).await {
            // A device would cache this for all types, and no longer find the private address.
            Some(reply) if private.is_some() && hides_address(&reply) => self.reply(private),
            Some(reply) => Some(reply.into_octets()),
            None => self.reply(None),
        }
    }

    /// Asks the next resolver as soon as one has failed, or when it is slow.
    async fn ask_in_turn(&self, resolvers: &Resolvers, transport: Transport) -> Option<ReplyMessage> {
        let query = self.message.as_slice();
        let mut remaining = resolvers.all().into_iter();
        let mut attempts = FuturesUnordered::new();
        let mut last = None;
        loop {
            attempts.extend(remaining.next().map(|resolver| async move {
                if transport == Transport::Tcp {
                    query_tcp(resolver, query).await
                } else {
                    query_udp(resolver, query).await
                }
            }));
            match timeout(NEXT_RESOLVER, attempts.next()).await {
                Ok(None) => return last,
                Ok(Some(Ok(reply))) if is_useful(&reply) => return Some(reply),
                Ok(Some(Ok(reply))) => last = Some(reply),
                Ok(Some(Err(_))) | Err(_) => {}
            }
        }
    }
}

/// Returns whether a reply ends the lookup. A server without recursion refuses, or refers to other servers.
fn is_useful(reply: &ReplyMessage) -> bool {
    let header = reply.header();
    let has_resolved = header.ra() || header.aa() || header.tc() || reply.header_counts().ancount() > 0;
    header.rcode() == Rcode::NXDOMAIN || (header.rcode() == Rcode::NOERROR && has_resolved)
}

/// Returns whether a reply says that its name does not exist, or is an alias.
fn hides_address(reply: &ReplyMessage) -> bool {
    let mut answers = reply.answer().into_iter().flatten().map_while(Result::ok);
    reply.header().rcode() == Rcode::NXDOMAIN || answers.any(|record| record.rtype() == Rtype::CNAME)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        exchange::{build_query, matching_reply},
        resolvers::answered_addresses,
    };

    #[test]
    fn a_private_name_has_only_an_ipv4_address() {
        for (kind, count) in [(Rtype::A, 1), (Rtype::AAAA, 0), (Rtype::HTTPS, 0)] {
            let bytes = build_query("NAS.Lab.example", kind, true).unwrap();
            let query = DeviceQuery::read(&bytes).unwrap();
            assert_eq!(query.host().unwrap().as_str(), "nas.lab.example");
            let reply = matching_reply(&bytes, query.reply(Some([100, 88, 0, 2].into())).unwrap()).unwrap();
            assert_eq!((reply.header().rcode(), answered_addresses(&reply).len()), (Rcode::NOERROR, count));
        }
    }

    /// Starts a resolver that replies with a code, and returns its address. Without a code, its port is closed.
    async fn resolver(code: Option<Rcode>) -> std::net::SocketAddr {
        let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        let Some(code) = code else { return address };
        tokio::spawn(async move {
            let mut buffer = [0; 512];
            while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
                let query = Message::from_octets(&buffer[..length]).unwrap();
                let mut reply = MessageBuilder::new_vec().start_answer(&query, code).unwrap();
                reply.header_mut().set_ra(true);
                socket.send_to(&reply.finish(), from).await.unwrap();
            }
        });
        address
    }

    #[tokio::test]
    async fn the_next_resolver_follows_a_failure_and_a_private_name_always_exists() {
        let [found, missing, refused, failed] =
            [Rcode::NOERROR, Rcode::NXDOMAIN, Rcode::REFUSED, Rcode::SERVFAIL].map(Some);
        let private = Some(Ipv4Addr::new(100, 88, 0, 2));
        for (codes, address, expected) in [
            (&[refused, failed, found][..], None, found),
            (&[None, missing], None, missing),
            (&[None, missing], private, found),
            (&[refused, None], None, refused),
            (&[None, None], None, failed),
        ] {
            let resolvers = futures_util::future::join_all(codes.iter().copied().map(resolver)).await;
            let bytes = build_query("nas.lab.example", Rtype::SSHFP, true).unwrap();
            let query = DeviceQuery::read(&bytes).unwrap();
            let reply = query.forward(&Resolvers::new(resolvers), Transport::Udp, address).await.unwrap();
            assert_eq!(Some(matching_reply(&bytes, reply).unwrap().header().rcode()), expected, "{codes:?}");
        }
    }

    #[test]
    fn transfers_updates_and_long_queries_are_ignored() {
        let query = |kind| build_query("lab.example", kind, true).unwrap();
        assert!(!DeviceQuery::read(&query(Rtype::MX)).unwrap().is_for_address());
        let mut update = query(Rtype::SOA);
        update[2] = 5 << 3;
        for bytes in
            [query(Rtype::AXFR), query(Rtype::IXFR), update, [query(Rtype::A), vec![0; 1024]].concat()]
        {
            assert!(DeviceQuery::read(&bytes).is_none());
        }
    }
}
