//! Reads block lists, such as those of FireHOL, Spamhaus and IPsum, and finds clients in them.

use std::{net::IpAddr, sync::Arc};

use ipnet::IpNet;
use serde::Deserialize;

use super::{Ban, BanSource, NetworkTable};
use crate::values::{
    Slug, TextError, decode_text_lossy, is_private, untranslated, untranslated_network, visitor_network,
};

/// Most networks in a list. Each needs 28 bytes in the memory of each node.
pub const BLOCK_LIST_NETWORKS_MAX: usize = 100_000;
/// Largest list in bytes: enough for the most networks, each with a comment.
pub const BLOCK_LIST_SIZE_MAX: usize = 8 << 20;
/// The shortest prefix. FireHOL's first level contains 224.0.0.0/3.
const PREFIX_MIN: u8 = 3;
/// Networks with a shorter prefix than this are rare in lists.
const LARGE_PREFIX: u8 = 8;
/// The addresses to which a hosts file sends the names that it blocks.
const NOWHERE: [&str; 4] = ["0.0.0.0", "127.0.0.1", "::", "::1"];
/// Small lists change by this many networks from one day to the next, so such a loss is not suspicious.
const USUAL_LOSS: u64 = 10;

/// Why a text is no block list. No message contains a part of it, because a server can send anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BlockListError {
    /// It has too many bytes.
    #[error("it is larger than {} MiB, the limit for a block list", BLOCK_LIST_SIZE_MAX >> 20)]
    TooLarge,
    /// It has too many networks.
    #[error(
        "it has more than {BLOCK_LIST_NETWORKS_MAX} networks, the limit for a block list: use a shorter one"
    )]
    TooLong,
    /// It is an archive.
    #[error("it is compressed: use the list as plain text")]
    Compressed,
    /// It is a web page.
    #[error("it is a web page: use the list as plain text, such as the \"raw\" file of a repository")]
    Page,
    /// The line with this number has another content.
    #[error(
        "line {0} does not begin with an address or a network such as 192.0.2.0/24: use one on each line, and # or ; for comments"
    )]
    Line(usize),
    /// An address has invalid bytes.
    #[error(transparent)]
    Text(TextError),
    /// The line with this number has a range.
    #[error("line {0} has a range of addresses: write it as networks such as 192.0.2.0/24")]
    Range(usize),
    /// The line with this number maps a name to this host.
    #[error("line {0} is from a hosts file, which blocks names: use a list of addresses and networks")]
    Hosts(usize),
    /// The line with this number has a very short prefix.
    #[error("line {0} would ban a large part of the internet: check the length of its prefix")]
    TooWide(usize),
    /// It has only comments.
    #[error("it contains no networks")]
    Empty,
}

/// A line of the JSON lists of Spamhaus.
#[derive(Deserialize)]
struct JsonLine {
    cidr: Option<String>,
    #[serde(rename = "type")]
    kind: Option<String>,
}

/// Returns the networks of a list, sorted and without duplicates. One invalid line refuses the list, because an error page must not
/// replace a good one.
///
/// # Errors
/// It is no list, or exceeds a limit.
pub fn read_block_list(bytes: &[u8]) -> Result<NetworkTable<()>, BlockListError> {
    if bytes.len() > BLOCK_LIST_SIZE_MAX {
        return Err(BlockListError::TooLarge);
    }
    if bytes.starts_with(b"\x1f\x8b") || bytes.starts_with(b"PK\x03\x04") {
        return Err(BlockListError::Compressed);
    }
    // Only comments can have other characters than ASCII, so their encoding does not matter.
    let text = decode_text_lossy(bytes);
    let mut networks = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        networks.extend(read_line(line, number)?);
        if networks.len() > BLOCK_LIST_NETWORKS_MAX {
            return Err(BlockListError::TooLong);
        }
    }
    if networks.is_empty() {
        return Err(BlockListError::Empty);
    }
    Ok(networks.into_iter().map(|network| (network, ())).collect())
}

