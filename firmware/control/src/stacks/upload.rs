//! Stores content images, and copies them to other nodes so that they outlive this one.

use std::time::Duration;

use bramble_cluster::{Digest, chain};
use bramble_compose::deploy::ContentImage;
use futures_util::future::join_all;
use hyper::Method;
use tokio::{io::AsyncRead, time::timeout};

use crate::{
    Control, ControlError,
    peer::{self, Call},
};

/// How many other nodes receive a copy.
const REPLICAS: usize = 2;
/// How long a deployment waits for them.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(300);

/// Stores the images that this node lacks.
pub(super) async fn store_missing(
    control: &Control,
    images: &[ContentImage],
) -> Result<(), ControlError> {
    for image in images.iter().filter(|it| control.images.find(it.digest).is_none()) {
        let mut archive = Vec::new();
        image.write(&mut archive).map_err(|error| ControlError::internal(&error))?;
        store(control, image.digest, std::io::Cursor::new(archive)).await?;
    }
    Ok(())
}

/// Loads the OCI archive of a content image. Fails if it does not contain `digest`.
pub async fn store(
    control: &Control,
    digest: Digest,
    archive: impl AsyncRead + Send + Unpin + 'static,
) -> Result<(), ControlError> {
    let loaded = control.images.load(archive, None, |_| {}).await;
    let loaded = loaded.map_err(|error| ControlError::BadRequest(chain(&error)))?;
    if !loaded.iter().any(|image| image.digest == digest) {
        return Err(ControlError::BadRequest(format!("the archive does not contain {digest}")));
    }
    control.node.images_listed().await;
    let call = &Call::new(Method::POST, format!("/bramble/stack-files/{digest}"));
    let copies = peer::others(control).into_iter().take(REPLICAS).map(|node| async move {
        let has_copy = timeout(REPLICATION_TIMEOUT, peer::call(control, node, call)).await;
        if !matches!(has_copy, Ok(Ok(true))) {
            tracing::warn!(%node, %digest, "failed to copy a stack's files to another node");
        }
    });
    join_all(copies).await;
    Ok(())
}
