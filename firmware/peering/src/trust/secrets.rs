//! Join secrets, and proofs of knowing them that do not reveal them.
//!
//! The **cluster key** is shared by a batch of SD cards. A **join token**,
//! `BRMTKN-1-<CA fingerprint>-<secret>`, lets a host join over a routed network: the fingerprint
//! authenticates the cluster, and the secret authenticates the host. A token is valid until its
//! secret is rotated.

use std::{fmt, str::FromStr};

use bramble_cluster::{Cluster, Digest};
use ring::hmac::{self, HMAC_SHA256};
use rustls::ConnectionCommon;
use serde::{Deserialize, Serialize};

use crate::trust::authority;

const PREFIX: &str = "BRMTKN-1-";

/// The fewest base-36 digits that hold 32 bytes, and 16 bytes.
const FINGERPRINT_DIGITS: usize = 50;
const SECRET_DIGITS: usize = 25;

/// 32 random bytes shared by a batch of SD cards.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterKey([u8; 32]);

/// A one-way hash of the cluster key, which nodes announce instead of the key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterTag([u8; 16]);

/// A value unique to one TLS connection and known only to its endpoints (RFC 5705, RFC 9266).
#[derive(Clone, Copy)]
pub(crate) struct ChannelBinding(pub(crate) [u8; 32]);

/// Proof that one end of one connection knows a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Proof(pub(crate) [u8; 32]);

/// The side that produces a proof. Including it prevents reflection attacks.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Side {
    /// The joining node.
    Joiner,
    /// The admitting node.
    Member,
}

impl ClusterKey {
    /// The key with these bytes.
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// The tag to announce.
    pub fn tag(&self) -> ClusterTag {
        let key = hmac::Key::new(HMAC_SHA256, &self.0);
        let tag = hmac::sign(&key, b"bramble cluster tag 1");
        let mut bytes = [0; 16];
        bytes.copy_from_slice(&tag.as_ref()[..16]);
        ClusterTag(bytes)
    }

    pub(crate) const fn secret(&self) -> &[u8; 32] {
        &self.0
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("ClusterKey(..)")
    }
}

impl ClusterTag {
    /// Reads the 32 hexadecimal digits of a tag.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let mut bytes = [0; 16];
        hex::decode_to_slice(text, &mut bytes).ok()?;
        Some(Self(bytes))
    }
}

impl fmt::Display for ClusterTag {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for ClusterTag {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "ClusterTag({self})")
    }
}

impl ChannelBinding {
    /// Derives the binding from the TLS exporter (RFC 8446, section 7.5).
    pub(crate) fn of<Data>(connection: &ConnectionCommon<Data>) -> Result<Self, rustls::Error> {
        connection.export_keying_material([0; 32], b"EXPORTER-bramble-join-1", None).map(Self)
    }
}

impl Proof {
    /// Proves knowledge of `secret` on the connection that `binding` identifies.
    pub(crate) fn new(secret: &[u8], side: Side, binding: &ChannelBinding) -> Self {
        let tag = hmac::sign(&hmac::Key::new(HMAC_SHA256, secret), &side.statement(binding));
        let mut bytes = [0; 32];
        bytes.copy_from_slice(tag.as_ref());
        Self(bytes)
    }

    /// Verifies the proof against `secret` in constant time.
    pub(crate) fn is_valid(&self, secret: &[u8], side: Side, binding: &ChannelBinding) -> bool {
        let key = hmac::Key::new(HMAC_SHA256, secret);
        hmac::verify(&key, &side.statement(binding), &self.0).is_ok()
    }
}

impl Side {
    fn statement(self, binding: &ChannelBinding) -> Vec<u8> {
        let label: &[u8] = match self {
            Self::Joiner => b"bramble join 1 joiner",
            Self::Member => b"bramble join 1 member",
        };
        [label, &binding.0].concat()
    }
}

/// A join token.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// The SHA-256 of the cluster's CA certificate.
    pub authority: Digest,
    /// One of the cluster's join secrets.
    pub secret: [u8; 16],
}

/// The tokens of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinTokens {
    /// The token for workers.
    pub worker: JoinToken,
    /// The token for managers.
    pub manager: JoinToken,
}

/// Invalid join token. Omits the input, which may contain most of a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid join token: expected BRMTKN-1-<50 characters>-<25 characters>")]
pub struct ParseTokenError;

impl JoinTokens {
    /// Returns the cluster's current tokens.
    pub fn of(cluster: &Cluster) -> Self {
        let authority = authority::fingerprint(&cluster.authority.certificate);
        let token = |secret| JoinToken { authority, secret };
        let secrets = &cluster.join_secrets;
        Self { worker: token(secrets.worker), manager: token(secrets.manager) }
    }
}

