//! A scripted node for tests.

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::UnixListener,
};

/// Serves the scripted responses in order and returns the requests.
pub(crate) async fn answer(listener: UnixListener, script: &[(&str, &str)]) -> Vec<String> {
    let mut requests = Vec::new();
    for (head, body) in script {
        let (mut stream, _) = listener.accept().await.expect("accept a connection");
        let mut request = Vec::new();
        while !request.windows(4).any(|end| end == b"\r\n\r\n") {
            stream.read_buf(&mut request).await.expect("read the request");
        }
        let request = String::from_utf8_lossy(&request);
        requests.push(request.split(" HTTP").next().unwrap_or_default().to_owned());
        let response = format!("HTTP/1.1 {head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        stream.write_all(response.as_bytes()).await.expect("write the response");
    }
    requests
}
