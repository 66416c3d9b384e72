//! The terminal of an exec, from the daemon's side.

use std::{
    io,
    os::fd::{AsFd, OwnedFd},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use nix::{
    errno::Errno,
    fcntl::{FcntlArg, OFlag, fcntl},
};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf, unix::AsyncFd};

use crate::{TerminalSize, packet::receive_file};

/// The socket that receives an exec's terminal.
#[derive(Debug)]
pub struct Terminal {
    pub(super) socket: OwnedFd,
}

impl Terminal {
    /// Receives the terminal. The exec must have started.
    pub fn open(self) -> io::Result<TerminalStream> {
        let master = receive_file(&self.socket);
        let master =
            master.ok_or_else(|| io::Error::other("the supervisor did not return a terminal"))?;
        fcntl(&master, FcntlArg::F_SETFL(OFlag::O_RDWR | OFlag::O_NONBLOCK))?;
        let interest = Interest::READABLE | Interest::WRITABLE;
        // SAFETY: the descriptor is owned, and so stays open as long as it is registered.
        let master = unsafe { AsyncFd::register_with_interest(master, interest) }?;
        Ok(TerminalStream { master: Arc::new(master) })
    }
}

/// The master side of a pseudoterminal. Clones share it, and dropping the last one closes it.
#[derive(Debug, Clone)]
pub struct TerminalStream {
    master: Arc<AsyncFd<OwnedFd>>,
}

impl TerminalStream {
    /// Resizes the terminal.
    pub fn resize(&self, size: TerminalSize) -> io::Result<()> {
        Ok(size.apply(self.master.get_ref().as_fd())?)
    }
}

impl AsyncRead for TerminalStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            let mut guard = ready!(self.master.poll_read_ready(context))?;
            let unfilled = buffer.initialize_unfilled();
            let read = guard.try_io(|master| Ok(nix::unistd::read(master.get_ref(), unfilled)?));
            match read {
                Ok(Ok(length)) => {
                    buffer.advance(length);
                    return Poll::Ready(Ok(()));
                }
                // The program's side is closed.
                Ok(Err(error)) if error.raw_os_error() == Some(Errno::EIO as i32) => {
                    return Poll::Ready(Ok(()));
                }
                Ok(Err(error)) if error.kind() == io::ErrorKind::Interrupted => {}
                Ok(Err(error)) => return Poll::Ready(Err(error)),
                Err(_not_ready) => {}
            }
        }
    }
}

impl AsyncWrite for TerminalStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        loop {
            let mut guard = ready!(self.master.poll_write_ready(context))?;
            match guard.try_io(|master| Ok(nix::unistd::write(master.get_ref(), bytes)?)) {
                Ok(Err(error)) if error.kind() == io::ErrorKind::Interrupted => {}
                Ok(written) => return Poll::Ready(written),
                Err(_not_ready) => {}
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Does nothing, because a terminal cannot be half-closed.
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
