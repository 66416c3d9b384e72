//! The first frames on a connection between members: instance ID, time, and acceptance or refusal.

use std::time::Duration;

use bramble_cluster::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{Instance, Refusal};

/// Maximum size of a greeting.
pub(crate) const GREETING_BYTES: usize = 512;

/// Timeout for TLS and the greetings. Allows for a slow board that is unpacking an image.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// The details that both sides exchange.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Introduction {
    pub(crate) instance: Instance,
    /// The sender's current time.
    pub(crate) at: Timestamp,
    /// The sender's listen port.
    pub(crate) port: u16,
}

/// The client's first message.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Greeting {
    V1(Introduction),
}

/// The server's response.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum GreetingResponse {
    Welcome(Introduction),
    Refused(Refusal),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wire_format_is_stable() -> anyhow::Result<()> {
        let introduction =
            Introduction { instance: Instance(5), at: Timestamp::from_millis(6), port: 7420 };
        let hex = |bytes: Vec<u8>| hex::encode(bytes);
        assert_eq!(hex(postcard::to_vec(&Greeting::V1(introduction))?), "000506fc39");
        assert_eq!(hex(postcard::to_vec(&GreetingResponse::Welcome(introduction))?), "000506fc39");
        let address = "10.0.0.1:7420".parse()?;
        for (refusal, bytes) in [
            (Refusal::Removed, "0100"),
            (Refusal::SameIdentity { address }, "0101000a000001fc39"),
            (Refusal::NotServed, "0102"),
            (Refusal::Busy, "0103"),
            (Refusal::Unknown, "0104"),
        ] {
            assert_eq!(hex(postcard::to_vec(&GreetingResponse::Refused(refusal))?), bytes);
        }
        Ok(())
    }
}
