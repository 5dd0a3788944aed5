//! Updates the WireGuard file of a device. Only the gateways and their addresses change.

use std::{
    fs::{self, File},
    io::{self, Read as _, Write as _},
    net::Ipv4Addr,
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown},
    path::{Path, PathBuf},
};

use aws_lc_rs::agreement::{PrivateKey, X25519};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use ipnet::Ipv4Net;
use pangolin_core::{
    decode_text,
    model::{access::profile_id, record::TunnelKey},
};
use pangolin_wire::VpnProfile;
use uuid::Uuid;

use crate::failure::Failure;

/// Most bytes of a file: far more than a profile with all its routes.
const FILE_MAX: u64 = 256 * 1024;
/// The prefix of the addresses inside the VPN.
const VPN_PREFIX: u8 = 16;

/// The file of a profile, as it was read.
pub(super) struct ProfileFile {
    /// Without symbolic links, so that they stay.
    path: PathBuf,
    text: String,
    has_crlf: bool,
}

impl ProfileFile {
    /// Reads a file, and checks that it belongs to a profile.
    pub(super) fn read(given: &Path, profile: &VpnProfile) -> Result<Self, Failure> {
        let name = given.display();
        let unreadable = |error: io::Error| Failure::usage(format!("can't read {name}: {error}"));
        let path = fs::canonicalize(given).map_err(unreadable)?;
        let mut bytes = Vec::new();
        File::open(&path)
            .and_then(|file| file.take(FILE_MAX + 1).read_to_end(&mut bytes))
            .map_err(unreadable)?;
        if bytes.len() as u64 > FILE_MAX {
            return Err(Failure::usage(format!(
                "{name} has more than {FILE_MAX} bytes, the limit for a profile"
            )));
        }
        let text = decode_text(&bytes).map_err(|error| Failure::usage(format!("{name}: {error}")))?;
        let all = sections(&text);
        let interface = all.iter().find(|section| section.is("Interface"));
        // The key can be in another file.
        let is_meant =
            interface.is_some_and(|interface| match interface.value("PrivateKey").and_then(id_of_key) {
                Some(id) => id == profile.profile_id,
                None => interface.address().is_some_and(|address| address == profile.address),
            });
        if !is_meant {
            let VpnProfile { profile_id: id, name: device, email, address, .. } = profile;
            return Err(Failure::usage(format!(
                "{name} is not the file of profile {id} ({device} of {email})"
            ))
            .hint(format!("Its file has the line `Address = {address}/32`. Nothing was changed.")));
        }
        Ok(Self { path, text, has_crlf: bytes.contains(&b'\r') })
    }

    /// Replaces the file. The new one has no byte-order mark, because `wg-quick` refuses that.
    pub(super) fn complete(&self, configuration: &str) -> Result<(), Failure> {
        let text = merged(&self.text, configuration);
        let text = if self.has_crlf { text.replace('\n', "\r\n") } else { text };
        // The file has the only copy of the key, so it must never be half written.
        let temporary = self.path.with_file_name(format!(".{}.tmp", Uuid::new_v4()));
        self.replace(&temporary, &text).map_err(|error| {
            let _ = fs::remove_file(&temporary);
            Failure::new(format!("can't write {}: {error}", self.path.display())).hint(
                "The file is unchanged, and still lacks the new networks. Repeat the command as its owner.",
            )
        })
    }

    fn replace(&self, temporary: &Path, text: &str) -> io::Result<()> {
        let old = fs::metadata(&self.path)?;
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(temporary)?;
        let new = file.metadata()?;
        if new.uid() != old.uid() || new.gid() != old.gid() {
            fchown(&file, Some(old.uid()), Some(old.gid()))?;
        }
        file.set_permissions(old.permissions())?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(temporary, &self.path)
    }
}

/// Returns the ID of the profile with a private key.
fn id_of_key(text: &str) -> Option<String> {
    let private = PrivateKey::from_private_key(&X25519, &BASE64_STANDARD.decode(text).ok()?).ok()?;
    let public = private.compute_public_key().ok()?;
    Some(profile_id(TunnelKey(public.as_ref().try_into().ok()?)))
}

/// A heading such as `[Peer]` with the lines up to the next one, or the lines before the first one.
#[derive(Clone, Default)]
struct Section {
    lines: Vec<String>,
}

fn without_comment(line: &str) -> &str {
    line.split('#').next().unwrap_or_default().trim()
}

/// Returns the value of a line with this key. WireGuard ignores case.
fn value_of<'a>(line: &'a str, key: &str) -> Option<&'a str> {
    let (name, value) = without_comment(line).split_once('=')?;
    name.trim().eq_ignore_ascii_case(key).then(|| value.trim())
}

/// Returns the address of an entry such as `10.0.0.0/24`.
fn address_of(entry: &str) -> Option<Ipv4Addr> {
    entry.split('/').next()?.parse().ok()
}

fn sections(text: &str) -> Vec<Section> {
    let mut all = Vec::new();
    let mut current = Section::default();
    for line in text.lines() {
        if without_comment(line).starts_with('[') {
            all.push(std::mem::take(&mut current));
        }
        current.lines.push(line.to_owned());
    }
    all.push(current);
    all
}

