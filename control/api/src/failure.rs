//! Errors of the API.

use pangolin_core::{
    NameError, Object, Refusal,
    model::{BatchRefusal, Fault, InvalidSetting, Key, access::AccountRefusal, problems::Remedy},
};
use pangolin_host::refusals::{Limit, LimitRefusal};
use pangolin_raft::ProposeError;
use pangolin_wire::{Code, HarmInfo, endpoints::ParameterError, limits::Busy};

/// The `reason` of a conflict with a concurrent change to the same object.
pub(crate) const CHANGED: &str = "changed";

/// Why a request failed: the kind of error, what is wrong and where, and what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiFailure {
    /// Kind of error, which determines the HTTP status.
    pub code: Code,
    /// Reason, if the code can have several.
    pub reason: Option<&'static str>,
    /// The invalid parameter or header, or the path of the invalid field in the body.
    pub field: Option<String>,
    /// What is wrong, and where.
    pub message: String,
    /// What to do.
    pub hint: Option<String>,
    /// The commands that the response appends to the hint, and for which pages show buttons.
    pub remedies: Vec<Remedy>,
    /// Warnings about a change that is in effect, although the request has failed.
    pub warnings: Vec<String>,
    /// What the change would break.
    pub harms: Vec<HarmInfo>,
}

/// The reason of a request that might have resumed other connections. A second attempt would not name those.
pub(crate) const NOT_RESUMED: &str = "not_resumed";

/// The reason of a change that needs a higher feature level.
pub(crate) const UPGRADE_UNFINISHED: &str = "upgrade_unfinished";

/// Returns the refusal of a request whose fields are incomplete, or don't fit together. Only the node can tell, because that depends on
/// what is stored. For a command, it is a mistake in its options.
pub(crate) fn usage(field: &str, message: impl Into<String>) -> ApiFailure {
    ApiFailure { reason: Some("usage"), ..ApiFailure::invalid(message).field(field) }
}

impl ApiFailure {
    /// An error without a hint.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            code,
            reason: None,
            field: None,
            message: message.into(),
            hint: None,
            remedies: Vec::new(),
            warnings: Vec::new(),
            harms: Vec::new(),
        }
    }

    /// Adds what to do.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Adds something that the caller can do.
    #[must_use]
    pub fn remedy(mut self, remedy: Remedy) -> Self {
        self.remedies.push(remedy);
        self
    }

    /// Returns the hint with the commands of the remedies.
    pub(crate) fn hint_for_terminal(&self) -> Option<String> {
        let remedies = self.remedies.iter().map(|remedy| format!("{remedy}."));
        let sentences: Vec<String> = self.hint.iter().cloned().chain(remedies).collect();
        (!sentences.is_empty()).then(|| sentences.join(" "))
    }

    /// Names the invalid parameter or header, or the path of the invalid field, such as `healthCheck.interval`.
    #[must_use]
    pub fn field(mut self, field: impl Into<String>) -> Self {
        self.field = Some(field.into());
        self
    }

    /// The object does not exist, or the caller must not know it.
    pub(crate) fn missing(key: &Key) -> Self {
        if Key::of(&key.object()).as_ref() == Some(key) {
            return Self::not_found(&key.object());
        }
        Self::new(Code::NotFound, format!("there is no {key}"))
    }

    /// Names the field as a request does that only contains this part of the settings.
    pub(crate) fn inside(self, part: &str) -> Self {
        let inner = self.field.as_deref().and_then(|field| field.strip_prefix(part));
        let Some(inner) = inner.map(|inner| inner.trim_start_matches('.').to_owned()) else { return self };
        Self { field: Some(inner).filter(|inner| !inner.is_empty()), ..self }
    }

    /// The request is invalid.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(Code::Invalid, message)
    }

    /// The object does not exist, or the caller has no access to it.
    #[must_use]
    pub fn not_found(object: &Object) -> Self {
        Self::new(Code::NotFound, format!("there is no {object}"))
    }

    /// Nothing was changed, because no leader could accept the change.
    pub fn not_appended(reason: impl std::fmt::Display) -> Self {
        Self::new(Code::NotAppended, format!("nothing was changed: {reason}"))
            .hint("To find the cause, run `pangolinctl status`. Then repeat the request.")
    }

    /// It is unknown whether the change was made.
    pub fn outcome_unknown(reason: impl std::fmt::Display) -> Self {
        Self::new(Code::OutcomeUnknown, format!("it is not known whether the change was made: {reason}")).hint(
            "Check whether it was made, and repeat it if not. A program can repeat the request with the same \
             Pangolin-Request-Id: the change is then made only once.",
        )
    }

    /// Whether this node might accept the request with a newer state.
    pub(crate) fn depends_on_state(&self) -> bool {
        let codes =
            [Code::Invalid, Code::Forbidden, Code::NotFound, Code::Conflict, Code::PreconditionFailed];
        codes.contains(&self.code) && self.reason != Some(NOT_RESUMED)
    }

    /// An internal error of this node.
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(Code::Internal, message).hint("See the log of pangolind on this node.")
    }
}

impl ApiFailure {
    /// A request would exceed a limit of objects.
    pub(crate) fn limit(text: String) -> Self {
        Self { reason: Some("limit"), ..Self::new(Code::Conflict, text) }
    }
}

