//! Live updates: one stream of server-sent events for each open page. The node renders the page again, as its user, and sends it
//! if it has changed. So updates contain only what the user could request.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    future::{Future, poll_fn},
    net::SocketAddr,
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use http::{Response, header, request::Parts};
use pangolin_core::{NodeId, Revision, UserId};
use pangolin_edge::EdgeBody;
use pangolin_wire::Code;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use warp::{Reply as _, sse::Event};

use super::{
    Dashboard, SessionKey,
    content::{Content, PageError},
    context::PageContext,
    layout,
    routes::Handler,
};
use crate::form::Form;

pub(super) const PATH: &str = "/live";

/// How often a stream looks for changes, and for the end of its session.
const TICK: Duration = Duration::from_millis(250);
/// Longest time without a message. The script detects a lost node by longer pauses.
const HEARTBEAT: Duration = Duration::from_secs(2);
/// Observations follow a change of the state, so a page is rendered once more after this time.
const FOLLOW_UP: Duration = Duration::from_secs(1);
/// Most streams of a node, and of one user on it.
const STREAMS_MAX: usize = 1000;
const USER_STREAMS_MAX: usize = 200;
/// All streams together use at most one part in this many of a core. With more open pages, updates are less frequent.
const TIME_SHARE: u32 = 25;
/// Unused time that streams can save. Half of it is reserved for changes of the state.
const SAVED_MAX: Duration = Duration::from_secs(2);

const SESSION_ENDED: &str = "Your session has ended. Reload the page to sign in.";

/// The open streams of a node.
#[derive(Default)]
pub(super) struct Streams {
    open: Mutex<BTreeMap<UserId, usize>>,
    /// When the time that streams have used is paid off.
    paid_at: Mutex<Option<Instant>>,
}

impl Streams {
    fn charge(&self, used: Duration, now: Instant) {
        let mut paid_at = self.paid_at.lock();
        *paid_at = Some(paid_at.map_or(now, |at| at.max(now)) + used * TIME_SHARE);
    }

    fn has_time(&self, for_change: bool, now: Instant) -> bool {
        let debt =
            self.paid_at.lock().map(|at| at.saturating_duration_since(now)).unwrap_or_default() / TIME_SHARE;
        debt < if for_change { SAVED_MAX } else { SAVED_MAX / 2 }
    }
}

/// An open page.
struct Stream {
    dashboard: Arc<Dashboard>,
    session: SessionKey,
    peer: SocketAddr,
    authority: String,
    /// The page that the browser shows, for the menu.
    at: String,
    /// The page with the updates. Empty: only the frame is updated.
    page: String,
}

impl Drop for Stream {
    fn drop(&mut self) {
        let mut open = self.dashboard.streams.open.lock();
        open.entry(self.session.0).and_modify(|count| *count -= 1);
        open.retain(|_, count| *count > 0);
    }
}

pub(super) fn respond(
    dashboard: &Arc<Dashboard>,
    head: &Parts,
    session: Option<SessionKey>,
    peer: SocketAddr,
) -> Response<EdgeBody> {
    let (sender, mut receiver) = mpsc::channel(1);
    match open(dashboard, head, session, peer) {
        Ok(stream) => drop(tokio::spawn(stream.run(sender))),
        Err(reason) => drop(sender.try_send(end(reason))),
    }
    let events = futures_util::stream::poll_fn(move |cx| {
        receiver.poll_recv(cx).map(|event| event.map(Ok::<_, Infallible>))
    });
    let mut response = warp::sse::reply(events).into_response().map(EdgeBody::new);
    response.headers_mut().insert(header::CACHE_CONTROL, header::HeaderValue::from_static("no-store"));
    response
}

/// Returns a stream, or the reason why there is none.
fn open(
    dashboard: &Arc<Dashboard>,
    head: &Parts,
    session: Option<SessionKey>,
    peer: SocketAddr,
) -> Result<Stream, &'static str> {
    let text = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok());
    // Another site can't read a stream, but could use up those of the user.
    if text("sec-fetch-site").is_some_and(|site| site != "same-origin") {
        return Err("Only pages of the dashboard get updates.");
    }
    let session = session.ok_or(SESSION_ENDED)?;
    let mut open = dashboard.streams.open.lock();
    if open.values().sum::<usize>() >= STREAMS_MAX || open.get(&session.0) >= Some(&USER_STREAMS_MAX) {
        return Err("No updates, because too many pages are open.");
    }
    *open.entry(session.0).or_default() += 1;
    let query = Form::of_query(&head.uri);
    let (at, page) = (query.get("at").to_owned(), query.get("page").to_owned());
    Ok(Stream {
        dashboard: dashboard.clone(),
        session,
        peer,
        authority: text("host").unwrap_or_default().to_owned(),
        at,
        page,
    })
}

