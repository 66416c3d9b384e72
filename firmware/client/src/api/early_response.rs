//! Keeps the response of a node that refuses an upload and closes the connection.
//!
//! hyper gives up at the first failed write, even if the response is waiting to be read.

use std::{
    io::{self, ErrorKind},
    pin::Pin,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A stream whose writes stall once the peer has closed it. The reader sees the response, then the end.
pub(super) struct EarlyResponse<S> {
    pub(super) stream: S,
    /// An upgraded connection reports every error, because it may have no reader.
    pub(super) is_upgrade: bool,
}

impl<S> EarlyResponse<S> {
    fn stall_if_closed<T>(&self, poll: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        let closed = [ErrorKind::BrokenPipe, ErrorKind::ConnectionReset];
        match poll {
            Poll::Ready(Err(error)) if !self.is_upgrade && closed.contains(&error.kind()) => {
                Poll::Pending
            }
            poll => poll,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for EarlyResponse<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for EarlyResponse<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.stall_if_closed(poll)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_flush(context);
        self.stall_if_closed(poll)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read, Write},
        net::Shutdown,
        os::unix::net::UnixListener,
        thread,
        time::Duration,
    };

    use hyper::Method;

    use crate::api::{Client, Query, json_body, request};

    #[tokio::test]
    async fn a_refusal_or_the_end_is_read_after_the_upload_has_failed() {
        let refusal = "HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n";
        for (response, expected) in [(refusal, "400"), ("", "did not respond")] {
            let directory = tempfile::tempdir().unwrap();
            let socket = directory.path().join("socket");
            let listener = UnixListener::bind(&socket).unwrap();
            let node = thread::spawn(move || {
                let (mut stream, _) = listener.accept().unwrap();
                stream.read_exact(&mut [0]).unwrap();
                stream.shutdown(Shutdown::Read).unwrap();
                stream.read_to_end(&mut Vec::new()).unwrap();
                thread::sleep(Duration::from_millis(100));
                stream.write_all(response.as_bytes()).unwrap();
            });
            let body = json_body(&"x".repeat(4 << 20)).unwrap();
            let upload = request(Method::POST, "/upload", &Query::new(), body).unwrap();
            let error = Client::new(socket.to_str()).unwrap().exchange(upload).await.unwrap_err();
            assert!(format!("{error:#}").contains(expected), "{error:#}");
            node.join().unwrap();
        }
    }
}
