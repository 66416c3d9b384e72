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
const DIAL_STAGGER: Duration = Duration::from_millis(60);

/// The timeout per attempt. A manager delays its response until it knows a leader.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);

/// The initial delay before retrying a manager that redirected or failed.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);

/// The maximum retry delay. The delay doubles with each consecutive failure.
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// A newly opened session.
pub(super) struct LeaderConnection {
    pub(super) welcome: Welcome,
    /// The description in its hello.
    pub(super) description: NodeDescription,
    pub(super) sender: Sender<NodeMessage>,
    pub(super) receiver: Receiver<LeaderMessage>,
}

/// The result of one attempt.
enum DialOutcome {
    Opened(Box<LeaderConnection>),
    Redirected { leader: Option<Peer>, managers: Vec<Peer> },
    Refused { reason: String },
    Failed { reason: String },
}

/// Finds the leader and opens a session, without a timeout. Cancel-safe.
pub(super) async fn find(
    dial: Dial,
    hello: Hello,
    managers: watch::Sender<Managers>,
) -> LeaderConnection {
    let mut updates = managers.subscribe();
    let mut search =
        SearchState { dial, hello, in_flight: FuturesUnordered::new(), nodes: BTreeMap::new() };
    let mut next_start = Instant::now();
    loop {
        let known = updates.borrow_and_update().clone();
        let candidate = search.candidate(&known);
        let start_at = candidate.as_ref().map(|(_, at)| next_start.max(*at));
        tokio::select! {
            Some((node, outcome)) = search.in_flight.next(), if !search.in_flight.is_empty() => {
                if let Some(connection) = search.handle_outcome(node, outcome, &managers) {
                    return connection;
                }
                // Follow a redirect immediately.
                next_start = Instant::now();
            }
            () = sleep_until(start_at.unwrap_or_else(Instant::now)), if start_at.is_some() => {
                if let Some((peer, _)) = candidate {
                    search.connect(peer);
                    next_start = Instant::now() + DIAL_STAGGER;
                }
            }
            // The session holds the sender, so this never fails.
            _ = updates.changed() => {}
        }
    }
}

/// The state of a search.
struct SearchState {
    dial: Dial,
    hello: Hello,
    in_flight: FuturesUnordered<BoxFuture<'static, (NodeId, DialOutcome)>>,
    nodes: BTreeMap<NodeId, RetryState>,
}

/// The retry state of one manager.
#[derive(Debug, Clone, Copy)]
struct RetryState {
    is_in_flight: bool,
    retry_at: Instant,
    backoff: Duration,
}

impl SearchState {
    /// The manager that is due next, and when. The last known leader wins ties.
    fn candidate(&self, known: &Managers) -> Option<(Peer, Instant)> {
        let now = Instant::now();
        known
            .peers
            .iter()
            .filter_map(|peer| match self.nodes.get(&peer.id) {
                Some(retry) if retry.is_in_flight => None,
                Some(retry) => Some((peer, retry.retry_at.max(now))),
                None => Some((peer, now)),
            })
            .min_by_key(|(peer, at)| (*at, known.leader != Some(peer.id)))
            .map(|(peer, at)| (peer.clone(), at))
    }

    fn connect(&mut self, peer: Peer) {
        let retry =
            RetryState { is_in_flight: true, retry_at: Instant::now(), backoff: INITIAL_BACKOFF };
        let id = peer.id;
        self.nodes.entry(id).or_insert(retry).is_in_flight = true;
        let (dial, hello) = (Arc::clone(&self.dial), self.hello.clone());
        self.in_flight.push(Box::pin(async move {
            let outcome = match timeout(ATTEMPT_TIMEOUT, connect(dial, peer, hello)).await {
                Ok(outcome) => outcome,
                Err(_) => DialOutcome::Failed { reason: "no response".to_owned() },
            };
            (id, outcome)
        }));
    }

    /// Handles a response. A manager that did not open a session is retried after a delay.
    fn handle_outcome(
        &mut self,
        node: NodeId,
        outcome: DialOutcome,
        managers: &watch::Sender<Managers>,
    ) -> Option<LeaderConnection> {
        let now = Instant::now();
        let retry = self.nodes.get_mut(&node)?;
        retry.is_in_flight = false;
        retry.retry_at = now + retry.backoff;
        match outcome {
            DialOutcome::Opened(connection) => return Some(*connection),
            DialOutcome::Redirected { leader, managers: peers } => {
                retry.backoff = INITIAL_BACKOFF;
                let hint = leader.as_ref().map(|leader| leader.id);
                update(managers, leader, peers);
                if let Some(retry) = hint.and_then(|hint| self.nodes.get_mut(&hint)) {
                    retry.retry_at = retry.retry_at.min(now + INITIAL_BACKOFF / 4);
                }
            }
            DialOutcome::Refused { reason } => {
                tracing::warn!(board = %node, reason, "the leader refused a session");
                retry.backoff = (retry.backoff * 2).min(MAX_BACKOFF);
            }
            DialOutcome::Failed { reason } => {
                tracing::debug!(board = %node, reason, "failed to contact a manager");
                retry.backoff = (retry.backoff * 2).min(MAX_BACKOFF);
            }
        }
        None
    }
}

async fn connect(dial: Dial, peer: Peer, hello: Hello) -> DialOutcome {
    let stream = match dial(peer).await {
        Ok(stream) => stream,
        Err(error) => return DialOutcome::Failed { reason: error.to_string() },
    };
    let (mut sender, mut receiver) = node_side(stream);
    let description = hello.description.clone();
    match handshake(&mut sender, &mut receiver, hello).await {
        Ok(Some(LeaderMessage::Welcome(welcome))) => {
            DialOutcome::Opened(Box::new(LeaderConnection {
                welcome,
                description,
                sender,
                receiver,
            }))
        }
        Ok(Some(LeaderMessage::NotLeader { leader, managers })) => {
            DialOutcome::Redirected { leader, managers }
        }
        Ok(Some(LeaderMessage::Refused { reason })) => DialOutcome::Refused { reason },
        Ok(Some(_)) => DialOutcome::Failed { reason: "expected a welcome message".to_owned() },
        Ok(None) => DialOutcome::Failed { reason: "the manager closed the connection".to_owned() },
        Err(error) => DialOutcome::Failed { reason: error.to_string() },
    }
}

async fn handshake(
    sender: &mut Sender<NodeMessage>,
    receiver: &mut Receiver<LeaderMessage>,
    hello: Hello,
) -> Result<Option<LeaderMessage>, SessionError> {
    sender.send(NodeMessage::Hello(hello)).await?;
    receiver.receive().await
}

/// Records the leader and the managers from a redirect.
pub(super) fn update(managers: &watch::Sender<Managers>, leader: Option<Peer>, peers: Vec<Peer>) {
    managers.send_if_modified(|known| {
        let before = known.clone();
        known.update(leader.as_ref().map(|leader| leader.id), peers);
        if let Some(leader) = leader
            && known.peers.iter().all(|peer| peer.id != leader.id)
        {
            known.peers.push(leader);
        }
        *known != before
    });
}
