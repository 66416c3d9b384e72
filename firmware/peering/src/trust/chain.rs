//! Concatenated DER certificates, as stored and transmitted.
//!
//! A node's chain starts with its own certificate, followed by cross-signed certificates from
//! previous CAs. A CA list starts with the current CA, followed by previous ones that are still
//! trusted.

use rustls::pki_types::CertificateDer;

/// The DER tag that starts every certificate.
const SEQUENCE: u8 = 0x30;
/// Marks a long-form DER length, whose low bits count the length bytes.
const LONG: u8 = 0x80;

/// Splits concatenated certificates, stopping at the first invalid one.
pub(crate) fn split(mut bytes: &[u8]) -> Vec<CertificateDer<'_>> {
    let mut all = Vec::new();
    while let Some(length) = length(bytes).filter(|length| *length <= bytes.len()) {
        let (first, rest) = bytes.split_at(length);
        all.push(CertificateDer::from(first));
        bytes = rest;
    }
    all
}

/// Returns the first certificate.
pub(crate) fn first(bytes: &[u8]) -> &[u8] {
    let length = length(bytes).filter(|length| *length <= bytes.len());
    length.map_or(bytes, |length| &bytes[..length])
}

/// The length of the first certificate, including its header.
fn length(bytes: &[u8]) -> Option<usize> {
    let (&[kind, short], rest) = bytes.split_first_chunk::<2>()?;
    if kind != SEQUENCE {
        return None;
    }
    if short < LONG {
        return Some(2 + usize::from(short));
    }
    let digits = usize::from(short - LONG);
    // Three length bytes suffice: no certificate reaches 16 MiB.
    let number = rest.get(..digits).filter(|_| (1..=3).contains(&digits))?;
    let length = number.iter().fold(0, |length, byte| (length << 8) | usize::from(*byte));
    Some(2 + digits + length)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop, prop_assert, proptest};

    use super::*;

    #[test]
    fn certificates_are_split_by_length() {
        let short = [&[SEQUENCE, 2, 1, 2][..]].concat();
        let long = [&[SEQUENCE, LONG + 2, 1, 0][..], &[7; 256]].concat();
        let both = [short.as_slice(), &long, &short].concat();
        let found: Vec<_> = split(&both).iter().map(|it| it.len()).collect();
        assert_eq!(found, [4, 260, 4]);
        assert_eq!(first(&both), short);
        assert_eq!(split(&long[..259]), [], "truncated input");
        assert_eq!(split(&[1, 1, 1]), []);
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let all: usize = split(&bytes).iter().map(|it| it.len()).sum();
            prop_assert!(all <= bytes.len() && first(&bytes).len() <= bytes.len());
        }
    }
}