fn end(reason: &str) -> Event {
    Event::default().event("end").data(reason)
}

impl Stream {
    async fn run(self, sender: mpsc::Sender<Event>) {
        let heartbeats = async {
            while sender.send(Event::default().data("alive")).await.is_ok() {
                tokio::time::sleep(HEARTBEAT).await;
            }
        };
        let reason = tokio::select! {
            reason = self.send_updates(&sender) => reason,
            reason = self.session_end() => reason,
            () = heartbeats => return,
            () = sender.closed() => return,
            () = self.dashboard.shutdown.cancelled() => return,
        };
        let _ = sender.send_timeout(end(reason), HEARTBEAT).await;
    }

    /// Waits until the session can no longer use the dashboard.
    async fn session_end(&self) -> &'static str {
        let is_open = || {
            let state = self.dashboard.cluster.state();
            state
                .accounts()
                .sessions
                .get(&self.session)
                .is_some_and(|session| session.until > crate::clock::now())
        };
        while is_open()
            && self.dashboard.has_rights(self.session.0)
            && self.dashboard.has_second_factor(self.session)
        {
            tokio::time::sleep(TICK).await;
        }
        SESSION_ENDED
    }

    /// Sends updates until there is a reason to stop.
    async fn send_updates(&self, sender: &mpsc::Sender<Event>) -> &'static str {
        let streams = &self.dashboard.streams;
        let (mut sent, mut seen, mut due) = (String::new(), None, Instant::now());
        loop {
            let (version, now) = (Some(self.version()), Instant::now());
            let has_changed = version != seen;
            if (has_changed || now >= due) && streams.has_time(has_changed, now) {
                let (rendered, used) = timed(Box::pin(self.render())).await;
                streams.charge(used, Instant::now());
                let (html, refresh) = match rendered {
                    Ok(rendered) => rendered,
                    Err(reason) => return reason,
                };
                due = Instant::now()
                    + if has_changed && seen.is_some() { refresh.min(FOLLOW_UP) } else { refresh };
                seen = version;
                if html != sent {
                    // Browsers also end a line of an event at a carriage return.
                    let _ = sender
                        .send(Event::default().data(html.replace('\r', "&#13;").replace('\n', "&#10;")))
                        .await;
                    sent = html;
                }
            }
            tokio::time::sleep(TICK).await;
        }
    }

    /// Changes whenever pages have to be updated at once.
    fn version(&self) -> (Revision, Option<NodeId>, bool, Vec<NodeId>) {
        let Dashboard { cluster, peers, .. } = &*self.dashboard;
        let state = cluster.state();
        // A lost node is a problem before the leader has marked it as down.
        let lost = state.nodes().keys().copied().filter(|node| peers.is_suspect(*node)).collect();
        (state.revision(), cluster.leader(), cluster.status().has_leader_contact(), lost)
    }

    /// Returns the page and the time until its next update, or why there are no more updates.
    async fn render(&self) -> Result<(String, Duration), &'static str> {
        let ctx =
            PageContext::new(&self.dashboard, self.session, self.peer, &self.authority, &self.page).await;
        let ctx = ctx.map_err(|_| "This node can't check your session. Reload the page.")?;
        let frame = Content::new("", maud::html! {});
        let content = match &ctx.handler {
            Some(Handler::Page(_)) => match ctx.show().await {
                Ok(content) => content,
                Err(PageError::Api(failure)) if !matches!(failure.code, Code::NotFound | Code::Forbidden) => {
                    frame
                }
                Err(_) => return Err("This page has changed or was removed. Reload it."),
            },
            _ => frame,
        };
        Ok((layout::body(&ctx, &self.at, &content, None).await.into_string(), content.refresh))
    }
}

/// Runs a future, and also returns how long it has used its thread.
async fn timed<T>(future: impl Future<Output = T>) -> (T, Duration) {
    let (mut future, mut used) = (pin!(future), Duration::ZERO);
    let output = poll_fn(|cx| {
        let started = Instant::now();
        let polled = future.as_mut().poll(cx);
        used += started.elapsed();
        polled
    });
    (output.await, used)
}

#[test]
fn changes_are_sent_after_the_time_for_other_updates_is_used_up() {
    let (streams, start) = (Streams::default(), Instant::now());
    let allowed =
        |seconds| [true, false].map(|change| streams.has_time(change, start + Duration::from_secs(seconds)));
    assert_eq!(allowed(0), [true, true]);
    streams.charge(SAVED_MAX, start);
    assert_eq!([allowed(0), allowed(1), allowed(26)], [[false, false], [true, false], [true, true]]);
}
