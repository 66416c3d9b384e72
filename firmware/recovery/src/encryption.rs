//! Encrypts and decrypts age files whose passphrase is the recovery key.

use std::{
    io::{self, BufReader, ErrorKind, Read, Write},
    iter::once,
};

use age::{DecryptError, Decryptor, Encryptor, scrypt, stream::StreamWriter};

use crate::{error::ReadError, key::RecoveryKey};

const MAGIC: &[u8] = b"age-encryption.org/v1\n";
/// A header with one passphrase has 150 bytes. The library would buffer a header of any length.
const HEADER_BYTES_MAX: u64 = 256;
/// scrypt needs 2^n KiB. A recovery key is random, so it needs no stretching.
const WORK_FACTOR: u8 = 10;
/// Keeps a damaged header from exhausting a node's memory.
const WORK_FACTOR_MAX: u8 = 15;

/// Encrypts a stream. The file is incomplete until [`StreamWriter::finish`].
pub fn encrypt<W: Write>(key: &RecoveryKey, output: W) -> io::Result<StreamWriter<W>> {
    let mut recipient = scrypt::Recipient::new(key.expose().into());
    recipient.set_work_factor(WORK_FACTOR);
    let encryptor = Encryptor::with_recipients(once(&recipient as _)).map_err(io::Error::other)?;
    encryptor.wrap_output(output)
}

/// Decrypts a stream. It ends without an error only after the authenticated last chunk.
pub fn decrypt(key: &RecoveryKey, mut input: impl Read) -> Result<impl Read, ReadError> {
    let mut start = Vec::new();
    input.by_ref().take(HEADER_BYTES_MAX).read_to_end(&mut start)?;
    if !start.starts_with(MAGIC) {
        return Err(ReadError::NotABackup);
    }
    Decryptor::new_buffered(&start[..]).map_err(|_| ReadError::Damaged)?;

    let mut identity = scrypt::Identity::new(key.expose().into());
    identity.set_max_work_factor(WORK_FACTOR_MAX);
    Decryptor::new_buffered(BufReader::new(io::Cursor::new(start).chain(input)))
        .and_then(|decryptor| decryptor.decrypt(once(&identity as _)))
        .map(Plaintext)
        .map_err(|error| match error {
            DecryptError::DecryptionFailed => ReadError::WrongKey,
            _ => ReadError::Damaged,
        })
}

/// Reports failed authentication and truncation as [`ReadError::Damaged`].
struct Plaintext<R>(R);

impl<R: Read> Read for Plaintext<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| match error.kind() {
            ErrorKind::InvalidData | ErrorKind::UnexpectedEof => {
                io::Error::other(ReadError::Damaged)
            }
            _ => error,
        })
    }
}
