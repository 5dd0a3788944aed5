//! The networks that the owner of the site allows.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::Ipv4Net;
use pangolin_core::model::can_be_carried;
use pangolin_tunnel::network::ALLOWED_NETWORKS_MAX;

use super::OptionsError;

/// Parses the values of `--allow-network`, and joins networks that overlap or touch. Commas or spaces separate several in one value.
pub(super) fn parse(values: &[String]) -> Result<Vec<Ipv4Net>, OptionsError> {
    let texts = values.iter().flat_map(|value| value.split(',')).flat_map(str::split_whitespace);
    let networks = texts.map(parse_network).collect::<Result<Vec<_>, _>>()?;
    let networks = Ipv4Net::aggregate(&networks);
    if networks.len() > ALLOWED_NETWORKS_MAX {
        return Err(OptionsError::Networks(networks.len()));
    }
    Ok(networks)
}

fn parse_network(text: &str) -> Result<Ipv4Net, OptionsError> {
    let invalid = |remedy: &str| OptionsError::Network { text: text.to_owned(), remedy: remedy.to_owned() };
    let Ok(network) = text.parse::<Ipv4Net>().or_else(|_| text.parse::<Ipv4Addr>().map(Ipv4Net::from)) else {
        let address = text.split('/').next().unwrap_or(text).parse::<IpAddr>();
        let is_ipv6 = address.is_ok_and(|address| address.is_ipv6());
        return Err(invalid(if is_ipv6 { "only IPv4 is carried" } else { "use a form such as 10.0.0.0/24" }));
    };
    if network != network.trunc() {
        return Err(invalid(&format!("write {}, or {} for one host", network.trunc(), network.addr())));
    }
    // Larger networks have other addresses between their ends.
    if network.prefix_len() > 1 && !can_be_carried(network.addr()) && !can_be_carried(network.broadcast()) {
        return Err(invalid("loopback, link-local and reserved addresses are never carried"));
    }
    Ok(network)
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::options::Arguments;

    #[test]
    fn the_option_can_follow_a_subcommand_and_adds_to_the_file_only_on_request() {
        let parse = |line: &str| Arguments::try_parse_from(line.split(' '));
        assert!(parse("connector install").is_err());
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "allow_network = '10.0.1.0/24'").unwrap();
        for line in [
            "connector --allow-network 10.0.0.0/24",
            "connector install --allow-network 10.0.0.0/24",
            "connector run INVITATION --allow-network=10.0.0.0/25 --allow-network 10.0.0.128/25",
        ] {
            let mut arguments = parse(line).unwrap();
            arguments.config_file = Some(file.path().to_owned());
            assert_eq!(format!("{:?}", arguments.given_networks().unwrap()), "Some([10.0.0.0/24])", "{line}");
            assert_eq!(format!("{:?}", arguments.combined_networks().unwrap()), "[10.0.0.0/23]", "{line}");
        }
    }

    #[test]
    fn allowed_networks_are_read_as_people_write_them() {
        let many: Vec<String> = (0..=ALLOWED_NETWORKS_MAX).map(|third| format!("10.0.{third}.1")).collect();
        for (text, expected) in [
            ("", "[]"),
            (" 10.0.0.7, 192.168.1.0/24 ,", "[10.0.0.7/32, 192.168.1.0/24]"),
            ("10.0.0.0/25 10.0.0.128/25", "[10.0.0.0/24]"),
            ("0.0.0.0/0", "[0.0.0.0/0]"),
            ("10.0.0.7/24", "write 10.0.0.0/24, or 10.0.0.7 for one host"),
            ("127.0.0.0/8", "never carried"),
            ("169.254.7.7", "never carried"),
            ("fd00::/64", "only IPv4"),
            ("lan", "use a form such as"),
            (many.join(",").as_str(), "at most 64"),
        ] {
            let found =
                parse(&[text.to_owned()]).map_or_else(|error| error.to_string(), |all| format!("{all:?}"));
            assert!(found.contains(expected), "{text}: {found}");
        }
    }
}
