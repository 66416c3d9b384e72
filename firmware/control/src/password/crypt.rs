//! The crypt(3) hashes that Raspberry Pi Imager writes: yescrypt in 2.x, SHA-crypt in 1.x.

use sha_crypt::ShaCrypt;
use yescrypt::{Params, PasswordHashRef, PasswordVerifier, Yescrypt};

const LENGTH_MAX: usize = 256;
/// Four times the memory that Imager's parameters need. A node computes one hash at a time.
const MEMORY_MAX: u64 = 64 << 20;
/// Imager uses 5,000.
const ROUNDS_MAX: u32 = 1_000_000;

/// A hash cannot be used. No message quotes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CryptError {
    /// It uses another algorithm.
    #[error("unsupported password hash ({0}): expected yescrypt, SHA-256-crypt or SHA-512-crypt")]
    Unsupported(&'static str),
    /// No password could match it.
    #[error("the {0} hash is malformed")]
    Malformed(&'static str),
    /// Checking it would take too much memory or time.
    #[error("the cost parameters of the {0} hash are outside the supported range")]
    Cost(&'static str),
}

/// Checks a hash's algorithm, syntax and cost without computing it.
pub fn check(hash: &str) -> Result<(), CryptError> {
    let fields: Vec<&str> = hash.split('$').take(6).collect();
    let name = algorithm(&fields);
    let (is_affordable, salt, digest) = match fields[..] {
        ["", "y", cost, salt, digest] if is_whole_bytes(salt) => (fits_memory(cost), salt, digest),
        ["", "5" | "6", salt, digest] => (true, salt, digest),
        ["", "5" | "6", cost, salt, digest] => {
            let rounds = cost.strip_prefix("rounds=").and_then(|it| it.parse().ok());
            (rounds.is_some_and(|it: u32| (1_000..=ROUNDS_MAX).contains(&it)), salt, digest)
        }
        ["", "y" | "5" | "6", ..] => return Err(CryptError::Malformed(name)),
        _ => return Err(CryptError::Unsupported(name)),
    };
    // yescrypt would accept a truncated digest, which many passwords match.
    let is_valid = hash.len() <= LENGTH_MAX
        && PasswordHashRef::new(hash).is_ok()
        && !salt.starts_with("rounds=")
        && digest.len() == if fields[1] == "6" { 86 } else { 43 }
        && is_whole_bytes(digest);
    match (is_valid, is_affordable) {
        (false, _) => Err(CryptError::Malformed(name)),
        (_, false) => Err(CryptError::Cost(name)),
        _ => Ok(()),
    }
}

/// Whether a password matches a hash that passes [`check`].
pub(super) fn is_correct(hash: &str, password: &str) -> bool {
    match check(hash) {
        Err(_) => false,
        Ok(()) if hash.starts_with("$y$") => {
            Yescrypt::default().verify_password(password.as_bytes(), hash).is_ok()
        }
        Ok(()) => ShaCrypt::default().verify_password(password.as_bytes(), hash).is_ok(),
    }
}

fn algorithm(fields: &[&str]) -> &'static str {
    match fields {
        ["", "y", ..] => "yescrypt",
        ["", "5", ..] => "SHA-256-crypt",
        ["", "6", ..] => "SHA-512-crypt",
        ["", "1", ..] => "MD5-crypt",
        ["", "2a" | "2b" | "2x" | "2y", ..] => "bcrypt",
        ["", "7", ..] => "scrypt",
        ["", "gy", ..] => "gost-yescrypt",
        ["", "argon2d" | "argon2i" | "argon2id", ..] => "Argon2",
        [_] => "DES-crypt or plain text",
        _ => "unknown algorithm",
    }
}

/// Three characters are the mode, N and r. More would add parallelism or time.
fn fits_memory(cost: &str) -> bool {
    let bytes = |it: Params| it.n().saturating_mul(u64::from(it.r()) * 128);
    cost.len() == 3 && cost.parse().is_ok_and(|it| (1 << 20..=MEMORY_MAX).contains(&bytes(it)))
}

/// Whether the text is crypt's Base64 without leftover bits.
fn is_whole_bytes(text: &str) -> bool {
    let highest_last = [b'z', 0, b'1', b'D'][text.len() % 4];
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"./".contains(&byte))
        && text.as_bytes().last().is_some_and(|last| *last <= highest_last)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// "open sesame", hashed by Debian's libxcrypt. The first has Imager's parameters.
    const HASHES: [&str; 4] = [
        "$y$jB5$F5Jx5fExrKuPp53xLKQ..1$T9roTrB7DrVb/zDuQbwEMfMEEHaMZb4tU.m.QaqziG.",
        "$y$j9T$F5Jx5fExrKuPp53xLKQ..1$6JlLzEdKMvGk83Zgd3owplAejssJr2SFlJFlOc7i54A",
        "$5$Zx8/kq.1Ab$CHsVBbFmlpoidf6nfspBE4CgIw1Q91w/9UAY60lqQbB",
        "$6$rounds=1000$Zx8/kq.1Ab$YcB9TwOld4JnE0s70U6Mv4TUAuLako98uLThf.WSHkxKLEdi0aom6jve245zJqjh\
         kVYRz/J9g4Kkr.35Vt/Kn/",
    ];

    #[test]
    fn the_systems_hashes_match_only_their_password() {
        for hash in HASHES {
            assert!(is_correct(hash, "open sesame") && !is_correct(hash, "open sesam"), "{hash}");
            assert!((0..hash.len()).all(|end| check(&hash[..end]).is_err()), "{hash}");
        }
    }

    #[test]
    fn costly_and_unsupported_hashes_are_refused_by_name() {
        for cost in ["jFT", "jjT", "j95.0", "j.."] {
            assert_eq!(check(&HASHES[0].replace("jB5", cost)), Err(CryptError::Cost("yescrypt")));
        }
        let slow = HASHES[3].replace("1000", "999999999");
        assert_eq!(check(&slow), Err(CryptError::Cost("SHA-512-crypt")));
        assert_eq!(check("$2b$10$abc"), Err(CryptError::Unsupported("bcrypt")));
    }
}
