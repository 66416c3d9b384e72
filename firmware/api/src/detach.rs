//! Detach keys, which leave a terminal without stopping its process.

use bramble_control::ControlError;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The size of one read from a client.
const READ_BYTES: usize = 32 * 1_024;
/// The default: Ctrl-P, Ctrl-Q.
const DEFAULT_KEYS: [u8; 2] = [0x10, 0x11];

/// Detects the detach sequence in the input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DetachDetector {
    keys: Vec<u8>,
    /// The length of the matched prefix, which is withheld until the match fails.
    matched: usize,
}

impl DetachDetector {
    /// Parses a sequence such as `ctrl-p,ctrl-q` or `q`. An empty string selects the default.
    ///
    /// # Errors
    /// If a key is invalid.
    pub(crate) fn parse(text: &str) -> Result<Self, ControlError> {
        let key = |name: &str| match *name.as_bytes() {
            [key] => Some(key),
            [b'c', b't', b'r', b'l', b'-', key @ (b'a'..=b'z' | b'@' | b'['..=b'_')] => {
                Some(key & 0x1f)
            }
            _ => None,
        };
        let keys = match text {
            "" => Some(DEFAULT_KEYS.to_vec()),
            text => text.split(',').map(key).collect(),
        };
        let invalid = || ControlError::BadRequest(format!("Invalid detach keys ({text}) provided"));
        Ok(Self { keys: keys.ok_or_else(invalid)?, matched: 0 })
    }

    /// Returns the bytes to forward; `None` if the client detaches.
    pub(crate) fn feed(&mut self, bytes: &[u8]) -> Option<Vec<u8>> {
        let mut forwarded = Vec::with_capacity(bytes.len() + self.matched);
        for byte in bytes {
            if self.keys[self.matched] != *byte {
                forwarded.extend_from_slice(&self.keys[..self.matched]);
                self.matched = 0;
            }
            if self.keys[self.matched] == *byte {
                self.matched += 1;
            } else {
                forwarded.push(*byte);
            }
            if self.matched == self.keys.len() {
                return None;
            }
        }
        Some(forwarded)
    }
}

/// Copies a client's input to a process, and returns whether the client detached. Errors end the input:
/// either side may close it.
pub(crate) async fn copy_input(
    mut client: impl AsyncRead + Unpin,
    mut input: impl AsyncWrite + Unpin,
    mut keys: Option<DetachDetector>,
) -> bool {
    let mut buffer = vec![0; READ_BYTES];
    while let Ok(length @ 1..) = client.read(&mut buffer).await {
        let bytes = &buffer[..length];
        let bytes = keys.as_mut().map_or_else(|| Some(bytes.to_vec()), |keys| keys.feed(bytes));
        let Some(bytes) = bytes else { return true };
        if input.write_all(&bytes).await.is_err() || input.flush().await.is_err() {
            break;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detach_keys_detach_and_other_input_is_forwarded() {
        let mut detector = DetachDetector::parse("").expect("the defaults");
        assert_eq!(detector, DetachDetector::parse("ctrl-p,ctrl-q").expect("valid detach keys"));
        assert_eq!(
            detector.feed(b"ls\x10").as_deref(),
            Some(&b"ls"[..]),
            "a partial match is buffered"
        );
        assert_eq!(detector.feed(b"\x10").as_deref(), Some(&b"\x10"[..]));
        assert_eq!(detector.feed(b"a").as_deref(), Some(&b"\x10a"[..]));
        assert_eq!(detector.feed(b"x\x10\x11y"), None);
        assert_eq!(DetachDetector::parse("q").expect("a key").feed(b"quit"), None);
        assert_eq!(DetachDetector::parse("ctrl-[").expect("a key").feed(b"\x1b"), None);
        for wrong in ["ctrl-1", "alt-p", "a,,b"] {
            assert!(DetachDetector::parse(wrong).is_err(), "{wrong}");
        }
    }
}
