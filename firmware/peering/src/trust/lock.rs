//! Autolock: a per-manager secret encrypts the log and is stored encrypted with the unlock key,
//! which the administrator holds.

use bramble_cluster::UnlockKey;
use ring::rand::{SecureRandom, SystemRandom};

use crate::trust::disk_key::DiskKey;

/// Associated data for the encrypted secret.
const ASSOCIATED_DATA: &[u8] = b"bramble lock 1";

/// The secret that encrypts an autolocked manager's log.
#[derive(Clone)]
pub struct LogSecret([u8; 32]);

impl LogSecret {
    /// Generates a secret. Returns `None` if the system random number generator fails.
    pub fn generate() -> Option<Self> {
        let mut bytes = [0; 32];
        SystemRandom::new().fill(&mut bytes).ok()?;
        Some(Self(bytes))
    }

    /// Derives the disk key.
    pub fn disk_key(&self) -> DiskKey {
        DiskKey::derive(&self.0)
    }

    /// Encrypts the secret with the unlock key.
    pub fn lock(&self, key: &UnlockKey) -> Vec<u8> {
        DiskKey::derive(&key.0).seal(ASSOCIATED_DATA, &self.0)
    }

    /// Decrypts a secret. Returns `None` if the key is wrong.
    pub fn unlock(locked: &[u8], key: &UnlockKey) -> Option<Self> {
        let bytes = DiskKey::derive(&key.0).open(ASSOCIATED_DATA, locked)?;
        bytes.try_into().ok().map(Self)
    }
}

impl std::fmt::Debug for LogSecret {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("LogSecret(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlocking_needs_the_right_key() {
        let secret = LogSecret::generate().expect("generate random bytes");
        let (key, other) = (UnlockKey([1; 32]), UnlockKey([2; 32]));
        let locked = secret.lock(&key);
        assert!(LogSecret::unlock(&locked, &other).is_none());
        let sealed = secret.disk_key().seal(b"here", b"hunter2");
        let opened = LogSecret::unlock(&locked, &key).expect("the key is correct").disk_key();
        assert_eq!(opened.open(b"here", &sealed).as_deref(), Some(&b"hunter2"[..]));
    }
}
