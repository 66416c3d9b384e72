//! Leader discovery: dials the managers concurrently until one opens a session.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bramble_cluster::{NodeDescription, NodeId, Peer};
use bramble_peering::{
    Dial,
    session::{
        Hello, LeaderMessage, NodeMessage, Receiver, Sender, SessionError, Welcome, node_side,
    },
};
use futures_util::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout},
};

use super::Managers;

/// The delay before dialing the next manager while an attempt is pending.
const STAGGER: Duration = Duration::from_millis(60);

/// The timeout per attempt. A manager delays its response until it knows a leader.
const ATTEMPT: Duration = Duration::from_secs(3);

/// The initial delay before retrying a manager that redirected or failed.
const PAUSE_FIRST: Duration = Duration::from_millis(100);

/// The maximum retry delay. The delay doubles with each consecutive failure.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// A newly opened session.
pub(super) struct Found {
    pub(super) welcome: Welcome,
    /// The description in its hello.
    pub(super) description: NodeDescription,
    pub(super) sender: Sender<NodeMessage>,
    pub(super) receiver: Receiver<LeaderMessage>,
}

/// The result of one attempt.
enum Answer {
    Opened(Box<Found>),
    Elsewhere { leader: Option<Peer>, managers: Vec<Peer> },
    Refused { reason: String },
    Failed { reason: String },
}

/// Finds the leader and opens a session, without a timeout. Cancel-safe.
pub(super) async fn find(dial: Dial, hello: Hello, managers: watch::Sender<Managers>) -> Found {
    let mut news = managers.subscribe();
    let mut asking =
        SearchState { dial, hello, in_flight: FuturesUnordered::new(), nodes: BTreeMap::new() };
    let mut next_start = Instant::now();
    loop {
        let known = news.borrow_and_update().clone();
        let candidate = asking.candidate(&known);
        let start_at = candidate.as_ref().map(|(_, at)| next_start.max(*at));
        tokio::select! {
            Some((node, answer)) = asking.in_flight.next(), if !asking.in_flight.is_empty() => {
                if let Some(found) = asking.answered(node, answer, &managers) {
                    return found;
                }
                // Follow a redirect immediately.
                next_start = Instant::now();
            }
            () = sleep_until(start_at.unwrap_or_else(Instant::now)), if start_at.is_some() => {
                if let Some((peer, _)) = candidate {
                    asking.ask(peer);
                    next_start = Instant::now() + STAGGER;
                }
            }
            // The session holds the sender, so this never fails.
            _ = news.changed() => {}
        }
    }
}

/// The state of a search.
struct SearchState {
    dial: Dial,
    hello: Hello,
    in_flight: FuturesUnordered<BoxFuture<'static, (NodeId, Answer)>>,
    nodes: BTreeMap<NodeId, RetryState>,
}

/// The retry state of one manager.
#[derive(Debug, Clone, Copy)]
struct RetryState {
    is_in_flight: bool,
    retry_at: Instant,
    pause: Duration,
}

impl SearchState {
    /// The manager that is due next, and when. The last known leader wins ties.
    fn candidate(&self, known: &Managers) -> Option<(Peer, Instant)> {
        let now = Instant::now();
        known
            .peers
            .iter()
            .filter_map(|peer| match self.nodes.get(&peer.id) {
                Some(asked) if asked.is_in_flight => None,
                Some(asked) => Some((peer, asked.retry_at.max(now))),
                None => Some((peer, now)),
            })
            .min_by_key(|(peer, at)| (*at, known.leader != Some(peer.id)))
            .map(|(peer, at)| (peer.clone(), at))
    }

    fn ask(&mut self, peer: Peer) {
        let asked = RetryState { is_in_flight: true, retry_at: Instant::now(), pause: PAUSE_FIRST };
        let id = peer.id;
        self.nodes.entry(id).or_insert(asked).is_in_flight = true;
        let (dial, hello) = (Arc::clone(&self.dial), self.hello.clone());
        self.in_flight.push(Box::pin(async move {
            let answer = match timeout(ATTEMPT, ask(dial, peer, hello)).await {
                Ok(answer) => answer,
                Err(_) => Answer::Failed { reason: "no response".to_owned() },
            };
            (id, answer)
        }));
    }

    /// Handles a response. A manager that did not open a session is retried after a delay.
    fn answered(
        &mut self,
        node: NodeId,
        answer: Answer,
        managers: &watch::Sender<Managers>,
    ) -> Option<Found> {
        let now = Instant::now();
        let asked = self.nodes.get_mut(&node)?;
        asked.is_in_flight = false;
        asked.retry_at = now + asked.pause;
        match answer {
            Answer::Opened(found) => return Some(*found),
            Answer::Elsewhere { leader, managers: peers } => {
                asked.pause = PAUSE_FIRST;
                let hint = leader.as_ref().map(|leader| leader.id);
                learn(managers, leader, peers);
                if let Some(asked) = hint.and_then(|hint| self.nodes.get_mut(&hint)) {
                    asked.retry_at = asked.retry_at.min(now + PAUSE_FIRST / 4);
                }
            }
            Answer::Refused { reason } => {
                tracing::warn!(board = %node, reason, "the leader refused a session");
                asked.pause = (asked.pause * 2).min(PAUSE_MAX);
            }
            Answer::Failed { reason } => {
                tracing::debug!(board = %node, reason, "failed to contact a manager");
                asked.pause = (asked.pause * 2).min(PAUSE_MAX);
            }
        }
        None
    }
}

async fn ask(dial: Dial, peer: Peer, hello: Hello) -> Answer {
    let stream = match dial(peer).await {
        Ok(stream) => stream,
        Err(error) => return Answer::Failed { reason: error.to_string() },
    };
    let (mut sender, mut receiver) = node_side(stream);
    let description = hello.description.clone();
    match greet(&mut sender, &mut receiver, hello).await {
        Ok(Some(LeaderMessage::Welcome(welcome))) => {
            Answer::Opened(Box::new(Found { welcome, description, sender, receiver }))
        }
        Ok(Some(LeaderMessage::NotLeader { leader, managers })) => {
            Answer::Elsewhere { leader, managers }
        }
        Ok(Some(LeaderMessage::Refused { reason })) => Answer::Refused { reason },
        Ok(Some(_)) => Answer::Failed { reason: "expected a welcome message".to_owned() },
        Ok(None) => Answer::Failed { reason: "the manager closed the connection".to_owned() },
        Err(error) => Answer::Failed { reason: error.to_string() },
    }
}

async fn greet(
    sender: &mut Sender<NodeMessage>,
    receiver: &mut Receiver<LeaderMessage>,
    hello: Hello,
) -> Result<Option<LeaderMessage>, SessionError> {
    sender.send(NodeMessage::Hello(hello)).await?;
    receiver.receive().await
}

/// Records the leader and the managers from a redirect.
pub(super) fn learn(managers: &watch::Sender<Managers>, leader: Option<Peer>, peers: Vec<Peer>) {
    managers.send_if_modified(|known| {
        let before = known.clone();
        known.learn(leader.as_ref().map(|leader| leader.id), peers);
        if let Some(leader) = leader
            && known.peers.iter().all(|peer| peer.id != leader.id)
        {
            known.peers.push(leader);
        }
        *known != before
    });
}
