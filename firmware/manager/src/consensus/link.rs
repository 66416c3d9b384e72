//! Outgoing connections to other managers, dialled on demand and kept open.
//!
//! Each peer has one link per lane, so that heartbeats and votes never queue behind entries.
//! Snapshots use their own connections. After a failed dial, requests fail immediately until the
//! backoff ends or the peer makes contact. A link closes if the peer sends nothing while a response
//! is due, because a pulled cable produces no FIN.

use std::{
    collections::BTreeMap,
    fmt, io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bramble_cluster::{NodeId, Peer};
use bramble_peering::{BoxedStream, Dial};
use tokio::{
    runtime::Handle,
    sync::{Notify, mpsc, oneshot},
    time::{Instant, sleep_until, timeout},
};

use crate::consensus::{
    reachability::Reachability,
    runtime::spawn_on,
    wire::{ClientFrame, Receiver, Reply, Request, Sender, ServerFrame},
};

/// Timeout for the first dial.
const DIAL_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout for later dials. Longer, because abandoned handshakes only add load to a busy node.
const REDIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Idle time before a ping while a response is due.
const PING_AFTER: Duration = Duration::from_millis(200);
/// Idle time before the link closes while a response is due.
const IDLE_TIMEOUT: Duration = Duration::from_millis(600);
/// Maximum queued requests per link.
const MAX_QUEUED_REQUESTS: usize = 256;
/// The initial backoff after a failed dial. It doubles up to `MAX_BACKOFF`.
const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_millis(500);

/// The traffic class of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// Heartbeats and votes: small and urgent.
    Control,
    /// Entries and proposals.
    Entries,
}

/// Why a request got no reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LinkError {
    /// The request was never sent.
    #[error("{node} is unreachable: {reason}")]
    Unreachable {
        /// The peer.
        node: NodeId,
        /// The cause.
        reason: String,
    },
    /// The request may have been received.
    #[error("lost the connection to {node}: {reason}")]
    Broken {
        /// The peer.
        node: NodeId,
        /// The cause.
        reason: String,
    },
}

/// All links of a node.
#[derive(Clone)]
pub(crate) struct Links {
    dial: Dial,
    reachability: Reachability,
    runtime: Handle,
    open: Arc<Mutex<BTreeMap<(NodeId, Lane), Link>>>,
}

#[derive(Clone)]
struct Link {
    calls: mpsc::Sender<Call>,
    backoff_reset: Arc<Notify>,
}

struct Call {
    request: Request,
    reply: oneshot::Sender<Result<Reply, LinkError>>,
}

impl fmt::Debug for Links {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Links").finish_non_exhaustive()
    }
}

impl Links {
    pub(crate) fn new(dial: Dial, reachability: Reachability, runtime: Handle) -> Self {
        Self { dial, reachability, runtime, open: Arc::default() }
    }

    /// Sends a request and waits for the reply as long as the peer answers pings. Dropping the
    /// future discards the reply but does not cancel the request.
    pub(crate) async fn request(
        &self,
        node: NodeId,
        lane: Lane,
        request: Request,
    ) -> Result<Reply, LinkError> {
        let (reply, response) = oneshot::channel();
        let unreachable = |reason: &str| LinkError::Unreachable { node, reason: reason.to_owned() };
        self.link(node, lane)
            .calls
            .try_send(Call { request, reply })
            .map_err(|_| unreachable("too many pending requests"))?;
        response.await.unwrap_or_else(|_| Err(unreachable("the connection was closed")))
    }

    /// Opens a dedicated connection.
    pub(crate) async fn dial(&self, node: NodeId) -> Result<BoxedStream, LinkError> {
        dial(&self.dial, node, REDIAL_TIMEOUT)
            .await
            .map_err(|reason| LinkError::Unreachable { node, reason })
    }

    /// Ends the backoff for a peer that has made contact.
    pub(crate) fn reset_backoff(&self, node: NodeId) {
        for lane in [Lane::Control, Lane::Entries] {
            if let Some(link) = self.lock().get(&(node, lane)) {
                link.backoff_reset.notify_one();
            }
        }
    }

    pub(crate) fn close(&self) {
        self.lock().clear();
    }

    fn link(&self, node: NodeId, lane: Lane) -> Link {
        let mut open = self.lock();
        let link = open.get(&(node, lane)).filter(|link| !link.calls.is_closed());
        if let Some(link) = link {
            return link.clone();
        }
        let (calls, queue) = mpsc::channel(MAX_QUEUED_REQUESTS);
        let backoff_reset = Arc::new(Notify::new());
        let task = LinkTask {
            node,
            dial: Arc::clone(&self.dial),
            reachability: self.reachability.clone(),
            queue,
            backoff_reset: Arc::clone(&backoff_reset),
        };
        spawn_on(&self.runtime, task.run()).detach();
        let link = Link { calls, backoff_reset };
        open.insert((node, lane), link.clone());
        link
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<(NodeId, Lane), Link>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn dial(dial: &Dial, node: NodeId, time_limit: Duration) -> Result<BoxedStream, String> {
    let peer = Peer { id: node, addresses: Vec::new() };
    match timeout(time_limit, dial(peer)).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no response within {time_limit:?}")),
    }
}

/// The task behind one link.
struct LinkTask {
    node: NodeId,
    dial: Dial,
    reachability: Reachability,
    queue: mpsc::Receiver<Call>,
    backoff_reset: Arc<Notify>,
}

impl LinkTask {
    async fn run(mut self) {
        let mut backoff = MIN_BACKOFF;
        while let Some(first) = self.queue.recv().await {
            let timeout = if backoff == MIN_BACKOFF { DIAL_TIMEOUT } else { REDIAL_TIMEOUT };
            match dial(&self.dial, self.node, timeout).await {
                Ok(stream) => {
                    backoff = MIN_BACKOFF;
                    let reason = self.serve(stream, first).await.unwrap_or_else(|it| it);
                    tracing::debug!(peer = %self.node, reason, "connection closed");
                }
                Err(reason) => {
                    self.fail_call(first, &reason);
                    self.back_off(backoff, &reason).await;
                    backoff = (backoff * 2).min(MAX_BACKOFF);
                }
            }
        }
    }

