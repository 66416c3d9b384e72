//! Starts the processes that work on repositories, and connects them to a target on any node.

use std::{io, os::unix::net::UnixStream, sync::Arc};

use bramble_cluster::BackupTarget;
use bramble_snapshots::{Engine, Keys};

use super::{
    context::{Backups, on_thread, spawn_thread},
    error::{BackupError, Result, cannot},
    repository::Repository,
};

/// An engine for async callers. Dropping it ends the process, and with that its current job.
pub(super) struct RunningEngine(pub(super) Arc<Engine>);

impl Backups {
    /// Opens a target of this node for the engine of another node.
    pub async fn serve_target(&self, target: &BackupTarget) -> Result<tokio::net::UnixStream> {
        asynchronous(self.serve_for_writing(target).await?)
    }

    /// Starts an engine that writes backups to a target.
    pub(super) async fn writing_engine(&self, target: &BackupTarget) -> Result<RunningEngine> {
        let keys = self.keys().await?;
        let socket = match self.remote_node(target)? {
            Some(node) => {
                let (near, far) = UnixStream::pair().map_err(cannot("create a socket"))?;
                self.cluster.connect_target(node, target, asynchronous(far)?).await?;
                near
            }
            None => self.serve_for_writing(target).await?,
        };
        Ok(RunningEngine::new(spawn(socket, keys).await?))
    }

    /// Starts an engine for the existing repositories in a target of this node.
    pub(super) async fn local_engine(&self, target: Repository) -> Result<Engine> {
        spawn(serve(target)?, self.reading_keys().await).await
    }

    async fn serve_for_writing(&self, target: &BackupTarget) -> Result<UnixStream> {
        let repository = self.prepare(target).await?;
        self.enroll_target(target).await;
        serve(repository)
    }
}

impl RunningEngine {
    pub(super) fn new(engine: Engine) -> Self {
        Self(Arc::new(engine))
    }

    /// Runs a job. An error reads "cannot ACTION: CAUSE".
    pub(super) async fn run<T: Send + 'static>(
        &self,
        action: String,
        job: impl FnOnce(&Engine) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let engine = Arc::clone(&self.0);
        on_thread(move || job(&engine).map_err(|error| failure(&action, &error))).await
    }
}

impl Drop for RunningEngine {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// Classifies the error of a job.
pub(super) fn failure(action: &str, error: &io::Error) -> BackupError {
    let message = format!("cannot {action}: {error}");
    match error.kind() {
        io::ErrorKind::ResourceBusy => BackupError::Unavailable(message),
        io::ErrorKind::PermissionDenied => BackupError::Conflict(message),
        _ => BackupError::Failed(message),
    }
}

/// Serves a target on a thread, which ends when the returned socket is closed.
fn serve(target: Repository) -> Result<UnixStream> {
    let (near, far) = UnixStream::pair().map_err(cannot("create a socket"))?;
    spawn_thread(move || {
        if let Err(error) = target.serve(&far) {
            tracing::debug!(%error, "lost the connection to a backup process");
        }
    })?;
    Ok(near)
}

async fn spawn(target: UnixStream, keys: Keys) -> Result<Engine> {
    on_thread(move || Engine::spawn(target, &keys).map_err(cannot("start the backup process")))
        .await
}

fn asynchronous(socket: UnixStream) -> Result<tokio::net::UnixStream> {
    let converted =
        socket.set_nonblocking(true).and_then(|()| tokio::net::UnixStream::from_std(socket));
    converted.map_err(cannot("create a socket"))
}
