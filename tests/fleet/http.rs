//! A raw HTTP client for tests that check exact API responses.

use std::{
    io::{BufRead, BufReader, ErrorKind, Read, Write},
    os::unix::net::UnixStream,
    path::Path,
    time::Duration,
};

use serde_json::Value;

/// An API response.
#[derive(Debug)]
pub struct Response {
    pub status: u16,
    /// Whether it is marked as possibly stale.
    pub is_stale: bool,
    /// The JSON body; null if there is none.
    pub body: Value,
}

/// Sends a request; `None` if the response is incomplete and the outcome unknown.
pub fn request(
    socket: &Path,
    method: &str,
    path: &str,
    body: Option<&Value>,
    timeout: Duration,
) -> Option<Response> {
    let mut stream = UnixStream::connect(socket).ok()?;
    stream.set_read_timeout(Some(timeout)).ok()?;
    stream.set_write_timeout(Some(timeout)).ok()?;
    let body = body.map(Value::to_string).unwrap_or_default();
    let length = body.len();
    let request = format!(
        "{method} {path} HTTP/1.1\r\nHost: board\r\nConnection: close\r\n\
         Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).ok()?;
    let mut response = Vec::new();
    // The server may reject a request without reading its body.
    if stream
        .read_to_end(&mut response)
        .is_err_and(|error| error.kind() != ErrorKind::ConnectionReset)
    {
        return None;
    }
    parse(&String::from_utf8(response).ok()?)
}

/// The first line of a stream of JSON.
pub fn first_line(socket: &Path, path: &str, timeout: Duration) -> Option<Value> {
    let mut stream = UnixStream::connect(socket).ok()?;
    stream.set_read_timeout(Some(timeout)).ok()?;
    // HTTP/1.0 avoids chunked encoding.
    write!(stream, "GET {path} HTTP/1.0\r\nHost: board\r\n\r\n").ok()?;
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    serde_json::from_str(&lines.find(|line| line.starts_with('{'))?).ok()
}

fn parse(text: &str) -> Option<Response> {
    let (head, body) = text.split_once("\r\n\r\n")?;
    let status = head.strip_prefix("HTTP/1.1 ")?.get(..3)?.parse().ok()?;
    let head = head.to_ascii_lowercase();
    let body = match head.contains("transfer-encoding: chunked") {
        true => unchunk(body),
        false => body.to_owned(),
    };
    let body = if body.is_empty() { Value::Null } else { serde_json::from_str(&body).ok()? };
    Some(Response { status, is_stale: head.contains("\r\nbramble-state-age:"), body })
}

fn unchunk(mut body: &str) -> String {
    let mut decoded = String::new();
    while let Some((length, rest)) = body.split_once("\r\n") {
        let Ok(length) = usize::from_str_radix(length.trim(), 16) else { break };
        let Some(chunk) = rest.get(..length) else { break };
        decoded.push_str(chunk);
        body = rest.get(length + 2..).unwrap_or_default();
    }
    decoded
}
