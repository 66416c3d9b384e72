//! Daemon connections. There is normally one, but two may overlap briefly.

use std::{
    collections::VecDeque,
    fs,
    io::{self, IoSlice},
    os::fd::{AsFd, AsRawFd, OwnedFd},
    path::Path,
    time::{Duration, Instant},
};

use nix::{
    sys::{
        socket::{
            AddressFamily, Backlog, MsgFlags, SockFlag, SockType, UnixAddr, accept4, bind,
            getsockopt, listen as listen_on, sendmsg, socket, sockopt::PeerCredentials,
        },
        stat::{Mode, umask},
    },
    unistd::Pid,
};

use super::event_loop::State;
use crate::{
    ContainerStatus, Refusal, SupervisorEvent,
    packet::receive,
    protocol::{Call, MESSAGE_BYTES, Message, Request, Response, VERSION},
};

/// The maximum number of connections.
const MAX_SESSIONS: usize = 8;
/// The maximum number of unsent messages. A slower daemon is disconnected, and receives the full
/// state when it reconnects.
const MAX_BACKLOG: usize = 8_192;
/// How many requests of one connection are served before yielding to the others.
const REQUESTS_PER_POLL: usize = 32;

/// A daemon's connection.
#[derive(Debug)]
pub(super) struct Session {
    stream: OwnedFd,
    /// The peer's PID.
    peer: i32,
    backlog: VecDeque<Vec<u8>>,
    /// Whether the handshake is complete. No events are sent before that.
    has_handshake: bool,
}

/// Identifies a request that awaits a response.
#[derive(Debug, Clone, Copy)]
pub(super) struct PendingRequest {
    session: u64,
    number: u64,
}

/// Listens on a socket that only root can use.
pub(super) fn listen(path: &Path) -> io::Result<OwnedFd> {
    drop(fs::remove_file(path));
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let listener = socket(AddressFamily::Unix, SockType::SeqPacket, flags, None)?;
    let before = umask(Mode::from_bits_truncate(0o177));
    let bound = bind(listener.as_raw_fd(), &UnixAddr::new(path)?);
    umask(before);
    bound?;
    listen_on(&listener, Backlog::new(16)?)?;
    Ok(listener)
}

/// Accepts a pending connection, and returns it with the peer's PID.
pub(super) fn accept(listener: &OwnedFd) -> io::Result<Option<(OwnedFd, i32)>> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let stream = match accept4(listener, flags) {
        Ok(stream) => stream,
        Err(nix::errno::Errno::EAGAIN) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let peer = getsockopt(&stream, PeerCredentials)?;
    Ok((peer.uid() == 0).then_some((stream, peer.pid())))
}

impl State {
    pub(super) fn open_session(&mut self, stream: OwnedFd, peer: i32) {
        if self.sessions.len() >= MAX_SESSIONS {
            return;
        }
        let token = self.token();
        if self.poller.add(stream.as_fd(), token).is_ok() {
            let session = Session { stream, peer, backlog: VecDeque::new(), has_handshake: false };
            self.sessions.insert(token, session);
        }
    }

    /// Flushes the backlog and serves incoming requests.
    pub(super) fn serve_session(&mut self, token: u64, is_writable: bool) {
        if is_writable {
            self.send_backlog(token);
        }
        let mut packet = vec![0; MESSAGE_BYTES];
        for _ in 0..REQUESTS_PER_POLL {
            let Some(session) = self.sessions.get(&token) else { return };
            match receive(&session.stream, &mut packet) {
                Ok((0, _)) => return drop(self.sessions.remove(&token)),
                Ok((length, files)) => {
                    let bytes = packet.get(..length).unwrap_or_default();
                    self.serve(token, bytes, files);
                }
                Err(nix::errno::Errno::EAGAIN) => return,
                Err(nix::errno::Errno::EINTR) => {}
                Err(_) => return drop(self.sessions.remove(&token)),
            }
        }
    }

