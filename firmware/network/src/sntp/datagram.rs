//! SNTP requests and response validation.

use std::time::{Duration, SystemTime};

use super::vote::Sample;

const SIZE: usize = 48;
/// The first byte of a request: version 4, client mode.
const REQUEST_HEADER: u8 = 4 << 3 | 3;
const MODE_SERVER: u8 = 4;
const UNSYNCHRONIZED: u8 = 3;
const STRATUM_MAX: u8 = 15;
/// Maximum root distance of a usable server.
const ERROR_MAX: Duration = Duration::from_secs(2);
/// Seconds from the NTP epoch (1900) to the Unix epoch (1970).
const EPOCH_OFFSET_S: u64 = 2_208_988_800;
const ERA_S: u64 = 1 << 32;
/// The plausible range of server times: 2025 to 2100.
const EARLIEST_S: u64 = 1_735_689_600;
const LATEST_S: u64 = 4_102_444_800;

/// Why a response was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum ResponseError {
    /// The response does not match the request.
    #[error("the response does not match the request")]
    Mismatched,
    /// The server sent a kiss-of-death packet.
    #[error("the server sent a kiss-of-death packet ({code})")]
    KissOfDeath {
        /// The kiss code.
        code: String,
    },
    /// The server is not synchronized.
    #[error("the server is not synchronized")]
    Unsynchronized,
    /// The response is implausible.
    #[error("invalid response: {reason}")]
    Implausible {
        /// The failed check.
        reason: &'static str,
    },
}

/// Builds a request. A nonce replaces the transmit timestamp, which hides the local time and
/// prevents off-path spoofing.
pub(super) fn request(nonce: [u8; 8]) -> [u8; SIZE] {
    let mut bytes = [0; SIZE];
    bytes[0] = REQUEST_HEADER;
    bytes[40..].copy_from_slice(&nonce);
    bytes
}

/// Validates a response that arrived `round_trip` after `sent_at`.
pub(super) fn read(
    bytes: &[u8],
    nonce: [u8; 8],
    sent_at: SystemTime,
    round_trip: Duration,
) -> Result<Sample, ResponseError> {
    let implausible = |reason| Err(ResponseError::Implausible { reason });
    let Some(bytes) = bytes.first_chunk::<SIZE>() else { return Err(ResponseError::Mismatched) };
    if bytes[0] & 7 != MODE_SERVER || bytes[24..32] != nonce {
        return Err(ResponseError::Mismatched);
    }
    let stratum = bytes[1];
    // A server that has no time yet also reports stratum 0, with another code or none.
    if stratum == 0 && matches!(&bytes[12..16], b"RATE" | b"DENY" | b"RSTR") {
        let code = bytes[12..16].iter().filter(|byte| byte.is_ascii_alphanumeric());
        return Err(ResponseError::KissOfDeath {
            code: code.map(|byte| char::from(*byte)).collect(),
        });
    }
    if bytes[0] >> 6 == UNSYNCHRONIZED || !(1..=STRATUM_MAX).contains(&stratum) {
        return Err(ResponseError::Unsynchronized);
    }
    let (root_delay, root_dispersion) = (read_short_format(bytes, 4), read_short_format(bytes, 8));
    let root_error = root_delay / 2 + root_dispersion;
    if root_error > ERROR_MAX {
        return implausible("the root distance is too large");
    }
    let (Some(received), Some(transmitted)) = (timestamp(bytes, 32), timestamp(bytes, 40)) else {
        return implausible("the timestamp is out of range");
    };
    let Some(processing_time) = transmitted.checked_sub(received) else {
        return implausible("the transmit time precedes the receive time");
    };
    if processing_time > round_trip {
        return implausible("the processing time exceeds the round-trip time");
    }
    let sent = nanoseconds(sent_at);
    let network_delay = round_trip - processing_time;
    let server_midpoint = as_nanoseconds(received) / 2 + as_nanoseconds(transmitted) / 2;
    let local_midpoint = sent + as_nanoseconds(round_trip) / 2;
    Ok(Sample { ahead_ns: server_midpoint - local_midpoint, error: network_delay / 2 + root_error })
}

/// Reads a timestamp as Unix time, if it is plausible.
fn timestamp(bytes: &[u8; SIZE], at: usize) -> Option<Duration> {
    let whole_seconds = u64::from(read_u32(bytes, at));
    let fraction = u64::from(read_u32(bytes, at + 4));
    // Era 0 starts in 1900, and era 1 at the overflow in 2036.
    let since_1900 = if whole_seconds >> 31 == 1 { whole_seconds } else { whole_seconds + ERA_S };
    let seconds = since_1900.checked_sub(EPOCH_OFFSET_S)?;
    let nanoseconds = u32::try_from((fraction * 1_000_000_000) >> 32).ok()?;
    (EARLIEST_S..LATEST_S).contains(&seconds).then(|| Duration::new(seconds, nanoseconds))
}

/// Reads a duration in NTP's 16.16 fixed-point format.
fn read_short_format(bytes: &[u8; SIZE], at: usize) -> Duration {
    Duration::from_secs(1) * read_u32(bytes, at) / (1 << 16)
}

