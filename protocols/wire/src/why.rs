//! Explanations: `GET /why`.

use pangolin_core::{Revision, explain::why};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{EventChange, EventSubject, Moment, Problem, cluster::optional_revision};

/// Response to `GET /why`. Its facts are identical on all nodes that have applied the same log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Explanation {
    /// Subject of the question.
    pub about: String,
    /// Current facts, the most important first.
    pub facts: Vec<Fact>,
    /// Everything as text.
    pub text: String,
    /// Whether the subject works now: `works`, `fails since TIME: REASON`, or another state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verdict: Option<String>,
    /// The current problems that affect it, the decisive one first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
    /// Why verdict and problems are only the view of one node; none = the view of the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partial: Option<String>,
    /// The history that was searched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<HistoryRange>,
    /// The object. Besides those of events, its kind can be `host`, `request` or `database`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<EventSubject>,
    /// The parts of the verdict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finding: Option<Finding>,
    /// For an application: the path of a request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub path: Vec<PathStep>,
    /// With `candidates=true`, if the name is ambiguous: the names of the objects. Nothing is explained then.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub candidates: Vec<String>,
}

/// Whether the subject of an explanation works.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Finding {
    /// `works`, `warning`, `fails`, `unchecked`, `off` or `gone`. Later versions can add states.
    pub state: String,
    /// The state as the end of a sentence about the subject, such as `works, but is drained`.
    pub words: String,
    /// Why.
    pub reason: Option<String>,
}

#[expect(missing_docs, reason = "the values of `state`")]
impl Finding {
    pub const WORKS: &str = "works";
    pub const WARNING: &str = "warning";
    pub const FAILS: &str = "fails";
    pub const UNCHECKED: &str = "unchecked";
    pub const OFF: &str = "off";
    pub const GONE: &str = "gone";
}

/// A step on the path of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PathStep {
    /// `dns`, `certificate`, `node`, `access`, `tunnel` or `application`. Later versions can add steps.
    pub step: String,
    /// Its name for people.
    pub label: String,
    /// `works`, `warning`, `fails`, `unchecked`, or `off` if requests don't have this step.
    pub verdict: String,
    /// What was found.
    pub summary: String,
    /// The problem that has the cause and the actions, if the caller can read it.
    pub problem_id: Option<String>,
}

impl PathStep {
    /// Converts a step.
    #[must_use]
    pub fn new(step: &why::PathStep<'_>) -> Self {
        let (name, label) = match step.stage {
            why::Stage::Dns => ("dns", "DNS"),
            why::Stage::Certificate => ("certificate", "Certificate"),
            why::Stage::Node => ("node", "Node"),
            why::Stage::Access => ("access", "Access"),
            why::Stage::Tunnel => ("tunnel", "Tunnel"),
            why::Stage::Application => ("application", "Application"),
        };
        let verdict = match step.verdict {
            why::StageVerdict::Works => Finding::WORKS,
            why::StageVerdict::Warning => Finding::WARNING,
            why::StageVerdict::Fails => Finding::FAILS,
            why::StageVerdict::NotChecked => Finding::UNCHECKED,
            why::StageVerdict::NotUsed => Finding::OFF,
        };
        Self {
            step: name.to_owned(),
            label: label.to_owned(),
            verdict: verdict.to_owned(),
            summary: step.summary.clone(),
            problem_id: step.problem.map(|problem| problem.id.clone()),
        }
    }

    /// Returns the verdict for people.
    #[must_use]
    pub fn verdict_words(&self) -> &str {
        match self.verdict.as_str() {
            Finding::UNCHECKED => "not checked",
            Finding::OFF => "not used",
            other => other,
        }
    }

    /// Returns the step that needs attention first: the first that fails, or else the first with a warning.
    #[must_use]
    pub fn decisive(path: &[Self]) -> Option<&Self> {
        [Finding::FAILS, Finding::WARNING]
            .iter()
            .find_map(|verdict| path.iter().find(|step| step.verdict == *verdict))
    }
}

/// How far back the history reaches on which a response is based.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HistoryRange {
    /// Whether events were read from Postgres, in addition to those that the nodes store.
    pub uses_postgres: bool,
    /// No event since this time is missing. Null: none since the cluster was created.
    pub complete_since: Option<Moment>,
    /// The reason why older events could not be read from Postgres.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub postgres_error: Option<String>,
}

/// A fact about the current state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Fact {
    /// The fact as text.
    pub text: String,
    /// The decisions that caused it, each followed by its own causes.
    pub steps: Vec<Step>,
    /// Whether it states nothing, and only lists further decisions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_history: bool,
}

/// A decision that led to a fact. If it is not stored any more, or the caller has no access to it, only its position is
/// known.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Step {
    /// 0 = direct cause of the fact. Otherwise, it caused the last step before it whose depth is one less.
    pub depth: usize,
    /// Position in the log.
    #[serde(default, with = "optional_revision")]
    #[schemars(with = "Option<String>")]
    pub revision: Option<Revision>,
    /// When, in log time.
    pub at: Option<Moment>,
    /// Term of the leader at that time.
    pub term: Option<u64>,
    /// Whether the cluster decided automatically, and not an operator.
    pub automatic: Option<bool>,
    /// Who made the decision.
    pub actor: Option<String>,
    /// Why.
    pub reason: Option<String>,
    /// What its author has written about it, such as a commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// What it changed.
    pub what: Option<String>,
    /// The same as data.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<EventChange>,
}

impl Explanation {
    /// Converts an explanation.
    #[must_use]
    pub fn new(explanation: &why::Explanation) -> Self {
        let fact = |fact: &why::Fact| Fact {
            text: fact.text.clone(),
            steps: fact.steps.iter().map(Step::new).collect(),
            is_history: fact.is_history,
        };
        Self {
            about: explanation.about.clone(),
            facts: explanation.facts.iter().map(fact).collect(),
            text: explanation.to_string(),
            ..Self::default()
        }
    }
}

impl Step {
    fn new(step: &why::Step) -> Self {
        let why::Step { depth, revision, info } = step;
        let nothing = Self { depth: *depth, revision: *revision, ..Self::default() };
        match info {
            why::DecisionInfo::Decision { decision, actor } => Self {
                at: Some(decision.at.into()),
                term: decision.term,
                automatic: Some(!decision.cause.actor.is_operator()),
                actor: Some(actor.clone()),
                reason: Some(decision.cause.reason.clone()),
                message: decision.cause.message.clone(),
                what: Some(decision.text()),
                changes: decision.listed_changes().map(EventChange::new).collect(),
                ..nothing
            },
            why::DecisionInfo::Recorded { at, cause, actor } => Self {
                at: Some((*at).into()),
                automatic: Some(!cause.actor.is_operator()),
                actor: Some(actor.clone()),
                reason: Some(cause.reason.clone()),
                message: cause.message.clone(),
                ..nothing
            },
            why::DecisionInfo::Forgotten | why::DecisionInfo::Hidden => nothing,
        }
    }
}
