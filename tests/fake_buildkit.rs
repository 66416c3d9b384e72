//! A stand-in for buildkitd, which no package provides. It accepts what Bramble sends to the real one.
//!
//! `Solve` builds `FROM busybox` with one more variable: it pulls through the configured mirror, and
//! pushes to the exporter's name. `Session` returns what it receives, after the session's ID.

use std::{env, fs};

use anyhow::{Context, Result, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use http_body_util::{BodyExt, Full, StreamBody, combinators::BoxBody};
use hyper::{
    HeaderMap, Method, Request, Response,
    body::{Bytes, Frame, Incoming},
    header::HeaderValue,
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use tokio::net::{TcpStream, UnixListener};

const REGISTRY: &str = "127.0.0.1:7500";

type Body = BoxBody<Bytes, hyper::Error>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let socket = argument("--addr=unix://")?;
    // The socket of an earlier run may be left.
    let _ = fs::remove_file(&socket);
    let listener = UnixListener::bind(socket)?;
    loop {
        let (stream, _) = listener.accept().await?;
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        tokio::spawn(server.serve_connection(TokioIo::new(stream), service_fn(respond)));
    }
}

fn argument(prefix: &str) -> Result<String> {
    let value = env::args().find_map(|argument| argument.strip_prefix(prefix).map(str::to_owned));
    value.with_context(|| format!("{prefix} is missing"))
}

async fn respond(request: Request<Incoming>) -> Result<Response<Body>, !> {
    if request.uri().path().ends_with("/Session") {
        let id = request.headers().get("x-docker-expose-session-uuid");
        let greeting = message(id.map_or(b"", HeaderValue::as_bytes));
        let echo = request.into_body().into_data_stream();
        let frames = stream::iter([Ok(greeting)]).chain(echo).map_ok(Frame::data);
        return Ok(Response::new(BodyExt::boxed(StreamBody::new(frames))));
    }
    let mut trailers = HeaderMap::new();
    let status = match solve(request).await {
        Ok(()) => "0",
        Err(error) => {
            trailers.extend(error.to_string().parse().map(|text| (hyper::header::WARNING, text)));
            "2"
        }
    };
    trailers.insert("grpc-status", HeaderValue::from_static(status));
    // The field is a map entry.
    let result = message(b"\x0a\x0aimage.name\x12\x09temporary");
    let frames = stream::iter([Frame::data(result), Frame::trailers(trailers)].map(Ok));
    Ok(Response::new(BodyExt::boxed(StreamBody::new(frames))))
}

/// A framed message whose only field is the first, and is short.
fn message(value: &[u8]) -> Bytes {
    let length = value.len().to_le_bytes()[0];
    [&[0, 0, 0, 0, length + 2, 0x0a, length], value].concat().into()
}

async fn solve(request: Request<Incoming>) -> Result<()> {
    let request = request.into_body().collect().await?.to_bytes();
    let request = String::from_utf8_lossy(&request);
    ensure!(!request.contains("moby"), "exporter moby could not be found");
    ensure!(!request.contains("fail"), "the step failed");
    if request.contains("forget") {
        return Ok(());
    }
    let output = repository(&request).context("nothing to export")?;
    let settings = fs::read_to_string(argument("--config=")?)?;
    let base = format!("{}/library/busybox", repository(&settings).context("no mirror")?);
    let mut manifest = get(&format!("{base}/manifests/latest?ns=docker.io")).await?;
    let digest = manifest["config"]["digest"].as_str().context("no configuration")?;
    let mut config = get(&format!("{base}/blobs/{digest}?ns=docker.io")).await?;
    config["config"]["Env"] = json!(["PATH=/bin", "BUILT=yes"]);
    let config = config.to_string();
    let hash = ring::digest::digest(&ring::digest::SHA256, config.as_bytes());
    let digest = format!("sha256:{}", hex::encode(hash));
    manifest["config"]["size"] = config.len().into();
    manifest["config"]["digest"] = digest.clone().into();
    send(Method::POST, &format!("{output}/blobs/uploads/?digest={digest}"), config).await?;
    send(Method::PUT, &format!("{output}/manifests/latest"), manifest.to_string()).await.map(drop)
}

/// The first repository of Bramble's registry that a text names. All have 24 hexadecimal digits.
fn repository(text: &str) -> Option<&str> {
    let (_, rest) = text.split_once(&format!("{REGISTRY}/"))?;
    rest.get(..rest.find('-')? + 25)
}

async fn get(path: &str) -> Result<Value> {
    Ok(serde_json::from_slice(&send(Method::GET, path, String::new()).await?)?)
}

async fn send(method: Method, path: &str, body: String) -> Result<Bytes> {
    let stream = TokioIo::new(TcpStream::connect(REGISTRY).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
    tokio::spawn(connection);
    let request = Request::builder().method(method).uri(format!("/v2/{path}"));
    let response = sender.send_request(request.body(Full::new(Bytes::from(body)))?).await?;
    ensure!(response.status().is_success(), "{path}: {}", response.status());
    Ok(response.into_body().collect().await?.to_bytes())
}
