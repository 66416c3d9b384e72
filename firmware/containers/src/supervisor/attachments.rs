//! Attachments to the standard streams of containers.
//!
//! Unlike a log, which drops its oldest lines, an attachment receives every byte. A slow one
//! therefore applies backpressure: the container's output is not read until the attachment catches
//! up or closes.

use std::{
    collections::VecDeque,
    io::IoSlice,
    os::fd::{AsFd, AsRawFd, OwnedFd},
};

use bramble_cluster::ContainerId;
use nix::{
    errno::Errno,
    sys::socket::{MsgFlags, recv},
};

use super::event_loop::State;
use crate::{
    ContainerState, Refusal, TerminalSize,
    logs::LogStream,
    packet,
    protocol::{Response, attached},
};

/// The maximum number of attachments per node.
const MAX_ATTACHMENTS: usize = 512;

/// A socket to which a container's streams are forwarded.
#[derive(Debug)]
pub(super) struct Attachment {
    container: ContainerId,
    socket: OwnedFd,
    /// Packets that did not fit into the socket: one per stream, or all remaining output at exit.
    backlog: VecDeque<Packet>,
    /// Whether the container has exited. The attachment then closes once its backlog is sent.
    has_exited: bool,
}

#[derive(Debug)]
struct Packet {
    kind: u8,
    bytes: Vec<u8>,
    file: Option<OwnedFd>,
}

impl State {
    /// Registers an attachment. An unknown container is accepted, because it may start later.
    pub(super) fn attach(
        &mut self,
        id: ContainerId,
        mut files: Vec<OwnedFd>,
    ) -> Result<Response, Refusal> {
        let Some(socket) = files.pop().filter(|_| files.is_empty()) else {
            return Err(Refusal::Malformed {
                reason: "attach requires exactly one socket".to_owned(),
            });
        };
        if self.attachments.len() >= MAX_ATTACHMENTS {
            let limit = MAX_ATTACHMENTS as u64;
            return Err(Refusal::OverLimit { what: "attachments".to_owned(), limit });
        }
        let state = self.containers.get(&id).map(|container| &container.state);
        if matches!(state, Some(ContainerState::Exited(_) | ContainerState::NotStarted { .. })) {
            // Closing the socket signals EOF.
            return Ok(Response::Done);
        }
        let token = self.token();
        if let Err(error) = self.poller.add(socket.as_fd(), token) {
            return Err(Refusal::Malformed { reason: format!("invalid socket: {error}") });
        }
        let attachment =
            Attachment { container: id, socket, backlog: VecDeque::new(), has_exited: false };
        self.attachments.insert(token, attachment);
        self.send_stdin(id, Some(token));
        Ok(Response::Done)
    }

    /// Sends a container's stdin descriptor to one attachment, or to all.
    pub(super) fn send_stdin(&mut self, id: ContainerId, only: Option<u64>) {
        let Some(input) = self.containers.get(&id).and_then(|it| it.stdin.as_ref()) else { return };
        let mut copies = Vec::new();
        for token in self.attachments_of(id) {
            if only.is_none_or(|only| only == token)
                && let Ok(copy) = input.try_clone()
            {
                copies.push((token, copy));
            }
        }
        for (token, copy) in copies {
            self.enqueue_packet(
                token,
                Packet { kind: attached::INPUT, bytes: Vec::new(), file: Some(copy) },
            );
        }
    }

    /// Forwards a container's output to its attachments.
    pub(super) fn forward_output(&mut self, id: ContainerId, stream: LogStream, bytes: &[u8]) {
        let kind = match stream {
            LogStream::Output => attached::OUTPUT,
            LogStream::Error => attached::ERROR,
        };
        for token in self.attachments_of(id) {
            self.enqueue_packet(token, Packet { kind, bytes: bytes.to_vec(), file: None });
        }
        if self.has_backlog(id) {
            self.pause_outputs(id);
        }
    }

