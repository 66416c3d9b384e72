//! Reads the small text files that options name, however an editor or PowerShell saved them.

use std::{fs::File, io::Read, path::Path};

use anyhow::{Context, Result, ensure};

const MAX_BYTES: u64 = 1 << 20;

/// The text, without a byte order mark and with every line ended by LF, as OpenSSH requires of a key.
pub(super) fn read(path: &Path) -> Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_BYTES + 1).read_to_end(&mut bytes)?;
    ensure!(bytes.len() as u64 <= MAX_BYTES, "the file is larger than 1 MiB");
    let text = decode(&bytes).filter(|text| !text.contains('\0'));
    let text = text.context("unknown text encoding: save the file as UTF-8")?;
    let text = text.trim_start_matches('\u{feff}').trim_end_matches('\x1a');
    let lines = text.split_terminator(if text.contains('\n') { '\n' } else { '\r' });
    Ok(lines.flat_map(|line| [line.trim_end_matches('\r'), "\n"]).collect())
}

fn decode(bytes: &[u8]) -> Option<String> {
    let unit = match bytes {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return String::from_utf8(bytes.to_vec()).ok(),
    };
    let (pairs, []) = bytes.as_chunks() else { return None };
    char::decode_utf16(pairs.iter().copied().map(unit)).map(Result::ok).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn saved(bytes: &[u8]) -> Result<String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        read(file.path())
    }

    #[test]
    fn encodings_and_line_endings_do_not_change_the_text() {
        let windows = "\u{feff}A=é \r\nB=2\r\n";
        let utf16 = [u16::to_le_bytes, u16::to_be_bytes]
            .map(|bytes| windows.encode_utf16().flat_map(bytes).collect());
        let utf8 = [windows, "A=é \nB=2", "A=é \rB=2\r", "A=é \r\r\nB=2\r\n\x1a"].map(Vec::from);
        for bytes in utf8.iter().chain(&utf16) {
            assert_eq!(saved(bytes).unwrap(), "A=é \nB=2\n");
        }
    }

    #[test]
    fn unknown_encodings_and_large_files_are_refused() {
        for bytes in [&b"A=\xe9"[..], b"A\0=\0", b"\xff\xfeA"] {
            assert!(saved(bytes).unwrap_err().to_string().contains("UTF-8"));
        }
        assert!(saved(&vec![b'a'; 2 << 20]).unwrap_err().to_string().contains("1 MiB"));
    }
}
