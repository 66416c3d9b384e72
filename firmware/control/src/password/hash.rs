//! The rules for the admin password, and its hash.

use std::num::NonZeroU32;

use bramble_api_types::json::InvalidField;
use bramble_cluster::PasswordHash;
use ring::pbkdf2;

use crate::{ControlError, random::random};

/// PBKDF2 iterations: about a second on a Raspberry Pi 3.
const ROUNDS: u32 = 600_000;
/// The minimum length in characters. Login attempts are rate-limited, so it can be low.
const LENGTH_MIN: usize = 8;
/// The maximum length in bytes.
const LENGTH_MAX: usize = 256;
/// Distinguishes a hash from a password in `bramble.toml`.
const PREFIX: &str = "pbkdf2-sha256";

/// Checks the length of a password.
pub(crate) fn check(password: &str) -> Result<(), InvalidField> {
    let invalid = |reason: String| Err(InvalidField::new("password", reason));
    if password.len() > LENGTH_MAX {
        return invalid(format!("must be at most {LENGTH_MAX} bytes"));
    }
    if password.chars().count() < LENGTH_MIN {
        return invalid(format!("must be at least {LENGTH_MIN} characters"));
    }
    Ok(())
}

/// Hashes a password. It blocks for about a second.
pub(super) fn hash(password: &str) -> Result<PasswordHash, ControlError> {
    Ok(hash_with(password, random()?, ROUNDS))
}

/// Whether a password matches a hash. It takes as long as hashing.
pub(super) fn is_correct(expected: &PasswordHash, password: &str) -> bool {
    match expected {
        _ if password.is_empty() || password.len() > LENGTH_MAX => false,
        PasswordHash { crypt: Some(hash), .. } => super::crypt::is_correct(hash, password),
        PasswordHash { rounds, salt, hash, crypt: None } => {
            let (algorithm, rounds) = (pbkdf2::PBKDF2_HMAC_SHA256, at_least_one(*rounds));
            pbkdf2::verify(algorithm, rounds, salt, password.as_bytes(), hash).is_ok()
        }
    }
}

fn hash_with(password: &str, salt: [u8; 16], rounds: u32) -> PasswordHash {
    let mut hash = [0; 32];
    let algorithm = pbkdf2::PBKDF2_HMAC_SHA256;
    pbkdf2::derive(algorithm, at_least_one(rounds), &salt, password.as_bytes(), &mut hash);
    PasswordHash { rounds, salt, hash, crypt: None }
}

fn at_least_one(rounds: u32) -> NonZeroU32 {
    NonZeroU32::new(rounds).unwrap_or(NonZeroU32::MIN)
}

/// Formats a hash for `bramble.toml`.
pub(crate) fn to_text(password: &PasswordHash) -> String {
    let PasswordHash { rounds, salt, hash, .. } = password;
    format!("{PREFIX}:{rounds}:{}:{}", hex::encode(salt), hex::encode(hash))
}

/// Parses a hash from `bramble.toml`; `None` for a plain password.
pub(crate) fn from_text(text: &str) -> Option<PasswordHash> {
    let (rounds, rest) = text.strip_prefix(PREFIX)?.strip_prefix(':')?.split_once(':')?;
    let (salt, hash) = rest.split_once(':')?;
    let mut password = PasswordHash { rounds: rounds.parse().ok()?, ..PasswordHash::default() };
    hex::decode_to_slice(salt, &mut password.salt).ok()?;
    hex::decode_to_slice(hash, &mut password.hash).ok()?;
    Some(password)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_long_passwords_get_different_errors() {
        let error = |password: String| check(&password).unwrap_err().to_string();
        assert_eq!(error("ä".repeat(7)), "invalid password: must be at least 8 characters");
        assert_eq!(error("a".repeat(257)), "invalid password: must be at most 256 bytes");
        assert!(check(&"a".repeat(8)).is_ok() && check(&"a".repeat(256)).is_ok());
    }

    /// From RFC 7914, section 11.
    #[test]
    fn the_hash_matches_the_pbkdf2_test_vector() {
        let mut hash = [0; 32];
        let rounds = NonZeroU32::MIN;
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, rounds, b"salt", b"passwd", &mut hash);
        assert!(hex::encode(hash).starts_with("55ac046e56e3089fec1691c22544b605"));
    }

    #[test]
    fn only_the_same_password_is_correct() {
        let password = hash("open sesame").unwrap();
        assert_ne!(password, hash("open sesame").unwrap(), "hashes are salted");
        assert!(is_correct(&password, "open sesame"));
        assert!(!is_correct(&password, "open sesam") && !is_correct(&password, ""));
    }

    #[test]
    fn a_stored_hash_is_distinguished_from_a_plain_password() {
        let password = hash_with("open sesame", [1; 16], 2);
        assert_eq!(from_text(&to_text(&password)), Some(password));
        for text in ["open sesame", "pbkdf2-sha256:1:00:00", "pbkdf2-sha256", "pbkdf2-sha256:x:y:z"]
        {
            assert_eq!(from_text(text), None, "{text}");
        }
    }

    #[test]
    fn a_password_needs_at_least_eight_characters() {
        assert!(check("8 letters").is_ok() && check("ümläutßö").is_ok());
        assert!(check("seven77").is_err() && check(&"x".repeat(257)).is_err());
    }
}
