//! Autolock. A locked manager does not participate in Raft until it is unlocked. The rest of the
//! node keeps running.
//!
//! The log is encrypted with a secret that is stored beside it, encrypted with the unlock key.
//! Rotating that key rewrites one small file. Enabling or disabling autolock rewrites the log and
//! snapshot, which briefly stops Raft on this manager.

use std::sync::PoisonError;

use bramble_cluster::UnlockKey;
use bramble_peering::{DiskKey, LogSecret};
use bramble_threads::spawn_blocking;

use super::{
    CLOSE_TIMEOUT, Consensus, StartError, directory,
    lock_file::{self, Integrity},
};

/// The encryption keys of the log and snapshot.
#[derive(Debug, Clone)]
pub(super) struct StorageKeys {
    /// The key derived from the node's identity.
    own: DiskKey,
    /// With autolock, the secret that replaces `own`, and its unlock key.
    lock: Option<(LogSecret, UnlockKey)>,
}

/// Why unlocking failed.
#[derive(Debug, thiserror::Error)]
pub enum UnlockError {
    /// The manager is not locked.
    #[error("this manager is not locked")]
    NotLocked,
    /// The key is wrong.
    #[error("invalid unlock key")]
    WrongKey,
    /// The autolock file is corrupt, so no key can open it.
    #[error("the autolock file consensus/lock is corrupt: {}", lock_file::ADVICE)]
    Corrupt,
    /// Raft failed to start.
    #[error("failed to start Raft")]
    Start(#[from] StartError),
}

impl StorageKeys {
    pub(super) fn new(own: DiskKey) -> Self {
        Self { own, lock: None }
    }

    pub(super) fn key(&self) -> DiskKey {
        self.lock.as_ref().map_or_else(|| self.own.clone(), |(secret, _)| secret.disk_key())
    }
}

impl Consensus {
    /// Whether this node's log waits for the unlock key.
    pub fn is_locked(&self) -> bool {
        self.inner.locked.borrow().is_some()
    }

    /// Unlocks this node's log and restarts Raft.
    ///
    /// # Errors
    /// If it is not locked, the key is wrong or the autolock file is corrupt.
    pub async fn unlock(&self, key: &UnlockKey) -> Result<(), UnlockError> {
        {
            let mut can_start = self.inner.lifecycle.lock().await;
            let locked = self.inner.locked.borrow().clone().ok_or(UnlockError::NotLocked)?;
            // Decryption is authoritative, because the checksum itself may be corrupt.
            let secret = LogSecret::unlock(&locked.bytes, key).ok_or(match locked.integrity {
                Integrity::Corrupt => UnlockError::Corrupt,
                Integrity::Verified | Integrity::Unknown => UnlockError::WrongKey,
            })?;
            if locked.integrity != Integrity::Verified
                && let Err(error) = lock_file::write(&self.inner.directory, &locked.bytes)
            {
                tracing::warn!(%error, "failed to add a checksum to the autolock file");
            }
            self.set_storage_keys(Some((secret, key.clone())));
            self.inner.locked.send_replace(None);
            *can_start = true;
        }
        tracing::info!("this manager is unlocked");
        Ok(self.rejoin().await?)
    }

    /// Sets or removes the unlock key. Enabling or disabling autolock briefly closes the log.
    pub(crate) async fn set_lock(&self, unlock_key: Option<&UnlockKey>) -> Result<(), StartError> {
        let lock = self.seal().lock;
        match (lock, unlock_key) {
            _ if self.has_lock(unlock_key) => Ok(()),
            (Some((secret, _)), Some(key)) => {
                lock_file::write(&self.inner.directory, &secret.lock(key))?;
                self.set_storage_keys(Some((secret, key.clone())));
                Ok(())
            }
            _ => self.reencrypt(unlock_key).await,
        }
    }

    /// Whether the storage uses autolock.
    pub(crate) fn has_any_lock(&self) -> bool {
        self.seal().lock.is_some()
    }

    /// Whether the storage's unlock key is `unlock_key`.
    pub(crate) fn has_lock(&self, unlock_key: Option<&UnlockKey>) -> bool {
        self.seal().lock.as_ref().map(|(_, key)| key) == unlock_key
    }

    async fn reencrypt(&self, unlock_key: Option<&UnlockKey>) -> Result<(), StartError> {
        let restore_error = |reason: &str| StartError::Restore { reason: reason.to_owned() };
        let generate = |key: &UnlockKey| {
            let secret = LogSecret::generate()
                .ok_or_else(|| restore_error("failed to generate random bytes"))?;
            Ok::<_, StartError>((secret, key.clone()))
        };
        let lock = unlock_key.map(generate).transpose()?;
        if self.running().is_some_and(|running| running.is_catching_up()) {
            return Err(restore_error("this manager is still catching up with the leader"));
        }
        self.hand_over_to_best_voter().await;
        let (was_running, result) = {
            let can_start = self.inner.lifecycle.lock().await;
            if !*can_start {
                return Err(StartError::ShuttingDown);
            }
            let was_running = self.running().is_some();
            let result = match self.stop_and_close(CLOSE_TIMEOUT).await {
                true => self.write_encrypted(lock).await,
                false => Err(restore_error("the Raft log is still in use")),
            };
            (was_running, result)
        };
        if was_running {
            self.start_raft(false).await?;
        }
        result
    }

    /// Re-encrypts the log and snapshot, which must be closed.
    async fn write_encrypted(
        &self,
        lock: Option<(LogSecret, UnlockKey)>,
    ) -> Result<(), StartError> {
        let (before, directory) = (self.seal(), self.inner.directory.clone());
        let after = StorageKeys { lock, ..before.clone() };
        let file = after.lock.as_ref().map(|(secret, key)| secret.lock(key));
        let keys = (before.key(), after.key());
        let written =
            spawn_blocking(move || directory::reencrypt(&directory, &keys, file.as_deref()));
        written.await.map_err(|error| StartError::Restore { reason: error.to_string() })??;
        self.set_storage_keys(after.lock);
        Ok(())
    }

    /// Clears the autolock state after the storage was deleted.
    pub(super) fn clear_lock(&self) {
        self.set_storage_keys(None);
        self.inner.locked.send_replace(None);
    }

    pub(super) fn seal(&self) -> StorageKeys {
        self.inner.seal.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set_storage_keys(&self, lock: Option<(LogSecret, UnlockKey)>) {
        self.inner.seal.write().unwrap_or_else(PoisonError::into_inner).lock = lock;
    }
}

#[cfg(test)]
mod tests;
