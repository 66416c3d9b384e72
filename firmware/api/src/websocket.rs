//! WebSockets (RFC 6455), for clients that cannot take a connection out of HTTP in Docker's own way.
//!
//! Only what a stream of bytes needs: what the client says, in messages of whichever kind, is the stream;
//! what it hears comes in binary ones. There are no extensions.

use std::{future::pending, io, pin::pin};

use axum::{
    extract::Request,
    http::{HeaderMap, HeaderValue, header},
    response::Response,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, duplex, split},
    sync::mpsc,
};

use crate::{
    error::ApiError,
    hijack::{Line, Shape, hijack},
};

/// What a server puts behind a client's key to show that it understood.
const UNDERSTOOD: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// Bytes that wait between a client and whom it talks to.
const WAITING: usize = 64 * 1_024;
/// Bytes that are passed on at once.
const PIECE: usize = 32 * 1_024;
/// Bytes in a message about the connection itself, at most.
const CONTROL_BYTES: u64 = 125;
/// Answers to such messages that wait.
const REPLIES: usize = 4;

/// The kinds of messages.
const CONTINUATION: u8 = 0;
const TEXT: u8 = 1;
const BINARY: u8 = 2;
const CLOSE: u8 = 8;
const PING: u8 = 9;
const PONG: u8 = 10;
/// Beside the kind: the message ends here.
const LAST: u8 = 0x80;
/// The status of an ordinary end, 1000.
const ORDINARY: [u8; 2] = [0x03, 0xe8];