/// Returns `None` for a comment.
fn read_line(line: &str, number: usize) -> Result<Option<IpNet>, BlockListError> {
    let invalid = BlockListError::Line(number);
    // Files that were joined have a byte-order mark in the middle.
    let line = line.trim_start_matches('\u{feff}').trim();
    if line.starts_with('<') {
        return Err(BlockListError::Page);
    }
    if line.starts_with('{') {
        return match serde_json::from_str(line).map_err(|_| invalid)? {
            JsonLine { cidr: Some(network), .. } => read_network(&network, number).map(Some),
            JsonLine { kind, .. } if kind.as_deref() == Some("metadata") => Ok(None),
            JsonLine { .. } => Err(invalid),
        };
    }
    let content = line.split(['#', ';']).next().unwrap_or_default();
    let mut words =
        content.split(|c: char| c.is_whitespace() || ",\"".contains(c)).filter(|word| !word.is_empty());
    let Some(first) = words.next() else { return Ok(None) };
    let is_address = |word: &str| word.split('/').next().is_some_and(|start| start.parse::<IpAddr>().is_ok());
    // Other columns are ignored, such as the count of IPsum. But a second address or a length would be lost.
    match (first.split_once('-'), words.next()) {
        (Some((start, _)), _) if is_address(start) => Err(BlockListError::Range(number)),
        (_, Some(second))
            if second.starts_with('-')
                && content.split('-').nth(1).is_some_and(|end| is_address(end.trim())) =>
        {
            Err(BlockListError::Range(number))
        }
        (_, Some(second)) if NOWHERE.contains(&first) && second.contains(char::is_alphabetic) => {
            Err(BlockListError::Hosts(number))
        }
        (_, Some(second)) if is_address(second) || second.starts_with('/') => Err(invalid),
        _ => read_network(first, number).map(Some),
    }
}

fn read_network(text: &str, number: usize) -> Result<IpNet, BlockListError> {
    if text.contains(['\0', char::REPLACEMENT_CHARACTER]) {
        return Err(BlockListError::Text(TextError::Encoding { line: number }));
    }
    if let Ok(address) = text.parse() {
        return Ok(visitor_network(address));
    }
    let network = untranslated_network(text.parse().map_err(|_| BlockListError::Line(number))?);
    // A line that has lost its last digit, such as 185.0.0.0/1, has bits after its prefix.
    let is_damaged = network.prefix_len() < LARGE_PREFIX && network != network.trunc();
    if is_damaged || network.prefix_len() < PREFIX_MIN {
        Err(BlockListError::TooWide(number))
    } else {
        Ok(network)
    }
}

/// Returns whether a list has lost so many networks that its server has probably failed.
#[must_use]
pub fn has_shrunk(before: u64, after: u64) -> bool {
    after * 2 < before && before - after > USUAL_LOSS
}

/// The block lists that a node uses, each with its name.
#[derive(Clone, Debug, Default)]
pub struct BlockLists(pub Vec<(Slug, Arc<NetworkTable<()>>)>);

impl BlockLists {
    /// Returns the ban of the first list that contains a client. Lists contain private networks, because those should not appear on the
    /// internet. But at a node, such an address is that of a router or a local client.
    #[must_use]
    pub fn ban(&self, client: IpAddr) -> Option<Ban> {
        let (name, network) =
            self.0.iter().find_map(|(name, list)| Some((name, list.around(client).next()?.0)))?;
        (!is_private(untranslated(client))).then(|| Ban {
            network,
            source: BanSource::BlockList,
            org: None,
            reason: name.as_str().into(),
            until: None,
        })
    }

