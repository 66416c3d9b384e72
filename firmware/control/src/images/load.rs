//! Adds images from archives.

use std::collections::BTreeSet;

use bramble_cluster::{Digest, ImageName, Platform};
use bramble_images::{Change, Progress, StoredImage, native_platform};
use futures_util::FutureExt;
use tokio::io::AsyncRead;

use super::{catalog::is_tagged, edit};
use crate::{Control, ControlError};

/// The result of loading an archive.
#[derive(Debug)]
pub struct Loaded {
    /// The images in the archive.
    pub images: Vec<StoredImage>,
    /// One warning for each image that no node can run.
    pub warnings: Vec<String>,
}

/// Loads an archive written by `docker save`, and reports its images to the cluster.
pub async fn load(
    control: &Control,
    archive: impl AsyncRead + Send + Unpin + 'static,
    progress: impl FnMut(Progress) + Send + 'static,
) -> Result<Loaded, ControlError> {
    let images = control.images.load(archive, None, progress).await;
    let images = images.map_err(|error| ControlError::invalid(&error))?;
    for image in &images {
        let names =
            image.names.iter().filter(|name| is_tagged(name)).filter_map(|name| name.parse().ok());
        edit::publish_tags(control, image.digest, &names.collect()).boxed().await;
    }
    let state = control.cluster.state();
    let platforms = state.task_nodes().map(|node| node.description.platform.clone());
    let mut platforms: Vec<Platform> = platforms.collect();
    if platforms.is_empty() {
        platforms.push(native_platform());
    }
    let warnings = images.iter().filter_map(|image| warning(image, &platforms)).collect();
    Ok(Loaded { images, warnings })
}

/// Creates an image from a tar archive of a root file system.
pub async fn import(
    control: &Control,
    archive: impl AsyncRead + Send + Unpin + 'static,
    platform: Platform,
    change: Change,
    names: BTreeSet<ImageName>,
) -> Result<Digest, ControlError> {
    let imported = control.images.import_files(archive, platform, change, names.clone()).await;
    let imported = imported.map_err(|error| ControlError::invalid(&error))?;
    edit::publish_tags(control, imported.digest, &names).boxed().await;
    Ok(imported.digest)
}

fn warning(image: &StoredImage, platforms: &[Platform]) -> Option<String> {
    if platforms.iter().any(|platform| image.runs_on(platform)) {
        return None;
    }
    let name = image.names.first().and_then(|name| name.parse::<ImageName>().ok());
    let name = name.map_or_else(|| image.digest.to_string(), |name| name.familiar());
    let format_platform =
        |platform: &Platform| format!("{}/{}", platform.os, platform.architecture);
    let platforms: BTreeSet<String> = platforms.iter().map(format_platform).collect();
    Some(format!(
        "{name} is for {}, but your nodes are {}: none of them can run it",
        format_platform(&image.platform),
        Vec::from_iter(platforms).join(" and ")
    ))
}
