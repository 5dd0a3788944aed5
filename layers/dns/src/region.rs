//! Maps clients to regions, with the operator's rules and databases in MaxMind's format.

use std::{
    collections::{BTreeSet, HashMap},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use ipnet::IpNet;
use pangolin_core::Slug;

use crate::geo::{self, GeoDatabase};

/// EDNS Client Subnet option: the part of a client's address that its resolver forwards (RFC 7871 §6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClientSubnet {
    /// The address, with zeros after the prefix.
    pub(crate) address: IpAddr,
    /// SOURCE PREFIX-LENGTH.
    pub(crate) source: u8,
}

/// IANA address family numbers.
const IPV4: u16 = 1;
const IPV6: u16 = 2;

impl ClientSubnet {
    /// Reads the option's data. Returns `None` if it is malformed (RFC 7871 §7.1.2).
    pub(crate) fn read(data: &[u8]) -> Option<Self> {
        let (head, bytes) = data.split_at_checked(4)?;
        let family = u16::from_be_bytes([head[0], head[1]]);
        let source = head[2];
        let scope = head[3];
        let bits = if family == IPV4 { 32 } else { 128 };
        if scope != 0 || source > bits || bytes.len() != usize::from(source.div_ceil(8)) {
            return None;
        }
        let mut whole = [0; 16];
        whole[..bytes.len()].copy_from_slice(bytes);
        let address = match family {
            IPV4 => IpAddr::V4(Ipv4Addr::new(whole[0], whole[1], whole[2], whole[3])),
            IPV6 => IpAddr::V6(Ipv6Addr::from(whole)),
            _ => return None,
        };
        // Bits after the prefix must be zero.
        let net = IpNet::new(address, source).ok()?;
        (net.trunc().addr() == address).then_some(Self { address, source })
    }

    /// Returns the length of the option's data in a reply.
    pub(crate) fn len(self) -> usize {
        4 + usize::from(self.source.div_ceil(8))
    }

    /// Appends the option's data for a reply. `scope` is the SCOPE PREFIX-LENGTH.
    pub(crate) fn write(self, scope: u8, out: &mut Vec<u8>) {
        let family = if self.address.is_ipv4() { IPV4 } else { IPV6 };
        out.extend_from_slice(&family.to_be_bytes());
        out.extend_from_slice(&[self.source, scope]);
        let length = usize::from(self.source.div_ceil(8));
        match self.address {
            IpAddr::V4(address) => out.extend_from_slice(&address.octets()[..length]),
            IpAddr::V6(address) => out.extend_from_slice(&address.octets()[..length]),
        }
    }
}

/// The operator's rules. The longest matching prefix applies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rules {
    by_network: HashMap<IpNet, Slug>,
    /// Prefix lengths in use, longest first.
    v4: Vec<u8>,
    v6: Vec<u8>,
}

impl Rules {
    pub(crate) fn new(rules: &[(IpNet, Slug)]) -> Self {
        let lengths = |v4: bool| {
            let of_family = rules.iter().map(|(network, _)| network).filter(|n| n.addr().is_ipv4() == v4);
            let lengths: BTreeSet<u8> = of_family.map(IpNet::prefix_len).collect();
            lengths.into_iter().rev().collect()
        };
        Self { by_network: rules.iter().cloned().collect(), v4: lengths(true), v6: lengths(false) }
    }

    /// Returns the prefix lengths in use for the address family, longest first.
    fn lengths(&self, address: IpAddr) -> &[u8] {
        if address.is_ipv4() { &self.v4 } else { &self.v6 }
    }

    /// Returns the region of an address.
    fn find(&self, address: IpAddr) -> Option<&Slug> {
        self.lengths(address).iter().find_map(|length| {
            let network = IpNet::new(address, *length).ok()?.trunc();
            self.by_network.get(&network)
        })
    }
}

/// Location of a client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Location {
    /// Names of its regions, best match first.
    pub(crate) regions: Vec<String>,
    /// Length of the address prefix to which the answer applies.
    pub(crate) scope: u8,
}

/// Finds the location of a client.
pub(crate) fn locate(rules: &Rules, databases: &[Arc<GeoDatabase>], client: IpAddr) -> Location {
    let client = client.to_canonical();
    // RFC 7871 §7.2.1: a more specific rule can exist within the matched network, so the scope covers the longest
    // prefix.
    let finest = rules.lengths(client).first().copied().unwrap_or(0);
    if let Some(region) = rules.find(client) {
        return Location { regions: vec![region.to_string()], scope: finest };
    }
    let (regions, scope) = geo::regions(databases, client);
    Location { regions, scope: scope.max(finest) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(rules: &[(&str, &str)]) -> Rules {
        let read = |(network, region): &(&str, &str)| {
            (network.parse().expect("a network"), region.parse().expect("a region"))
        };
        Rules::new(&rules.iter().map(read).collect::<Vec<_>>())
    }

    #[test]
    fn the_longest_prefix_determines_the_region() {
        let rules = rules(&[("10.0.0.0/8", "eu"), ("10.1.0.0/16", "us"), ("2001:db8::/32", "eu")]);
        let location = |address: &str| {
            let location = locate(&rules, &[], address.parse().expect("an address"));
            (location.regions.join(","), location.scope)
        };
        assert_eq!(location("10.2.3.4"), ("eu".to_owned(), 16), "10.1.0.0/16 is another region's");
        assert_eq!(location("10.1.3.4"), ("us".to_owned(), 16));
        assert_eq!(location("::ffff:10.1.3.4"), ("us".to_owned(), 16));
        assert_eq!(location("2001:db8::1"), ("eu".to_owned(), 32));
        assert_eq!(location("192.0.2.1"), (String::new(), 16), "no finer than the finest rule");
    }

    #[test]
    fn client_subnet_options_are_parsed_and_written() {
        let option = [0, 1, 22, 0, 192, 0, 0];
        let read = ClientSubnet::read(&option).expect("a subnet");
        assert_eq!((read.address.to_string().as_str(), read.source), ("192.0.0.0", 22));
        let mut written = Vec::new();
        read.write(16, &mut written);
        assert_eq!(written, [0, 1, 22, 16, 192, 0, 0]);
        assert_eq!(written.len(), read.len());
        assert!(ClientSubnet::read(&[0, 1, 0, 0]).is_some(), "the client hides its address");
        assert!(ClientSubnet::read(&[0, 2, 56, 0, 32, 1, 13, 184, 0, 0, 1]).is_some());
        for bad in [
            &[0, 1, 24, 0, 192, 0][..],
            &[0, 1, 24, 0, 192, 0, 2, 1],
            &[0, 1, 33, 0, 192, 0, 2, 1, 1],
            &[0, 1, 22, 0, 192, 0, 1],
            &[0, 1, 24, 24, 192, 0, 2],
            &[0, 3, 8, 0, 1],
            &[0, 1, 24],
            &[],
        ] {
            assert_eq!(ClientSubnet::read(bad), None, "{bad:?}");
        }
    }
}
