//! Results and their limits.

use serde::Serialize;

/// A result and its limit.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Check {
    /// Name of the result, with its unit.
    pub(crate) what: String,
    /// Value of the result.
    pub(crate) is: f64,
    /// Minimum.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) at_least: Option<f64>,
    /// Maximum.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) at_most: Option<f64>,
    pub(crate) ok: bool,
}

impl Check {
    pub(crate) fn at_least(what: impl Into<String>, is: f64, limit: f64) -> Self {
        let at_least = Some(limit);
        let at_most = None;
        Self { what: what.into(), is, at_least, at_most, ok: is >= limit }
    }

    pub(crate) fn at_most(what: impl Into<String>, is: f64, limit: f64) -> Self {
        let at_least = None;
        let at_most = Some(limit);
        Self { what: what.into(), is, at_least, at_most, ok: is <= limit }
    }

    /// Returns a line for the report.
    pub(crate) fn line(&self) -> String {
        let result = if self.ok { "ok  " } else { "FAIL" };
        let limit = match (self.at_least, self.at_most) {
            (Some(limit), _) => format!("at least {limit}"),
            (_, Some(limit)) => format!("at most {limit}"),
            _ => String::new(),
        };
        format!("{result}  {}: {} ({limit})", self.what, self.is)
    }
}
