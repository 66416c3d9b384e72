//! restic's encryption and hash, which rustic_core does not export.

use std::io;

use aes256ctr_poly1305aes::{Aes256CtrPoly1305Aes, Key, Nonce, aead::Aead};
use ring::digest::{SHA256, digest};
use rustic_core::{Id, repofile::MasterKey};
use serde::{Serialize, de::DeserializeOwned};

const NONCE_BYTES: usize = 16;
/// The first byte of a file whose JSON is compressed.
const COMPRESSED: u8 = 2;
pub(crate) const ZSTD_LEVEL: i32 = 1;

#[derive(Clone)]
pub(crate) struct Cipher(Aes256CtrPoly1305Aes);

impl Cipher {
    /// Takes the AES-256 key, and the two halves of the Poly1305-AES key.
    pub(crate) fn new(parts: [Vec<u8>; 3]) -> io::Result<Self> {
        let key = Key::from_exact_iter(parts.concat()).ok_or_else(damaged)?;
        Ok(Self(Aes256CtrPoly1305Aes::new(&key)))
    }

    pub(crate) fn of(key: MasterKey) -> io::Result<Self> {
        Self::new([key.encrypt, key.mac.k, key.mac.r])
    }

    pub(crate) fn encrypt(&self, plain: &[u8]) -> io::Result<Vec<u8>> {
        let nonce = random::<NONCE_BYTES>()?;
        let encrypted = self.0.encrypt(&Nonce::from(nonce), plain).map_err(io::Error::other)?;
        Ok([&nonce[..], &encrypted].concat())
    }

    pub(crate) fn decrypt(&self, bytes: &[u8]) -> io::Result<Vec<u8>> {
        let nonce = bytes.first_chunk::<NONCE_BYTES>().ok_or_else(damaged)?;
        self.0.decrypt(&Nonce::from(*nonce), &bytes[NONCE_BYTES..]).map_err(|_| damaged())
    }

    pub(crate) fn encrypt_json(&self, value: &impl Serialize) -> io::Result<Vec<u8>> {
        self.encrypt(&serde_json::to_vec(value)?)
    }

    pub(crate) fn encrypt_compressed_json(&self, value: &impl Serialize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![COMPRESSED];
        zstd::stream::copy_encode(&serde_json::to_vec(value)?[..], &mut bytes, ZSTD_LEVEL)?;
        self.encrypt(&bytes)
    }

    pub(crate) fn decrypt_json<T: DeserializeOwned>(&self, bytes: &[u8]) -> io::Result<T> {
        let mut json = self.decrypt(bytes)?;
        if let [COMPRESSED, rest @ ..] = &json[..] {
            json = zstd::decode_all(rest)?;
        }
        serde_json::from_slice(&json).map_err(|_| damaged())
    }
}

pub(crate) fn hash(bytes: &[u8]) -> Id {
    Id::new(digest(&SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes"))
}

pub(crate) fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(bytes)
}

pub(crate) fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the stored data is damaged")
}
