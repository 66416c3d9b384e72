//! What a container writes, as it writes it, from the daemon's side.

use std::{fs::File, io, os::fd::OwnedFd};

use nix::sys::socket::{AddressFamily, SockFlag, SockType, socketpair};
use tokio::{
    io::{Interest, unix::AsyncFd},
    net::unix::pipe,
};

use crate::{LogStream, packet::receive, protocol::attached};

/// Bytes of a packet at most: what the keeper reads at once, and its kind.
const PACKET_BYTES: usize = 64 * 1024 + 1;

/// Where a container's input is written: a pipe, or its terminal.
pub type Input = pipe::Sender;

/// What a container writes, until it ends.
#[derive(Debug)]
pub struct Attachment {
    socket: AsyncFd<OwnedFd>,
    packet: Vec<u8>,
}

/// Something of a container.
#[derive(Debug)]
pub enum Attached {
    /// Its input. It comes once, before anything that the container writes, if it reads any.
    Input(Input),
    /// What it wrote.
    Output(LogStream, Vec<u8>),
}

impl Attachment {
    /// An attachment, and the socket's other end.
    pub(super) fn new() -> io::Result<(Self, OwnedFd)> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let (socket, theirs) = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, flags)?;
        // SAFETY: the descriptor is owned, and so stays open as long as it is registered.
        let socket = unsafe { AsyncFd::register_with_interest(socket, Interest::READABLE) }?;
        Ok((Self { socket, packet: vec![0; PACKET_BYTES] }, theirs))
    }

    /// What comes next; `None` when the container has ended, or will never start. Cancel-safe.
    ///
    /// # Errors
    /// If the board is out of descriptors.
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
                // A younger keeper says more than this daemon knows.
                _ => {}
            }
        }
    }
}

/// The keeper has made it non-blocking. A terminal is no pipe, but is written like one.
fn open(file: OwnedFd) -> io::Result<Input> {
    pipe::Sender::from_file_unchecked(File::from(file))
}
