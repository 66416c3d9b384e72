//! `POST /images/{name}/push`: `docker push`.

use std::sync::{Arc, Mutex, PoisonError};

use axum::{
    body::Body,
    http::{HeaderMap, Method},
    response::Response,
};
use bramble_cluster::ImageName;
use bramble_control::{
    Control, ControlError,
    images::{catalog::Scope, push},
    peer::{self, Call},
};
use bramble_images::{Published, PushProgress, PushStep};
use serde_json::{Value, json};

use super::{credentials, layer_progress::LayerProgress};
use crate::{messages, parameters::Parameters};

/// Pushes one tag, or a whole repository if no tag is given.
pub(super) async fn push(
    control: Arc<Control>,
    scope: Scope,
    name: &str,
    parameters: &Parameters,
    headers: HeaderMap,
) -> Result<Response, ControlError> {
    let plan = push::plan(&control, scope, name, parameters.get("tag")).await?;
    if let Some(holder) = plan.holder {
        let tag = plan.tag.map(|tag| format!("&tag={tag}")).unwrap_or_default();
        let path = format!("/images/{name}/push?node={holder}{tag}");
        let call = Call { headers, ..Call::new(Method::POST, path) };
        return Ok(peer::open(&control, holder, &call).await?.map(Body::new));
    }
    let credentials = credentials::of_request(&headers);
    let heading = json!({"status": format!("The push refers to repository [{}]", plan.repository)});
    messages::respond(move |messages| async move {
        let progress = Arc::new(Mutex::new(LayerProgress::new(messages.clone(), heading)));
        let mut summary = Vec::new();
        for target in &plan.targets {
            summary.drain(..).for_each(|message| messages.send(message));
            let report = reporter(Arc::clone(&progress));
            let published = push::image(&control, target, credentials.clone(), report).await?;
            summary.extend(progress.lock().unwrap_or_else(PoisonError::into_inner).take_heading());
            summary.extend(outcome(&target.name, &published));
        }
        Ok(summary)
    })
    .await
}

fn reporter(progress: Arc<Mutex<LayerProgress>>) -> PushProgress {
    Arc::new(move |blob, step| {
        let (status, bytes) = match step {
            PushStep::Preparing => ("Preparing", None),
            PushStep::Known => ("Layer already exists", None),
            PushStep::Sent => ("Pushed", None),
            PushStep::Sending { bytes, total } => ("Pushing", Some((bytes, total))),
        };
        progress.lock().unwrap_or_else(PoisonError::into_inner).report(blob, status, bytes);
    })
}

/// Docker's final messages, from which clients read the digest.
fn outcome(name: &ImageName, published: &Published) -> Vec<Value> {
    let Published { digest, size, is_partial } = published;
    let tag = name.tag().unwrap_or_default();
    let mut lines = Vec::new();
    if *is_partial {
        let status = "Only the image for this node's platform is available and was pushed";
        lines.push(json!({"status": status}));
    }
    lines.push(json!({"status": format!("{tag}: digest: {digest} size: {size}")}));
    let aux = json!({"Tag": tag, "Digest": digest.to_string(), "Size": size});
    lines.push(json!({"progressDetail": {}, "aux": aux}));
    lines
}
