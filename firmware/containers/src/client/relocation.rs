//! The source and destination sides of a volume migration. The caller decides when and where.

// Unlike the rest of the client, this module deletes the files of volumes.
#![warn(clippy::disallowed_methods)]

use std::{fs::File, io, path::PathBuf, sync::Arc};

use bramble_cluster::{Labels, Timestamp};

use super::{Shared, Supervisor, hold::HoldError, hold::LockedVolume};
use crate::{
    VolumeError, VolumeIdentity,
    deletion::{Reason, delete_file, delete_tree},
    volumes,
    volumes::VolumeMetadata,
    volumes::relocation,
};

impl Supervisor {
    /// Allows containers to mount a migrated volume again, because the cluster expects it here.
    pub fn confirm_volume(&self, name: &str) {
        self.shared.volume_locks.mark_arrived(name);
    }

    /// Triggers a new volume check and report by touching the directory that `storage` watches.
    pub fn recheck_volumes(&self) {
        let touched = File::open(self.layout().volumes())
            .and_then(|it| it.set_permissions(it.metadata()?.permissions()));
        // Without the directory, nothing watches it yet.
        if let Err(error) = bramble_durable::if_exists(touched) {
            tracing::warn!(%error, "failed to request a check of the volumes");
        }
    }

    /// Locks a name and prepares a directory for a volume that will replace any existing one. The
    /// caller must check [`IncomingVolume::existing`]. Returns `None` for an invalid name.
    ///
    /// # Errors
    /// If the name stays locked or the disk fails.
    pub async fn begin_migration(&self, name: &str) -> Result<Option<IncomingVolume>, HoldError> {
        if !volumes::is_valid_name(name) {
            return Ok(None);
        }
        self.lock_volume(name).await?;
        let volumes = self.layout().volumes();
        let volume_dir = relocation::begin_arrival(&volumes, name);
        let volume_dir = volume_dir.inspect_err(|_| self.shared.volume_locks.unlock(name))?;
        let (shared, replaces) = (Arc::clone(&self.shared), volumes.join(name).exists());
        Ok(Some(IncomingVolume { shared, name: name.to_owned(), volume_dir, replaces }))
    }

    /// Removes a migrated copy if it was never used, and returns whether it did. Blocks.
    ///
    /// # Errors
    /// On an I/O error.
    pub fn remove_unused_copy(&self, name: &str) -> Result<bool, VolumeError> {
        let is_copy = volumes::is_valid_name(name)
            && relocation::is_unused_copy(&self.layout().volumes(), name);
        if is_copy { volumes::remove(self.layout(), name) } else { Ok(false) }
    }
}

impl LockedVolume {
    /// Removes a volume that has migrated, and rejects containers still assigned to it here.
    /// Blocks.
    ///
    /// # Errors
    /// On an I/O error.
    pub fn remove_migrated(self) -> Result<(), VolumeError> {
        self.shared.volume_locks.mark_migrated(&self.name);
        volumes::remove(&self.shared.layout, &self.name).map(drop)
    }
}

/// An incoming volume migration. It is discarded unless finished.
#[derive(Debug)]
pub struct IncomingVolume {
    shared: Arc<Shared>,
    name: String,
    volume_dir: PathBuf,
    /// Whether the name was taken when it was locked.
    replaces: bool,
}

impl IncomingVolume {
    /// The parent and the name of the directory to write the files to.
    pub fn destination(&self) -> (PathBuf, &'static str) {
        (self.volume_dir.clone(), "data")
    }

    /// The identity of the volume that this one would replace. Blocks.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn existing(&self) -> io::Result<Option<VolumeIdentity>> {
        let volume_dir = self.shared.layout.volumes().join(&self.name);
        self.replaces.then(|| VolumeIdentity::of(&volume_dir)).transpose()
    }

    /// Makes the volume that this one would replace no longer count as an unused copy. Blocks.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn unmark_existing(&self) -> io::Result<()> {
        let volume_dir = self.shared.layout.volumes().join(&self.name);
        delete_file(&volume_dir.join(relocation::ARRIVED), Reason::Scratch)
    }

    /// Sets the volume's identity. Without one, it becomes a new volume. Blocks.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn identify(&self, identity: VolumeIdentity) -> io::Result<()> {
        identity.write(&self.volume_dir)
    }

    /// Flushes the volume and renames it into place. Blocks.
    ///
    /// # Errors
    /// On an I/O error.
    pub fn finish(
        self,
        labels: Labels,
        options: Labels,
        created_at: Timestamp,
    ) -> Result<(), VolumeError> {
        let metadata = VolumeMetadata { labels, options, created_at };
        let volumes = self.shared.layout.volumes();
        relocation::finish_arrival(
            &volumes,
            &self.name,
            &self.volume_dir,
            &metadata,
            self.replaces,
        )?;
        self.shared.volume_locks.mark_arrived(&self.name);
        Ok(())
    }
}

impl Drop for IncomingVolume {
    fn drop(&mut self) {
        // A finished volume has been renamed, so this does nothing.
        let _ = delete_tree(&self.volume_dir, Reason::Scratch);
        self.shared.volume_locks.unlock(&self.name);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::{Layout, client::mounted::Mounted};

    #[tokio::test]
    async fn a_migrated_volume_is_not_recreated_empty() {
        let base = tempfile::tempdir().unwrap();
        let layout = Layout::new(base.path().join("run"), base.path(), "/");
        volumes::create(&layout.volumes(), "db", &VolumeMetadata::default()).unwrap();
        let supervisor = Supervisor::absent(layout.clone());
        let held = supervisor.hold_volume("db").await.unwrap();

        let start =
            supervisor.shared.volume_locks.wait_until_unlocked(|| vec![Mounted::volume("db")]);
        let migration = async { held.remove_migrated().unwrap() };
        let (refused, ()) = tokio::join!(start, migration);
        assert!(matches!(refused, Err(VolumeError::Gone { .. })));
        assert!(!layout.volumes().join("db").exists());

        let incoming = supervisor.begin_migration("db").await.unwrap().unwrap();
        let (volume_dir, directory) = incoming.destination();
        fs::write(volume_dir.join(directory).join("row"), "one").unwrap();
        incoming.finish(Labels::new(), Labels::new(), Timestamp::default()).unwrap();
        let held = supervisor.hold_volume("db").await.unwrap();
        assert_eq!(fs::read_to_string(held.path().join("row")).unwrap(), "one");
        drop(held);
        assert!(supervisor.remove_unused_copy("db").unwrap(), "the volume is unused");
    }
}
