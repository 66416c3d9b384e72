//! Messages on a socket. Each is a length and a value in postcard's encoding.

use std::io::{self, Read, Write};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The size limit of a message, and of the bytes that follow one.
const MAX_BYTES: u64 = 1 << 30;
/// The kinds of error that callers tell apart. Nodes exchange the positions, so only append.
const KINDS: [io::ErrorKind; 4] = [
    io::ErrorKind::NotFound,
    io::ErrorKind::StorageFull,
    io::ErrorKind::ResourceBusy,
    io::ErrorKind::PermissionDenied,
];

/// An error in a message.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Failure {
    kind: Option<usize>,
    message: String,
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self {
            kind: KINDS.iter().position(|kind| *kind == error.kind()),
            message: error.to_string(),
        }
    }
}

impl From<Failure> for io::Error {
    fn from(failure: Failure) -> Self {
        let kind = failure.kind.and_then(|position| KINDS.get(position).copied());
        Self::new(kind.unwrap_or(io::ErrorKind::Other), failure.message)
    }
}

pub(crate) fn encode(value: &impl Serialize) -> io::Result<Vec<u8>> {
    postcard::to_vec(value).map_err(io::Error::other)
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    postcard::from_bytes(bytes).map_err(io::Error::other)
}

pub(crate) fn send(output: impl Write, value: &impl Serialize) -> io::Result<()> {
    send_bytes(output, &encode(value)?)
}

pub(crate) fn receive<T: DeserializeOwned>(input: impl Read) -> io::Result<T> {
    decode(&receive_bytes(input)?)
}

pub(crate) fn send_bytes(mut output: impl Write, bytes: &[u8]) -> io::Result<()> {
    output.write_all(&[&(bytes.len() as u64).to_le_bytes(), bytes].concat())
}

pub(crate) fn receive_bytes(mut input: impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 8];
    input.read_exact(&mut length)?;
    let mut bytes = buffer(u64::from_le_bytes(length))?;
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// Allocates a buffer for a length that another process has named.
pub(crate) fn buffer(length: u64) -> io::Result<Vec<u8>> {
    match usize::try_from(length) {
        Ok(bytes) if length <= MAX_BYTES => Ok(vec![0; bytes]),
        _ => Err(io::Error::other("a file or message is larger than 1 GiB")),
    }
}
