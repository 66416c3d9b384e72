//! What makes a system on trial healthy, and how long it has for that.

use std::{io, path::Path, time::Duration};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::UnixStream,
    time::timeout,
};

/// How long a trial has to be healthy without a break.
pub(super) const HEALTHY: Duration = Duration::from_secs(60);
/// How long a daemon waits for that, unless [`PATIENCE_WORD`] says otherwise.
pub(super) const PATIENCE: Duration = Duration::from_secs(8 * 60);
/// The kernel's word, in a slot's `cmdline.txt`, for how many seconds the trial of that slot may
/// stay without health: for systems that need longer to get well, and for tests.
const PATIENCE_WORD: &str = "bramble.trial=";

/// Whether a trial has what a healthy board has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Health {
    /// Its data is what it has on its card, not a stand-in of this boot.
    pub(super) has_its_data: bool,
    /// It can start the trial boot of the next update.
    pub(super) can_update: bool,
    /// It has an address: what came over the network must not be the end of that.
    pub(super) has_network: bool,
    /// It is a member of its cluster, and somebody leads that.
    pub(super) is_member: bool,
    /// Its API answers.
    pub(super) answers: bool,
    /// All tasks that it is to run do.
    pub(super) has_its_tasks: bool,
}

impl Health {
    /// What is missing, for people; `None` if nothing is.
    pub(super) fn missing(self) -> Option<&'static str> {
        match self {
            Self { has_its_data: false, .. } => Some("the data partition was unavailable"),
            Self { can_update: false, .. } => Some("the board's firmware was unreachable"),
            Self { has_network: false, .. } => Some("the network was unavailable"),
            Self { is_member: false, .. } => Some("the node did not rejoin its cluster"),
            Self { answers: false, .. } => Some("the API did not respond"),
            Self { has_its_tasks: false, .. } => Some("the node's tasks did not restart"),
            _ => None,
        }
    }
}

/// How long a trial may stay without health, by the words that the kernel was started with.
pub(super) fn patience(words: &[String]) -> Duration {
    let seconds = words.iter().rev().find_map(|word| word.strip_prefix(PATIENCE_WORD));
    seconds.and_then(|seconds| seconds.parse().ok()).map_or(PATIENCE, Duration::from_secs)
}

/// Whether the API answers at its socket, as it must for the next update to come in.
pub(super) async fn answers(socket: &Path, within: Duration) -> bool {
    let ask = async {
        let mut stream = UnixStream::connect(socket).await?;
        stream.write_all(b"GET /bramble/board HTTP/1.0\r\n\r\n").await?;
        let mut status = [0; "HTTP/1.0 200".len()];
        stream.read_exact(&mut status).await?;
        io::Result::Ok(status.ends_with(b" 200"))
    };
    matches!(timeout(within, ask).await, Ok(Ok(true)))
}

#[cfg(test)]
mod tests {
    use tokio::net::UnixListener;

    use super::*;

    const WELL: Health = Health {
        has_its_data: true,
        can_update: true,
        has_network: true,
        is_member: true,
        answers: true,
        has_its_tasks: true,
    };

    #[test]
    fn a_board_without_its_network_or_its_data_is_not_healthy() {
        assert_eq!(WELL.missing(), None);
        let deaf = Health { has_network: false, ..WELL };
        assert_eq!(deaf.missing(), Some("the network was unavailable"));
        let stuck = Health { can_update: false, ..WELL };
        assert_eq!(stuck.missing(), Some("the board's firmware was unreachable"));
        // Without its data it may well be a member again: as another board.
        let stranger = Health { has_its_data: false, ..WELL };
        assert_eq!(stranger.missing(), Some("the data partition was unavailable"));
    }

    #[test]
    fn a_slot_says_how_long_its_trial_may_take() {
        let words = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(patience(&words("quiet bramble.slot=b")), PATIENCE);
        assert_eq!(patience(&words("bramble.trial=30 quiet")), Duration::from_secs(30));
        assert_eq!(patience(&words("bramble.trial=soon")), PATIENCE);
    }

    /// A server that answers every request with `answer`, or never if that is `None`.
    fn serve(socket: &Path, answer: Option<&'static str>) {
        let listener = UnixListener::bind(socket).expect("a socket");
        tokio::spawn(async move {
            let mut silent = Vec::new();
            while let Ok((mut stream, _)) = listener.accept().await {
                let _ = stream.read(&mut [0; 64]).await;
                match answer {
                    Some(answer) => stream.write_all(answer.as_bytes()).await.expect("it is read"),
                    None => silent.push(stream),
                }
            }
        });
    }

    #[tokio::test]
    async fn an_api_that_accepts_and_never_answers_does_not_hold_up_the_verdict() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = |name: &str| folder.path().join(name);
        let patient = Duration::from_secs(60);
        assert!(!answers(&path("none"), patient).await);
        serve(&path("well"), Some("HTTP/1.0 200 OK\r\n\r\n{}"));
        assert!(answers(&path("well"), patient).await);
        serve(&path("ill"), Some("HTTP/1.0 500 Internal Server Error\r\n\r\n"));
        assert!(!answers(&path("ill"), patient).await);
        serve(&path("silent"), None);
        assert!(!answers(&path("silent"), Duration::from_millis(50)).await);
    }
}