    /// Returns the number of networks in all lists.
    #[must_use]
    pub fn networks(&self) -> usize {
        self.0.iter().map(|(_, list)| list.len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<String, BlockListError> {
        let networks = read_block_list(bytes)?;
        Ok(networks.iter().map(|(network, ())| network.to_string()).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn the_usual_forms_are_read() {
        let both = Ok("192.0.2.0/24 198.51.100.7/32");
        for (text, expected) in [
            (&b"#\n# firehol_level1\n#\n198.51.100.7\n192.0.2.0/24\n"[..], both),
            (b"; Spamhaus DROP List\n192.0.2.0/24 ; SBL1\n198.51.100.7/32 ; SBL2\n", both),
            (b"{\"cidr\":\"192.0.2.0/24\",\"sblid\":\"SBL1\"}\n{\"cidr\":\"198.51.100.7/32\"}\n{\"type\":\"metadata\",\"records\":2}", both),
            (b"# IP\tnumber of (black)lists\n198.51.100.7\t9\n192.0.2.0/24\t3\n", both),
            (b"\xef\xbb\xbf 198.51.100.7 \r\n\r\n\"192.0.2.9/24\",\"a shop\"\r\n198.51.100.7 - spam", both),
            (b"# B\xfcro\r\n::FFFF:198.51.100.7\r\n::ffff:192.0.2.0/120\r\n", both),
            (b"# B\xfcro\r198.51.100.7\r192.0.2.0/24", both),
            (b"\xff\xfe:\0:\x001\0/\x009\0#\0\0\xd8", Ok("::/9")),
            (b"#\0\n\0:\0:\x001\0", Err(BlockListError::Text(TextError::Encoding { line: 2 }))),
            (b"192.0.2.1\xa0", Err(BlockListError::Text(TextError::Encoding { line: 1 }))),
            (b"2001:DB8::7\n2001:db8:1::/48", Ok("2001:db8::/64 2001:db8:1::/48")),
            (b"", Err(BlockListError::Empty)),
            (b"# nothing today\n", Err(BlockListError::Empty)),
            (b"\n<!DOCTYPE html>\n192.0.2.1", Err(BlockListError::Page)),
            (b"Rate limit exceeded", Err(BlockListError::Line(1))),
            (b"{\"error\":\"invalid key\"}", Err(BlockListError::Line(1))),
            (b"192.0.2.1\n192.0.2.\n", Err(BlockListError::Line(2))),
            (b"192.0.2.1,192.0.2.2", Err(BlockListError::Line(1))),
            (b"192.0.2.0 / 24", Err(BlockListError::Line(1))),
            (b"192.0.2.1-192.0.2.9", Err(BlockListError::Range(1))),
            (b"192.0.2.1 - 192.0.2.9", Err(BlockListError::Range(1))),
            (b"192.0.2.1\n0.0.0.0/0", Err(BlockListError::TooWide(2))),
            (b"# ads\n0.0.0.0 ads.example.com", Err(BlockListError::Hosts(2))),
            (b"185.0.0.0/3", Err(BlockListError::TooWide(1))),
            (b"0.0.0.0/8\n224.0.0.0/3", Ok("0.0.0.0/8 224.0.0.0/3")),
            (b"\x1f\x8b\x08", Err(BlockListError::Compressed)),
        ] {
            assert_eq!(read(text), expected.map(str::to_owned), "{}", String::from_utf8_lossy(text));
        }
    }

    #[test]
    fn a_list_has_at_most_100_000_networks() {
        let line =
            |number: usize| format!("{}\n", std::net::Ipv4Addr::from_bits(0xf000_0000 + number as u32));
        let longest: String = (0..BLOCK_LIST_NETWORKS_MAX).map(line).collect();
        assert_eq!(read_block_list(longest.as_bytes()).map(|list| list.len()), Ok(100_000));
        assert_eq!(read((longest + "192.0.2.1").as_bytes()), Err(BlockListError::TooLong));
        assert_eq!(read(&vec![b'#'; BLOCK_LIST_SIZE_MAX + 1]), Err(BlockListError::TooLarge));
    }

    #[test]
    fn private_addresses_are_never_banned() {
        let list = read_block_list(b"10.0.0.0/8\n127.0.0.0/8\nfc00::/7\n198.51.100.0/24").expect("a list");
        let lists = BlockLists(vec![("level1".parse().expect("a name"), Arc::new(list))]);
        for (client, is_banned) in [
            ("198.51.100.7", true),
            ("64:ff9b::c633:6407", true),
            ("10.0.0.1", false),
            ("::ffff:127.0.0.1", false),
            ("fd00::1", false),
            ("192.0.2.1", false),
        ] {
            assert_eq!(lists.ban(client.parse().expect("an address")).is_some(), is_banned, "{client}");
        }
    }

    #[test]
    fn only_the_loss_of_most_networks_is_suspicious() {
        for (before, after, expected) in
            [(4000, 1999, true), (4000, 2000, false), (12, 2, false), (10, 4000, false)]
        {
            assert_eq!(has_shrunk(before, after), expected, "{before} {after}");
        }
    }
}
