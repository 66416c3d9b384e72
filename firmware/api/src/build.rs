//! `/build`: images built on this board, by the classic builder.

mod request;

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
use bramble_build::{Build, BuildError, FindImage, Output, Told};
use bramble_cluster::{ImageName, chain};
use bramble_containers::now;
use bramble_control::{Control, ControlError, images, transfers::async_reader};
use futures_util::stream;
use serde_json::{Value, json};
use tokio::{sync::mpsc, time::timeout};

use self::request::Asked;
use crate::{
    error::ApiError,
    images::credentials,
    parameters::Parameters,
    routes::{Routes, Target},
    streams::{self, JSON},
};

/// What a quiet client is told if a build fails: the last that was said.
const SAID_BYTES: usize = 256 << 10;
/// What is read of a context that nobody needs.
const UNREAD_BYTES: usize = 256 << 10;
/// How long a client hears nothing.
const SILENCE: Duration = Duration::from_secs(1);

pub(crate) fn routes() -> Routes {
    Routes::on(Target::Local)
        .change("/build", post(build))
        .change("/build/prune", post(prune))
        .change("/grpc", post(no_buildkit))
        .change("/session", post(no_buildkit))
}

/// Whoever wants BuildKit asks for this first. It then starts BuildKit in a container by itself.
async fn no_buildkit() -> ApiError {
    ControlError::Unsupported(
        "this node has no built-in BuildKit: set DOCKER_BUILDKIT=0, or use buildx with --load"
            .to_owned(),
    )
    .into()
}

/// Builds an image and streams what happens, as lines of JSON. What is wrong with the request itself
/// has a status code of its own.
async fn build(
    State(control): State<Arc<Control>>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let find = images::for_build(Arc::clone(&control), credentials::logins(&headers));
    let asked = match request::read(query.as_deref().unwrap_or_default()) {
        Ok(asked) => asked,
        Err(error) => {
            // A client that is still sending hears no answer.
            let _ = axum::body::to_bytes(body, UNREAD_BYTES).await;
            return Err(error.into());
        }
    };
    let Asked { request, is_quiet } = asked;
    let names: Vec<ImageName> = request.names.iter().cloned().collect();
    let archive = async_reader(body);
    let prepared = control.builder.prepare(request, archive).await;
    let build = prepared.map_err(|error| ControlError::invalid(&error))?;
    let (output, told) = Output::new();
    bramble_threads::spawn(run(control, build, find, names, output));
    let listener = Listener { told, is_quiet, said: String::new() };
    let lines =
        stream::unfold(
            listener,
            |mut listener| async move { Some((listener.next().await?, listener)) },
        );
    Ok(streams::respond(JSON, lines))
}

/// A client that listens to a build.
struct Listener {
    told: mpsc::Receiver<Told>,
    /// Whether it wants to hear the image's id alone.
    is_quiet: bool,
    /// What it was not told, in case the build fails.
    said: String,
}

impl Listener {
    /// The next line. While there is nothing to tell it begins with spaces: that a client has gone is only
    /// seen when something is written to it, and some clients take an empty line for damage.
    async fn next(&mut self) -> Option<String> {
        loop {
            let Ok(told) = timeout(SILENCE, self.told.recv()).await else {
                return Some(" ".to_owned());
            };
            let line = match told? {
                Told::Text(text) if self.is_quiet => {
                    keep(&mut self.said, &text);
                    continue;
                }
                Told::Text(text) => json!({"stream": text}),
                Told::Image(id) if self.is_quiet => json!({"stream": format!("{id}\n")}),
                Told::Image(id) => json!({"aux": {"ID": id.to_string()}}),
                Told::Failure { message, code } => {
                    let detail = json!({"code": code, "message": message});
                    let error = json!({"errorDetail": detail, "error": message});
                    let said = std::mem::take(&mut self.said);
                    let before = json!({"stream": said}).to_string() + "\n";
                    let before = if said.is_empty() { String::new() } else { before };
                    return Some(format!("{before}{error}\n"));
                }
            };
            return Some(line.to_string() + "\n");
        }
    }
}

/// Keeps the last of what is said.
fn keep(said: &mut String, text: &str) {
    said.push_str(text);
    if said.len() > SAID_BYTES {
        let mut start = said.len() - SAID_BYTES / 2;
        while !said.is_char_boundary(start) {
            start += 1;
        }
        said.drain(..start);
    }
}

/// Runs a build to its end. If the client goes away, that is soon.
async fn run(
    control: Arc<Control>,
    build: Build,
    find: FindImage,
    names: Vec<ImageName>,
    output: Output,
) {
    let told = match build.run(find, output.clone()).await {
        Ok(image) => {
            // Whoever builds an image wants to use it, on whichever board.
            control.node.images_listed().await;
            if output.tell(Told::Image(image.digest)).await.is_err() {
                return;
            }
            // Each in a message of its own: Docker's Python SDK finds the image by the first.
            let mut text = format!("Successfully built {}\n", &image.digest.hex()[..12]);
            for name in names {
                if output.tell(Told::Text(text)).await.is_err() {
                    return;
                }
                text = format!("Successfully tagged {}\n", name.familiar());
            }
            Told::Text(text)
        }
        Err(BuildError::Gone(_)) => {
            return tracing::info!("build cancelled: the client disconnected");
        }
        Err(error) => Told::Failure { message: chain(&error), code: error.exit_code() },
    };
    // A client that is gone has what it wants.
    let _ = output.tell(told).await;
}

/// `POST /build/prune`
async fn prune(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Value>, ApiError> {
    let filters = parameters.filters(&["until", "id"])?;
    if filters.values("id").next().is_some() {
        // No list shows what is kept, and so nothing of it has an id that anybody could name.
        return Ok(Json(json!({"CachesDeleted": null, "SpaceReclaimed": 0})));
    }
    let (now, soon) = (now(), Duration::from_secs(1));
    let before = filters.until(now)?.map_or(now + soon, |until| until.min(now + soon));
    let before = SystemTime::UNIX_EPOCH + Duration::from_millis(before.as_millis());
    let forgotten = control.images.forget_steps(before).await;
    let steps: Vec<String> = forgotten.steps.iter().map(|step| step.hex()).collect();
    let steps = (!steps.is_empty()).then_some(steps);
    Ok(Json(json!({"CachesDeleted": steps, "SpaceReclaimed": forgotten.bytes})))
}

#[cfg(test)]
mod tests;
