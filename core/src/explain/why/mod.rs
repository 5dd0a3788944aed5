//! Explains the state: facts, each with the decisions that led to it.
//!
//! The result depends only on the state, so every node with the same log returns the same text. Observations of a
//! single node, such as live tunnels and health checks, are in the status and the journal of that node.
//!
//! `about` finds the object of a question, one file for each kind of object lists its facts, and `history` adds the decisions
//! to them. [`request_path`] is independent of these: it sorts the current problems of an application by the steps of a
//! request, and `dns` judges a lookup of its name. The API combines them with the verdict. `reader` selects what organisations see.

mod about;
mod certificate;
mod database;
mod deadlines;
mod dns;
mod history;
mod host;
mod network;
mod node;
mod path;
mod reader;
mod site;
mod text;

use std::{collections::BTreeSet, sync::Arc};

pub use about::{About, FindError, Kind};
pub use database::database;
pub use dns::{DnsFinding, NameLookup, needs_public_dns};
use history::History;
pub use path::{PathEvidence, PathStep, Stage, StageVerdict, TargetEvidence, request_path};

use crate::{
    model::{Cause, decision::Decision},
    state::ClusterState,
    values::{NodeId, Revision, Slug, Timestamp},
};

/// The text of the fact that only lists further decisions.
const EARLIER: &str = "earlier, newest first";

/// The answer to a `why` question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The object, as a text.
    pub about: String,
    /// Organisation of the object. `None`: it belongs to the cluster.
    pub owner: Option<Slug>,
    /// Current facts, the most important first.
    pub facts: Vec<Fact>,
}

/// A current fact.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fact {
    /// The fact as a text.
    pub text: String,
    /// The decisions that led to it, each followed by its own causes.
    pub steps: Vec<Step>,
    /// Whether it states nothing, and only lists further decisions.
    pub is_history: bool,
    /// The text for a reader who can read only organisations. `None`: this reader does not get the fact.
    pub org_text: Option<String>,
}

impl Fact {
    /// Returns a fact without decisions.
    #[must_use]
    pub fn new(text: String) -> Self {
        Self { text, steps: Vec::new(), is_history: false, org_text: None }
    }

    fn history(steps: Vec<Step>) -> Self {
        Self { steps, is_history: true, ..Self::new(EARLIER.to_owned()).also_for_org() }
    }
}

/// A decision that led to a fact.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// 0: led directly to the fact. Otherwise, it led to the closest previous step with a depth that is one lower.
    pub depth: usize,
    /// Position in the log, if it is known.
    pub revision: Option<Revision>,
    /// Available information about the decision.
    pub info: DecisionInfo,
}

/// Available information about a decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DecisionInfo {
    /// The decision is in the log.
    Decision {
        /// The decision.
        decision: Arc<Decision>,
        /// User, node or program that caused it, with its current or former name.
        actor: String,
    },
    /// The decision is no longer in the log, but the changed record contains its cause.
    Recorded {
        /// Time of the decision.
        at: Timestamp,
        /// User and reason.
        cause: Cause,
        /// User, node or program that caused it, with its current or former name.
        actor: String,
    },
    /// The decision is no longer in the log.
    Forgotten,
    /// The user is not allowed to read it.
    Hidden,
}

/// Explains an object. `None` if it neither exists nor is in the decision log.
#[must_use]
pub fn why(state: &ClusterState, about: &About) -> Option<Explanation> {
    why_without_leader(state, about, &BTreeSet::new())
}

/// The same for a node that has lost contact with these nodes. Only a leader can mark them as down in the state.
#[must_use]
pub fn why_without_leader(
    state: &ClusterState,
    about: &About,
    unresponsive: &BTreeSet<NodeId>,
) -> Option<Explanation> {
    let mut history = History::of(state);
    history.unresponsive.clone_from(unresponsive);
    match about {
        About::Node(id) => node::why(&history, *id),
        About::Site(id) => site::why(&history, *id),
        About::Host(name) => Some(host::why(&history, name)),
        About::Certificate(name) => certificate::why(&history, name),
    }
}

/// Names of the users, nodes and programs that caused decisions.
pub struct Actors<'a>(History<'a>);

impl<'a> Actors<'a> {
    /// Uses the names in this state and its decision log.
    #[must_use]
    pub fn of(state: &'a ClusterState) -> Self {
        Self(History::of(state))
    }

    /// Returns the user, node or program that caused a decision, as a text.
    #[must_use]
    pub fn text(&self, cause: &Cause) -> String {
        self.0.actor(&cause.actor)
    }
}