/// Whether a request asks for a WebSocket.
pub(crate) fn is_asked_for(headers: &HeaderMap) -> bool {
    let upgrade = headers.get(header::UPGRADE);
    upgrade.is_some_and(|upgrade| upgrade.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Answers a request by a conversation, which begins when the client has the answer's head.
///
/// # Errors
/// If the client asks for no WebSocket.
pub(crate) fn answer<F>(
    request: Request,
    converse: impl FnOnce(Line) -> F + Send + 'static,
) -> Result<Response, ApiError>
where
    F: Future<Output = ()> + Send,
{
    let key = request.headers().get(header::SEC_WEBSOCKET_KEY);
    let Some(key) = key.filter(|_| is_asked_for(request.headers())) else {
        let message = "this endpoint requires a WebSocket connection (`Upgrade: websocket`)";
        return Err(ApiError::BadRequest(message.to_owned()));
    };
    let accepted = accept(key.as_bytes())?;
    let protocols = request.headers().get(header::SEC_WEBSOCKET_PROTOCOL);
    let protocols = protocols.and_then(|protocols| protocols.to_str().ok()).unwrap_or_default();
    // Some clients go away unless they get one of those that they named.
    let protocol = protocols.split(',').next().unwrap_or_default().trim().to_owned();
    let mut response = hijack(request, Shape::Raw, |client| async move {
        let (near, far) = duplex(WAITING);
        let mut carrying = pin!(carry(client, near));
        tokio::select! {
            () = &mut carrying => return,
            () = converse(Box::new(far)) => {}
        }
        // Its last words are on their way.
        carrying.await;
    });
    let headers = response.headers_mut();
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(header::SEC_WEBSOCKET_ACCEPT, accepted);
    if let Some(protocol) = HeaderValue::from_str(&protocol).ok().filter(|it| !it.is_empty()) {
        headers.insert(header::SEC_WEBSOCKET_PROTOCOL, protocol);
    }
    Ok(response)
}

/// What shows the client with that key that it was understood.
fn accept(key: &[u8]) -> Result<HeaderValue, ApiError> {
    let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    context.update(key);
    context.update(UNDERSTOOD);
    HeaderValue::from_str(&STANDARD.encode(context.finish()))
        .map_err(|error| ApiError::internal(&error))
}

/// Passes on what a client says, out of its messages, and what it is to hear, in such. Ends when one of
/// both has said all.
async fn carry(client: Line, stream: DuplexStream) {
    let (from_client, to_client) = split(client);
    let (heard, said) = split(stream);
    let (replies, waiting) = mpsc::channel(REPLIES);
    tokio::select! {
        // It broke off, or it says what nobody can read.
        _ = listen(from_client, said, replies) => {}
        _ = speak(heard, to_client, waiting) => {}
    }
}

/// A message about the connection, to be sent.
type Reply = (u8, Vec<u8>);

/// Passes on what the client says. After its last message it waits for the end: the reply is on its way.
async fn listen(
    mut client: impl AsyncRead + Unpin,
    mut said: impl AsyncWrite + Unpin,
    replies: mpsc::Sender<Reply>,
) -> io::Result<()> {
    let mut piece = vec![0; PIECE];
    loop {
        let mut message = Message::read(&mut client).await?;
        match message.kind {
            CONTINUATION | TEXT | BINARY => {
                while let Some(length) = message.next(&mut client, &mut piece).await? {
                    said.write_all(&piece[..length]).await?;
                }
            }
            CLOSE | PING | PONG if message.left <= CONTROL_BYTES => {
                let mut content = Vec::new();
                while let Some(length) = message.next(&mut client, &mut piece).await? {
                    content.extend_from_slice(&piece[..length]);
                }
                let reply = if message.kind == PING { PONG } else { message.kind };
                if message.kind != PONG && replies.send((reply, content)).await.is_err() {
                    return Ok(());
                }
                if message.kind == CLOSE {
                    return pending().await;
                }
            }
            _ => return Err(io::ErrorKind::InvalidData.into()),
        }
    }
}

/// Tells the client what it is to hear, and answers what it says about the connection.
async fn speak(
    mut heard: impl AsyncRead + Unpin,
    mut client: impl AsyncWrite + Unpin,
    mut replies: mpsc::Receiver<Reply>,
) -> io::Result<()> {
    let mut piece = Vec::with_capacity(PIECE);
    let last = loop {
        piece.clear();
        tokio::select! {
            read = heard.read_buf(&mut piece) => match read {
                Ok(1..) => write(&mut client, BINARY, &piece).await?,
                Ok(0) | Err(_) => break ORDINARY.to_vec(),
            },
            Some((kind, content)) = replies.recv() => match kind {
                CLOSE => break content,
                kind => write(&mut client, kind, &content).await?,
            },
        }
    };
    write(&mut client, CLOSE, &last).await?;
    client.shutdown().await
}

/// Sends a whole message.
async fn write(client: &mut (impl AsyncWrite + Unpin), kind: u8, content: &[u8]) -> io::Result<()> {
    let mut message = vec![LAST | kind];
    match (u8::try_from(content.len()), u16::try_from(content.len())) {
        (Ok(length @ ..126), _) => message.push(length),
        (_, Ok(length)) => {
            message.push(126);
            message.extend(length.to_be_bytes());
        }
        _ => {
            message.push(127);
            message.extend(u64::try_from(content.len()).unwrap_or(u64::MAX).to_be_bytes());
        }
    }
    message.extend_from_slice(content);
    client.write_all(&message).await
}

/// A message, or a part of one, that a client sends.
struct Message {
    kind: u8,
    /// How many bytes have not been read.
    left: u64,
    /// What they are mixed with, from the next one on.
    mask: [u8; 4],
}

impl Message {
    /// Reads what stands before the content.
    async fn read(client: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let (first, second) = (client.read_u8().await?, client.read_u8().await?);
        let left = match second & 0x7f {
            126 => client.read_u16().await?.into(),
            127 => client.read_u64().await?,
            length => length.into(),
        };
        // No extension was agreed on, and clients mask all that they say.
        if first & 0x70 != 0 || second & 0x80 == 0 {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut mask = [0; 4];
        client.read_exact(&mut mask).await?;
        Ok(Self { kind: first & 0x0f, left, mask })
    }

    /// Reads what is there of its content, and says how much; `None` behind its end.
    async fn next(
        &mut self,
        client: &mut (impl AsyncRead + Unpin),
        piece: &mut [u8],
    ) -> io::Result<Option<usize>> {
        let most = usize::try_from(self.left).unwrap_or(usize::MAX).min(piece.len());
        if most == 0 {
            return Ok(None);
        }
        let length = client.read(&mut piece[..most]).await?;
        if length == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        for (byte, mask) in piece[..length].iter_mut().zip(self.mask.into_iter().cycle()) {
            *byte ^= mask;
        }
        self.mask.rotate_left(length % 4);
        self.left -= u64::try_from(length).unwrap_or(self.left);
        Ok(Some(length))
    }
}

#[cfg(test)]
mod tests {
    use axum::{Router, routing::get};
    use tokio::io::copy;

    use super::*;
    use crate::connections::{Client, Connections};

    /// Says again what it hears, until nothing comes.
    async fn echo(request: Request) -> Result<Response, ApiError> {
        answer(request, |line| async move {
            let (mut heard, mut said) = split(line);
            drop(copy(&mut heard, &mut said).await);
            drop(said.shutdown().await);
        })
    }

    /// A connection that has become a WebSocket, and the answer's head.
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

    /// What a client sends: all of it masked.
    fn masked(kind: u8, content: &[u8]) -> Vec<u8> {
        let mask = [1, 2, 3, 4_u8];
        let length = u8::try_from(content.len()).expect("a short message");
        let content = content.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask);
        [LAST | kind, 0x80 | length].into_iter().chain(mask).chain(content).collect()
    }

    async fn hears(client: &mut DuplexStream, kind: u8, content: &[u8]) {
        let mut heard = vec![0; content.len() + 2];
        client.read_exact(&mut heard).await.unwrap();
        assert_eq!((heard[0], &heard[2..]), (LAST | kind, content));
    }

    #[tokio::test]
    async fn a_client_is_heard_and_answered_until_it_says_goodbye() {
        let (mut client, head) = connect().await;
        assert!(head.starts_with("http/1.1 101 "), "{head}");
        // The answer to this key stands in the standard.
        assert!(head.contains("sec-websocket-accept: s3pplmbitxaq9kygzzhzrbk+xoo=\r\n"), "{head}");
        assert!(head.contains("sec-websocket-protocol: chat\r\n"), "{head}");
        client.write_all(&masked(TEXT, b"hello")).await.unwrap();
        hears(&mut client, BINARY, b"hello").await;
        client.write_all(&masked(PING, b"there?")).await.unwrap();
        hears(&mut client, PONG, b"there?").await;
        client.write_all(&masked(CLOSE, &ORDINARY)).await.unwrap();
        hears(&mut client, CLOSE, &ORDINARY).await;
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn what_is_not_masked_ends_the_connection() {
        let (mut client, _) = connect().await;
        client.write_all(&[LAST | TEXT, 2, b'h', b'i']).await.unwrap();
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
    }
}
