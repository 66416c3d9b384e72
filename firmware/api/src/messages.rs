//! Progress responses as JSON lines.

use axum::response::Response;
use bramble_api_types::system::StreamMessage;
use bramble_control::ControlError;
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use crate::streams::{self, JSON};

/// The number of messages buffered for a slow client.
const BUFFERED_MESSAGES: usize = 256;

/// Sends progress messages to a client.
#[derive(Debug, Clone)]
pub(crate) struct Messages(mpsc::Sender<Result<Vec<Value>, ControlError>>);

impl Messages {
    /// Sends a progress message. A slow client may miss these, but never the result.
    pub(crate) fn send(&self, message: Value) {
        let _ = self.0.try_send(Ok(vec![message]));
    }

    /// Waits until the client disconnects.
    pub(crate) async fn disconnected(&self) {
        self.0.closed().await;
    }
}

/// An error message in Docker's format.
pub(crate) fn failure(reason: &str) -> Value {
    let mut message = json!(StreamMessage { stream: None, error: Some(reason.to_owned()) });
    message["errorDetail"] = json!({"message": reason});
    message
}

/// Runs a long operation and streams its progress and result. The headers wait for the first
/// message, so an immediate failure gets an error status.
pub(crate) async fn respond<F>(action: impl FnOnce(Messages) -> F) -> Result<Response, ControlError>
where
    F: Future<Output = Result<Vec<Value>, ControlError>> + Send + 'static,
{
    let (sender, mut received) = mpsc::channel(BUFFERED_MESSAGES);
    let future = action(Messages(sender.clone()));
    bramble_threads::spawn(async move {
        let result = future.await;
        // The client may have disconnected.
        let _ = sender.send(result).await;
    });
    let first = match received.recv().await {
        Some(Err(error)) => return Err(error),
        Some(Ok(first)) => first,
        None => Vec::new(),
    };
    let rest = stream::poll_fn(move |context| received.poll_recv(context));
    let lines = stream::iter([Ok(first)]).chain(rest).map(|batch| {
        let messages = batch.unwrap_or_else(|error| vec![failure(&error.to_string())]);
        messages.iter().map(streams::line).collect::<String>()
    });
    Ok(streams::respond(JSON, lines))
}
