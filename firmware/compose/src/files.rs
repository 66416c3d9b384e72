//! Access to the files and variables that a Compose file refers to.

use std::{collections::BTreeMap, io, path::Path};

use bramble_api_types::ErrorDetail;

use crate::ComposeError;

/// Maximum size of a text file.
const BYTES_MAX: usize = 1 << 20;

/// Variables and their values.
pub type Environment = BTreeMap<String, String>;

/// Access to the files that a Compose file refers to.
pub trait Files {
    /// The whole content of a file.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;
}

/// Reads a text file in UTF-8 or UTF-16.
pub fn text(files: &dyn Files, path: &Path) -> io::Result<String> {
    let bytes = files.read(path)?;
    if bytes.len() > BYTES_MAX {
        let reason = format!("the file is larger than {BYTES_MAX} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, reason));
    }
    let text = match bytes.as_slice() {
        [0xff, 0xfe, rest @ ..] | rest @ [1..0x80, 0, ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] | rest @ [0, 1..0x80, ..] => utf16(rest, u16::from_be_bytes),
        bytes => utf8(bytes),
    };
    let text = text.map_err(|reason| io::Error::new(io::ErrorKind::InvalidData, reason))?;
    let text = text.trim_start_matches('\u{feff}').trim_end_matches('\x1a');
    Ok(if text.contains('\n') { text.to_owned() } else { text.replace('\r', "\n") })
}

/// Whether an optional file counts as absent. `.env` is also a common name for a Python virtualenv.
pub(crate) fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::IsADirectory)
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, ComposeError> {
    let (units, rest) = bytes.as_chunks::<2>();
    let text: Result<String, _> = char::decode_utf16(units.iter().copied().map(unit)).collect();
    let text = text.ok().filter(|text| rest.is_empty() && !text.contains('\0'));
    text.ok_or_else(|| ComposeError::new("the file is not valid UTF-16: save it as UTF-8"))
}

/// Accepts another encoding only in comments. Guessing it for a value could change a password.
fn utf8(bytes: &[u8]) -> Result<String, ComposeError> {
    for (line, number) in bytes.split(|byte| *byte == b'\n').zip(1..) {
        let Some(chunk) = line.utf8_chunks().next().filter(|it| !it.invalid().is_empty()) else {
            continue;
        };
        let is_unquoted =
            |code: &str| ['"', '\''].iter().all(|it| code.matches(*it).count().is_multiple_of(2));
        let is_comment = chunk.valid().trim_start().starts_with('#')
            || chunk.valid().split_once(" #").is_some_and(|(code, _)| is_unquoted(code));
        if !is_comment {
            let reason = format!("line {number} is not valid UTF-8: save the file as UTF-8");
            return Err(ComposeError::new(reason).with_detail(ErrorDetail::Line(number)));
        }
    }
    Ok(String::from_utf8_lossy(bytes).into_owned())
}
