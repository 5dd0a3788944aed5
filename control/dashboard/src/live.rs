//! Live updates: one stream of server-sent events for each open page. The node renders the page again, as its user, and sends it
//! if it has changed. So updates contain only what the user could request. Equal pages of one session are rendered once.

mod budget;
mod feed;

use std::{
    collections::BTreeMap,
    convert::Infallible,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use http::{Response, header, request::Parts};
use pangolin_core::{Actor, NodeId, UserId, state::rights::Rights};
use pangolin_edge::EdgeBody;
use pangolin_host::{
    clock::next_beat,
    refusals::{Limit, LimitRefusal},
    task,
};
use pangolin_web::form::Form;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use warp::{Reply as _, sse::Event};

use self::{
    budget::Budget,
    feed::{Feed, FeedKey, Update},
};
use super::{Dashboard, SessionKey};

pub(super) const PATH: &str = "/live";

/// How often a stream looks for changes, and for the end of its session.
const TICK: Duration = Duration::from_millis(250);
/// Longest time without a message. The script detects a lost node by longer pauses.
const HEARTBEAT: Duration = Duration::from_secs(2);
/// Most streams of a group, and of one user in it.
const STREAMS_MAX: usize = 1000;
const USER_STREAMS_MAX: usize = 200;

const SESSION_ENDED: &str = "Your session has ended. Reload the page to sign in.";

/// A group of open streams. Users with rights for the cluster have their own, so that organisations can't delay their pages.
#[derive(Default)]
pub(super) struct Streams {
    open: Mutex<BTreeMap<UserId, usize>>,
    feeds: Mutex<BTreeMap<FeedKey, Arc<Feed>>>,
    /// Each reason for updates has its own budget, so that a lost node shows at once, however busy the pages were.
    for_nodes: Budget,
    for_changes: Budget,
    for_new_streams: Budget,
    for_refreshes: Budget,
}

/// What this node has detected about the others. A lost node is a problem before the leader has marked it as down.
#[derive(PartialEq, Eq)]
pub(super) struct NodeStates {
    leader: Option<NodeId>,
    has_leader_contact: bool,
    lost: Vec<NodeId>,
}

impl NodeStates {
    pub(super) fn of(Dashboard { cluster, peers, .. }: &Dashboard) -> Self {
        let lost = cluster.state().nodes().keys().copied().filter(|node| peers.is_suspect(*node)).collect();
        Self { leader: cluster.leader(), has_leader_contact: cluster.status().has_leader_contact(), lost }
    }

    pub(super) fn has_failure(&self) -> bool {
        !self.has_leader_contact || !self.lost.is_empty()
    }
}

/// An open page.
struct Stream {
    dashboard: Arc<Dashboard>,
    session: SessionKey,
    /// The position of its [`Streams`] in the dashboard.
    group: usize,
    feed: Arc<Feed>,
}

/// Why a stream ends. Without a reason, the browser tries another node.
type End = Option<&'static str>;

impl Drop for Stream {
    fn drop(&mut self) {
        let mut open = self.dashboard.streams[self.group].open.lock();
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
        Ok((stream, updates)) => drop(task::spawn(stream.run(updates, sender))),
        Err(reason) => drop(sender.try_send(end(reason))),
    }
    let events = futures_util::stream::poll_fn(move |cx| {
        receiver.poll_recv(cx).map(|event| event.map(Ok::<_, Infallible>))
    });
    let mut response = warp::sse::reply(events).into_response().map(EdgeBody::new);
    response.headers_mut().insert(header::CACHE_CONTROL, header::HeaderValue::from_static("no-store"));
    response
}

/// Returns a stream with its updates, or the reason why there is none.
fn open(
    dashboard: &Arc<Dashboard>,
    head: &Parts,
    session: Option<SessionKey>,
    peer: SocketAddr,
) -> Result<(Stream, watch::Receiver<Update>), &'static str> {
    let text = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok());
    // Another site can't read a stream, but could use up those of the user.
    if text("sec-fetch-site").is_some_and(|site| site != "same-origin") {
        return Err("Only pages of the dashboard get updates.");
    }
    let session = session.ok_or(SESSION_ENDED)?;
    let rights = Rights::of(&dashboard.cluster.effective_state(), &Actor::User(session.0));
    let group = usize::from(rights.cluster.is_some());
    let mut open = dashboard.streams[group].open.lock();
    if open.values().sum::<usize>() >= STREAMS_MAX || open.get(&session.0) >= Some(&USER_STREAMS_MAX) {
        LimitRefusal::at(Limit::LivePages).record();
        return Err("No updates, because too many pages are open.");
    }
    *open.entry(session.0).or_default() += 1;
    let query = Form::of_query(&head.uri);
    let key = FeedKey {
        session,
        client: peer.ip(),
        authority: text("host").unwrap_or_default().to_owned(),
        zone: super::local_time::zone(),
        at: query.get("at").to_owned(),
        page: query.get("page").to_owned(),
    };
    let (feed, updates) = feed::subscribe(dashboard, group, key, peer);
    Ok((Stream { dashboard: dashboard.clone(), session, group, feed }, updates))
}

fn end(reason: &str) -> Event {
    Event::default().event("end").data(reason)
}

impl Stream {
    async fn run(self, updates: watch::Receiver<Update>, sender: mpsc::Sender<Event>) {
        let heartbeats = async {
            let word = || if self.feed.is_outdated.load(Ordering::Relaxed) { "outdated" } else { "alive" };
            while sender.send(Event::default().data(word())).await.is_ok() {
                tokio::time::sleep_until(next_beat(HEARTBEAT).into()).await;
            }
        };
        let reason = tokio::select! {
            // If the rights end while the page is rendered, it only seems to be removed.
            reason = forward(updates, &sender) => if self.is_permitted() { reason } else { Some(SESSION_ENDED) },
            reason = self.session_end() => Some(reason),
            () = heartbeats => None,
            () = sender.closed() => None,
            () = self.dashboard.shutdown.cancelled() => None,
        };
        if let Some(reason) = reason {
            let _ = sender.send_timeout(end(reason), HEARTBEAT).await;
        }
    }

    /// Returns whether the session can still use the dashboard.
    fn is_permitted(&self) -> bool {
        let state = self.dashboard.cluster.effective_state();
        let session = state.accounts().sessions.get(&self.session);
        session.is_some_and(|session| session.until > pangolin_host::clock::now())
            && self.dashboard.has_rights(self.session.0)
            && self.dashboard.has_second_factor(self.session)
    }

    async fn session_end(&self) -> &'static str {
        while self.is_permitted() {
            tokio::time::sleep_until(next_beat(TICK).into()).await;
        }
        SESSION_ENDED
    }
}

/// Sends the updates that differ from the last one, until there is a reason to stop.
async fn forward(mut updates: watch::Receiver<Update>, sender: &mpsc::Sender<Event>) -> End {
    let mut sent: Arc<str> = "".into();
    while updates.changed().await.is_ok() {
        let update = updates.borrow_and_update().clone();
        match update {
            Update::End(reason) => return reason,
            Update::Page(html) if html == sent => {}
            Update::Page(html) => {
                let _ = sender.send(Event::default().data(&*html)).await;
                sent = html;
            }
        }
    }
    None
}
