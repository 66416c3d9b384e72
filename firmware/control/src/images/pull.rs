//! Pulls images from registries.

use std::collections::BTreeMap;

use bramble_build::parse_platform;
use bramble_cluster::{Digest, ImageName, Platform, chain};
use bramble_engine::Event;
use bramble_images::{Credentials, FetchError, Progress, PullError, native_platform};

use super::{fetch, resolve::status, stored_logins};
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
/// nor a digest. `platform` must be empty or one that this node runs.
pub async fn names(
    control: &Control,
    reference: &str,
    platform: &str,
    credentials: Option<Credentials>,
) -> Result<Vec<ImageName>, ControlError> {
    let name: ImageName = reference.parse().map_err(|error| ControlError::invalid(&error))?;
    // Every node's address names the same cluster registry.
    let name = control.node.network_map().own_image_name(&name).unwrap_or(name);
    check_platform(&name, platform, &native_platform())?;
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
    platform: &str,
    credentials: Option<Credentials>,
    progress: impl Fn() -> P,
) -> Result<Pulled, ControlError> {
    let arm_version = check_platform(name, platform, &native_platform())?;
    let pulled = fetch::pull(control, name, arm_version, credentials, progress).await;
    let pulled = pulled.map_err(|error| pull_error(&error))?;
    let familiar = match name.digest() {
        Some(digest) => format!("{}@{digest}", name.familiar_repository()),
        None => name.familiar(),
    };
    let attributes = BTreeMap::from([("name".to_owned(), name.familiar_repository().to_owned())]);
    control.engine.emit(Event::new("image", "pull", &familiar, attributes));
    control.node.images_listed().await;
    Ok(Pulled { name: familiar, digest: pulled.image.digest, is_new: pulled.is_new })
}

/// Rejects platforms that the node cannot run. Returns the version if 32-bit ARM is requested.
fn check_platform(
    name: &ImageName,
    platform: &str,
    native: &Platform,
) -> Result<Option<u8>, ControlError> {
    if platform.is_empty() {
        return Ok(None);
    }
    let requested = parse_platform(platform).map_err(|error| ControlError::invalid(&error))?;
    if requested == *native {
        return Ok(None);
    }
    let variant = platform.split('/').nth(2).unwrap_or("v7");
    if requested.os == native.os
        && requested.architecture == "arm"
        && native.architecture == "arm64"
        && let Ok(version @ 5..=8) = variant.trim_start_matches('v').parse::<u8>()
    {
        return Ok(Some(version));
    }
    Err(ControlError::BadRequest(format!(
        "{} was requested for {platform}, but this node is {}/{}: pull it on a node with that \
         platform",
        name.familiar(),
        native.os,
        native.architecture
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
    let credentials = stored_logins::select(control, name, credentials).await;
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

#[cfg(test)]
mod tests {
    use super::{check_platform, parse_platform};

    #[test]
    fn only_arm64_nodes_pull_32_bit_arm_images() {
        for (platform, native, expected) in [
            ("linux/arm/v6", "linux/arm64", Some(Some(6))),
            ("linux/arm", "linux/arm64", Some(Some(7))),
            ("linux/arm64/v8", "linux/arm64", Some(None)),
            ("linux/arm/new", "linux/arm64", None),
            ("linux/arm/v7", "linux/amd64", None),
        ] {
            let native = parse_platform(native).unwrap();
            assert_eq!(
                check_platform(&"app".parse().unwrap(), platform, &native).ok(),
                expected,
                "{platform}"
            );
        }
    }
}
