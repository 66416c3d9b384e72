//! The lock that the cluster's owner may put on what its managers keep. A manager whose log is locked takes no
//! part in the consensus before somebody unlocks it; everything else of its board goes on.
//!
//! The log of a locked manager is sealed by a secret that lies beside it, sealed by the unlock key. So another
//! unlock key costs one small file. Putting the lock on, or taking it off, costs writing log and snapshot anew:
//! the manager stops taking part for that moment.

use std::sync::PoisonError;

use bramble_cluster::UnlockKey;
use bramble_peering::{DiskKey, LogSecret};
use bramble_threads::spawn_blocking;

use super::{
    Consensus, END_PATIENCE, StartError, folder,
    lock_file::{self, Integrity},
};

/// What log and snapshot are sealed by.
#[derive(Debug, Clone)]
pub(super) struct Seal {
    /// The key that follows from the board's identity.
    own: DiskKey,
    /// What counts in its place while the log is locked, and what that is locked with.
    lock: Option<(LogSecret, UnlockKey)>,
}

/// Why a manager is not unlocked.
#[derive(Debug, thiserror::Error)]
pub enum UnlockError {
    /// It is not locked.
    #[error("this manager is not locked")]
    Open,
    /// The key is another.
    #[error("invalid unlock key")]
    WrongKey,
    /// The autolock file is corrupt, so no key can open it.
    #[error("the autolock file consensus/lock is corrupt: {}", lock_file::ADVICE)]
    Corrupt,
    /// It cannot take part.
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

    /// Unlocks this node's log, and takes part again.
    ///
    /// # Errors
    /// If it is not locked, the key is wrong or the autolock file is corrupt.
    pub async fn unlock(&self, key: &UnlockKey) -> Result<(), UnlockError> {
        {
            let mut may_begin = self.inner.lifecycle.lock().await;
            let locked = self.inner.locked.borrow().clone().ok_or(UnlockError::Open)?;
            // Decryption has the last word: the checksum may be what is wrong.
            let secret = LogSecret::unlock(&locked.bytes, key).ok_or(match locked.integrity {
                Integrity::Corrupt => UnlockError::Corrupt,
                Integrity::Verified | Integrity::Unknown => UnlockError::WrongKey,
            })?;
            if locked.integrity != Integrity::Verified
                && let Err(error) = lock_file::write(&self.inner.folder, &locked.bytes)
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

    /// Locks what this node keeps with a key, or with none. Its log is closed for a moment if it had no lock,
    /// or gets none.
    pub(crate) async fn set_lock(&self, wanted: Option<&UnlockKey>) -> Result<(), StartError> {
        let lock = self.seal().lock;
        match (lock, wanted) {
            _ if self.has_lock(wanted) => Ok(()),
            (Some((secret, _)), Some(key)) => {
                lock_file::write(&self.inner.folder, &secret.lock(key))?;
                self.set_seal(Some((secret, key.clone())));
                Ok(())
            }
            _ => self.seal_anew(wanted).await,
        }
    }

    /// Whether what this node keeps has a lock, open or not.
    pub(crate) fn has_any_lock(&self) -> bool {
        self.seal().lock.is_some()
    }

    /// Whether what this node keeps is locked with this key, or with none.
    pub(crate) fn has_lock(&self, wanted: Option<&UnlockKey>) -> bool {
        self.seal().lock.as_ref().map(|(_, key)| key) == wanted
    }

    async fn seal_anew(&self, wanted: Option<&UnlockKey>) -> Result<(), StartError> {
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
        self.hand_over_to_anybody().await;
        let (was_running, sealed) = {
            let may_begin = self.inner.lifecycle.lock().await;
            if !*may_begin {
                return Err(StartError::Closing);
            }
            let was_running = self.running().is_some();
            let sealed = match self.end(END_PATIENCE).await {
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

    /// Writes log and snapshot anew. Nobody may have them open.
    async fn write_sealed(&self, lock: Option<(LogSecret, UnlockKey)>) -> Result<(), StartError> {
        let (before, folder) = (self.seal(), self.inner.folder.clone());
        let after = Seal { lock, ..before.clone() };
        let file = after.lock.as_ref().map(|(secret, key)| secret.lock(key));
        let keys = (before.key(), after.key());
        let written = spawn_blocking(move || folder::seal_anew(&folder, &keys, file.as_deref()));
        written.await.map_err(|error| StartError::Restore { reason: error.to_string() })??;
        self.set_seal(after.lock);
        Ok(())
    }

    /// There is nothing left that is locked.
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
