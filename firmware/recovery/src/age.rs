//! Version 1 of the age file format with one passphrase (`scrypt`) recipient, on ring's primitives.

use std::io::{self, BufRead, BufReader, Read, Write};

use base64::{Engine, prelude::BASE64_STANDARD_NO_PAD as BASE64};
use ring::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hkdf::{HKDF_SHA256, Salt},
    hmac,
};

use crate::{
    error::ReadError,
    key::{RecoveryKey, random},
};

const VERSION: &str = "age-encryption.org/v1";
pub(crate) const CHUNK_BYTES: usize = 64 * 1_024;
pub(crate) const SEALED_BYTES: usize = CHUNK_BYTES + 16;
const LINE_BYTES: u64 = 128;
/// scrypt needs 2^n KiB. A recovery key is random, so it needs no stretching.
const WORK_FACTOR: u8 = 10;
/// Keeps a damaged header from exhausting a node's memory.
const WORK_FACTOR_MAX: u8 = 15;

/// Encrypts a stream. It is incomplete until [`Self::finish`].
pub(crate) struct Encryptor<W> {
    output: W,
    key: LessSafeKey,
    counter: u64,
    chunk: Vec<u8>,
}

/// Decrypts a stream. It ends without an error only after the authenticated last chunk.
pub(crate) struct Decryptor<R> {
    input: BufReader<R>,
    key: LessSafeKey,
    counter: u64,
    chunk: io::Cursor<Vec<u8>>,
    has_ended: bool,
}

impl<W: Write> Encryptor<W> {
    pub(crate) fn new(key: &RecoveryKey, mut output: W) -> io::Result<Self> {
        let (file_key, salt, stream_salt) = (random::<16>()?, random::<16>()?, random::<16>()?);
        let mut wrapped = file_key.to_vec();
        wrapping_key(key, &salt, WORK_FACTOR)?
            .seal_in_place_append_tag(nonce(0, false), Aad::empty(), &mut wrapped)
            .map_err(failed)?;
        let (salt, wrapped) = (BASE64.encode(salt), BASE64.encode(wrapped));
        let header = format!("{VERSION}\n-> scrypt {salt} {WORK_FACTOR}\n{wrapped}\n---");
        let mac = hmac::sign(&header_key(&file_key)?, header.as_bytes());
        writeln!(output, "{header} {}", BASE64.encode(mac))?;
        output.write_all(&stream_salt)?;
        let key = payload_key(&file_key, &stream_salt)?;
        Ok(Self { output, key, counter: 0, chunk: Vec::with_capacity(SEALED_BYTES) })
    }

    pub(crate) fn finish(mut self) -> io::Result<()> {
        self.seal(true)?;
        self.output.flush()
    }

    fn seal(&mut self, is_last: bool) -> io::Result<()> {
        let nonce = nonce(self.counter, is_last);
        self.counter += 1;
        self.key.seal_in_place_append_tag(nonce, Aad::empty(), &mut self.chunk).map_err(failed)?;
        let written = self.output.write_all(&self.chunk);
        self.chunk.clear();
        written
    }
}