    /// Fails all requests until the backoff ends or the peer makes contact.
    async fn back_off(&mut self, backoff: Duration, reason: &str) {
        let deadline = Instant::now() + backoff;
        loop {
            let call = tokio::select! {
                () = sleep_until(deadline) => return,
                () = self.backoff_reset.notified() => return,
                call = self.queue.recv() => call,
            };
            let Some(call) = call else { return };
            self.fail_call(call, reason);
        }
    }

    fn fail_call(&self, call: Call, reason: &str) {
        let error = LinkError::Unreachable { node: self.node, reason: reason.to_owned() };
        // The caller may have timed out.
        let _ = call.reply.send(Err(error));
    }

    /// Forwards requests and replies until the connection closes. Returns the reason.
    async fn serve(&mut self, stream: BoxedStream, first: Call) -> Result<String, String> {
        let (read, write) = tokio::io::split(stream);
        let (write_queue, outgoing) = mpsc::channel(MAX_QUEUED_REQUESTS);
        let (incoming_sender, incoming) = mpsc::channel(MAX_QUEUED_REQUESTS);
        let mut writer = bramble_threads::spawn(write_all(Sender::new(write), outgoing));
        let mut reader = bramble_threads::spawn(read_all(Receiver::new(read), incoming_sender));
        let mut session = Session {
            last_request_id: 0,
            pending: BTreeMap::new(),
            last_received: Instant::now(),
            write_queue,
        };
        session.send(first);
        let reason = self.forward_frames(&mut session, incoming, &mut writer, &mut reader).await;
        writer.abort();
        reader.abort();
        for (_, reply) in std::mem::take(&mut session.pending) {
            let error = LinkError::Broken { node: self.node, reason: reason.clone() };
            let _ = reply.send(Err(error));
        }
        Ok(reason)
    }

    async fn forward_frames(
        &mut self,
        session: &mut Session,
        mut incoming: mpsc::Receiver<ServerFrame>,
        writer: &mut tokio::task::JoinHandle<io::Result<()>>,
        reader: &mut tokio::task::JoinHandle<io::Result<()>>,
    ) -> String {
        let mut last_check = Instant::now();
        loop {
            // The timer runs only while a reply is due, so that an idle node is not woken.
            let next_check = (session.last_received + PING_AFTER).max(last_check + PING_AFTER / 2);
            tokio::select! {
                biased;
                response = incoming.recv() => match response {
                    Some(response) => {
                        self.reachability.record_contact(self.node);
                        session.receive(response);
                    }
                    None => return close_reason(reader.await),
                },
                result = &mut *writer => return close_reason(result),
                call = self.queue.recv() => match call {
                    Some(call) => session.send(call),
                    None => return "no longer needed".to_owned(),
                },
                () = sleep_until(next_check), if !session.pending.is_empty() => {
                    last_check = Instant::now();
                    if let Err(reason) = session.tick() {
                        return reason;
                    }
                }
            }
        }
    }
}

/// One connection of a link.
struct Session {
    last_request_id: u64,
    pending: BTreeMap<u64, oneshot::Sender<Result<Reply, LinkError>>>,
    last_received: Instant,
    write_queue: mpsc::Sender<ClientFrame>,
}

impl Session {
    fn send(&mut self, call: Call) {
        // Idle time counts only while a reply is due.
        if self.pending.is_empty() {
            self.last_received = Instant::now();
        }
        self.last_request_id += 1;
        self.pending.insert(self.last_request_id, call.reply);
        if self
            .write_queue
            .try_send(ClientFrame::Request(self.last_request_id, call.request))
            .is_err()
        {
            // The writer is stuck or gone. The request fails when the connection closes.
            tracing::debug!("failed to send a request");
        }
    }

    fn receive(&mut self, response: ServerFrame) {
        self.last_received = Instant::now();
        if let ServerFrame::Reply(number, reply) = response
            && let Some(caller) = self.pending.remove(&number)
        {
            let _ = caller.send(Ok(reply));
        }
    }

    fn tick(&mut self) -> Result<(), String> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let idle_time = self.last_received.elapsed();
        if idle_time >= IDLE_TIMEOUT {
            return Err(format!("no data received for {idle_time:?}"));
        }
        if idle_time >= PING_AFTER {
            // A full queue means a stuck writer, which the idle timeout detects.
            let _ = self.write_queue.try_send(ClientFrame::Ping);
        }
        Ok(())
    }
}

async fn write_all(
    mut sender: Sender<tokio::io::WriteHalf<BoxedStream>>,
    mut outgoing: mpsc::Receiver<ClientFrame>,
) -> io::Result<()> {
    while let Some(frame) = outgoing.recv().await {
        sender.send(&frame).await?;
    }
    Ok(())
}

async fn read_all(
    mut receiver: Receiver<tokio::io::ReadHalf<BoxedStream>>,
    incoming: mpsc::Sender<ServerFrame>,
) -> io::Result<()> {
    while let Some(response) = receiver.receive().await? {
        if incoming.send(response).await.is_err() {
            break;
        }
    }
    Ok(())
}

fn close_reason(result: Result<io::Result<()>, tokio::task::JoinError>) -> String {
    match result {
        Ok(Ok(())) => "the peer closed the connection".to_owned(),
        Ok(Err(error)) => error.to_string(),
        Err(error) => error.to_string(),
    }
}
