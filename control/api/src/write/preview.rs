//! Requests that ask what their change would do, and make none.
//!
//! The service removes the prefix from the path, so handlers need no code for it. [`simulate`] replaces the proposal, and the
//! handler continues with a copy of the state. Then `dispatch` replaces the data of its response with the preview.

use std::sync::Arc;

use http::Uri;
use pangolin_core::{
    Body, ClusterState, Object, Revision, access::summary::Work, edit::revert::deadline::Timeline,
};
use pangolin_wire::{BASE_PATH, ChangePreview, PREVIEW_PREFIX, endpoints::Declaration};

use super::{
    AppliedChange,
    judge::{CommandKind, Commands, Judged},
};
use crate::{
    call::Call,
    deadlines::DeadlineOutcome,
    effects::{self, TemporaryEffects},
    failure::ApiFailure,
    response::EncodedResponse,
    settings::in_place,
};

/// Removes the prefix from an address, and returns whether it had one.
pub(crate) fn take_prefix(uri: &mut Uri) -> Result<bool, ApiFailure> {
    let address = uri.path_and_query().map_or("", |address| address.as_str());
    let below = address.strip_prefix(BASE_PATH).and_then(|path| path.strip_prefix(PREVIEW_PREFIX));
    let Some(route) = below.filter(|route| route.starts_with('/')) else { return Ok(false) };
    let without_prefix = format!("{BASE_PATH}{route}").parse::<Uri>();
    *uri = without_prefix.map_err(|error| ApiFailure::invalid(format!("invalid address: {error}")))?;
    Ok(true)
}

/// Refuses the prefix for a route that has no preview. `is_pangolin`: the client has sent the request below `/v1`.
pub(crate) fn check_route(declaration: &Declaration, is_pangolin: bool) -> Result<(), ApiFailure> {
    if is_pangolin || !declaration.can_preview() {
        return Err(no_preview(&format!("{} {}", declaration.method, declaration.path)));
    }
    Ok(())
}

/// Returns the refusal of a preview for a request or a change.
pub(crate) fn no_preview(subject: &str) -> ApiFailure {
    let failure = ApiFailure::invalid(format!("{subject} has no preview, and nothing was changed"))
        .hint("Only changes of settings have one. See /manual/api#preview-a-change in the dashboard.");
    ApiFailure { reason: Some("no_preview"), ..failure }
}

/// Applies the commands of a judged change to a copy of the state.
pub(super) fn simulate(call: &Call, judged: Judged) -> Result<AppliedChange, ApiFailure> {
    call.findings.lock().questions = judged.questions().to_vec();
    let Commands { before, bodies, kind, mut findings } = judged.into_commands();
    let (state, created) = apply_to_copy(call, &before, bodies)?;
    let revision = state.revision();
    if call.request.revert_after.is_some() {
        call.request.deadline.get_or_init(|| DeadlineOutcome::Previewed(revision));
    }
    if let CommandKind::Usual { named } = kind {
        findings.notes.extend(call.pending_warnings(&state, &named));
    }
    call.findings.add(findings);
    if call.request.is_preview {
        call.request.preview.get_or_init(|| in_place(|| describe(&before, &state, revision)));
    }
    Ok(AppliedChange { created, revision, state: Arc::new(state) })
}

/// Returns the state after commands at the next revision, and the object that the last one has created.
pub(super) fn apply_to_copy(
    call: &Call,
    before: &ClusterState,
    bodies: Vec<Body>,
) -> Result<(ClusterState, Option<Object>), ApiFailure> {
    let mut state = before.at(call.app.cluster.log_time());
    state.advance(before.revision().index + 1);
    in_place(|| {
        let mut created = None;
        for body in bodies {
            created =
                state.try_command(body, call.actor()).map_err(|refusal| call.view().refused(&refusal))?;
        }
        Ok((state, created))
    })
}

/// Describes the change at `revision`.
fn describe(before: &ClusterState, after: &ClusterState, revision: Revision) -> ChangePreview {
    let Some(deadline) = after.history().deadline_of(revision) else {
        return ChangePreview {
            until: None,
            effects: effects::of_change(before, after),
            warnings: Vec::new(),
        };
    };
    let effects = TemporaryEffects::of(after, deadline, &Timeline::of(after), &mut Work::for_list());
    ChangePreview { until: Some(deadline.until.into()), effects: effects.all, warnings: Vec::new() }
}

impl Call {
    /// Replaces the data in the response of the handler with the preview.
    pub(crate) fn respond_with_preview(&self, response: EncodedResponse) -> EncodedResponse {
        // Without one, the handler has found nothing to change.
        let unchanged = || ChangePreview { until: None, effects: Vec::new(), warnings: Vec::new() };
        response.into_preview(
            self.state.revision(),
            self.request.preview.get().cloned().unwrap_or_else(unchanged),
        )
    }
}
