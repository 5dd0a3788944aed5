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

use crate::{
    Resolvers, Transport,
    exchange::{query_tcp, query_udp},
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
        let (header, question) = (message.header(), message.sole_question().ok()?);
        let (kind, is_query) = (question.qtype(), !header.qr() && header.opcode() == Opcode::QUERY);
        (is_query && question.qclass() == Class::IN && ![Rtype::AXFR, Rtype::IXFR].contains(&kind))
            .then_some(Self { message, kind })
    }

    /// Returns the host name, if the query is about how to connect to one.
    #[must_use]
    pub fn host(&self) -> Option<HostName> {
        let is_address = [Rtype::A, Rtype::AAAA, Rtype::HTTPS, Rtype::CNAME].contains(&self.kind);
        self.message.first_question().filter(|_| is_address)?.qname().to_string().parse().ok()
    }

    /// Returns the reply for a host that has only this address. `None` gives the error `SERVFAIL`.
    #[must_use]
    pub fn reply(&self, address: Option<Ipv4Addr>) -> Option<Vec<u8>> {
        let code = if address.is_some() { Rcode::NOERROR } else { Rcode::SERVFAIL };
        let mut reply = MessageBuilder::new_vec().start_answer(&self.message, code).ok()?;
        reply.header_mut().set_ra(true);
        if let Some(address) = address.filter(|_| self.kind == Rtype::A) {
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

    /// Returns the first reply of a resolver.
    pub async fn forward(&self, resolvers: &Resolvers, transport: Transport) -> Option<Vec<u8>> {
        let query = self.message.as_slice();
        let mut attempts = FuturesUnordered::new();
        for (position, resolver) in (0..).zip(resolvers.all()) {
            attempts.push(async move {
                tokio::time::sleep(NEXT_RESOLVER * position).await;
                if transport == Transport::Tcp {
                    query_tcp(resolver, query).await
                } else {
                    query_udp(resolver, query).await
                }
            });
        }
        while let Some(reply) = attempts.next().await {
            if let Ok(reply) = reply {
                return Some(reply.into_octets());
            }
        }
        self.reply(None)
    }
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

    #[test]
    fn transfers_updates_and_long_queries_are_ignored() {
        let query = |kind| build_query("lab.example", kind, true).unwrap();
        assert!(DeviceQuery::read(&query(Rtype::MX)).unwrap().host().is_none());
        let mut update = query(Rtype::SOA);
        update[2] = 5 << 3;
        for bytes in
            [query(Rtype::AXFR), query(Rtype::IXFR), update, [query(Rtype::A), vec![0; 1024]].concat()]
        {
            assert!(DeviceQuery::read(&bytes).is_none());
        }
    }
}
