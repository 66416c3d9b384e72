//! The exported state: a signature, a SHA-256 checksum, and a [`ClusterBackup`] in the wire format.

use bramble_cluster::{
    ClusterBackup,
    format::{self, FormatError},
};
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};

use crate::error::ReadError;

/// The size limit of an exported state.
pub const STATE_BYTES: usize = 128 * 1_024 * 1_024;
const SIGNATURE: &[u8] = b"bramble-state\n";

/// Encodes a state. The result holds secrets and is not encrypted.
pub fn encode_state(backup: &ClusterBackup) -> Vec<u8> {
    frame(&format::encode(backup))
}

/// Decodes a state, unless it uses any field that this release does not know.
pub fn decode_state(bytes: &[u8]) -> Result<ClusterBackup, ReadError> {
    let rest = bytes.strip_prefix(SIGNATURE).ok_or(ReadError::NotABackup)?;
    let (checksum, body) = rest.split_at_checked(SHA256_OUTPUT_LEN).ok_or(ReadError::Damaged)?;
    if digest(&SHA256, body).as_ref() != checksum {
        return Err(ReadError::Damaged);
    }
    format::decode_strict(body).map_err(|error| match error {
        FormatError::Newer(_) => ReadError::Newer,
        FormatError::Malformed(_) => ReadError::Damaged,
    })
}

pub(crate) fn frame(body: &[u8]) -> Vec<u8> {
    [SIGNATURE, digest(&SHA256, body).as_ref(), body].concat()
}
