//! Streams build output to the client.

use bramble_cluster::Digest;
use tokio::sync::mpsc;

/// The number of buffered messages, beyond which a slow client blocks the build.
const MESSAGES: usize = 256;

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
pub struct Gone;

/// The sending end of a build's output.
#[derive(Debug, Clone)]
pub struct Output(mpsc::Sender<BuildMessage>);

impl Output {
    /// Creates an output and its receiver.
    pub fn new() -> (Self, mpsc::Receiver<BuildMessage>) {
        let (sender, receiver) = mpsc::channel(MESSAGES);
        (Self(sender), receiver)
    }

    /// Sends text.
    pub async fn send_text(&self, text: impl Into<String> + Send) -> Result<(), Gone> {
        self.tell(BuildMessage::Text(text.into())).await
    }

    /// Sends a message.
    pub async fn tell(&self, told: BuildMessage) -> Result<(), Gone> {
        self.0.send(told).await.map_err(|_| Gone)
    }

    /// Waits until the client disconnects.
    pub async fn gone(&self) -> Gone {
        self.0.closed().await;
        Gone
    }
}
