//! The recovery key: 160 random bits and a 40-bit checksum, in Crockford's base 32.

use std::{collections::BTreeSet, fmt, io, str::FromStr};

use ring::{
    digest::{SHA256, digest},
    rand::{SecureRandom, SystemRandom},
};

const ALPHABET: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";
const RANDOM_DIGITS: usize = 32;
const DIGITS: usize = 40;
const GROUP_DIGITS: usize = 5;

/// The secret that encrypts backups.
#[derive(Clone, PartialEq, Eq)]
pub struct RecoveryKey(Vec<u8>);

/// A text does not hold exactly one recovery key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// It holds none.
    #[error(
        "invalid recovery key: expected eight groups of five characters from `bramble cluster recovery-key`; check for a typing error"
    )]
    Invalid,
    /// It holds several.
    #[error("found several recovery keys: keep one, or start the other lines with #")]
    Ambiguous,
}

impl RecoveryKey {
    /// The size limit of a text that holds a key.
    pub const TEXT_BYTES: usize = 64 * 1_024;

    /// Generates a key.
    pub fn generate() -> io::Result<Self> {
        let digits = random::<RANDOM_DIGITS>()?.map(digit);
        Ok(Self([&digits[..], &checksum(&digits)].concat()))
    }

    /// Finds the key in a file, which may be in UTF-16 as Windows tools write it.
    pub fn from_file_contents(bytes: &[u8]) -> Result<Self, KeyError> {
        let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
            String::from_utf16_lossy(&Vec::from_iter(
                rest.as_chunks::<2>().0.iter().copied().map(unit),
            ))
        };
        match bytes {
            [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes).parse(),
            [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes).parse(),
            _ => String::from_utf8_lossy(bytes).parse(),
        }
    }

    /// A number that tells keys apart without revealing them. File names contain it.
    pub fn id(&self) -> u32 {
        let hash = digest(&SHA256, &[b"bramble key id".as_slice(), self.0.as_slice()].concat());
        u32::from_be_bytes(std::array::from_fn(|index| hash.as_ref()[index]))
    }

    /// The canonical text, which is the passphrase for other tools.
    pub fn expose(&self) -> String {
        Vec::from_iter(self.0.chunks(GROUP_DIGITS).map(String::from_utf8_lossy)).join("-")
    }
}

/// Ignores case, punctuation and comment lines. The checksum tells the key from text around it.
impl FromStr for RecoveryKey {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        let lines = text.trim_start_matches('\u{feff}').split(['\r', '\n']);
        let lines = lines.filter(|line| !line.trim_start().starts_with('#'));
        let characters = lines.flat_map(str::bytes).filter(u8::is_ascii_alphanumeric);
        let digits = characters.map(|byte| match byte.to_ascii_uppercase() {
            b'O' => b'0',
            b'I' | b'L' => b'1',
            b'U' => b'V',
            other => other,
        });
        let digits: Vec<u8> = digits.take(Self::TEXT_BYTES).collect();
        let is_key = |it: &&[u8]| it[RANDOM_DIGITS..] == checksum(&it[..RANDOM_DIGITS]);
        let keys: BTreeSet<&[u8]> = digits.windows(DIGITS).filter(is_key).collect();
        if keys.len() > 1 {
            return Err(KeyError::Ambiguous);
        }
        keys.first().map(|key| Self(key.to_vec())).ok_or(KeyError::Invalid)
    }
}

impl fmt::Debug for RecoveryKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("RecoveryKey(..)")
    }
}

fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| io::Error::other("failed to generate random bytes"))?;
    Ok(bytes)
}

fn digit(byte: u8) -> u8 {
    ALPHABET[usize::from(byte) % ALPHABET.len()]
}

fn checksum(digits: &[u8]) -> [u8; DIGITS - RANDOM_DIGITS] {
    let hash = digest(&SHA256, digits);
    std::array::from_fn(|index| digit(hash.as_ref()[index]))
}
