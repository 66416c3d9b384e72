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
    Consensus, END_TIMEOUT, StartError, directory,
    lock_file::{self, Integrity},
};

/// The encryption keys of the log and snapshot.
#[derive(Debug, Clone)]
pub(super) struct Seal {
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
    Open,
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

impl Seal {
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
            let mut may_begin = self.inner.lifecycle.lock().await;
            let locked = self.inner.locked.borrow().clone().ok_or(UnlockError::Open)?;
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
            self.set_seal(Some((secret, key.clone())));
            self.inner.locked.send_replace(None);
            *may_begin = true;
        }
        tracing::info!("this manager is unlocked");
        Ok(self.rejoin().await?)
    }

    /// Sets or removes the unlock key. Enabling or disabling autolock briefly closes the log.
    pub(crate) async fn set_lock(&self, wanted: Option<&UnlockKey>) -> Result<(), StartError> {
        let lock = self.seal().lock;
        match (lock, wanted) {
            _ if self.has_lock(wanted) => Ok(()),
            (Some((secret, _)), Some(key)) => {
                lock_file::write(&self.inner.directory, &secret.lock(key))?;
                self.set_seal(Some((secret, key.clone())));
                Ok(())
            }
            _ => self.reencrypt(wanted).await,
        }
    }

    /// Whether the storage uses autolock.
    pub(crate) fn has_any_lock(&self) -> bool {
        self.seal().lock.is_some()
    }

    /// Whether the storage's unlock key is `wanted`.
    pub(crate) fn has_lock(&self, wanted: Option<&UnlockKey>) -> bool {
        self.seal().lock.as_ref().map(|(_, key)| key) == wanted
    }

    async fn reencrypt(&self, wanted: Option<&UnlockKey>) -> Result<(), StartError> {
        let restore = |reason: &str| StartError::Restore { reason: reason.to_owned() };
        let draw = |key: &UnlockKey| {
            let secret =
                LogSecret::draw().ok_or_else(|| restore("failed to generate random bytes"))?;
            Ok::<_, StartError>((secret, key.clone()))
        };
        let lock = wanted.map(draw).transpose()?;
        if self.running().is_some_and(|running| running.is_filling()) {
            return Err(restore("this manager is still catching up with the leader"));
        }
        self.hand_over_to_best_voter().await;
        let (was_running, sealed) = {
            let may_begin = self.inner.lifecycle.lock().await;
            if !*may_begin {
                return Err(StartError::Closing);
            }
            let was_running = self.running().is_some();
            let sealed = match self.end(END_TIMEOUT).await {
                true => self.write_sealed(lock).await,
                false => Err(restore("the Raft log is still in use")),
            };
            (was_running, sealed)
        };
        if was_running {
            self.begin(false).await?;
        }
        sealed
    }

    /// Re-encrypts the log and snapshot, which must be closed.
    async fn write_sealed(&self, lock: Option<(LogSecret, UnlockKey)>) -> Result<(), StartError> {
        let (before, directory) = (self.seal(), self.inner.directory.clone());
        let after = Seal { lock, ..before.clone() };
        let file = after.lock.as_ref().map(|(secret, key)| secret.lock(key));
        let keys = (before.key(), after.key());
        let written =
            spawn_blocking(move || directory::reencrypt(&directory, &keys, file.as_deref()));
        written.await.map_err(|error| StartError::Restore { reason: error.to_string() })??;
        self.set_seal(after.lock);
        Ok(())
    }

    /// Clears the autolock state after the storage was deleted.
    pub(super) fn forget_lock(&self) {
        self.set_seal(None);
        self.inner.locked.send_replace(None);
    }

    pub(super) fn seal(&self) -> Seal {
        self.inner.seal.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set_seal(&self, lock: Option<(LogSecret, UnlockKey)>) {
        self.inner.seal.write().unwrap_or_else(PoisonError::into_inner).lock = lock;
    }
}

#[cfg(test)]
mod tests;