impl Section {
    fn is(&self, name: &str) -> bool {
        self.lines
            .first()
            .is_some_and(|line| without_comment(line).eq_ignore_ascii_case(&format!("[{name}]")))
    }

    fn value(&self, key: &str) -> Option<&str> {
        self.lines.iter().find_map(|line| value_of(line, key))
    }

    /// Returns the entries of a list, which can have several lines.
    fn entries(&self, key: &str) -> Vec<&str> {
        let values = self.lines.iter().filter_map(|line| value_of(line, key));
        values.flat_map(|value| value.split(',')).map(str::trim).filter(|entry| !entry.is_empty()).collect()
    }

    fn address(&self) -> Option<Ipv4Addr> {
        self.entries("Address").into_iter().find_map(address_of)
    }

    /// Replaces all lines with a key by one.
    fn set(&mut self, key: &str, value: &str) {
        let first = self.lines.iter().position(|line| value_of(line, key).is_some());
        self.lines.retain(|line| value_of(line, key).is_none());
        self.lines.insert(first.unwrap_or(self.lines.len().min(1)), format!("{key} = {value}"));
    }
}

/// Returns the text of a file with the gateways of a new configuration. Other peers, DNS servers and lines stay.
fn merged(old: &str, new: &str) -> String {
    let new = sections(new);
    let interface = new.iter().find(|section| section.is("Interface")).cloned().unwrap_or_default();
    let vpn = interface.address().and_then(|address| Ipv4Net::new(address, VPN_PREFIX).ok());
    let is_in_vpn =
        |entry: &str| address_of(entry).zip(vpn).is_some_and(|(address, vpn)| vpn.contains(&address));
    let mut gateways: Vec<Section> = new.into_iter().filter(|section| section.is("Peer")).collect();
    let mut lines = Vec::new();
    for mut section in sections(old) {
        if section.is("Interface") && section.entries("DNS").into_iter().any(is_in_vpn) {
            let others = section.entries("DNS").into_iter().filter(|entry| !is_in_vpn(entry));
            let servers = Vec::from_iter(interface.entries("DNS").into_iter().chain(others)).join(", ");
            section.set("DNS", &servers);
        } else if section.is("Peer") {
            let same =
                gateways.iter().position(|gateway| gateway.value("PublicKey") == section.value("PublicKey"));
            if let Some(position) = same {
                let gateway = gateways.remove(position);
                for key in ["Endpoint", "AllowedIPs"] {
                    section.set(key, &gateway.entries(key).join(", "));
                }
            } else if section.entries("AllowedIPs").into_iter().any(is_in_vpn) {
                // This gateway is gone.
                continue;
            }
        }
        lines.extend(section.lines);
    }
    for gateway in gateways {
        if lines.last().is_some_and(|line| !line.is_empty()) {
            lines.push(String::new());
        }
        lines.extend(gateway.lines);
    }
    format!("{}\n", lines.join("\n").trim_end())
}

#[test]
fn only_the_gateways_change() {
    let new = "[Interface]\nPrivateKey = YOUR_PRIVATE_KEY\nAddress = 100.88.192.5/32\nDNS = 100.88.64.1, 100.88.0.1\n\n\
               [Peer]\nPublicKey = a=\nEndpoint = n1:1\nAllowedIPs = 100.88.0.0/18, 10.0.0.0/24\n\n\
               [Peer]\nPublicKey = b=\nEndpoint = n2:1\nAllowedIPs = 100.88.64.0/18\n";
    let peers = "[Peer]\npublickey=a= # n1\nEndpoint = old:1\nAllowedIPs = 100.88.0.0/18\nPersistentKeepalive = 25\n\
                 allowedips = 10.9.0.0/24\n\n[Peer]\nPublicKey = c=\nAllowedIPs = 100.88.128.0/18\n\n\
                 [Peer]\nPublicKey = mine=\nAllowedIPs = 192.168.7.0/24\n";
    let completed = "[Peer]\npublickey=a= # n1\nEndpoint = n1:1\nAllowedIPs = 100.88.0.0/18, 10.0.0.0/24\n\
                     PersistentKeepalive = 25\n\n[Peer]\nPublicKey = mine=\nAllowedIPs = 192.168.7.0/24\n\n\
                     [Peer]\nPublicKey = b=\nEndpoint = n2:1\nAllowedIPs = 100.88.64.0/18\n";
    for (before, after) in [
        ("", ""),
        ("DNS = 192.168.1.1\n", "DNS = 192.168.1.1\n"),
        ("# DNS = 100.88.0.1\n", "# DNS = 100.88.0.1\n"),
        ("dns=100.88.0.1,lab.example.com\n", "DNS = 100.88.64.1, 100.88.0.1, lab.example.com\n"),
    ] {
        let start = "# laptop\n[interface]\nPrivateKey = k=\nAddress = 100.88.192.5/32\nPostUp = true\n";
        let expected = format!("{start}{after}\n{completed}");
        assert_eq!(merged(&format!("{start}{before}\n{peers}"), new), expected, "{before}");
        assert_eq!(merged(&expected, new), expected, "a second completion changes nothing");
    }
}
