//! The protocols between nodes. ALPN selects one, so all share a port.

use std::{io, os::fd::AsFd, time::Duration};

use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::TcpStream;

/// TCP user timeout for latency-sensitive protocols. Longer than the node heartbeat timeout, so
/// that TCP never gives up before the leader does.
const URGENT_TIMEOUT: Duration = Duration::from_millis(2_500);
/// TCP user timeout for bulk transfers, which should survive a Wi-Fi stall.
const BULK_TIMEOUT: Duration = Duration::from_secs(10);
/// TCP user timeout for API traffic. The kernel treats a peer that stops reading during a slow SD
/// card write like a disconnected one.
const API_TIMEOUT: Duration = Duration::from_secs(30);

/// The purpose of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    /// Raft traffic between managers.
    Raft,
    /// A node and the leader: assignments, reports, heartbeats.
    Session,
    /// Image blobs.
    Blob,
    /// Joining and certificate renewal. The only protocol open to untrusted peers.
    Join,
    /// Proxied API connections.
    Api,
}

impl Protocol {
    /// All protocols.
    pub const ALL: [Self; 5] = [Self::Raft, Self::Session, Self::Blob, Self::Join, Self::Api];

    /// The ALPN name, which ends in the protocol version.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Raft => "bramble-raft/1",
            Self::Session => "bramble-session/1",
            Self::Blob => "bramble-blob/1",
            Self::Join => "bramble-join/1",
            Self::Api => "bramble-api/1",
        }
    }

    /// Looks up a protocol by ALPN name.
    pub(crate) fn from_name(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|protocol| protocol.name().as_bytes() == name)
    }

    /// How long the peer may be unresponsive.
    const fn timeout(self) -> Duration {
        match self {
            Self::Raft | Self::Session | Self::Join => URGENT_TIMEOUT,
            Self::Blob => BULK_TIMEOUT,
            Self::Api => API_TIMEOUT,
        }
    }

    pub(crate) const fn index(self) -> usize {
        self as usize
    }

    /// Sets short keepalive and user timeouts, so that a lost link is detected quickly.
    pub(crate) fn prepare(self, stream: &TcpStream) -> io::Result<()> {
        let milliseconds = u32::try_from(self.timeout().as_millis()).unwrap_or(u32::MAX);
        stream.set_nodelay(true)?;
        let socket = stream.as_fd();
        setsockopt(&socket, sockopt::KeepAlive, &true)?;
        setsockopt(&socket, sockopt::TcpKeepIdle, &1)?;
        setsockopt(&socket, sockopt::TcpKeepInterval, &1)?;
        setsockopt(&socket, sockopt::TcpKeepCount, &u32::max(milliseconds / 1_000, 2))?;
        setsockopt(&socket, sockopt::TcpUserTimeout, &milliseconds)?;
        Ok(())
    }
}