impl<W: Write> Write for Encryptor<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // A full chunk waits for more input, because the last chunk must not be empty.
        if self.chunk.len() == CHUNK_BYTES && !bytes.is_empty() {
            self.seal(false)?;
        }
        let count = bytes.len().min(CHUNK_BYTES - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

impl<R: Read> Decryptor<R> {
    pub(crate) fn new(key: &RecoveryKey, input: R) -> Result<Self, ReadError> {
        let mut input = BufReader::new(input);
        if line(&mut input)? != VERSION {
            return Err(ReadError::NotABackup);
        }
        let (stanza, body, end) = (line(&mut input)?, line(&mut input)?, line(&mut input)?);
        let parse = || {
            let (salt, work) = stanza.strip_prefix("-> scrypt ")?.split_once(' ')?;
            let work = work.parse().ok().filter(|work| (1..=WORK_FACTOR_MAX).contains(work))?;
            Some((
                decode::<16>(salt)?,
                work,
                decode::<32>(&body)?,
                decode::<32>(end.strip_prefix("--- ")?)?,
            ))
        };
        let (salt, work, mut wrapped, mac) = parse().ok_or(ReadError::Damaged)?;
        let file_key = wrapping_key(key, &salt, work)?
            .open_in_place(nonce(0, false), Aad::empty(), &mut wrapped)
            .map_err(|_| ReadError::WrongKey)?;
        let header = format!("{VERSION}\n{stanza}\n{body}\n---");
        hmac::verify(&header_key(file_key)?, header.as_bytes(), &mac)
            .map_err(|_| ReadError::Damaged)?;
        // If the file ends here, its first chunk fails.
        let mut stream_salt = Vec::new();
        input.by_ref().take(16).read_to_end(&mut stream_salt)?;
        let key = payload_key(file_key, &stream_salt)?;
        Ok(Self { input, key, counter: 0, chunk: io::Cursor::default(), has_ended: false })
    }

    fn open_chunk(&mut self) -> io::Result<()> {
        let mut chunk = std::mem::take(&mut self.chunk).into_inner();
        chunk.clear();
        self.input.by_ref().take(SEALED_BYTES as u64).read_to_end(&mut chunk)?;
        let is_last = self.input.fill_buf()?.is_empty();
        let opened = self.key.open_in_place(nonce(self.counter, is_last), Aad::empty(), &mut chunk);
        let length = opened.map_err(|_| io::Error::other(ReadError::Damaged))?.len();
        chunk.truncate(length);
        (self.chunk, self.has_ended) = (io::Cursor::new(chunk), is_last);
        self.counter += 1;
        Ok(())
    }
}

impl<R: Read> Read for Decryptor<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if !self.has_ended && self.chunk.fill_buf()?.is_empty() {
            self.open_chunk()?;
        }
        self.chunk.read(buffer)
    }
}

/// A header line; empty if it is too long or incomplete.
fn line(input: &mut impl BufRead) -> io::Result<String> {
    let mut line = Vec::new();
    input.take(LINE_BYTES).read_until(b'\n', &mut line)?;
    Ok(String::from_utf8_lossy(line.strip_suffix(b"\n").unwrap_or_default()).into_owned())
}

fn decode<const N: usize>(text: &str) -> Option<[u8; N]> {
    BASE64.decode(text).ok()?.try_into().ok()
}

fn nonce(counter: u64, is_last: bool) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[3..11].copy_from_slice(&counter.to_be_bytes());
    nonce[11] = u8::from(is_last);
    Nonce::assume_unique_for_key(nonce)
}

fn wrapping_key(key: &RecoveryKey, salt: &[u8], work: u8) -> io::Result<LessSafeKey> {
    let mut derived = [0; 32];
    let salt = [VERSION.as_bytes(), b"/scrypt", salt].concat();
    let parameters = scrypt::Params::new(work, 8, 1, derived.len()).map_err(failed)?;
    scrypt::scrypt(key.expose().as_bytes(), &salt, &parameters, &mut derived).map_err(failed)?;
    UnboundKey::new(&CHACHA20_POLY1305, &derived).map(LessSafeKey::new).map_err(failed)
}

fn header_key(file_key: &[u8]) -> io::Result<hmac::Key> {
    let secret = Salt::new(HKDF_SHA256, &[]).extract(file_key);
    Ok(secret.expand(&[b"header"], hmac::HMAC_SHA256).map_err(failed)?.into())
}

fn payload_key(file_key: &[u8], salt: &[u8]) -> io::Result<LessSafeKey> {
    let secret = Salt::new(HKDF_SHA256, salt).extract(file_key);
    Ok(LessSafeKey::new(secret.expand(&[b"payload"], &CHACHA20_POLY1305).map_err(failed)?.into()))
}

fn failed<E>(_: E) -> io::Error {
    io::Error::other("a cryptographic operation failed")
}
