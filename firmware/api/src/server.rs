//! The node's Unix socket.

use std::{
    future::pending,
    io,
    os::{
        fd::{AsFd, OwnedFd},
        unix::fs::PermissionsExt,
    },
    path::{Path, PathBuf},
    time::Duration,
};

use axum::Router;
use tokio::net::{UnixListener, UnixStream};
use tokio_util::sync::CancellationToken;

use crate::connections::{Client, Connections};

/// The delay before retrying a failed `accept`, such as after running out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Root and the socket's group may use it, as with Docker's.
const SOCKET_MODE: u32 = 0o660;

/// The socket cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// Another process is already listening on the socket.
    #[error("{path} is in use by another daemon", path = path.display())]
    InUse {
        /// The socket's path.
        path: PathBuf,
    },
    /// The socket could not be set up.
    #[error("cannot listen on {path}", path = path.display())]
    Listen {
        /// The socket's path.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
}

/// A listening socket. Dropping it removes its file, unless another process inherits the listener.
#[derive(Debug)]
pub struct Socket {
    listener: UnixListener,
    path: PathBuf,
    stop_token: CancellationToken,
    is_inherited: bool,
}

impl Socket {
    /// Listens at a path, replacing a stale socket but not a live one. Reuses a listener inherited
    /// from the supervisor or the previous daemon.
    pub async fn bind(path: &Path) -> Result<Self, ServeError> {
        let listen = |source| ServeError::Listen { path: path.to_owned(), source };
        if let Some(listener) = inherited(path) {
            listener.set_nonblocking(true).map_err(listen)?;
            let listener = UnixListener::from_std(listener).map_err(listen)?;
            return Ok(Self {
                listener,
                path: path.to_owned(),
                stop_token: CancellationToken::new(),
                is_inherited: true,
            });
        }
        if UnixStream::connect(path).await.is_ok() {
            return Err(ServeError::InUse { path: path.to_owned() });
        }
        match std::fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(listen(error)),
            _ => {}
        }
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory).map_err(listen)?;
        }
        let listener = UnixListener::bind(path).map_err(listen)?;
        let permissions = std::fs::Permissions::from_mode(SOCKET_MODE);
        std::fs::set_permissions(path, permissions).map_err(listen)?;
        Ok(Self {
            listener,
            path: path.to_owned(),
            stop_token: CancellationToken::new(),
            is_inherited: false,
        })
    }

    /// Serves connections until the future is dropped or `stop_accepting` is called.
    pub async fn serve(&self, router: Router) -> ! {
        let connections = Connections::default().until(self.stop_token.clone());
        loop {
            let accepted = tokio::select! {
                biased;
                () = self.stop_token.cancelled() => pending::<!>().await,
                accepted = self.listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, _)) => {
                    let client = Client::Process(process(&stream));
                    bramble_threads::spawn(connections.serve(stream, client, router.clone()));
                }
                Err(error) => {
                    tracing::warn!(
                        "{}: failed to accept a connection: {error}",
                        self.path.display()
                    );
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Stops accepting. New connections queue for the process that inherits the [`Self::listener`].
    pub fn stop_accepting(&self) {
        self.stop_token.cancel();
    }

    /// Duplicates the listener, to pass as standard input to the process that replaces this one.
    ///
    /// # Errors
    /// If this process has too many files open.
    pub fn listener(&self) -> io::Result<OwnedFd> {
        self.stop_accepting();
        self.listener.as_fd().try_clone_to_owned()
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if !self.stop_token.is_cancelled() && !self.is_inherited {
            // The file may already be gone.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

/// The listener at the path, if it is this process's standard input.
fn inherited(path: &Path) -> Option<std::os::unix::net::UnixListener> {
    let input = io::stdin().as_fd().try_clone_to_owned().ok()?;
    let listener = std::os::unix::net::UnixListener::from(input);
    let is_ours = listener.local_addr().is_ok_and(|address| address.as_pathname() == Some(path));
    is_ours.then_some(listener)
}

/// Identifies the peer process, if it is visible in this PID namespace.
fn process(stream: &UnixStream) -> i32 {
    stream.peer_cred().ok().and_then(|peer| peer.pid()).unwrap_or(0)
}
