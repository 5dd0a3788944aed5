//! Client networks, the unit for limits: one client often has all addresses of a network.

use std::net::IpAddr;

/// An IPv4 /24 or IPv6 /56 network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Network(u64);

impl Network {
    /// Returns the address that stands for the network of a client.
    pub(crate) fn first_address(client: IpAddr) -> IpAddr {
        match client.to_canonical() {
            IpAddr::V4(address) => IpAddr::V4((address.to_bits() >> 8 << 8).into()),
            IpAddr::V6(address) => IpAddr::V6((address.to_bits() >> 72 << 72).into()),
        }
    }

    /// Returns the network of a client.
    pub(crate) fn of(client: IpAddr) -> Self {
        match client.to_canonical() {
            // The highest bit marks IPv6, so the two families can't collide.
            IpAddr::V4(address) => Self(u64::from(address.to_bits() >> 8)),
            IpAddr::V6(address) => Self((address.to_bits() >> 72) as u64 | 1 << 63),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network(address: &str) -> Network {
        Network::of(address.parse().expect("an address"))
    }

    #[test]
    fn ipv4_24_and_ipv6_56_are_one_network() {
        assert_eq!(network("192.0.2.1"), network("192.0.2.254"));
        assert_eq!(network("192.0.2.1"), network("::ffff:192.0.2.9"));
        assert_ne!(network("192.0.2.1"), network("192.0.3.1"));
        assert_eq!(network("2001:db8:0:a00::1"), network("2001:db8:0:aff::2"));
        assert_ne!(network("2001:db8:0:a00::1"), network("2001:db8:0:b00::1"));
    }
}