fn read_u32(bytes: &[u8; SIZE], at: usize) -> u32 {
    u32::from_be_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

/// Unix time in nanoseconds. Negative for a clock set before 1970.
fn nanoseconds(time: SystemTime) -> i128 {
    match time.duration_since(SystemTime::UNIX_EPOCH) {
        Ok(since) => as_nanoseconds(since),
        Err(before) => -as_nanoseconds(before.duration()),
    }
}

fn as_nanoseconds(span: Duration) -> i128 {
    i128::try_from(span.as_nanos()).unwrap_or(i128::MAX / 4)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use proptest::prelude::{any, prop_assert, proptest};

    use super::{ResponseError, read, request};

    const NONCE: [u8; 8] = [1, 2, 3, 4, 5, 6, 7, 8];
    /// 2026-11-26 00:00:00, in seconds since 1900.
    const NOW_S: u32 = 4_004_640_000;

    fn sent_at() -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(u64::from(NOW_S) - 2_208_988_800)
    }

    /// A valid response from a server whose clock is three seconds ahead.
    fn valid_response() -> [u8; 48] {
        let mut bytes = [0; 48];
        bytes[..4].copy_from_slice(&[4 << 3 | 4, 2, 6, 0xec]);
        bytes[24..32].copy_from_slice(&NONCE);
        bytes[32..36].copy_from_slice(&(NOW_S + 3).to_be_bytes());
        bytes[40..44].copy_from_slice(&(NOW_S + 3).to_be_bytes());
        bytes
    }

    fn evaluate(bytes: &[u8]) -> Result<super::Sample, ResponseError> {
        read(bytes, NONCE, sent_at(), Duration::from_millis(20))
    }

    #[test]
    fn a_valid_response_gives_the_clock_offset() {
        let sample = evaluate(&valid_response()).expect("a valid response");
        assert_eq!(sample.ahead_ns, 2_990_000_000);
        assert_eq!(sample.error, Duration::from_millis(10));
        assert_eq!(request(NONCE)[40..], NONCE);
    }

    #[test]
    fn invalid_responses_are_rejected() {
        let with = |change: &dyn Fn(&mut [u8; 48])| {
            let mut bytes = valid_response();
            change(&mut bytes);
            evaluate(&bytes).expect_err("an invalid response")
        };
        assert_eq!(with(&|bytes| bytes[0] = 4 << 3 | 3), ResponseError::Mismatched);
        assert_eq!(with(&|bytes| bytes[31] ^= 1), ResponseError::Mismatched, "wrong nonce");
        assert_eq!(evaluate(&valid_response()[..47]), Err(ResponseError::Mismatched));
        let refused = with(&|bytes| {
            bytes[1] = 0;
            bytes[12..16].copy_from_slice(b"RATE");
        });
        assert_eq!(refused, ResponseError::KissOfDeath { code: "RATE".to_owned() });
        assert_eq!(with(&|bytes| bytes[0] |= 0xc0), ResponseError::Unsynchronized);
        assert_eq!(with(&|bytes| bytes[1] = 0), ResponseError::Unsynchronized);
        assert_eq!(with(&|bytes| bytes[1] = 16), ResponseError::Unsynchronized);
        type Change<'a> = &'a dyn Fn(&mut [u8; 48]);
        let implausible: [Change<'_>; 5] = [
            &|bytes| bytes[8..12].copy_from_slice(&[0, 3, 0, 0]),
            &|bytes| bytes[40..48].fill(0),
            &|bytes| bytes[32..36].copy_from_slice(&(NOW_S + 4).to_be_bytes()),
            &|bytes| bytes[40..44].copy_from_slice(&(NOW_S + 9).to_be_bytes()),
            &|bytes| bytes[32..36].copy_from_slice(&3_000_000_000_u32.to_be_bytes()),
        ];
        for change in implausible {
            assert!(matches!(with(change), ResponseError::Implausible { .. }));
        }
    }

    #[test]
    fn timestamps_survive_the_2036_rollover() {
        let mut bytes = valid_response();
        // Ten seconds after the counter's overflow, on 7 February 2036.
        bytes[32..36].copy_from_slice(&10_u32.to_be_bytes());
        bytes[40..44].copy_from_slice(&10_u32.to_be_bytes());
        let sample = evaluate(&bytes).expect("a valid response");
        let years = sample.ahead_ns / 1_000_000_000 / 86_400 / 365;
        assert_eq!(years, 9);
    }

    proptest! {
        #[test]
        fn decoding_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
            let _ = evaluate(&bytes);
        }

        #[test]
        fn an_accepted_time_is_always_in_this_century(
            mut bytes in proptest::collection::vec(any::<u8>(), 48),
        ) {
            bytes[0] = 4 << 3 | 4;
            bytes[24..32].copy_from_slice(&NONCE);
            if let Ok(sample) = evaluate(&bytes) {
                prop_assert!(sample.ahead_ns.abs() < 100 * 365 * 86_400 * 1_000_000_000);
            }
        }
    }
}