    fn serve(&mut self, session: u64, packet: &[u8], files: Vec<OwnedFd>) {
        let call: Call = match postcard::from_bytes(packet) {
            Ok(call) => call,
            Err(error) => {
                // The request number comes first, so it may still be readable for the response.
                let number = postcard::take_from_bytes(packet).map_or(0, |(number, _)| number);
                let reason = error.to_string();
                let requester = PendingRequest { session, number };
                return self.respond(requester, Err(Refusal::Malformed { reason }));
            }
        };
        let requester = PendingRequest { session, number: call.number };
        let result = match call.request {
            Request::Hello { .. } => Ok(self.handshake(session)),
            Request::Start { id } => self.start(id, requester),
            Request::Stop { id, grace_milliseconds } => {
                self.stop(id, grace_milliseconds.map(Duration::from_millis)).map(Some)
            }
            Request::Signal { id, signal } => self.signal(id, signal).map(Some),
            Request::Exec { id, exec, has_terminal } => {
                self.exec(id, exec, has_terminal, files, requester)
            }
            Request::SignalExec { exec, signal } => self.signal_exec(exec, signal).map(Some),
            Request::Remove { id } => self.remove(id, requester),
            Request::Attach { id } => self.attach(id, files).map(Some),
            Request::CloseInput { id } => self.close_input(id).map(Some),
            Request::Resize { id, rows, columns } => self.resize(id, rows, columns).map(Some),
            Request::Lease { tasks, milliseconds } => {
                Ok(Some(self.renew_lease(tasks, Duration::from_millis(milliseconds))))
            }
            Request::Alive => {
                self.record_heartbeat(session);
                Ok(Some(Response::Done))
            }
        };
        match result {
            Ok(Some(response)) => self.respond(requester, Ok(response)),
            // The response is deferred.
            Ok(None) => {}
            Err(refusal) => self.respond(requester, Err(refusal)),
        }
    }

    /// Records a heartbeat, but only from the supervised daemon.
    fn record_heartbeat(&mut self, session: u64) {
        let peer = self.sessions.get(&session).map(|session| session.peer);
        if peer.is_some() && peer == self.daemon.pid().map(Pid::as_raw) {
            self.liveness.record_heartbeat(Instant::now());
        }
    }

    /// Sends the status of all containers, then returns the handshake response.
    fn handshake(&mut self, token: u64) -> Option<Response> {
        self.sessions.get_mut(&token)?.has_handshake = true;
        self.record_heartbeat(token);
        let statuses: Vec<ContainerStatus> =
            self.containers.iter().map(|(id, container)| container.status(*id)).collect();
        for status in statuses {
            self.send(token, &Message::Event(SupervisorEvent::Container(status)));
        }
        let layout = &self.options.layout;
        let text = |path: &Path| path.to_string_lossy().into_owned();
        Some(Response::Hello {
            version: VERSION,
            run_dir: text(layout.run_dir()),
            data_dir: text(layout.data_dir()),
            cgroup: text(layout.cgroup()),
        })
    }

    pub(super) fn respond(&mut self, requester: PendingRequest, result: Result<Response, Refusal>) {
        self.send(requester.session, &Message::Response { number: requester.number, result });
    }

    pub(super) fn broadcast(&mut self, event: SupervisorEvent) {
        let tokens: Vec<u64> = self
            .sessions
            .iter()
            .filter(|(_, session)| session.has_handshake)
            .map(|(token, _)| *token)
            .collect();
        let message = Message::Event(event);
        for token in tokens {
            self.send(token, &message);
        }
    }

    fn send(&mut self, token: u64, message: &Message) {
        let Some(session) = self.sessions.get_mut(&token) else { return };
        let Ok(packet) = postcard::to_vec(message) else { return };
        session.backlog.push_back(packet);
        if session.backlog.len() > MAX_BACKLOG {
            tracing::warn!("disconnecting a daemon that stopped reading");
            self.sessions.remove(&token);
            return;
        }
        self.send_backlog(token);
    }

    fn send_backlog(&mut self, token: u64) {
        let Some(session) = self.sessions.get_mut(&token) else { return };
        let had_backlog = session.backlog.len() > 1;
        while let Some(packet) = session.backlog.front() {
            let slices = [IoSlice::new(packet)];
            let flags = MsgFlags::MSG_NOSIGNAL;
            match sendmsg::<()>(session.stream.as_raw_fd(), &slices, &[], flags, None) {
                Ok(_) => drop(session.backlog.pop_front()),
                Err(nix::errno::Errno::EINTR) => {}
                Err(nix::errno::Errno::EAGAIN) => {
                    return self.poller.want_write(session.stream.as_fd(), token, true);
                }
                Err(_) => return drop(self.sessions.remove(&token)),
            }
        }
        if had_backlog {
            self.poller.want_write(session.stream.as_fd(), token, false);
        }
    }
}
