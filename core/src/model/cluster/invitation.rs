//! Text form of invitations. An invitation allows one connector to get credentials for a site.

use std::{fmt, net::IpAddr, str::FromStr};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::{
    model::record::Digest,
    values::{HostName, SiteId, codec},
};

/// Prefix of all invitations. The number is the version of the format.
const FORMAT: &str = "pgi1.";
/// Length of the checksum, in bytes.
const CHECKSUM: usize = 4;
/// Maximum number of addresses in an invitation.
pub const ADDRESSES_MAX: usize = 3;
/// Maximum length of the text without white space. The longest host name with three IPv6 addresses is shorter.
const LENGTH_MAX: usize = 600;

/// An invitation: `pgi1.` and its content with a checksum in base64url. It works once. Its `Debug` form does not contain
/// the secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InvitationText {
    /// The site.
    pub site: SiteId,
    /// The secret half.
    pub secret: [u8; 16],
    /// SHA-256 of the certificate of the cluster's internal issuer, DER.
    pub issuer: Digest,
    /// The name in the control host's certificate.
    pub control_host: HostName,
    /// HTTPS port of the nodes.
    pub port: u16,
    /// Addresses of nodes, at most [`ADDRESSES_MAX`]. They are necessary as long as the control host is not in DNS.
    pub addresses: Vec<IpAddr>,
}

/// Reasons why a text is not a valid invitation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvitationError {
    /// The text has another prefix.
    #[error(
        "this is not an invitation: it begins with `{FORMAT}`; `pangolinctl site invite SITE` prints one"
    )]
    Shape,
    /// A later version has created the invitation.
    #[error("this invitation was created by a newer release: install the one that the cluster runs")]
    Version,
    /// The checksum does not match.
    #[error("the invitation is incomplete or has a typing error: copy it again, from `{FORMAT}` to its end")]
    Damaged,
}

impl InvitationText {
    /// Returns the digest of the secret, which the cluster stores.
    #[must_use]
    pub fn secret_digest(&self) -> Digest {
        sha256(&self.secret)
    }

    /// Returns what the cluster stores instead if the invitation is for a spare connector. So its holder can't choose its kind.
    #[must_use]
    pub fn spare_digest(&self) -> Digest {
        sha256(&[b"spare".as_slice(), &self.secret].concat())
    }

    /// Returns whether this is the certificate of the internal issuer in the invitation.
    #[must_use]
    pub fn is_issuer(&self, certificate: &[u8]) -> bool {
        sha256(certificate) == self.issuer
    }
}

/// Returns the text form of encoded content.
pub(crate) fn text(mut content: Vec<u8>) -> String {
    let checksum = sha256(&content);
    content.extend(&checksum.0[..CHECKSUM]);
    format!("{FORMAT}{}", URL_SAFE_NO_PAD.encode(content))
}

fn sha256(bytes: &[u8]) -> Digest {
    Digest(Sha256::digest(bytes).into())
}

impl fmt::Display for InvitationText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&text(codec::encode(self).map_err(|_| fmt::Error)?))
    }
}

impl fmt::Debug for InvitationText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InvitationText").field("site", &self.site).finish_non_exhaustive()
    }
}

impl FromStr for InvitationText {
    type Err = InvitationError;