impl fmt::Display for JoinToken {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fingerprint = encode(self.authority.as_bytes(), FINGERPRINT_DIGITS);
        let secret = encode(&self.secret, SECRET_DIGITS);
        write!(formatter, "{PREFIX}{fingerprint}-{secret}")
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JoinToken(..)")
    }
}

impl FromStr for JoinToken {
    type Err = ParseTokenError;

    fn from_str(text: &str) -> Result<Self, ParseTokenError> {
        let rest = text.trim().strip_prefix(PREFIX).ok_or(ParseTokenError)?;
        let (fingerprint, secret) = rest.split_once('-').ok_or(ParseTokenError)?;
        let fingerprint = decode(fingerprint, FINGERPRINT_DIGITS).ok_or(ParseTokenError)?;
        let secret = decode(secret, SECRET_DIGITS).ok_or(ParseTokenError)?;
        Ok(Self { authority: Digest::from_bytes(fingerprint), secret })
    }
}

/// Big-endian bytes as `digits` base-36 digits.
fn encode(bytes: &[u8], digits: usize) -> String {
    let mut number = bytes.to_vec();
    let mut text = vec![b'0'; digits];
    for digit in text.iter_mut().rev() {
        let mut remainder = 0;
        for byte in &mut number {
            let value = remainder * 256 + u32::from(*byte);
            *byte = u8::try_from(value / 36).unwrap_or(0);
            remainder = value % 36;
        }
        *digit = char::from_digit(remainder, 36).map_or(b'0', |digit| digit as u8);
    }
    text.into_iter().map(char::from).collect()
}

/// The inverse of [`encode`]. Returns `None` for invalid input.
fn decode<const BYTES: usize>(text: &str, digits: usize) -> Option<[u8; BYTES]> {
    if text.len() != digits || text.bytes().any(|byte| byte.is_ascii_uppercase()) {
        return None;
    }
    let mut number = [0; BYTES];
    for digit in text.chars() {
        let mut carry = digit.to_digit(36)?;
        for byte in number.iter_mut().rev() {
            let value = u32::from(*byte) * 36 + carry;
            *byte = u8::try_from(value % 256).unwrap_or(0);
            carry = value / 256;
        }
        if carry != 0 {
            return None;
        }
    }
    Some(number)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::*;

    proptest! {
        #[test]
        fn tokens_round_trip(
            authority in any::<[u8; 32]>(), secret in any::<[u8; 16]>(),
        ) {
            let token = JoinToken { authority: Digest::from_bytes(authority), secret };
            let text = token.to_string();
            prop_assert_eq!(text.len(), "BRMTKN-1-".len() + 50 + 1 + 25);
            prop_assert_eq!(text.parse(), Ok(token));
        }

        #[test]
        fn arbitrary_text_does_not_panic_the_parser(text in ".{0,120}") {
            let _ = text.parse::<JoinToken>();
            let _ = format!("{PREFIX}{text}").parse::<JoinToken>();
        }
    }

    #[test]
    fn invalid_tokens_are_rejected() {
        let too_large = "z".repeat(50);
        for text in [
            "",
            "BRMTKN-1-",
            "SWMTKN-1-a-b",
            &format!("BRMTKN-1-{too_large}-{}", "0".repeat(25)),
            &format!("BRMTKN-1-{}-{}", "0".repeat(50), "z".repeat(25)),
            &format!("BRMTKN-1-{}-{}", "0".repeat(50), "A".repeat(25)),
            &format!("BRMTKN-2-{}-{}", "0".repeat(50), "0".repeat(25)),
        ] {
            assert_eq!(text.parse::<JoinToken>(), Err(ParseTokenError), "{text}");
        }
    }

    #[test]
    fn a_proof_is_bound_to_secret_side_and_connection() {
        let (here, elsewhere) = (ChannelBinding([1; 32]), ChannelBinding([2; 32]));
        let proof = Proof::new(b"secret", Side::Joiner, &here);
        assert!(proof.is_valid(b"secret", Side::Joiner, &here));
        assert!(!proof.is_valid(b"secreT", Side::Joiner, &here));
        assert!(!proof.is_valid(b"secret", Side::Member, &here));
        assert!(!proof.is_valid(b"secret", Side::Joiner, &elsewhere));
    }

    #[test]
    fn tags_agree_exactly_when_keys_do() {
        let tag = ClusterKey::from_bytes([7; 32]).tag();
        assert_eq!(tag, ClusterKey::from_bytes([7; 32]).tag());
        assert_ne!(tag, ClusterKey::from_bytes([8; 32]).tag());
        assert_eq!(ClusterTag::parse(tag.to_string().as_bytes()), Some(tag));
        assert_eq!(ClusterTag::parse(b"short"), None);
        assert!(!format!("{:?}", ClusterKey::from_bytes([7; 32])).contains('7'));
    }
}