    /// Flushes and closes the attachments of an exited container whose output has been drained.
    pub(super) fn close_attachments(&mut self, id: ContainerId) {
        for token in self.attachments_of(id) {
            if let Some(attachment) = self.attachments.get_mut(&token) {
                attachment.has_exited = true;
            }
            self.send_packets(token);
        }
    }

    /// Handles an attachment's socket becoming writable or being closed by the peer.
    pub(super) fn serve_attachment(&mut self, token: u64, is_writable: bool) {
        let Some(attachment) = self.attachments.get(&token) else { return };
        let id = attachment.container;
        let flags = MsgFlags::MSG_DONTWAIT;
        match recv(attachment.socket.as_raw_fd(), &mut [0; 16], flags) {
            Ok(0) => drop(self.attachments.remove(&token)),
            Err(Errno::EAGAIN | Errno::EINTR) | Ok(_) if is_writable => self.send_packets(token),
            Err(Errno::EAGAIN | Errno::EINTR) | Ok(_) => {}
            Err(_) => drop(self.attachments.remove(&token)),
        }
        if !self.has_backlog(id) {
            self.resume_outputs(id);
        }
    }

    fn attachments_of(&self, id: ContainerId) -> Vec<u64> {
        let all = self.attachments.iter().filter(|(_, it)| it.container == id);
        all.map(|(token, _)| *token).collect()
    }

    fn has_backlog(&self, id: ContainerId) -> bool {
        self.attachments.values().any(|it| it.container == id && !it.backlog.is_empty())
    }

    fn enqueue_packet(&mut self, token: u64, packet: Packet) {
        if let Some(attachment) = self.attachments.get_mut(&token) {
            attachment.backlog.push_back(packet);
            self.send_packets(token);
        }
    }

    fn send_packets(&mut self, token: u64) {
        let Some(attachment) = self.attachments.get_mut(&token) else { return };
        while let Some(packet) = attachment.backlog.front() {
            match packet.send(&attachment.socket) {
                Ok(()) => drop(attachment.backlog.pop_front()),
                Err(Errno::EINTR) => {}
                Err(Errno::EAGAIN) => {
                    return self.poller.want_write(attachment.socket.as_fd(), token, true);
                }
                Err(_) => return drop(self.attachments.remove(&token)),
            }
        }
        if attachment.has_exited {
            self.attachments.remove(&token);
        } else {
            self.poller.want_write(attachment.socket.as_fd(), token, false);
        }
    }
}

impl Packet {
    fn send(&self, socket: &OwnedFd) -> nix::Result<()> {
        let slices = [IoSlice::new(std::slice::from_ref(&self.kind)), IoSlice::new(&self.bytes)];
        packet::send(socket, &slices, self.file.as_slice(), MsgFlags::MSG_DONTWAIT)
    }
}

impl State {
    /// Closes a container's stdin. A terminal has no separate input to close.
    pub(super) fn close_input(&mut self, id: ContainerId) -> Result<Response, Refusal> {
        let container = self.containers.get_mut(&id).ok_or(Refusal::NotFound { id })?;
        if !container.settings.has_terminal {
            container.stdin = None;
        }
        Ok(Response::Done)
    }

    pub(super) fn resize(
        &mut self,
        id: ContainerId,
        rows: u16,
        columns: u16,
    ) -> Result<Response, Refusal> {
        let container = self.containers.get(&id).ok_or(Refusal::NotFound { id })?;
        // Docker also accepts a resize for a container without a terminal.
        if !container.settings.has_terminal {
            return Ok(Response::Done);
        }
        let terminal = container.stdin.as_ref().ok_or(Refusal::NotRunning { id })?;
        let resized = TerminalSize { rows, columns }.apply(terminal.as_fd());
        resized.map(|()| Response::Done).map_err(|errno| Refusal::Malformed {
            reason: format!("failed to resize the terminal: {}", errno.desc()),
        })
    }
}
