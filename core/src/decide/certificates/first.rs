//! Decides when a first certificate is ordered, and when a failed renewal is repeated, depending on the DNS records.

use std::time::Duration;

use crate::{
    decide::delegation::Validation,
    model::certificates::{ProblemKind, RenewalState},
    values::Timestamp,
};

/// Time until the first order while the records are missing. Authorities might get other answers than the leader.
const FIRST_TRIAL: Duration = Duration::from_secs(3600);
/// Time between further orders. Let's Encrypt eventually pauses a name that fails more than once a day.
const TRIAL_INTERVAL: Duration = Duration::from_secs(86_400);
/// An order that fails within this time after the delegation might have started before it. Shorter than any retry delay.
const ORDER_DURATION: Duration = Duration::from_secs(30);
/// New answers don't end a shorter delay of a renewal. The leader starts to watch a name after a failure, so the first
/// answer is no change of the records.
const SHORT_DELAY: Duration = Duration::from_secs(900);

/// How the delegation affects the order of a first certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FirstOrder {
    /// It has no effect.
    AsUsual,
    /// No order is planned before this time, or before the parent has answered.
    Wait(Option<Timestamp>),
    /// An order is due, although it will probably fail.
    Trial,
    /// The delegation is newer than the last failure, so its delay ends.
    Now,
}

/// Returns how the delegation affects a certificate that no public issuer has issued yet.
pub(super) fn first_order(
    validation: Validation<'_>,
    renewal: Option<&RenewalState>,
    now: Timestamp,
) -> FirstOrder {
    if renewal.is_some_and(|renewal| renewal.wanted && renewal.failures == 0) {
        return FirstOrder::AsUsual;
    }
    let problem = renewal.and_then(|renewal| renewal.problem.as_ref());
    let is_delayed = renewal.is_some_and(|renewal| renewal.not_before > now);
    match validation {
        Validation::Unknown => FirstOrder::AsUsual,
        Validation::Pending => FirstOrder::Wait(None),
        Validation::Impossible(_, since) => {
            let next = problem.map_or(since + FIRST_TRIAL, |problem| problem.at + TRIAL_INTERVAL);
            let is_unproved = problem.is_some_and(|problem| problem.kind == ProblemKind::Unproved);
            let has_order = renewal.is_some_and(|renewal| renewal.order.is_some());
            match next > now {
                true => FirstOrder::Wait(Some(next)),
                false if has_order || (is_delayed && !is_unproved) => FirstOrder::AsUsual,
                false => FirstOrder::Trial,
            }
        }
        Validation::Possible(since) => {
            let is_repeated = renewal.is_some_and(|renewal| renewal.failures > 1);
            let is_outdated = problem.is_some_and(|problem| match problem.kind {
                ProblemKind::RateLimited => false,
                ProblemKind::Unproved if is_repeated => problem.at < since + ORDER_DURATION,
                _ => problem.at < since,
            });
            if is_delayed && is_outdated && since <= now { FirstOrder::Now } else { FirstOrder::AsUsual }
        }
    }
}

/// Returns how the records affect a renewal. They matter only after a failed validation has confirmed the leader's answers.
pub(super) fn repeated_order(
    validation: Validation<'_>,
    renewal: &RenewalState,
    now: Timestamp,
) -> FirstOrder {
    let is_unproved = renewal.problem.as_ref().is_some_and(|problem| problem.kind == ProblemKind::Unproved);
    match first_order(validation, Some(renewal), now) {
        order @ FirstOrder::Wait(Some(_)) if is_unproved => order,
        FirstOrder::Now if is_unproved && renewal.not_before > now + SHORT_DELAY => FirstOrder::Now,
        _ => FirstOrder::AsUsual,
    }
}