impl ApiFailure {
    /// A batch was refused. `name` returns the text for an object.
    pub(crate) fn of_problem(problem: &BatchRefusal, name: impl Fn(&Key) -> String) -> Self {
        let (code, reason) = match problem.fault {
            Fault::Malformed => (Code::Conflict, None),
            Fault::Changed => (Code::Conflict, Some(CHANGED)),
            Fault::Taken(..) => (Code::Conflict, Some("exists")),
            Fault::InUse(_) => (Code::Conflict, Some("in_use")),
            Fault::Limit(_) | Fault::Quota(..) => (Code::Conflict, Some("limit")),
            Fault::Missing(_) => (Code::NotFound, None),
            Fault::Permanent
            | Fault::Outside(..)
            | Fault::OutsideOrg(..)
            | Fault::ControlHost(_)
            | Fault::NodePort(_)
            | Fault::LastTarget(_)
            | Fault::Alias
            | Fault::NoTransferKey(_) => (Code::Invalid, None),
            Fault::Forbidden | Fault::ClusterName(..) | Fault::NoParentDomain(..) | Fault::PortRange(..) => {
                (Code::Forbidden, None)
            }
        };
        let field = Some(problem.field.clone()).filter(|field| !field.is_empty());
        let remedies = match &problem.fault {
            Fault::OutsideOrg(org, host) if host.parent().is_some() => {
                vec![crate::remedies::add_domain(Some(org))]
            }
            _ => Vec::new(),
        };
        Self { reason, field, remedies, ..Self::new(code, problem.text(name)) }
    }
}

/// Returns the text for an object of a refusal. If it has taken a name, the message already contains that name.
fn object_text(problem: &BatchRefusal, key: &Key, name: impl Fn(&Key) -> String) -> String {
    match (&problem.fault, key) {
        (Fault::Taken(..), Key::Node(_)) => "a node".to_owned(),
        (Fault::Taken(..), Key::Domain(_)) => "an existing domain".to_owned(),
        (Fault::Taken(..), Key::Site(_)) => "another site".to_owned(),
        // It might exist in another organisation.
        (Fault::Missing(_), _) => key.to_string(),
        _ => name(key),
    }
}

impl From<InvalidSetting> for ApiFailure {
    fn from(error: InvalidSetting) -> Self {
        let failure = if error.is_limit { Self::limit(error.reason) } else { Self::invalid(error.reason) };
        Self { field: Some(error.field).filter(|field| !field.is_empty()), ..failure }
    }
}

/// The message contains IDs. With a caller, `View::refused` returns one with names.
impl From<Refusal> for ApiFailure {
    fn from(refusal: Refusal) -> Self {
        Self::of_refusal(&refusal, ToString::to_string)
    }
}

impl ApiFailure {
    /// A command was refused. `name` returns the text for an object.
    pub(crate) fn of_refusal(refusal: &Refusal, name: impl Fn(&Key) -> String) -> Self {
        let code = match refusal {
            Refusal::Batch(problem) => {
                return Self::of_problem(problem, |key| object_text(problem, key, &name));
            }
            Refusal::NotFound(_) | Refusal::Account(AccountRefusal::NoCredential) => Code::NotFound,
            Refusal::Invalid(_) => Code::Invalid,
            Refusal::NoCluster => Code::Behind,
            Refusal::Forbidden(_) => Code::Forbidden,
            Refusal::NameTaken { .. }
            | Refusal::Exists(_)
            | Refusal::InUse(..)
            | Refusal::StaleTerm { .. }
            | Refusal::StaleEpoch { .. }
            | Refusal::StaleRevision { .. }
            | Refusal::TokenExpired(_)
            | Refusal::TokenUsed(..)
            | Refusal::KeyWorthless { .. }
            | Refusal::Limit { .. }
            | Refusal::Forgotten { .. }
            | Refusal::ClusterExists
            | Refusal::Account(_)
            | Refusal::Changed(_) => Code::Conflict,
        };
        let reason = match refusal {
            Refusal::NameTaken { .. } | Refusal::Exists(_) => Some("exists"),
            Refusal::InUse(..) => Some("in_use"),
            Refusal::Limit { .. } => Some("limit"),
            Refusal::Changed(_) => Some(CHANGED),
            _ => None,
        };
        let message =
            refusal.text(|object| Key::of(object).map_or_else(|| object.to_string(), |key| name(&key)));
        Self { reason, ..Self::new(code, message) }
    }
}

impl From<NameError> for ApiFailure {
    fn from(error: NameError) -> Self {
        Self::invalid(error.to_string())
    }
}

impl From<Busy> for ApiFailure {
    fn from(busy: Busy) -> Self {
        LimitRefusal::at(Limit::LargeRequests).record();
        Self { reason: Some("busy"), ..Self::new(Code::Behind, busy.to_string()) }
            .hint("Repeat the request, or use another node.")
    }
}

impl From<ParameterError> for ApiFailure {
    fn from(error: ParameterError) -> Self {
        Self::invalid(error.message).field(error.name)
    }
}

impl From<ProposeError> for ApiFailure {
    fn from(error: ProposeError) -> Self {
        match &error {
            ProposeError::NotAppended { reason } => Self::not_appended(reason),
            ProposeError::OutcomeUnknown { reason, .. } => Self::outcome_unknown(reason),
            ProposeError::Level { .. } | ProposeError::BelowFloor(_) => {
                let reason = Some(UPGRADE_UNFINISHED);
                Self { reason, ..Self::new(Code::Conflict, error.to_string()) }
            }
            ProposeError::StateFull { .. } => Self::new(Code::Conflict, error.to_string()),
            ProposeError::TooLarge { .. } => Self::new(Code::TooLarge, error.to_string()),
        }
    }
}
