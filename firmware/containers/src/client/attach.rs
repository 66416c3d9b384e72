//! The daemon's side of an attachment to a container's standard streams.

use std::{fs::File, io, os::fd::OwnedFd};

use nix::sys::socket::{AddressFamily, SockFlag, SockType, socketpair};
use tokio::{
    io::{Interest, unix::AsyncFd},
    net::unix::pipe,
};

use crate::{LogStream, packet::receive, protocol::attached};

/// The maximum packet size: the supervisor's read size plus one byte for the kind.
const PACKET_BYTES: usize = 64 * 1024 + 1;

/// A container's stdin: a pipe or its terminal.
pub type Input = pipe::Sender;

/// Streams a container's output until it exits.
#[derive(Debug)]
pub struct Attachment {
    socket: AsyncFd<OwnedFd>,
    packet: Vec<u8>,
}

/// An item received from an attachment.
#[derive(Debug)]
pub enum Attached {
    /// The container's stdin, if it is open. Sent once, before any output.
    Input(Input),
    /// A chunk of output.
    Output(LogStream, Vec<u8>),
}

impl Attachment {
    /// An attachment, and the socket's other end.
    pub(super) fn new() -> io::Result<(Self, OwnedFd)> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let (socket, peer_end) = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, flags)?;
        // SAFETY: the descriptor is owned, and so stays open as long as it is registered.
        let socket = unsafe { AsyncFd::register_with_interest(socket, Interest::READABLE) }?;
        Ok((Self { socket, packet: vec![0; PACKET_BYTES] }, peer_end))
    }

    /// The next item; `None` if the container has exited or will never start. Cancel-safe.
    ///
    /// # Errors
    /// If the node is out of descriptors.
    pub async fn next(&mut self) -> io::Result<Option<Attached>> {
        loop {
            let (length, mut files) = self
                .socket
                .async_io(Interest::READABLE, |socket| Ok(receive(socket, &mut self.packet)?))
                .await?;
            let Some((kind, bytes)) = self.packet.get(..length).and_then(<[u8]>::split_first)
            else {
                return Ok(None);
            };
            match (*kind, files.pop()) {
                (attached::INPUT, Some(file)) => return Ok(Some(Attached::Input(open(file)?))),
                (attached::OUTPUT, _) => {
                    return Ok(Some(Attached::Output(LogStream::Output, bytes.to_vec())));
                }
                (attached::ERROR, _) => {
                    return Ok(Some(Attached::Output(LogStream::Error, bytes.to_vec())));
                }
                // Ignore unknown kinds from a newer supervisor.
                _ => {}
            }
        }
    }
}

/// The supervisor has already made it non-blocking. A terminal can be written like a pipe.
fn open(file: OwnedFd) -> io::Result<Input> {
    pipe::Sender::from_file_unchecked(File::from(file))
}
