//! Async packet I/O on the supervisor's socket.

use std::{
    collections::BTreeMap,
    io::{self, IoSlice},
    os::fd::{AsRawFd, OwnedFd},
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bramble_cluster::ContainerId;
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockType, UnixAddr, connect as connect_socket, recv, socket,
};
use tokio::{
    io::{Interest, unix::AsyncFd},
    sync::{broadcast, mpsc, oneshot, watch},
};

use super::Containers;
use crate::{
    ContainerStatus, ExecId, Refusal, SupervisorEvent,
    packet::send,
    protocol::{Call, MESSAGE_BYTES, Message, Request, Response},
};

pub(super) type Stream = Arc<AsyncFd<OwnedFd>>;

/// A queued request.
#[derive(Debug)]
pub(super) struct QueuedRequest {
    pub(super) number: u64,
    pub(super) request: Request,
    pub(super) files: Vec<OwnedFd>,
}

/// The waiters for responses and exec exit codes.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    pub(super) responses: BTreeMap<u64, oneshot::Sender<Result<Response, Refusal>>>,
    pub(super) execs: BTreeMap<ExecId, oneshot::Sender<i32>>,
    /// Whether the connection is lost, so that no response will arrive.
    pub(super) is_closed: bool,
}

pub(super) fn connect(path: &Path) -> io::Result<Stream> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let stream = socket(AddressFamily::Unix, SockType::SeqPacket, flags, None)?;
    connect_socket(stream.as_raw_fd(), &UnixAddr::new(path)?)?;
    let interest = Interest::READABLE | Interest::WRITABLE;
    // SAFETY: the descriptor is owned, and so stays open as long as it is registered.
    Ok(Arc::new(unsafe { AsyncFd::register_with_interest(stream, interest) }?))
}

/// Sends requests until the channel or the socket closes.
pub(super) async fn write(stream: Stream, mut outgoing: mpsc::Receiver<QueuedRequest>) {
    while let Some(QueuedRequest { number, request, files }) = outgoing.recv().await {
        let Ok(packet) = postcard::to_vec(&Call { number, request }) else { continue };
        let sent = stream
            .async_io(Interest::WRITABLE, |stream| {
                Ok(send(stream, &[IoSlice::new(&packet)], &files, MsgFlags::empty())?)
            })
            .await;
        if sent.is_err() {
            return;
        }
    }
}

/// Receives responses and events.
pub(super) struct Reader {
    pub(super) stream: Stream,
    pub(super) waiters: Arc<Mutex<Waiters>>,
    pub(super) containers: watch::Sender<Containers>,
    pub(super) events: broadcast::Sender<SupervisorEvent>,
}

impl Reader {
    /// Runs until the supervisor is gone, then fails all waiters.
    pub(super) async fn run(self) {
        let mut buffer = vec![0; MESSAGE_BYTES];
        loop {
            let received = self
                .stream
                .async_io(Interest::READABLE, |stream| {
                    recv(stream.as_raw_fd(), &mut buffer, MsgFlags::empty())
                        .map_err(io::Error::from)
                })
                .await;
            let Ok(length @ 1..) = received else { break };
            match postcard::from_bytes(&buffer[..length]) {
                Ok(Message::Response { number, result }) => {
                    if let Some(waiter) = self.waiters().responses.remove(&number) {
                        drop(waiter.send(result));
                    }
                }
                Ok(Message::Event(event)) => self.handle_event(event),
                Err(error) => {
                    tracing::warn!(%error, "invalid message from the supervisor")
                }
            }
        }
        let mut waiters = self.waiters();
        waiters.is_closed = true;
        waiters.responses.clear();
        waiters.execs.clear();
    }

    fn handle_event(&self, event: SupervisorEvent) {
        match &event {
            SupervisorEvent::Container(status) => self.change(|all| {
                all.insert(status.id, ContainerStatus::clone(status));
            }),
            SupervisorEvent::Removed { id } => self.change(|all| {
                all.remove(id);
            }),
            SupervisorEvent::ExecExited { exec, code } => {
                if let Some(waiter) = self.waiters().execs.remove(exec) {
                    let _ = waiter.send(*code);
                }
            }
        }
        drop(self.events.send(event));
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<ContainerId, ContainerStatus>)) {
        self.containers.send_modify(|all| change(Arc::make_mut(all)));
    }

    fn waiters(&self) -> MutexGuard<'_, Waiters> {
        self.waiters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
