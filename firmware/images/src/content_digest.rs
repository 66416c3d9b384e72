//! Digests in the forms that registry clients use.

use std::{fmt, str::FromStr};

use bramble_cluster::{Digest, ParseDigestError};

/// Hexadecimal digits of a SHA-512.
const SHA512_DIGITS: usize = 128;

/// A SHA-256 digest, as the store uses, or a SHA-512 digest.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum ContentDigest {
    /// A SHA-256 digest.
    Sha256(Digest),
    /// A SHA-512 digest in text form.
    Sha512(String),
}

impl From<Digest> for ContentDigest {
    fn from(digest: Digest) -> Self {
        Self::Sha256(digest)
    }
}

impl fmt::Display for ContentDigest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sha256(digest) => digest.fmt(formatter),
            Self::Sha512(text) => formatter.write_str(text),
        }
    }
}

impl FromStr for ContentDigest {
    type Err = ParseDigestError;

    fn from_str(text: &str) -> Result<Self, ParseDigestError> {
        let is_digit = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
        match text.strip_prefix("sha512:") {
            Some(hex) if hex.len() == SHA512_DIGITS && hex.bytes().all(is_digit) => {
                Ok(Self::Sha512(text.to_owned()))
            }
            _ => text.parse().map(Self::Sha256),
        }
    }
}

/// An incremental SHA-512 hasher.
pub(super) struct Sha512Hasher(ring::digest::Context);

impl Sha512Hasher {
    pub(super) fn new() -> Self {
        Self(ring::digest::Context::new(&ring::digest::SHA512))
    }

    pub(super) fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    pub(super) fn finish(self) -> ContentDigest {
        ContentDigest::Sha512(format!("sha512:{}", hex::encode(self.0.finish())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_digest_kinds_round_trip() {
        let mut hasher = Sha512Hasher::new();
        hasher.update(b"{}");
        let long = hasher.finish();
        assert!(long.to_string().starts_with("sha512:27c74670adb75075"), "{long}");
        for digest in [long, Digest::from_bytes([7; 32]).into()] {
            assert_eq!(digest.to_string().parse(), Ok(digest));
        }
        for text in ["", "sha512:", "sha256:baddigeststring", "md5:00", "sha512:zz"] {
            assert!(text.parse::<ContentDigest>().is_err(), "{text}");
        }
    }
}
