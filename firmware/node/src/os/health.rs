//! The health checks of a trial boot, and its timeout.

use std::{io, path::Path, time::Duration};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::UnixStream,
    time::timeout,
};

/// How long a trial boot must be healthy without interruption.
pub(super) const HEALTHY_FOR: Duration = Duration::from_secs(60);
/// How long the daemon waits for that, unless [`TIMEOUT_PARAMETER`] is set.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(8 * 60);
/// The kernel parameter, in a slot's `cmdline.txt`, that sets its timeout in seconds.
const TIMEOUT_PARAMETER: &str = "bramble.trial=";

/// The results of the health checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Health {
    /// The data partition is mounted, not a temporary substitute.
    pub(super) has_data: bool,
    /// The node can start the trial boot of the next update.
    pub(super) can_update: bool,
    /// It has an IP address, so the next update can reach it.
    pub(super) has_network: bool,
    /// It is a member of its cluster, which has a leader.
    pub(super) is_member: bool,
    /// Its API responds.
    pub(super) api_responds: bool,
    /// All of its assigned tasks are running.
    pub(super) runs_tasks: bool,
}

impl Health {
    /// The first failed check, as the reason for a rollback.
    pub(super) fn fault(self) -> Option<&'static str> {
        match self {
            Self { has_data: false, .. } => Some("the data partition was unavailable"),
            Self { can_update: false, .. } => Some("the board's firmware was unreachable"),
            Self { has_network: false, .. } => Some("the network was unavailable"),
            Self { is_member: false, .. } => Some("the node did not rejoin its cluster"),
            Self { api_responds: false, .. } => Some("the API did not respond"),
            Self { runs_tasks: false, .. } => Some("the node's tasks did not restart"),
            _ => None,
        }
    }
}

/// How long a trial boot may be unhealthy, according to the kernel command line.
pub(super) fn trial_timeout(arguments: &[String]) -> Duration {
    let seconds =
        arguments.iter().rev().find_map(|argument| argument.strip_prefix(TIMEOUT_PARAMETER));
    seconds.and_then(|seconds| seconds.parse().ok()).map_or(DEFAULT_TIMEOUT, Duration::from_secs)
}

/// Whether the API responds on its socket, as it must to receive the next update.
pub(super) async fn api_responds(socket: &Path, within: Duration) -> bool {
    let request = async {
        let mut stream = UnixStream::connect(socket).await?;
        stream.write_all(b"GET /bramble/board HTTP/1.0\r\n\r\n").await?;
        let mut status = [0; "HTTP/1.0 200".len()];
        stream.read_exact(&mut status).await?;
        io::Result::Ok(status.ends_with(b" 200"))
    };
    matches!(timeout(within, request).await, Ok(Ok(true)))
}

#[cfg(test)]
mod tests {
    use tokio::net::UnixListener;

    use super::*;

    const HEALTHY: Health = Health {
        has_data: true,
        can_update: true,
        has_network: true,
        is_member: true,
        api_responds: true,
        runs_tasks: true,
    };

    #[test]
    fn a_node_without_its_network_or_its_data_is_not_healthy() {
        assert_eq!(HEALTHY.fault(), None);
        let offline = Health { has_network: false, ..HEALTHY };
        assert_eq!(offline.fault(), Some("the network was unavailable"));
        let stuck = Health { can_update: false, ..HEALTHY };
        assert_eq!(stuck.fault(), Some("the board's firmware was unreachable"));
        // Without its data it may have rejoined, but as another node.
        let without_data = Health { has_data: false, ..HEALTHY };
        assert_eq!(without_data.fault(), Some("the data partition was unavailable"));
    }

    #[test]
    fn a_kernel_parameter_sets_the_timeout() {
        let arguments = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(trial_timeout(&arguments("quiet bramble.slot=b")), DEFAULT_TIMEOUT);
        assert_eq!(trial_timeout(&arguments("bramble.trial=30 quiet")), Duration::from_secs(30));
        assert_eq!(trial_timeout(&arguments("bramble.trial=soon")), DEFAULT_TIMEOUT);
    }

    /// A server that answers every request with `response`, or never if that is `None`.
    fn serve(socket: &Path, response: Option<&'static str>) {
        let listener = UnixListener::bind(socket).expect("open a socket");
        tokio::spawn(async move {
            let mut silent = Vec::new();
            while let Ok((mut stream, _)) = listener.accept().await {
                let _ = stream.read(&mut [0; 64]).await;
                match response {
                    Some(response) => stream.write_all(response.as_bytes()).await.unwrap(),
                    None => silent.push(stream),
                }
            }
        });
    }

    #[tokio::test]
    async fn an_unresponsive_api_does_not_block_the_health_check() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let generous = Duration::from_secs(60);
        assert!(!api_responds(&path("none"), generous).await);
        serve(&path("well"), Some("HTTP/1.0 200 OK\r\n\r\n{}"));
        assert!(api_responds(&path("well"), generous).await);
        serve(&path("ill"), Some("HTTP/1.0 500 Internal Server Error\r\n\r\n"));
        assert!(!api_responds(&path("ill"), generous).await);
        serve(&path("silent"), None);
        assert!(!api_responds(&path("silent"), Duration::from_millis(50)).await);
    }
}
