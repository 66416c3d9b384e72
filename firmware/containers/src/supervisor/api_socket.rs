//! The API's listening socket. The supervisor holds it and each daemon inherits it, because a
//! container's bind mount stays with the inode: a new socket at the same path would be unreachable.

use std::{
    fs, io,
    os::{
        fd::OwnedFd,
        unix::{fs::PermissionsExt, net::UnixListener},
    },
    path::{Path, PathBuf},
};

use bramble_durable::if_exists;

/// Root and the socket's group may use it, as with Docker's.
const MODE: u32 = 0o660;
/// The kernel's default limit of waiting connections.
const MAX_BACKLOG: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct ApiSocket(Option<(UnixListener, PathBuf)>);

impl ApiSocket {
    /// The listener for a daemon's standard input. Binds it if its file is missing.
    pub(super) fn share(&mut self, path: &Path) -> io::Result<OwnedFd> {
        if let Some((listener, _)) = self.0.as_ref().filter(|_| path.exists()) {
            return Ok(listener.try_clone()?.into());
        }
        if_exists(fs::remove_file(path))?;
        let listener = UnixListener::bind(path)?;
        fs::set_permissions(path, fs::Permissions::from_mode(MODE))?;
        listener.set_nonblocking(true)?;
        let shared = listener.try_clone()?;
        self.0 = Some((listener, path.to_owned()));
        Ok(shared.into())
    }

    /// Disconnects the waiting clients, which would otherwise hang while no daemon can start.
    pub(super) fn reject_waiting(&self) {
        if let Some((listener, _)) = &self.0 {
            listener.incoming().take(MAX_BACKLOG).map_while(Result::ok).for_each(drop);
        }
    }

    pub(super) fn close(&mut self) {
        if let Some((_, path)) = self.0.take() {
            drop(fs::remove_file(path));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Read, os::unix::net::UnixStream};

    use super::*;

    #[test]
    fn clients_wait_for_the_next_daemon_unless_they_are_rejected() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let (path, mut socket) = (directory.path().join("api"), ApiSocket::default());
        drop(socket.share(&path)?);
        let _waiting = UnixStream::connect(&path)?;
        UnixListener::from(socket.share(&path)?).accept()?;
        let mut rejected = UnixStream::connect(&path)?;
        socket.reject_waiting();
        assert_eq!(rejected.read(&mut [0])?, 0);
        // An older daemon removes the file when it fails.
        fs::remove_file(&path)?;
        drop(socket.share(&path)?);
        UnixStream::connect(&path)?;
        socket.close();
        assert!(!path.exists());
        Ok(())
    }
}
