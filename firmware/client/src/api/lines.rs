//! Streaming responses in JSON Lines format.

use anyhow::{Context, Result, bail};
use bytes::BytesMut;
use hyper::body::Incoming;
use serde::de::DeserializeOwned;

use super::next_chunk;

/// The lines of a response.
#[derive(Debug)]
pub(crate) struct Lines {
    body: Incoming,
    unread: BytesMut,
    max_line_bytes: usize,
}

impl Lines {
    /// Reads a response with lines of at most `max_line_bytes` bytes.
    pub(crate) fn of(body: Incoming, max_line_bytes: usize) -> Self {
        Self { body, unread: BytesMut::new(), max_line_bytes }
    }

    /// The next line; `None` at the end of the response.
    pub(crate) async fn next<L: DeserializeOwned>(&mut self) -> Result<Option<L>> {
        let mut searched = 0;
        loop {
            if let Some(end) = self.unread[searched..].iter().position(|byte| *byte == b'\n') {
                let line = self.unread.split_to(searched + end + 1);
                searched = 0;
                if line.len() == 1 {
                    continue;
                }
                return serde_json::from_slice(&line).context("invalid response from the node");
            }
            searched = self.unread.len();
            if searched > self.max_line_bytes {
                bail!("invalid response from the node: a line is too long");
            }
            let chunk = next_chunk(&mut self.body).await.context("the response was interrupted")?;
            let Some(chunk) = chunk else { return Ok(None) };
            self.unread.extend_from_slice(&chunk);
        }
    }
}
