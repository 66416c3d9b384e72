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
use futures_util::{TryStreamExt, future::join_all};
use tokio::time::timeout;
use tokio_util::io::StreamReader;

use crate::{api::Api, error::ApiError, forward, images::bring::bring, others::others};

/// How many other nodes receive a copy.
const REPLICAS: usize = 2;
/// How long a deployment waits for them.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(300);

/// `PUT /bramble/stack-files/{digest}`: the body is the image's archive.
pub(super) async fn receive(
    State(api): State<Arc<Api>>,
    Path(digest): Path<String>,
    body: Body,
) -> Result<(), ApiError> {
    let digest = digest.parse().map_err(|error| ApiError::BadRequest(chain(&error)))?;
    load(&api, digest, body).await
}

/// `POST /bramble/stack-files/{digest}`: fetches the image from another node. Responds with whether
/// this node has it now.
pub(super) async fn fetch(State(api): State<Arc<Api>>, Path(digest): Path<String>) -> Json<bool> {
    Json(bring(&api, &digest).await.is_some())
}

/// Stores an image whose files came in a request.
pub(super) async fn store(api: &Api, image: &ContentImage) -> Result<(), ApiError> {
    if api.images.find(image.digest).is_some() {
        return Ok(());
    }
    let mut archive = Vec::new();
    image.write(&mut archive).map_err(|error| ApiError::internal(&error))?;
    load(api, image.digest, archive.into()).await
}

async fn load(api: &Api, digest: Digest, body: Body) -> Result<(), ApiError> {
    let archive = StreamReader::new(Box::pin(body.into_data_stream().map_err(io::Error::other)));
    let loaded = api.images.load(archive, None, |_| {}).await;
    let loaded = loaded.map_err(|error| ApiError::BadRequest(chain(&error)))?;
    if !loaded.iter().any(|image| image.digest == digest) {
        return Err(ApiError::BadRequest(format!("the archive does not contain {digest}")));
    }
    api.board.images_listed().await;
    let path = &format!("/bramble/stack-files/{digest}");
    let copies = others(api).into_iter().take(REPLICAS).map(|node| async move {
        let response = timeout(REPLICATION_TIMEOUT, forward::send(api, node, Method::POST, path));
        if !matches!(response.await, Ok(Ok(response)) if response.status().is_success()) {
            tracing::warn!(%node, %digest, "failed to copy a stack's files to another node");
        }
    });
    join_all(copies).await;
    Ok(())
}
