//! Tracks the progress of an exchange, which is a request and its response, to detect when it is stalled.

use std::{
    pin::Pin,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    task::{Context, Poll},
    time::Duration,
};

use tokio::time::{Instant, Sleep, sleep};

/// How long an exchange can be silent in each phase.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SilenceLimits {
    /// While the client sends its request.
    pub(crate) request: Duration,
    /// After the response has begun.
    pub(crate) stream: Duration,
}

/// The side that must act next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    /// It must send more of the request, or read more of the response.
    Client,
    /// It must read more of the request, or send more of the response.
    Target,
}

/// When an exchange last made progress, and which side must act next.
#[derive(Debug)]
pub(crate) struct Progress {
    limits: SilenceLimits,
    start: Instant,
    /// Time of the last progress, in milliseconds after `start`.
    moved: AtomicU64,
    /// If false, it waits for the target.
    waits_for_client: AtomicBool,
    answered: AtomicBool,
}

impl Progress {
    pub(crate) fn new(limits: SilenceLimits) -> Self {
        Self {
            limits,
            start: Instant::now(),
            moved: AtomicU64::new(0),
            waits_for_client: AtomicBool::new(false),
            answered: AtomicBool::new(false),
        }
    }

    /// Records progress in either direction.
    fn moved(&self) {
        let now = u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.moved.store(now, Relaxed);
    }

    /// The edge starts to send the request to a target, from the beginning.
    pub(crate) fn sent(&self) {
        self.waits_for_client.store(false, Relaxed);
        self.moved();
    }

    /// The client has sent data, or its request is complete.
    pub(crate) fn client_sent(&self) {
        self.wait_for(Side::Target);
        self.moved();
    }

    /// The target has read all available data of the request, and the client must send more.
    pub(crate) fn needs_request_data(&self) {
        self.wait_for(Side::Client);
    }

    /// The response has begun.
    pub(crate) fn answered(&self) {
        self.answered.store(true, Relaxed);
        self.waits_for_client.store(true, Relaxed);
        self.moved();
    }

    /// The target has sent data, which the client must read.
    pub(crate) fn target_sent(&self) {
        self.waits_for_client.store(true, Relaxed);
        self.moved();
    }

    /// The client has read all available data of the response, and the target must send more.
    pub(crate) fn needs_response_data(&self) {
        if self.waits_for_client.swap(false, Relaxed) {
            self.moved();
        }
    }

    /// After the response has begun, only the response counts.
    fn wait_for(&self, side: Side) {
        let client = side == Side::Client;
        if !self.answered.load(Relaxed) && self.waits_for_client.swap(client, Relaxed) != client {
            self.moved();
        }
    }

    /// Returns whether the response has begun.
    pub(crate) fn is_answered(&self) -> bool {
        self.answered.load(Relaxed)
    }

    /// Returns the side that must act next, and the time without progress.
    pub(crate) fn stalled(&self) -> (Side, Duration) {
        let side = if self.waits_for_client.load(Relaxed) { Side::Client } else { Side::Target };
        (side, self.silent_for())
    }

    fn silent_for(&self) -> Duration {
        self.start.elapsed().saturating_sub(Duration::from_millis(self.moved.load(Relaxed)))
    }

    /// Returns how much longer the exchange can be silent.
    fn left(&self) -> Duration {
        let limit = if self.answered.load(Relaxed) { self.limits.stream } else { self.limits.request };
        limit.saturating_sub(self.silent_for())
    }

    /// Waits until the target has neither read more of the request nor responded for `limit`.
    pub(crate) async fn unanswered(&self, limit: Duration) {
        loop {
            let silent = match self.stalled() {
                (Side::Target, silent) => silent,
                (Side::Client, _) => Duration::ZERO,
            };
            match limit.checked_sub(silent).filter(|left| !left.is_zero()) {
                Some(left) => sleep(left).await,
                None => return,
            }
        }
    }
}

/// Timer for the silence limits of a body. The whole body uses one timer.
#[derive(Default)]
pub(crate) struct SilenceTimer(Option<Pin<Box<Sleep>>>);

impl SilenceTimer {
    /// Ready when the exchange has been silent for longer than the limit of its phase.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>, progress: &Progress) -> Poll<()> {
        let timer = self.0.get_or_insert_with(|| Box::pin(sleep(progress.left())));
        while timer.as_mut().poll(cx).is_ready() {
            let left = progress.left();
            if left.is_zero() {
                return Poll::Ready(());
            }
            timer.as_mut().reset(Instant::now() + left);
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::time::timeout;

    use super::*;

    const LIMITS: SilenceLimits =
        SilenceLimits { request: Duration::from_millis(60), stream: Duration::from_secs(60) };

    #[tokio::test(start_paused = true)]
    async fn data_in_either_direction_restarts_the_timer() {
        let progress = Progress::new(LIMITS);
        let moving = async {
            for _ in 0..10 {
                sleep(Duration::from_millis(20)).await;
                progress.client_sent();
            }
        };
        let mut timer = SilenceTimer::default();
        let start = Instant::now();
        tokio::join!(moving, poll_fn(|cx| timer.poll(cx, &progress)));
        assert!(start.elapsed() >= Duration::from_millis(240), "{:?}", start.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn slow_clients_do_not_use_up_the_response_timeout() {
        let progress = Progress::new(LIMITS);
        progress.needs_request_data();
        let limit = Duration::from_millis(50);
        timeout(limit * 4, progress.unanswered(limit)).await.expect_err("the client has to send");
        progress.client_sent();
        timeout(limit * 100, progress.unanswered(limit)).await.expect("the target has to answer");
    }

    #[test]
    fn each_event_changes_the_side_that_must_act_next() {
        let progress = Progress::new(LIMITS);
        let steps: [(fn(&Progress), Side); 8] = [
            (Progress::sent, Side::Target),
            (Progress::needs_request_data, Side::Client),
            (Progress::client_sent, Side::Target),
            (Progress::answered, Side::Client),
            (Progress::needs_response_data, Side::Target),
            (Progress::target_sent, Side::Client),
            (Progress::needs_response_data, Side::Target),
            // The target has responded and no longer needs the upload.
            (Progress::needs_request_data, Side::Target),
        ];
        for (step, (act, side)) in steps.into_iter().enumerate() {
            act(&progress);
            assert_eq!(progress.stalled().0, side, "step {step}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn responses_have_a_longer_timeout_than_requests() {
        let progress = Progress::new(LIMITS);
        progress.answered();
        let mut timer = SilenceTimer::default();
        let ended = timeout(LIMITS.request * 3, poll_fn(|cx| timer.poll(cx, &progress)));
        ended.await.expect_err("the limit of streams counts");
    }
}
