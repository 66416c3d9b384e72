//! `POST /images/load`: imports an image archive.

use std::sync::Arc;

use axum::{body::Body, extract::State, response::Response};
use bramble_api_types::system::StreamMessage;
use bramble_cluster::ImageName;
use bramble_control::{Control, images::load, transfers::async_reader};
use bramble_images::{Progress, StoredImage};
use serde_json::{Value, json};

use crate::{error::ApiError, messages, parameters::Parameters};

/// Loads images and streams progress as JSON lines.
pub(super) async fn load(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
    body: Body,
) -> Result<Response, ApiError> {
    let is_quiet = parameters.flag("quiet");
    let archive = async_reader(body);
    messages::respond(move |messages| async move {
        let report = move |step| {
            if !is_quiet && let Some(status) = describe(step) {
                // Docker's client overwrites the previous line with the same ID.
                messages.send(json!({"id": "archive", "status": status, "progressDetail": {}}));
            }
        };
        let loaded = match load::load(&control, archive, report).await {
            Ok(loaded) => loaded,
            // Docker's SDKs expect the error in the body, not the status.
            Err(error) => return Ok(vec![messages::failure(&error.to_string())]),
        };
        let mut lines: Vec<_> = loaded.images.iter().flat_map(loaded_messages).collect();
        let warning = |warning| text(format!("Warning: {warning}\n"));
        lines.extend(loaded.warnings.iter().map(warning));
        Ok(lines)
    })
    .await
    .map_err(ApiError)
}

/// Describes load progress. The first bytes are not reported, as the archive may be invalid.
fn describe(step: Progress) -> Option<String> {
    const MEBIBYTE: u64 = 1 << 20;
    match step {
        Progress::Reading { bytes, .. } if bytes < MEBIBYTE => None,
        Progress::Reading { bytes, .. } => Some(format!("read {} MiB", bytes / MEBIBYTE)),
        Progress::Fetching { bytes, total } => {
            Some(format!("fetched {} of {} MiB", bytes / MEBIBYTE, total / MEBIBYTE))
        }
        Progress::Layer { .. } => None,
        Progress::Unpacking { layer, layers } => {
            Some(format!("unpacking layer {layer} of {layers}"))
        }
    }
}

fn text(text: String) -> Value {
    json!(StreamMessage { stream: Some(text), error: None })
}

fn loaded_messages(image: &StoredImage) -> Vec<Value> {
    let names = image.names.iter().filter_map(|name| name.parse::<ImageName>().ok());
    let names = names.map(|name| format!("Loaded image: {}\n", name.familiar()));
    let mut lines: Vec<_> = names.map(text).collect();
    if lines.is_empty() {
        lines.push(text(format!("Loaded image ID: {}\n", image.digest)));
    }
    lines
}
