//! The container events of other nodes, for a client that sees the whole cluster.

use std::{collections::BTreeMap, future::ready, sync::Arc, time::Duration};

use bramble_cluster::NodeId;
use bramble_control::{
    Control,
    events::event::{Event, now},
    peer,
};
use futures_util::{
    Stream, StreamExt,
    future::join_all,
    stream::{self, BoxStream},
};
use serde_json::json;
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::read_events;
use crate::view::View;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How often nodes that have joined or returned are connected.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);
/// How many events wait for a slow client before the nodes have to.
const QUEUE_CAPACITY: usize = 256;

type Events = BoxStream<'static, Arc<Event>>;

/// The events that other nodes still remember, between two Unix times in nanoseconds.
pub(super) async fn past(control: &Control, view: View, since: u64, until: u64) -> Vec<Arc<Event>> {
    let range = format!("since={}&until={}", seconds(since), seconds(until));
    let ask = async |node| match open(control, view, node, &range).await {
        Some(events) => events.take_until(sleep(CONNECT_TIMEOUT)).collect().await,
        None => Vec::new(),
    };
    join_all(peer::others(control).into_iter().map(ask)).await.concat()
}

/// Future events. The nodes that are ready have been asked when this returns.
pub(super) async fn follow(
    control: Arc<Control>,
    view: View,
) -> impl Stream<Item = Arc<Event>> + use<> {
    let (sender, mut receiver) = mpsc::channel(QUEUE_CAPACITY);
    let mut relays = Relays { control, view, sender, nodes: BTreeMap::new() };
    relays.connect().await;
    bramble_threads::spawn(async move {
        while timeout(RECONNECT_INTERVAL, relays.sender.closed()).await.is_err() {
            relays.connect().await;
        }
    });
    stream::poll_fn(move |context| receiver.poll_recv(context))
}

/// The tasks that copy each node's events to one client. Dropping it ends them.
struct Relays {
    control: Arc<Control>,
    view: View,
    sender: mpsc::Sender<Arc<Event>>,
    nodes: BTreeMap<NodeId, JoinSet<()>>,
}

impl Relays {
    async fn connect(&mut self) {
        let mut missing = peer::others(&self.control);
        // The connection to a node that lost power does not end by itself.
        self.nodes.retain(|node, relay| missing.contains(node) && relay.try_join_next().is_none());
        missing.retain(|node| !self.nodes.contains_key(node));
        let opened = missing.iter().map(|node| open(&self.control, self.view, *node, ""));
        for (events, node) in join_all(opened).await.into_iter().zip(&missing) {
            let Some(mut events) = events else { continue };
            let sender = self.sender.clone();
            self.nodes.entry(*node).or_default().spawn(async move {
                while let Some(event) = events.next().await
                    && sender.send(event).await.is_ok()
                {}
            });
        }
    }
}

async fn open(control: &Control, view: View, node: NodeId, range: &str) -> Option<Events> {
    let filters = bramble_api_types::escape(r#"{"type":["container"]}"#);
    let call = view.call(format!("/events?filters={filters}&{range}"));
    let response = timeout(CONNECT_TIMEOUT, peer::open(control, node, &call)).await.ok()?.ok()?;
    let events = read_events(peer::check(response).await.ok()?);
    Some(events.filter(move |event| ready(view.includes_remote(&json!(event.attributes)))).boxed())
}

/// A time as the API takes it. A node would wait for a time that has not come.
fn seconds(nanoseconds: u64) -> String {
    let nanoseconds = nanoseconds.min(now());
    format!("{}.{:09}", nanoseconds / 1_000_000_000, nanoseconds % 1_000_000_000)
}
