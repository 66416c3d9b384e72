//! Connects the standard streams to a remote process.

use std::{
    future::pending,
    io::{self, Read, Write},
    thread,
};

use anyhow::{Context, Result};
use bramble_api_types::frames::Channel;
use bytes::BytesMut;
use ratatui_crossterm::crossterm::terminal::{disable_raw_mode, enable_raw_mode};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::mpsc,
};

use crate::api::frames::next_frame;

const CHUNK_BYTES: usize = 32 * 1_024;
/// How many chunks of input are read ahead.
const BUFFERED_CHUNKS: usize = 4;

/// Keeps the terminal in raw mode until it is dropped.
pub(super) struct RawMode;

impl RawMode {
    pub(super) fn enable() -> Result<Self> {
        enable_raw_mode().context("failed to put the terminal into raw mode")?;
        Ok(Self)
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // The terminal may have been closed.
        let _ = disable_raw_mode();
    }
}

/// Sends standard input, then half-closes the connection. Only the end of output ends a session.
pub(super) async fn copy_input(mut remote: impl AsyncWrite + Unpin) -> ! {
    let (sender, mut chunks) = mpsc::channel::<Vec<u8>>(BUFFERED_CHUNKS);
    // A pending read of tokio's stdin would block the runtime's shutdown.
    thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(length @ 1..) = io::stdin().read(&mut buffer) {
            if sender.blocking_send(buffer[..length].to_vec()).is_err() {
                break;
            }
        }
    });
    while let Some(chunk) = chunks.recv().await {
        if remote.write_all(&chunk).await.is_err() || remote.flush().await.is_err() {
            break;
        }
    }
    // The process may have exited without reading its input.
    let _ = remote.shutdown().await;
    pending().await
}

/// Prints the output until it ends. Returns false if the local reader closed its pipe first.
pub(super) async fn copy_output(mut remote: impl AsyncRead + Unpin, is_raw: bool) -> Result<bool> {
    let mut buffer = BytesMut::new();
    loop {
        buffer.reserve(CHUNK_BYTES);
        match remote.read_buf(&mut buffer).await {
            Ok(0) => return Ok(true),
            Ok(_) => {}
            // A process that exits with unread input resets the connection.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset && buffer.is_empty() => {
                return Ok(true);
            }
            Err(error) => return Err(error).context("the output stream was interrupted"),
        }
        if is_raw && !write(Channel::Stdout, &buffer.split())? {
            return Ok(false);
        }
        while let Some((channel, content)) = next_frame(&mut buffer)? {
            if !write(channel, &content)? {
                return Ok(false);
            }
        }
    }
}

fn write(channel: Channel, content: &[u8]) -> io::Result<bool> {
    let written = match channel {
        Channel::Stdout => io::stdout().write_all(content).and_then(|()| io::stdout().flush()),
        Channel::Stderr | Channel::Engine => io::stderr().write_all(content),
    };
    match written {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        other => other.map(|()| true),
    }
}
