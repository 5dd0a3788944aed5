//! Replacement of the authority that issues the certificates for connections between nodes.
//!
//! It has two steps, and in each one the cluster waits for every node. First, the nodes trust the new authority in addition to
//! the current one. Then the new one becomes the current one, and each node gets a certificate from it. After that, the previous
//! authority is no longer trusted. All nodes can connect to each other at any time.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{model::record::Authority, values::NodeId};

/// State of a replacement. Empty if there is none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthorityReplacement {
    /// The new authority, until every node trusts it.
    pub next: Option<Authority>,
    /// Certificate of the previous authority (DER), until every node has a certificate of the new one.
    pub previous: Option<Vec<u8>>,
    /// Nodes that have completed the current step.
    pub ready: BTreeSet<NodeId>,
}

/// A step of a replacement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthorityStep {
    /// The nodes begin to trust the new authority.
    Trust,
    /// The nodes get certificates from the new authority.
    Certify,
}

/// A change of the authority for connections between nodes. Variants are only appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthorityChange {
    /// An operator has started a replacement.
    Created(Authority),
    /// A node has completed a step. After the last node, the next step begins.
    Ready {
        /// The node.
        node: NodeId,
        /// The step.
        step: AuthorityStep,
    },
}

impl AuthorityChange {
    /// The variant's name, for logs.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Created(_) => "AuthorityCreated",
            Self::Ready { .. } => "AuthorityReady",
        }
    }
}

impl AuthorityReplacement {
    /// Returns the current step. `None`: there is no replacement.
    #[must_use]
    pub fn step(&self) -> Option<AuthorityStep> {
        match (&self.next, &self.previous) {
            (Some(_), _) => Some(AuthorityStep::Trust),
            (None, Some(_)) => Some(AuthorityStep::Certify),
            (None, None) => None,
        }
    }

    /// Returns the certificates of authorities that nodes trust in addition to the current one.
    pub fn also_trusted(&self) -> impl Iterator<Item = &[u8]> {
        let next = self.next.as_ref().map(|next| next.certificate.as_slice());
        next.into_iter().chain(self.previous.as_deref())
    }
}
