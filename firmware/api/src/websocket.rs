//! Carries a byte stream over a WebSocket, for clients that cannot hijack an HTTP connection.
//!
//! The client's text and binary messages are the input; the output is sent as binary messages.

use std::{future::pending, pin::pin};

use axum::{
    extract::Request,
    http::{HeaderMap, HeaderValue, header},
    response::Response,
};
use bramble_control::ControlError;
use futures_util::{SinkExt, StreamExt};
use tokio::io::{AsyncWriteExt, DuplexStream, duplex, split};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        self, Message,
        handshake::derive_accept_key,
        protocol::{CloseFrame, Role, WebSocketConfig, frame::coding::CloseCode},
    },
};
use tokio_util::io::ReaderStream;

use crate::hijack::{ClientStream, OutputFormat, hijack};

/// Bytes buffered in each direction.
const BUFFER_BYTES: usize = 64 * 1_024;
/// The size limit of a client's message.
const MESSAGE_BYTES: usize = 16 * 1_024 * 1_024;

/// Whether a request is a WebSocket upgrade.
pub(crate) fn is_requested(headers: &HeaderMap) -> bool {
    let upgrade = headers.get(header::UPGRADE);
    upgrade.is_some_and(|upgrade| upgrade.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Accepts a WebSocket, and runs `handler` once the response has been sent.
///
/// # Errors
/// If the request is not a WebSocket handshake.
pub(crate) fn accept<F>(
    request: Request,
    handler: impl FnOnce(ClientStream) -> F + Send + 'static,
) -> Result<Response, ControlError>
where
    F: Future<Output = ()> + Send,
{
    let key = request.headers().get(header::SEC_WEBSOCKET_KEY);
    let Some(key) = key.filter(|_| is_requested(request.headers())) else {
        let message = "this endpoint requires a WebSocket connection (`Upgrade: websocket`)";
        return Err(ControlError::BadRequest(message.to_owned()));
    };
    let accepted = HeaderValue::from_str(&derive_accept_key(key.as_bytes()));
    let accepted = accepted.map_err(|error| ControlError::internal(&error))?;
    let protocols = request.headers().get(header::SEC_WEBSOCKET_PROTOCOL);
    let protocols = protocols.and_then(|protocols| protocols.to_str().ok()).unwrap_or_default();
    // Some clients disconnect unless one of their protocols is accepted.
    let protocol = protocols.split(',').next().unwrap_or_default().trim().to_owned();
    let mut response = hijack(request, OutputFormat::Raw, |client| async move {
        let (near, far) = duplex(BUFFER_BYTES);
        let mut relay_task = pin!(relay(client, near));
        tokio::select! {
            () = &mut relay_task => return,
            () = handler(Box::new(far)) => {}
        }
        // Send the remaining output.
        relay_task.await;
    });
    let headers = response.headers_mut();
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(header::SEC_WEBSOCKET_ACCEPT, accepted);
    if let Some(protocol) = HeaderValue::from_str(&protocol).ok().filter(|it| !it.is_empty()) {
        headers.insert(header::SEC_WEBSOCKET_PROTOCOL, protocol);
    }
    Ok(response)
}

/// Copies between the WebSocket and the stream until either ends.
async fn relay(client: ClientStream, stream: DuplexStream) {
    let config = WebSocketConfig::default()
        .read_buffer_size(BUFFER_BYTES)
        .max_message_size(Some(MESSAGE_BYTES));
    let socket = WebSocketStream::from_raw_socket(client, Role::Server, Some(config)).await;
    let ((mut to_client, mut from_client), (output, mut input)) = (socket.split(), split(stream));
    let receive = async {
        while let Some(Ok(message)) = from_client.next().await {
            if (message.is_text() || message.is_binary())
                && input.write_all(&message.into_data()).await.is_err()
            {
                // The process has stopped reading, but its output is still being sent.
                pending::<()>().await;
            }
        }
    };
    let send = async {
        let mut output = ReaderStream::with_capacity(output, BUFFER_BYTES);
        while let Some(Ok(bytes)) = output.next().await {
            to_client.send(Message::Binary(bytes)).await?;
        }
        let frame = CloseFrame { code: CloseCode::Normal, reason: "".into() };
        to_client.send(Message::Close(Some(frame))).await?;
        Ok::<_, tungstenite::Error>(())
    };
    tokio::select! {
        () = receive => {}
        _ = send => {}
    }
}

#[cfg(test)]
mod tests {
    use axum::{Router, routing::get};
    use tokio::io::{AsyncReadExt, copy};

    use super::*;
    use crate::connections::{Client, Connections};

    const TEXT: u8 = 1;
    const BINARY: u8 = 2;
    const CLOSE: u8 = 8;
    const PING: u8 = 9;
    const PONG: u8 = 10;
    const FIN: u8 = 0x80;
    const CLOSE_NORMAL: [u8; 2] = [0x03, 0xe8];

    /// Echoes input until end of file.
    async fn echo(request: Request) -> Result<Response, crate::ApiError> {
        Ok(accept(request, |connection| async move {
            let (mut reader, mut writer) = split(connection);
            drop(copy(&mut reader, &mut writer).await);
            drop(writer.shutdown().await);
        })?)
    }

    /// Opens a WebSocket, and returns the connection and the response headers.
    async fn connect() -> (DuplexStream, String) {
        let (mut near, far) = duplex(1_024);
        let router = Router::new().route("/ws", get(echo));
        tokio::spawn(Connections::default().serve(far, Client::Process(1), router));
        let request = "GET /ws HTTP/1.1\r\nHost: here\r\nConnection: Upgrade\r\nUpgrade: WebSocket\r\n\
                       Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\
                       Sec-WebSocket-Protocol: chat, other\r\n\r\n";
        near.write_all(request.as_bytes()).await.unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(near.read_u8().await.unwrap());
        }
        (near, String::from_utf8(head).unwrap().to_lowercase())
    }

    /// Builds a masked client frame.
    fn masked(kind: u8, content: &[u8]) -> Vec<u8> {
        let mask = [1, 2, 3, 4_u8];
        let length = u8::try_from(content.len()).expect("a short message");
        let content = content.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask);
        [FIN | kind, 0x80 | length].into_iter().chain(mask).chain(content).collect()
    }

    async fn assert_receives(client: &mut DuplexStream, kind: u8, content: &[u8]) {
        let mut received = vec![0; content.len() + 2];
        client.read_exact(&mut received).await.unwrap();
        assert_eq!((received[0], &received[2..]), (FIN | kind, content));
    }

    #[tokio::test]
    async fn messages_are_echoed_until_the_client_closes() {
        let (mut client, head) = connect().await;
        assert!(head.starts_with("http/1.1 101 "), "{head}");
        // The example from RFC 6455.
        assert!(head.contains("sec-websocket-accept: s3pplmbitxaq9kygzzhzrbk+xoo=\r\n"), "{head}");
        assert!(head.contains("sec-websocket-protocol: chat\r\n"), "{head}");
        client.write_all(&masked(TEXT, b"hello")).await.unwrap();
        assert_receives(&mut client, BINARY, b"hello").await;
        client.write_all(&masked(PING, b"there?")).await.unwrap();
        assert_receives(&mut client, PONG, b"there?").await;
        client.write_all(&masked(CLOSE, &CLOSE_NORMAL)).await.unwrap();
        assert_receives(&mut client, CLOSE, &CLOSE_NORMAL).await;
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn an_unmasked_frame_closes_the_connection() {
        let (mut client, _) = connect().await;
        client.write_all(&[FIN | TEXT, 2, b'h', b'i']).await.unwrap();
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
    }
}
