//! The connection between two copies.

use std::{fmt, net::SocketAddr};

use crate::error::{DriverError, Result};

const SECRET_BYTES_MAX: usize = 63;
/// Checksums keep a resync from rewriting equal blocks. `max-buffers` allows 4 MiB of received
/// data, which is the least for a resync at 20 MiB/s.
const OPTIONS: &str = "--protocol=C --cram-hmac-alg=sha256 --csums-alg=sha256 \
    --max-buffers=1024 --max-epoch-size=1024 --sndbuf-size=512k --rcvbuf-size=512k";
pub(crate) const VERIFY_OPTION: &str = "--verify-alg=sha256";
/// Intervals are in seconds and timeouts in tenths. An unresponsive peer is lost after 2 s, and one
/// with a stalled disk after 15 s.
const WIRED: &str = "--ping-int=1 --ping-timeout=10 --connect-int=1 --timeout=9 --ko-count=17";
/// Like [`WIRED`], with 4 s and 15 s.
const WIRELESS: &str = "--ping-int=2 --ping-timeout=20 --connect-int=2 --timeout=19 --ko-count=8";

/// One end of a replication link. DRBD authenticates the peer but does not encrypt.
#[derive(Clone, PartialEq, Eq)]
pub struct Link {
    /// Where this copy listens.
    pub local: SocketAddr,
    /// Where the other copy listens.
    pub peer: SocketAddr,
    /// The same on both ends: 1 to 63 printable characters.
    pub secret: String,
    /// Whether this copy loses its changes if both have changed.
    pub discard_local: bool,
    /// Selects longer timeouts.
    pub is_wireless: bool,
    /// Must be the same on both ends, so it is off while the peer may run an earlier release.
    pub can_verify: bool,
}

impl Link {
    /// The arguments of `drbdsetup connect` after the resource.
    pub(crate) fn arguments(&self) -> Result<String> {
        let secret = &self.secret;
        let is_printable = secret.bytes().all(|byte| byte.is_ascii_graphic());
        if !is_printable || !(1..=SECRET_BYTES_MAX).contains(&secret.len()) {
            return Err(DriverError::Secret);
        }
        let timeouts = if self.is_wireless { WIRELESS } else { WIRED };
        let discard = if self.discard_local { "--discard-my-data" } else { "" };
        let verify = if self.can_verify { VERIFY_OPTION } else { "" };
        Ok(format!(
            "{} {OPTIONS} {timeouts} {discard} {verify} --shared-secret={secret}",
            self.endpoints()
        ))
    }

    /// The address pair, by which DRBD identifies a connection.
    pub(crate) fn endpoints(&self) -> String {
        let text = |it: SocketAddr| format!("ipv{}:{it}", if it.is_ipv4() { 4 } else { 6 });
        [self.local, self.peer].map(text).join(" ")
    }
}

impl fmt::Debug for Link {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Link({})", self.endpoints())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_secret_is_validated_and_never_printed() {
        let link = |secret: &str| Link {
            local: "10.0.0.1:7788".parse().unwrap(),
            peer: "[fd00::2]:7788".parse().unwrap(),
            secret: secret.to_owned(),
            discard_local: false,
            is_wireless: false,
            can_verify: false,
        };
        assert_eq!(format!("{:?}", link("key")), "Link(ipv4:10.0.0.1:7788 ipv6:[fd00::2]:7788)");
        assert!(link("key").arguments().unwrap().ends_with(" --shared-secret=key"));
        for secret in ["", "two words", &"x".repeat(64)] {
            assert!(matches!(link(secret).arguments(), Err(DriverError::Secret)), "{secret}");
        }
    }
}
