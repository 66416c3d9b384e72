//! Detects the encoding of a file and decodes it without discarding anything readable.

/// Bytes 0x80 to 0x9F of Windows-1252; NUL marks the unassigned ones. The rest equals Latin-1.
const WINDOWS_1252: [char; 32] = [
    '€', '\0', '‚', 'ƒ', '„', '…', '†', '‡', 'ˆ', '‰', 'Š', '‹', 'Œ', '\0', 'Ž', '\0', '\0', '‘',
    '’', '“', '”', '•', '–', '—', '˜', '™', 'š', '›', 'œ', '\0', 'ž', 'Ÿ',
];
/// Replaces an undecodable byte. TOML allows NUL nowhere, so it never becomes part of a value.
pub(super) const INVALID: char = '\0';
/// Bytes that may follow the text: the padding of a file on a card, and the DOS end-of-file mark.
const PADDING: &[u8] = b"\n\r \0\x1a";

/// How a file stores ASCII characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    /// UTF-8 or Windows-1252.
    Bytes,
    Utf16Le,
    Utf16Be,
}

/// A decoded character.
#[derive(Debug, Clone, Copy)]
pub(super) struct Char {
    pub(super) value: char,
    /// The offset of its first byte in the file.
    pub(super) offset: usize,
    /// Whether it was read as Windows-1252, which cannot be distinguished from other code pages.
    pub(super) is_guess: bool,
}

impl Char {
    fn new(value: char, offset: usize) -> Self {
        Self { value, offset, is_guess: false }
    }
}

impl Encoding {
    pub(super) fn of(file: &[u8]) -> Self {
        let end = file.iter().rposition(|byte| !PADDING.contains(byte)).map_or(0, |last| last + 1);
        // Without a byte order mark, UTF-16 shows as ASCII characters paired with NUL bytes.
        let pairs = file[..end.min(512)].as_chunks::<2>().0;
        let little = pairs.iter().filter(|pair| matches!(pair, [1..0x80, 0])).count();
        let big = pairs.iter().filter(|pair| matches!(pair, [0, 1..0x80])).count();
        let is_utf16 = little + big > 1 && (little + big) * 4 > pairs.len();
        match file {
            [0xff, 0xfe, ..] if little + big > 0 || end <= 3 => Self::Utf16Le,
            [0xfe, 0xff, ..] if little + big > 0 || end <= 3 => Self::Utf16Be,
            _ if is_utf16 && little > big => Self::Utf16Le,
            _ if is_utf16 => Self::Utf16Be,
            _ => Self::Bytes,
        }
    }

    pub(super) fn encode(self, text: &str) -> Vec<u8> {
        match self {
            Self::Bytes => text.into(),
            Self::Utf16Le => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            Self::Utf16Be => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        }
    }

    /// The characters of `file` with LF or CRLF line endings, then a final LF if there was none.
    pub(super) fn decode(self, file: &[u8]) -> Vec<Char> {
        let mut chars = match self {
            Self::Bytes => from_bytes(file),
            Self::Utf16Le => from_utf16(file, u16::from_le_bytes),
            Self::Utf16Be => from_utf16(file, u16::from_be_bytes),
        };
        let mut end = file.len();
        let is_padding = |it: &mut Char| {
            let size = if self == Self::Bytes { 1 } else { 2 };
            file[it.offset..].iter().take(size).all(|byte| PADDING.contains(byte))
        };
        let mut ending = None;
        while let Some(padding) = chars.pop_if(is_padding) {
            end = padding.offset;
            ending = Some(padding.value);
        }
        let is_crlf = chars.windows(2).any(|it| (it[0].value, it[1].value) == ('\r', '\n'));
        chars.extend((is_crlf && ending == Some('\r')).then(|| Char::new('\r', end)));
        chars.push(Char::new('\n', end));
        chars.dedup_by(|next, first| is_crlf && first.value == '\r' && next.value == '\r');
        for at in 1..chars.len() {
            if chars[at - 1].value == '\r' && chars[at].value != '\n' {
                chars[at - 1].value = '\n';
            }
        }
        chars
    }
}

/// Decodes UTF-8. Invalid lines are Windows-1252, unless the file is mostly UTF-8.
fn from_bytes(file: &[u8]) -> Vec<Char> {
    let (mut valid, mut invalid) = (0, 0);
    for chunk in file.utf8_chunks() {
        valid += chunk.valid().chars().filter(|it| !it.is_ascii()).count();
        invalid += usize::from(!chunk.invalid().is_empty());
    }
    let is_utf8 = valid >= invalid || file.starts_with("\u{feff}".as_bytes());
    let (mut chars, mut offset) = (Vec::new(), 0);
    for line in file.split_inclusive(|byte| b"\r\n".contains(byte)) {
        if !is_utf8 && str::from_utf8(line).is_err() {
            chars.extend(line.iter().zip(offset..).map(|(&byte, offset)| {
                let value = match byte {
                    0x80..0xa0 => WINDOWS_1252[usize::from(byte - 0x80)],
                    _ => char::from(byte),
                };
                Char { value, offset, is_guess: !value.is_ascii() }
            }));
            offset += line.len();
            continue;
        }
        for chunk in line.utf8_chunks() {
            chars.extend(chunk.valid().char_indices().map(|(at, it)| Char::new(it, offset + at)));
            offset += chunk.valid().len();
            chars.extend((!chunk.invalid().is_empty()).then(|| Char::new(INVALID, offset)));
            offset += chunk.invalid().len();
        }
    }
    chars
}

fn from_utf16(file: &[u8], unit: fn([u8; 2]) -> u16) -> Vec<Char> {
    let (mut chars, mut offset) = (Vec::new(), 0);
    while offset < file.len() {
        let units = file[offset..].as_chunks::<2>().0.iter().copied().map(unit);
        let (value, size) = match char::decode_utf16(units.clone()).next() {
            _ if is_shifted(units) => (INVALID, 1),
            Some(Ok(value)) => (value, value.len_utf16() * 2),
            _ => (INVALID, 2),
        };
        chars.push(Char::new(value, offset));
        offset += size;
    }
    chars
}

/// Whether a lost or inserted byte has moved ASCII text into the high halves of the next units.
fn is_shifted(units: impl Iterator<Item = u16> + Clone) -> bool {
    let is_swapped = |unit: &u16| matches!(unit.to_be_bytes(), [1..0x80, 0]);
    let first = units.clone().next();
    // A run of one character is more likely indentation with ideographic spaces (U+3000).
    units.clone().take(6).take_while(is_swapped).count() == 6
        && units.take(5).filter(|unit| Some(*unit) != first).count() > 1
        && first != Some(0x3000)
}
