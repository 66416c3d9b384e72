//! Escapes double quotes in a connection's first request line. `curl` sends JSON in a query
//! unescaped (`?filters={"status":["running"]}`). Docker Engine accepts that, but hyper rejects it.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The read size until the end of the first line.
const READ_BYTES: usize = 4_096;

/// A stream that replaces each double quote in its first line with `%22`.
#[derive(Debug)]
pub(super) struct QuoteEscaper<S> {
    stream: S,
    /// Whether the first line has ended.
    is_line_complete: bool,
    /// Buffered input.
    pending: Vec<u8>,
}

impl<S> QuoteEscaper<S> {
    pub(super) const fn new(stream: S) -> Self {
        Self { stream, is_line_complete: false, pending: Vec::new() }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for QuoteEscaper<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.pending.is_empty() {
            if this.is_line_complete {
                return Pin::new(&mut this.stream).poll_read(context, buffer);
            }
            let mut bytes = [0; READ_BYTES];
            let mut read = ReadBuf::new(&mut bytes);
            ready!(Pin::new(&mut this.stream).poll_read(context, &mut read))?;
            for &byte in read.filled() {
                if byte == b'"' && !this.is_line_complete {
                    this.pending.extend_from_slice(b"%22");
                } else {
                    this.is_line_complete |= byte == b'\n';
                    this.pending.push(byte);
                }
            }
        }
        let length = this.pending.len().min(buffer.remaining());
        buffer.put_slice(&this.pending[..length]);
        this.pending.drain(..length);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for QuoteEscaper<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn quotes_are_escaped_only_in_the_first_line() {
        let sent = b"GET /a?b={\"c\":1} HTTP/1.1\r\nD: \"e\"\r\n\r\n";
        let mut read = String::new();
        QuoteEscaper::new(sent.as_slice()).read_to_string(&mut read).await.expect("a string");
        assert_eq!(read, "GET /a?b={%22c%22:1} HTTP/1.1\r\nD: \"e\"\r\n\r\n");
    }
}
