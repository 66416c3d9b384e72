//! What a Compose file may name beside itself.

use std::{collections::BTreeMap, io, path::Path};

/// Bytes of a file of text.
const BYTES: usize = 1 << 20;

/// Variables and their values.
pub type Environment = BTreeMap<String, String>;

/// The files around a Compose file.
pub trait Files {
    /// The whole content of a file.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;
}

/// Reads a text.
pub(crate) fn text(files: &dyn Files, path: &Path) -> io::Result<String> {
    let bytes = files.read(path)?;
    if bytes.len() > BYTES {
        let reason = format!("the file is larger than {BYTES} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, reason));
    }
    String::from_utf8(bytes)
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "the file is not valid UTF-8"))
}