    /// Ignores all white space.
    fn from_str(text: &str) -> Result<Self, InvitationError> {
        let text: String = text.chars().filter(|c| !c.is_whitespace()).take(LENGTH_MAX + 1).collect();
        let Some(content) = text.strip_prefix(FORMAT) else {
            let version = text.strip_prefix("pgi").and_then(|rest| rest.split_once('.'));
            let newer = version.is_some_and(|(version, _)| version.parse::<u32>().is_ok_and(|it| it > 1));
            return Err(if newer { InvitationError::Version } else { InvitationError::Shape });
        };
        let bytes = URL_SAFE_NO_PAD.decode(content).map_err(|_| InvitationError::Damaged)?;
        let (bytes, checksum) = bytes.split_last_chunk::<CHECKSUM>().ok_or(InvitationError::Damaged)?;
        if text.len() > LENGTH_MAX || sha256(bytes).0[..CHECKSUM] != *checksum {
            return Err(InvitationError::Damaged);
        }
        let invitation: Self = codec::decode(bytes, LENGTH_MAX).map_err(|_| InvitationError::Damaged)?;
        let valid = invitation.addresses.len() <= ADDRESSES_MAX && invitation.port != 0;
        valid.then_some(invitation).ok_or(InvitationError::Damaged)
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn invitation() -> InvitationText {
        InvitationText {
            site: SiteId(12),
            secret: [7; 16],
            issuer: sha256(b"a certificate"),
            control_host: "control.lab.example.com".parse().unwrap(),
            port: 443,
            addresses: vec![[192, 0, 2, 1].into(), [192, 0, 2, 2].into(), [192, 0, 2, 3].into()],
        }
    }

    #[test]
    fn an_invitation_is_short_and_needs_no_quotes_in_a_shell() {
        let text = invitation().to_string();
        assert_eq!(text.len(), 135, "{text}");
        assert!(text.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b)), "{text}");
        assert!(!format!("{:?}", invitation()).contains('7'), "the secret is not shown");
    }

    #[test]
    fn the_longest_invitation_is_valid() {
        let longest = InvitationText {
            site: SiteId(u64::MAX),
            control_host: [["a"; 63].concat(), ["b"; 63].concat(), ["c"; 63].concat(), ["d"; 61].concat()]
                .join(".")
                .parse()
                .unwrap(),
            addresses: vec![IpAddr::from([0xff; 16]); ADDRESSES_MAX],
            port: u16::MAX,
            ..invitation()
        };
        assert_eq!(longest.to_string().parse(), Ok(longest));
    }

    #[test]
    fn errors_say_what_to_do() {
        let text = invitation().to_string();
        let parse = |text: &str| text.parse::<InvitationText>().unwrap_err();
        assert_eq!(parse(""), InvitationError::Shape);
        assert_eq!(parse("pgl1.abc"), InvitationError::Shape);
        assert_eq!(parse(&text.replacen("pgi1", "pgi2", 1)), InvitationError::Version);
        assert_eq!(parse(&text[..60]), InvitationError::Damaged);
        assert_eq!(parse(&format!("{text}{text}")), InvitationError::Damaged);
        assert!(parse(&text[..60]).to_string().contains("copy it again"));
        let more = InvitationText { addresses: vec![[0; 4].into(); ADDRESSES_MAX + 1], ..invitation() };
        assert_eq!(parse(&more.to_string()), InvitationError::Damaged);
    }

    proptest! {
        #[test]
        fn invitations_can_contain_white_space(
            site in any::<u64>(),
            secret in any::<[u8; 16]>(),
            issuer in any::<[u8; 32]>(),
            labels in vec("[a-z0-9]{1,20}", 1..6),
            port in 1..=u16::MAX,
            addresses in vec(any::<IpAddr>(), 0..=ADDRESSES_MAX),
            blanks in vec((any::<prop::sample::Index>(), "[ \t\r\n]{1,3}"), 0..4),
        ) {
            let control_host = labels.join(".").parse().unwrap();
            let site = SiteId(site);
            let issuer = Digest(issuer);
            let invitation = InvitationText { site, secret, issuer, control_host, port, addresses };
            let mut text = invitation.to_string();
            for (at, blanks) in blanks {
                text.insert_str(at.index(text.len() + 1), &blanks);
            }
            prop_assert_eq!(text.parse(), Ok(invitation));
        }

        #[test]
        fn incomplete_or_mistyped_text_is_rejected(end in 0..135_usize, at in 0..135_usize, letter in "[A-Za-z0-9]") {
            let text = invitation().to_string();
            prop_assert!(text[..end].parse::<InvitationText>().is_err());
            let mut mistyped = text.clone();
            mistyped.replace_range(at..=at, &letter);
            prop_assert!(mistyped == text || mistyped.parse::<InvitationText>().is_err());
        }
    }
}
