//! `POST /images/create?fromImage=`: `docker pull`.

use std::sync::Arc;

use axum::{http::HeaderMap, response::Response};
use bramble_cluster::ImageName;
use bramble_control::{Control, ControlError, images::pull};
use bramble_images::{Credentials, LayerStep, Progress};
use serde_json::{Value, json};

use super::{credentials, layer_progress::LayerProgress};
use crate::{
    messages::{self, Messages},
    parameters::Parameters,
};

/// Pulls an image, or a whole repository if no tag is given.
pub(super) async fn pull(
    control: Arc<Control>,
    parameters: &Parameters,
    headers: &HeaderMap,
) -> Result<Response, ControlError> {
    let image = parameters.text("fromImage");
    if image.is_empty() {
        let message = "POST /images/create without fromImage is not supported";
        return Err(ControlError::Unsupported(message.to_owned()));
    }
    let tag = parameters.text("tag");
    let reference = match tag {
        "" => image.to_owned(),
        digest if digest.contains(':') => format!("{image}@{digest}"),
        tag => format!("{image}:{tag}"),
    };
    let platform = parameters.text("platform").to_owned();
    let credentials = credentials::of_request(headers);
    let names = pull::names(&control, &reference, &platform, credentials.clone()).await?;
    messages::respond(move |messages| async move {
        let pulls = async {
            let mut summary = Vec::new();
            for name in &names {
                summary.drain(..).for_each(|message| messages.send(message));
                summary =
                    pull_one(&control, name, &platform, credentials.clone(), &messages).await?;
            }
            Ok(summary)
        };
        // A client that disconnects cancels the pull. Downloaded layers are kept for the next one.
        tokio::select! {
            summary = pulls => summary,
            () = messages.disconnected() => Ok(Vec::new()),
        }
    })
    .await
}

async fn pull_one(
    control: &Control,
    name: &ImageName,
    platform: &str,
    credentials: Option<Credentials>,
    messages: &Messages,
) -> Result<Vec<Value>, ControlError> {
    let path = name.repository().split_once('/').map_or("", |(_, path)| path);
    let reference = name.digest().map(|digest| digest.to_string());
    let reference = reference.as_deref().or_else(|| name.tag()).unwrap_or_default();
    let heading = json!({"status": format!("Pulling from {path}"), "id": reference});
    let progress = || {
        let mut progress = LayerProgress::new(messages.clone(), heading.clone());
        move |step| report(&mut progress, step)
    };
    let pulled = pull::image(control, name, platform, credentials, progress).await?;
    let status = match pulled.is_new {
        true => format!("Status: Downloaded newer image for {}", pulled.name),
        false => format!("Status: Image is up to date for {}", pulled.name),
    };
    Ok(vec![json!({"status": format!("Digest: {}", pulled.digest)}), json!({"status": status})])
}

fn report(progress: &mut LayerProgress, step: Progress) {
    let Progress::Layer { blob, step } = step else { return progress.send_heading() };
    let (status, bytes) = match step {
        LayerStep::Known => ("Already exists", None),
        LayerStep::Waiting => ("Pulling fs layer", None),
        LayerStep::Fetching { bytes, total } => ("Downloading", Some((bytes, total))),
        LayerStep::Fetched => ("Download complete", None),
        LayerStep::Unpacking => ("Extracting", None),
        LayerStep::Unpacked => ("Pull complete", None),
    };
    progress.report(blob, status, bytes);
}
