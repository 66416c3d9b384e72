//! Streams build output to the client.

use bramble_cluster::Digest;
use tokio::sync::mpsc;

/// The number of buffered messages, beyond which a slow client blocks the build.
const CHANNEL_CAPACITY: usize = 256;

/// A message to the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BuildMessage {
    /// A chunk of human-readable output.
    Text(String),
    /// The id of the image that was built.
    Image(Digest),
    /// The build failed.
    Failure {
        /// The error message.
        message: String,
        /// The exit code for `docker build`.
        code: i32,
    },
}

/// The client disconnected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("Build cancelled")]
pub struct Disconnected;

/// The sending end of a build's output.
#[derive(Debug, Clone)]
pub struct Output(mpsc::Sender<BuildMessage>);

impl Output {
    /// Creates an output and its receiver.
    pub fn new() -> (Self, mpsc::Receiver<BuildMessage>) {
        let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
        (Self(sender), receiver)
    }

    /// Sends text.
    pub async fn send_text(&self, text: impl Into<String> + Send) -> Result<(), Disconnected> {
        self.send(BuildMessage::Text(text.into())).await
    }

    /// Sends a message.
    pub async fn send(&self, message: BuildMessage) -> Result<(), Disconnected> {
        self.0.send(message).await.map_err(|_| Disconnected)
    }

    /// Waits until the client disconnects.
    pub async fn disconnected(&self) -> Disconnected {
        self.0.closed().await;
        Disconnected
    }
}
