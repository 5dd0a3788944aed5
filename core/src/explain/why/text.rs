//! Formats explanations as text.

use std::fmt;

use super::{DecisionInfo, Explanation, Fact, Step};
use crate::model::Cause;

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.about)?;
        self.facts.iter().try_for_each(|fact| write!(f, "\n{fact}"))
    }
}

impl fmt::Display for Fact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.text)?;
        self.steps.iter().try_for_each(|step| write!(f, "{step}"))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let indent = "  ".repeat(self.depth + 1);
        let because = if self.depth > 0 { "because " } else { "" };
        let revision = self.revision.map(|revision| format!("  {revision}")).unwrap_or_default();
        match &self.info {
            DecisionInfo::Decision { decision, actor } => {
                writeln!(f, "{indent}{because}{}{revision}  {}", decision.at, decision.text())?;
                let term = decision.term.map(|term| format!(" in term {term}")).unwrap_or_default();
                writeln!(f, "{indent}  {}", by(&decision.cause, actor, &term))
            }
            DecisionInfo::Recorded { at, cause, actor } => {
                writeln!(f, "{indent}{because}{at}{revision}  (the decision itself is no longer stored)")?;
                writeln!(f, "{indent}  {}", by(cause, actor, ""))
            }
            DecisionInfo::Forgotten => {
                writeln!(f, "{indent}{because}a decision that is no longer stored{revision}")
            }
            DecisionInfo::Hidden => {
                writeln!(
                    f,
                    "{indent}{because}a decision about the cluster that only administrators can see{revision}"
                )
            }
        }
    }
}

/// Returns user and reason. Shows whether the decision was automatic.
fn by(cause: &Cause, actor: &str, term: &str) -> String {
    let kind = if cause.actor.is_operator() { "operator" } else { "automatic" };
    let separator = if cause.reason.is_empty() { "" } else { ": " };
    let message = cause.message.as_ref().map(|message| format!("; message {message:?}")).unwrap_or_default();
    format!("{kind}: {actor}{term}{separator}{}{message}", cause.reason)
}
