//! Hands the backups of a retiring node over to its successor.

use std::io::{self, Read, Write};

use bramble_cluster::BackupTarget;

use super::{
    context::{Backups, on_thread},
    error::{BackupError, Result, cannot},
    repository::Contents,
};

impl Backups {
    /// What a target of this node holds; `None` if it does not exist.
    pub async fn contents(&self, target: &BackupTarget) -> Result<Option<Contents>> {
        let repository = match self.repository(target, false).await {
            Err(BackupError::NotFound(_)) => return Ok(None),
            opened => opened?,
        };
        let failed = cannot(format!("list {target}"));
        on_thread(move || repository.contents().map(Some).map_err(failed)).await
    }

    /// Returns the function that writes an entry of a target as an archive. That function blocks.
    pub async fn send_entry<W: Write>(
        &self,
        target: &BackupTarget,
        name: String,
    ) -> Result<impl FnOnce(W) -> io::Result<()> + Send + use<W>> {
        let repository = self.repository(target, false).await?;
        Ok(move |stream| repository.send(&name, stream))
    }

    /// Stores the archive of an entry that has this size. A missing target volume is created.
    pub async fn receive_entry(
        &self,
        target: &BackupTarget,
        name: String,
        bytes: u64,
        stream: impl Read + Send + 'static,
    ) -> Result<()> {
        let repository = self.prepare(target).await?;
        let failed = cannot(format!("copy {name} to {target}"));
        on_thread(move || repository.receive(&name, bytes, stream).map_err(failed)).await
    }

    /// Lists and verifies the backups in a target from now on, even if no schedule names it.
    pub async fn adopt_target(&self, target: &BackupTarget) -> Result<()> {
        self.enroll_target(target).await;
        self.prepare(target).await.map(drop)
    }
}
