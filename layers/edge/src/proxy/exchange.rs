//! Sends a request on a connection to a target, and waits for the beginning of its response.

use std::{
    future::pending,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use http::{Response, StatusCode, header};

use super::Destination;
use crate::{
    context::EdgeContext,
    headers,
    outgoing::OutgoingRequest,
    page,
    pool::{Lease, SendError},
    probe::Waiting,
    upstream::Protocol,
};

pub(super) enum Exchange {
    Answered(Response<()>),
    Unanswered(Fault),
}

/// Why a request has no response. The texts are reasons for the log.
pub(super) enum Fault {
    /// The connection or its stream has ended, or its path is lost.
    Broken(String),
    /// The target runs, but its response can't be used.
    Invalid(String),
    /// The target runs, but does not serve such a request.
    Refused(String),
    /// An HTTP/2 target asks for the request again.
    NotProcessed(String),
    TimedOut,
    /// The target responds to nothing, while another one works.
    Hangs,
    /// The client did not send the whole request.
    NoBody,
}

impl From<Fault> for Exchange {
    fn from(fault: Fault) -> Self {
        Self::Unanswered(fault)
    }
}

impl Exchange {
    /// Returns whether the target has reported what it did with the request.
    pub(super) fn is_settled(&self) -> bool {
        matches!(self, Self::Answered(_) | Self::Unanswered(Fault::NotProcessed(_)))
    }
}

/// Sends the request. Waits for the response to begin, or until the path is lost.
pub(super) async fn exchange(
    context: &EdgeContext,
    lease: &mut Lease,
    outgoing: &mut OutgoingRequest<'_>,
    Destination { route, index, protocol }: Destination<'_>,
) -> Exchange {
    if protocol == Protocol::Http2 {
        outgoing.keep_body();
    }
    let is_repeatable = outgoing.watch_repeatable();
    let progress = Arc::clone(&outgoing.progress);
    let Some((head, body)) = outgoing.attempt(route.changes(index)) else { return Fault::NoBody.into() };
    progress.sent();
    let upstream = Arc::clone(&lease.upstream);
    let waiting = Waiting::for_target(&lease.pool);
    let sent = tokio::select! {
        biased;
        sent = lease.send(head, body) => Some(sent),
        () = async {
            upstream.lost.wait().await;
            // Writes wait, because the path might return and deliver them.
            if !is_repeatable() {
                Box::pin(upstream.failure()).await;
            }
        } => None,
        () = async {
            Box::pin(waiting.until_target_hangs(&route.targets)).await;
            if !is_repeatable() {
                pending::<()>().await;
            }
        }, if route.targets.len() > 1 => return Fault::Hangs.into(),
        () = progress.unanswered(context.limits.response_timeout) => return Fault::TimedOut.into(),
    };
    let asked_at = waiting.end();
    match sent {
        Some(Ok(response)) => {
            // A proxy in front of the target responds like this if its backend is unavailable (RFC 9110 §15.6.3 to
            // §15.6.5).
            match response.status() {
                status @ (StatusCode::BAD_GATEWAY
                | StatusCode::SERVICE_UNAVAILABLE
                | StatusCode::GATEWAY_TIMEOUT) => {
                    lease.pool.note_failure(Some(status), &format!("the target answered {status}"));
                }
                status => lease.pool.note_response(status.is_server_error(), asked_at),
            }
            if protocol == Protocol::Http2 && !outgoing.grpc && !headers::is_grpc(response.headers()) {
                lease.pool.has_pages.store(true, Relaxed);
            }
            outgoing.progress.answered();
            Exchange::Answered(response)
        }
        Some(Err(error)) => fault_of(error, lease, outgoing, protocol).into(),
        None => {
            let via = lease.upstream.via;
            tracing::debug!(%via, "connection lost before a response");
            Fault::Broken(format!("the connection through {via} was lost before a response")).into()
        }
    }
}

/// Records an error for the request and for its target, and returns what it means.
fn fault_of(
    error: SendError,
    lease: &Lease,
    outgoing: &mut OutgoingRequest<'_>,
    protocol: Protocol,
) -> Fault {
    if error.is_from_target() {
        outgoing.note_ended_by_target();
    }
    match error {
        SendError::RequestBody => Fault::NoBody,
        SendError::NotProcessed(reason) => Fault::NotProcessed(reason),
        SendError::Reset(reason) if !outgoing.grpc && !lease.pool.has_pages.load(Relaxed) => {
            Fault::Refused(reason)
        }
        SendError::Reset(reason) => {
            // gRPC servers also reset a call at its deadline.
            if !(outgoing.grpc && lease.reused) {
                lease.pool.note_failure(Some(page::BROKEN.status), &reason);
            }
            Fault::Broken(reason)
        }
        SendError::Invalid(error) => Fault::Invalid(error.to_string()),
        SendError::Broken { reason, .. } | SendError::Closed(reason)
            if !lease.reused
                && lease.pool.needs_upgrade.load(Relaxed)
                && !outgoing.fields.contains_key(header::UPGRADE) =>
        {
            // A probe finds out whether it still runs.
            lease.pool.note_abandoned();
            Fault::Refused(reason)
        }
        SendError::Closed(reason) => Fault::Broken(note_broken(lease, protocol, &reason)),
        SendError::Broken { reason, unsent } => {
            if let Some(body) = unsent {
                outgoing.restore(body);
            }
            Fault::Broken(note_broken(lease, protocol, &reason))
        }
    }
}

/// Records that a connection has ended before a response. Returns the reason for the log.
fn note_broken(lease: &Lease, protocol: Protocol, error: &str) -> String {
    tracing::debug!(via = %lease.upstream.via, reused = lease.reused, error, "connection broke before a response");
    let reason = format!("the connection broke before a response: {error}");
    if !lease.reused && !lease.upstream.lost.is_set() {
        if protocol.is_fallback(&lease.pool.target) {
            // A target that only supports HTTP/2 still works for other requests.
            lease.pool.note_problem(Some(page::NO_UPGRADE.status), &reason);
        } else {
            lease.pool.note_failure(Some(page::BROKEN.status), &reason);
        }
    }
    reason
}
