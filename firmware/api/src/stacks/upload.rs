//! Receives content images, and copies them to other nodes so that they outlive this one.

use std::{io, sync::Arc, time::Duration};

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::Method,
};
use bramble_api_types::stack::content::ContentImage;
use bramble_cluster::{Digest, chain};
use bramble_control::{Control, ControlError, images::bring, peer::others};
use futures_util::{TryStreamExt, future::join_all};
use tokio::time::timeout;
use tokio_util::io::StreamReader;

use crate::{error::ApiError, forward};

/// How many other nodes receive a copy.
const REPLICAS: usize = 2;
/// How long a deployment waits for them.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(300);

/// `PUT /bramble/stack-files/{digest}`: the body is the image's archive.
pub(super) async fn receive(
    State(control): State<Arc<Control>>,
    Path(digest): Path<String>,
    body: Body,
) -> Result<(), ApiError> {
    let digest = digest.parse().map_err(|error| ControlError::BadRequest(chain(&error)))?;
    load(&control, digest, body).await.map_err(ApiError)
}

/// `POST /bramble/stack-files/{digest}`: fetches the image from another node. Responds with whether
/// this node has it now.
pub(super) async fn fetch(
    State(control): State<Arc<Control>>,
    Path(digest): Path<String>,
) -> Json<bool> {
    Json(bring(&control, &digest).await.is_some())
}

/// Stores an image whose files came in a request.
pub(super) async fn store(control: &Control, image: &ContentImage) -> Result<(), ControlError> {
    if control.images.find(image.digest).is_some() {
        return Ok(());
    }
    let mut archive = Vec::new();
    image.write(&mut archive).map_err(|error| ControlError::internal(&error))?;
    load(control, image.digest, archive.into()).await
}

async fn load(control: &Control, digest: Digest, body: Body) -> Result<(), ControlError> {
    let archive = StreamReader::new(Box::pin(body.into_data_stream().map_err(io::Error::other)));
    let loaded = control.images.load(archive, None, |_| {}).await;
    let loaded = loaded.map_err(|error| ControlError::BadRequest(chain(&error)))?;
    if !loaded.iter().any(|image| image.digest == digest) {
        return Err(ControlError::BadRequest(format!("the archive does not contain {digest}")));
    }
    control.node.images_listed().await;
    let path = &format!("/bramble/stack-files/{digest}");
    let copies = others(control).into_iter().take(REPLICAS).map(|node| async move {
        let response =
            timeout(REPLICATION_TIMEOUT, forward::send(control, node, Method::POST, path));
        if !matches!(response.await, Ok(Ok(response)) if response.status().is_success()) {
            tracing::warn!(%node, %digest, "failed to copy a stack's files to another node");
        }
    });
    join_all(copies).await;
    Ok(())
}
