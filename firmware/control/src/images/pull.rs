//! Pulls images from registries.

use std::collections::BTreeMap;

use bramble_build::parse_platform;
use bramble_cluster::{Digest, ImageName, chain};
use bramble_engine::Event;
use bramble_images::{Credentials, FetchError, Progress, PullError, native_platform};

use super::{fetch, resolve::status};
use crate::{Control, ControlError};

/// The result of a pull.
#[derive(Debug)]
pub struct Pulled {
    /// The short form of the name, as Docker prints it.
    pub name: String,
    /// The image's digest.
    pub digest: Digest,
    /// Whether the image is new on this node.
    pub is_new: bool,
}

/// The images that a reference selects: one, or every tag of a repository if it has neither a tag
/// nor a digest. `platform` must be empty or this node's.
pub async fn names(
    control: &Control,
    reference: &str,
    platform: &str,
    credentials: Option<Credentials>,
) -> Result<Vec<ImageName>, ControlError> {
    let name: ImageName = reference.parse().map_err(|error| ControlError::invalid(&error))?;
    // Every node's address names the same cluster registry.
    let name = control.node.network_map().own_image_name(&name).unwrap_or(name);
    check_platform(&name, platform)?;
    let has_tag = name.tag().is_some_and(|tag| reference.ends_with(&format!(":{tag}")));
    if has_tag || name.digest().is_some() {
        return Ok(vec![name]);
    }
    let tags = tags(control, &name, credentials).await?;
    let names = tags.iter().map(|tag| format!("{}:{tag}", name.repository()).parse());
    names.collect::<Result<_, _>>().map_err(|error| ControlError::internal(&error))
}

/// Pulls one image. `progress` creates a callback for each attempt.
pub async fn image<P: FnMut(Progress) + Send + 'static>(
    control: &Control,
    name: &ImageName,
    credentials: Option<Credentials>,
    progress: impl Fn() -> P,
) -> Result<Pulled, ControlError> {
    let pulled = fetch::pull(control, name, credentials, progress).await;
    let pulled = pulled.map_err(|error| pull_error(&error))?;
    let familiar = match name.digest() {
        Some(digest) => format!("{}@{digest}", name.familiar_repository()),
        None => name.familiar(),
    };
    let attributes = BTreeMap::from([("name".to_owned(), name.familiar_repository().to_owned())]);
    control.engine.tell(Event::new("image", "pull", &familiar, attributes));
    control.node.images_listed().await;
    Ok(Pulled { name: familiar, digest: pulled.image.digest, is_new: pulled.is_news })
}

/// A node stores only images for its own platform.
fn check_platform(name: &ImageName, wanted: &str) -> Result<(), ControlError> {
    if wanted.is_empty() {
        return Ok(());
    }
    let requested = parse_platform(wanted).map_err(|error| ControlError::invalid(&error))?;
    let own = native_platform();
    if requested == own {
        return Ok(());
    }
    Err(ControlError::BadRequest(format!(
        "{} was requested for {wanted}, but this node is {}/{}: pull it on a node with that \
         platform",
        name.familiar(),
        own.os,
        own.architecture
    )))
}

/// The tags of a repository, from the first mirror or registry that responds.
async fn tags(
    control: &Control,
    name: &ImageName,
    credentials: Option<Credentials>,
) -> Result<Vec<String>, ControlError> {
    let mut failed = ControlError::Missing(format!(
        "{} is not available from a registry",
        name.familiar_repository()
    ));
    for mut session in control.images.registries().sessions(name, credentials) {
        match session.tags().await {
            Ok(tags) => return Ok(tags),
            Err(error) => {
                let status = status(&error);
                failed = ControlError::Refused { status, message: chain(&error.of_pull(name)) };
            }
        }
    }
    Err(failed)
}

fn pull_error(error: &PullError) -> ControlError {
    let message = chain(error);
    match error {
        PullError::Refused(refused) => {
            ControlError::Refused { status: status(refused.refusal()), message }
        }
        PullError::Fetch(FetchError::NoPlatform { .. }) => ControlError::Missing(message),
        _ => ControlError::Internal(message),
    }
}
