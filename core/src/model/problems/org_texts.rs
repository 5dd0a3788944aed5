//! The texts of a problem for an organisation, which must not learn the names and addresses of nodes.

use serde::{Deserialize, Serialize};

use super::ClusterProblem;

/// The texts that replace those of a problem for an organisation. `None`: the organisation can read the text as it is.
///
/// Replace each text that names a node, or that quotes an error or a stored text, because these can contain anything.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrgTexts {
    /// What is wrong.
    pub summary: Option<String>,
    /// Why.
    pub cause: Option<String>,
    /// What to do. It also replaces the advice.
    pub remedy: Option<String>,
}

impl OrgTexts {
    /// For a problem whose texts contain only fixed words, and the objects of its organisation.
    pub(crate) const SAME: Self = Self { summary: None, cause: None, remedy: None };

    /// For a problem of which only the cause differs.
    pub(crate) fn with_cause(cause: impl Into<String>) -> Self {
        Self { cause: Some(cause.into()), ..Self::SAME }
    }
}

impl ClusterProblem {
    /// Lets the organisation of the subject read the texts in explanations, apart from those that `texts` replaces.
    #[must_use]
    pub(crate) fn with_org_texts(self, texts: OrgTexts) -> Self {
        Self { org_texts: Some(texts), ..self }
    }

    /// Returns the problem for a reader who can read only organisations. Without [`OrgTexts`], only its subject and kind remain.
    #[must_use]
    pub fn for_org(mut self) -> Self {
        let texts = self.org_texts.take().unwrap_or_else(|| OrgTexts {
            summary: Some(format!("{} has a problem ({})", self.subject.without_id(), self.kind.as_str())),
            cause: Some("the details are for administrators of the cluster".to_owned()),
            remedy: Some("Ask an administrator of the cluster.".to_owned()),
        });
        Self {
            advice: self.advice.filter(|_| texts.remedy.is_none()),
            summary: texts.summary.unwrap_or(self.summary),
            cause: texts.cause.unwrap_or(self.cause),
            remedy: texts.remedy.unwrap_or(self.remedy),
            ..self
        }
    }
}
