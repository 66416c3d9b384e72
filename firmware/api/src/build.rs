//! `/build`: local image builds with the built-in builder, and the routes of BuildKit.

mod buildkit;
mod grpc;
mod protobuf;
mod request;
mod solve;

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use axum::{
    Json,
    body::Body,
    extract::{RawQuery, State},
    http::HeaderMap,
    response::Response,
    routing::post,
};
use bramble_build::{Build, BuildError, BuildMessage, FindImage, Output};
use bramble_cluster::{ImageName, chain};
use bramble_containers::now;
use bramble_control::{Control, ControlError, images, transfers::async_reader};
use futures_util::stream;
use serde_json::{Value, json};
use tokio::{sync::mpsc, time::timeout};

use self::request::BuildQuery;
use crate::{
    error::ApiError,
    images::credentials,
    parameters::Parameters,
    routes::{Routes, Target},
    streams::{self, JSON},
};

/// How much recent output a quiet client receives if the build fails.
const OUTPUT_TAIL_BYTES: usize = 256 << 10;
/// The keepalive interval.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Local)
        .change("/build", post(build))
        .change("/build/prune", post(prune))
        .change("/grpc", post(buildkit::grpc))
        .change("/session", post(buildkit::session))
}

/// Builds an image and streams progress as JSON lines. An invalid request gets an error status.
async fn build(
    State(control): State<Arc<Control>>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let find = images::for_build(Arc::clone(&control), credentials::logins(&headers));
    let BuildQuery { request, is_quiet } = request::read(query.as_deref().unwrap_or_default())?;
    let names: Vec<ImageName> = request.names.iter().cloned().collect();
    let archive = async_reader(body);
    let prepared = control.builder.prepare(request, archive).await;
    let build = prepared.map_err(|error| ControlError::invalid(&error))?;
    let (output, receiver) = Output::new();
    bramble_threads::spawn(run(control, build, find, names, output));
    let output_stream = OutputStream { receiver, is_quiet, suppressed: String::new() };
    let lines = stream::unfold(output_stream, |mut output_stream| async move {
        Some((output_stream.next().await?, output_stream))
    });
    Ok(streams::respond(JSON, lines))
}

/// Streams build output to a client.
struct OutputStream {
    receiver: mpsc::Receiver<BuildMessage>,
    /// Whether to send only the image ID.
    is_quiet: bool,
    /// Suppressed output, kept in case the build fails.
    suppressed: String,
}

impl OutputStream {
    /// Returns the next line, or a keepalive space while idle. Only a write detects a disconnect,
    /// and some clients reject empty lines.
    async fn next(&mut self) -> Option<String> {
        loop {
            let Ok(message) = timeout(KEEPALIVE_INTERVAL, self.receiver.recv()).await else {
                return Some(" ".to_owned());
            };
            let line = match message? {
                BuildMessage::Text(text) if self.is_quiet => {
                    append_tail(&mut self.suppressed, &text);
                    continue;
                }
                BuildMessage::Text(text) => json!({"stream": text}),
                BuildMessage::Image(id) if self.is_quiet => json!({"stream": format!("{id}\n")}),
                BuildMessage::Image(id) => json!({"aux": {"ID": id.to_string()}}),
                BuildMessage::Failure { message, code } => {
                    let detail = json!({"code": code, "message": message});
                    let error = json!({"errorDetail": detail, "error": message});
                    let output = std::mem::take(&mut self.suppressed);
                    let before = json!({"stream": output}).to_string() + "\n";
                    let before = if output.is_empty() { String::new() } else { before };
                    return Some(format!("{before}{error}\n"));
                }
            };
            return Some(line.to_string() + "\n");
        }
    }
}

/// Appends output, keeping only the tail.
fn append_tail(output: &mut String, text: &str) {
    output.push_str(text);
    if output.len() > OUTPUT_TAIL_BYTES {
        let mut start = output.len() - OUTPUT_TAIL_BYTES / 2;
        while !output.is_char_boundary(start) {
            start += 1;
        }
        output.drain(..start);
    }
}

/// Runs a build until it finishes or the client disconnects.
async fn run(
    control: Arc<Control>,
    build: Build,
    find: FindImage,
    names: Vec<ImageName>,
    output: Output,
) {
    let message = match build.run(find, output.clone()).await {
        Ok(image) => {
            // Make the image usable on every node before reporting success.
            images::edit::publish_tags(&control, image.digest, &names.iter().cloned().collect())
                .await;
            if output.send(BuildMessage::Image(image.digest)).await.is_err() {
                return;
            }
            // Send each line as a separate message: Docker's Python SDK reads the image ID from the
            // first.
            let mut text = format!("Successfully built {}\n", &image.digest.hex()[..12]);
            for name in names {
                if output.send(BuildMessage::Text(text)).await.is_err() {
                    return;
                }
                text = format!("Successfully tagged {}\n", name.familiar());
            }
            BuildMessage::Text(text)
        }
        Err(BuildError::Disconnected(_)) => {
            return tracing::info!("build cancelled: the client disconnected");
        }
        Err(error) => BuildMessage::Failure { message: chain(&error), code: error.exit_code() },
    };
    // The client may have disconnected.
    let _ = output.send(message).await;
}

/// `POST /build/prune`
async fn prune(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Value>, ApiError> {
    let filters = parameters.filters(&["until", "id"])?;
    if filters.values("id").next().is_some() {
        // Cache entries are never listed, so no ID can match.
        return Ok(Json(json!({"CachesDeleted": null, "SpaceReclaimed": 0})));
    }
    let (now, margin) = (now(), Duration::from_secs(1));
    let before = filters.until(now)?.map_or(now + margin, |until| until.min(now + margin));
    let before = SystemTime::UNIX_EPOCH + Duration::from_millis(before.as_millis());
    let pruned = control.images.prune_build_cache(before).await;
    // BuildKit's cache can be deleted only as a whole here. `docker builder prune` asks BuildKit itself.
    let mut bytes = pruned.bytes;
    if filters.values("until").next().is_none() {
        bytes += bramble_control::buildkit::delete_cache(&control).await?;
    }
    let steps: Vec<String> = pruned.steps.iter().map(|step| step.hex()).collect();
    let steps = (!steps.is_empty()).then_some(steps);
    Ok(Json(json!({"CachesDeleted": steps, "SpaceReclaimed": bytes})))
}

#[cfg(test)]
mod tests;
