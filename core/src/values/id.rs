//! Identifiers. Each kind of object has its own type.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

macro_rules! numeric_id {
    ($($(#[$doc:meta])* $name:ident;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl FromStr for $name {
            type Err = std::num::ParseIntError;

            fn from_str(s: &str) -> Result<Self, Self::Err> {
                s.parse().map(Self)
            }
        }
    )*};
}

numeric_id! {
    /// A node: the log index of the entry with which it joined, so IDs are never reused. The first node, created by
    /// `init`, has the ID 1.
    NodeId;
    /// A private network.
    SiteId;
    /// A user.
    UserId;
    /// A named role within an organisation.
    RoleId;
    /// A DNS domain for resources.
    DomainId;
    /// A published name.
    ResourceId;
    /// An address in a site.
    TargetId;
    /// A certificate with its private key.
    CertificateId;
    /// A change that reverts itself.
    DeadlineId;
    /// The epoch of a site's placement. It increases with each move.
    Epoch;
}

impl Epoch {
    /// Returns the next epoch.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// A position in the log: the log index within a lineage. `init` starts the first lineage, and each recovery starts a
/// new one, so all revisions of a previous lineage are lower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Revision {
    /// Number of the lineage.
    pub lineage: u64,
    /// Log index.
    pub index: u64,
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.lineage, self.index)
    }
}

/// The text is not `LINEAGE.INDEX`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a revision is written LINEAGE.INDEX, for example 1.912")]
pub struct RevisionError;

impl FromStr for Revision {
    type Err = RevisionError;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        let (lineage, index) = s.split_once('.').ok_or(RevisionError)?;
        Ok(Self {
            lineage: lineage.parse().map_err(|_| RevisionError)?,
            index: index.parse().map_err(|_| RevisionError)?,
        })
    }
}

macro_rules! hex_id {
    ($($(#[$doc:meta])* $name:ident($len:literal);)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub [u8; $len]);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&hex::encode(self.0))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self)
            }
        }

        impl FromStr for $name {
            type Err = hex::FromHexError;

            fn from_str(s: &str) -> Result<Self, Self::Err> {
                let mut bytes = [0; $len];
                hex::decode_to_slice(s, &mut bytes)?;
                Ok(Self(bytes))
            }
        }
    )*};
}

hex_id! {
    /// A cluster. The ID never changes.
    ClusterId(16);
    /// The public half of a join token.
    TokenId(8);
    /// A session of a user.
    SessionId(16);
    /// The session of a user at an application that uses OpenID Connect.
    OidcSessionId(16);
    /// A client that sends requests: one run of a program, or one request ID of the REST API.
    ClientId(16);
    /// A request or connection of a visitor.
    EdgeRequestId(16);
}

/// Identifies a request permanently, so that a repeated request returns the first outcome and is not applied twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId {
    /// The client.
    pub client: ClientId,
    /// Serial number of the request at this client.
    pub serial: u64,
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.client, self.serial)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_can_be_parsed_from_its_text() {
        let revision = Revision { lineage: 2, index: 912 };
        assert_eq!(revision.to_string().parse(), Ok(revision));
        assert_eq!("912".parse::<Revision>(), Err(RevisionError));
    }

    #[test]
    fn revisions_of_a_later_lineage_are_higher() {
        assert!(Revision { lineage: 2, index: 1 } > Revision { lineage: 1, index: 9_999 });
    }
}
