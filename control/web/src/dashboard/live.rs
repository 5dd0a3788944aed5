//! Live updates: one stream of server-sent events for each open page. The node renders the page again, as its user, and sends it
//! if it has changed. So updates contain only what the user could request.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    future::{Future, poll_fn},
    net::SocketAddr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use http::{Response, header, request::Parts};
use pangolin_core::{Actor, NodeId, Revision, UserId, access::rights::Rights};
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
/// A page is outdated if its update is this late.
const DELAY_MAX: Duration = Duration::from_secs(3);
/// Changes update a page at most this many times in its interval. Expensive pages have long intervals.
const UPDATES_PER_INTERVAL: u32 = 20;
/// Most streams of a group, and of one user in it.
const STREAMS_MAX: usize = 1000;
const USER_STREAMS_MAX: usize = 200;
/// The streams of a group use at most one part in this many of a core. With more open pages, updates are less frequent.
const TIME_SHARE: u32 = 25;
/// Unused time that streams can save. Half of it is reserved for changes of the state.
const SAVED_MAX: Duration = Duration::from_secs(2);

const SESSION_ENDED: &str = "Your session has ended. Reload the page to sign in.";

/// A group of open streams. Users with rights for the cluster have their own, so that organisations can't delay their pages.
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
    sees_cluster: bool,
    /// The last update has failed, or the next one is late.
    is_outdated: AtomicBool,
}

/// Why a stream ends. Without a reason, the browser tries another node.
type End = Option<&'static str>;

impl Drop for Stream {
    fn drop(&mut self) {
        let mut open = self.streams().open.lock();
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
    let sees_cluster = Rights::of(&dashboard.cluster.state(), &Actor::User(session.0)).cluster.is_some();
    let mut open = dashboard.streams[usize::from(sees_cluster)].open.lock();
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
        sees_cluster,
        is_outdated: AtomicBool::new(false),
    })
}

fn end(reason: &str) -> Event {
    Event::default().event("end").data(reason)
}

impl Stream {
    fn streams(&self) -> &Streams {
        &self.dashboard.streams[usize::from(self.sees_cluster)]
    }

    async fn run(self, sender: mpsc::Sender<Event>) {
        let heartbeats = async {
            let word = || if self.is_outdated.load(Ordering::Relaxed) { "outdated" } else { "alive" };
            while sender.send(Event::default().data(word())).await.is_ok() {
                tokio::time::sleep(HEARTBEAT).await;
            }
        };
        let reason = tokio::select! {
            reason = self.send_updates(&sender) => reason,
            reason = self.session_end() => Some(reason),
            () = heartbeats => None,
            () = sender.closed() => None,
            () = self.dashboard.shutdown.cancelled() => None,
        };
        if let Some(reason) = reason {
            let _ = sender.send_timeout(end(reason), HEARTBEAT).await;
        }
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
    async fn send_updates(&self, sender: &mpsc::Sender<Event>) -> End {
        let (mut sent, mut seen, mut due, mut waiting_since) = (String::new(), None, Instant::now(), None);
        loop {
            let (version, now, mut pause) = (Some(self.version()), Instant::now(), TICK);
            let has_changed = version != seen;
            let is_needed = has_changed || now >= due;
            if is_needed && self.streams().has_time(has_changed, now) {
                let (rendered, used) = timed(Box::pin(self.render())).await;
                self.streams().charge(used, Instant::now());
                let (html, refresh) = match rendered {
                    Ok(rendered) => rendered,
                    Err(reason) => return reason,
                };
                due = Instant::now()
                    + if has_changed && seen.is_some() { refresh.min(FOLLOW_UP) } else { refresh };
                (seen, waiting_since, pause) = (version, None, TICK.max(refresh / UPDATES_PER_INTERVAL));
                if html != sent {
                    // Browsers also end a line of an event at a carriage return.
                    let _ = sender
                        .send(Event::default().data(html.replace('\r', "&#13;").replace('\n', "&#10;")))
                        .await;
                    sent = html;
                }
            } else if has_changed && now > *waiting_since.get_or_insert(now) + DELAY_MAX {
                self.is_outdated.store(true, Ordering::Relaxed);
            }
            tokio::time::sleep(pause).await;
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
    async fn render(&self) -> Result<(String, Duration), End> {
        let ctx =
            PageContext::new(&self.dashboard, self.session, self.peer, &self.authority, &self.page).await;
        let ctx = ctx.map_err(|failure| (!failure.code.is_temporary()).then_some(SESSION_ENDED))?;
        let frame = Content::new("", maud::html! {});
        let (content, has_failed) = match &ctx.handler {
            Some(Handler::Page(_)) => match ctx.show().await {
                Ok(content) if content.live.as_deref() == Some("") => {
                    return Err(Some("This page has no updates."));
                }
                Ok(content) => (content, false),
                Err(PageError::Api(failure)) if !matches!(failure.code, Code::NotFound | Code::Forbidden) => {
                    (frame, true)
                }
                Err(_) => return Err(Some("This page has changed or was removed. Reload it.")),
            },
            _ => (frame, false),
        };
        self.is_outdated.store(has_failed, Ordering::Relaxed);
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
