//! The key that encrypts a node's cluster data at rest.

use std::{fmt, sync::Arc};

use ring::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hmac,
};

/// Encryption overhead in bytes: a nonce and a tag.
pub const SEAL_BYTES: usize = NONCE_LEN + 16;

/// Authenticated encryption for data on disk. Ciphertext reveals only its length, and cannot be
/// modified or moved undetected. Clones share the key.
#[derive(Clone)]
pub struct DiskKey(Arc<Keys>);

struct Keys {
    sealing: LessSafeKey,
    nonces: hmac::Key,
}

impl DiskKey {
    /// Derives a key from a secret that is stored elsewhere or with restricted access.
    pub fn derive(secret: &[u8]) -> Self {
        let secret = hmac::Key::new(hmac::HMAC_SHA256, secret);
        let key = |purpose: &[u8]| hmac::sign(&secret, purpose);
        let sealing = key(b"bramble disk key 1: sealing");
        let sealing = UnboundKey::new(&CHACHA20_POLY1305, sealing.as_ref());
        Self(Arc::new(Keys {
            sealing: LessSafeKey::new(sealing.expect("a SHA-256 is as long as a key")),
            nonces: hmac::Key::new(hmac::HMAC_SHA256, key(b"bramble disk key 1: nonces").as_ref()),
        }))
    }

    /// Encrypts `value` deterministically, with `associated_data` as associated data.
    ///
    /// The nonce is derived from both, so it is never reused for different values, even without
    /// randomness or after a disk rollback.
    pub fn seal(&self, associated_data: &[u8], value: &[u8]) -> Vec<u8> {
        let mut nonce = hmac::Context::with_key(&self.0.nonces);
        nonce.update(&(associated_data.len() as u64).to_le_bytes());
        nonce.update(associated_data);
        nonce.update(value);
        let mut start = [0; NONCE_LEN];
        start.copy_from_slice(&nonce.sign().as_ref()[..NONCE_LEN]);
        let mut sealed = Vec::with_capacity(SEAL_BYTES + value.len());
        sealed.extend_from_slice(&start);
        sealed.extend_from_slice(value);
        let nonce = Nonce::assume_unique_for_key(start);
        let payload = &mut sealed[NONCE_LEN..];
        let tag =
            self.0.sealing.seal_in_place_separate_tag(nonce, Aad::from(associated_data), payload);
        sealed.extend_from_slice(tag.expect("values are smaller than 256 GiB").as_ref());
        sealed
    }

    /// Decrypts a value. Returns `None` if the key or `associated_data` is wrong, or the data is corrupt.
    pub fn open(&self, associated_data: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, payload) = sealed.split_at_checked(NONCE_LEN)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
        let mut value = payload.to_vec();
        let opened =
            self.0.sealing.open_in_place(nonce, Aad::from(associated_data), &mut value).ok()?;
        let length = opened.len();
        value.truncate(length);
        Some(value)
    }
}

impl fmt::Debug for DiskKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("DiskKey(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decryption_needs_the_same_key_and_associated_data() {
        let (key, other) = (DiskKey::derive(b"one"), DiskKey::derive(b"other"));
        let sealed = key.seal(b"here", b"hunter2 hunter2");
        assert_eq!(sealed.len(), 15 + SEAL_BYTES);
        assert!(!sealed.windows(7).any(|window| window == b"hunter2"));
        assert_eq!(key.open(b"here", &sealed).as_deref(), Some(&b"hunter2 hunter2"[..]));
        assert_eq!(key.open(b"there", &sealed), None);
        assert_eq!(other.open(b"here", &sealed), None);
        for at in 0..sealed.len() {
            let mut corrupt = sealed.clone();
            corrupt[at] ^= 1;
            assert_eq!(key.open(b"here", &corrupt), None, "byte {at}");
            assert_eq!(key.open(b"here", &sealed[..at]), None, "cut at {at}");
        }
    }

    #[test]
    fn different_inputs_get_different_nonces() {
        let key = DiskKey::derive(b"one");
        let nonce = |associated_data: &[u8], value: &[u8]| {
            key.seal(associated_data, value)[..NONCE_LEN].to_vec()
        };
        assert_eq!(nonce(b"a", b"b"), nonce(b"a", b"b"));
        assert_ne!(nonce(b"a", b"b"), nonce(b"a", b"c"));
        assert_ne!(nonce(b"ab", b"c"), nonce(b"a", b"bc"));
    }
}
