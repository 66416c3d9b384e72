//! Resolves image names to digests, in the cluster or at their registry.

use std::{sync::Arc, time::Duration};

use bramble_cluster::{
    Digest, Image, ImageName, ImageReference, Platform, ServiceSpec, Timestamp, chain,
};
use bramble_images::{Credentials, RegistryError};
use hyper::StatusCode;
use tokio::time::timeout;

use crate::{Control, ControlError, lookup};

/// How long registries may take to say it.
const ASK_TIME: Duration = Duration::from_secs(15);

/// What a name means now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Meaning {
    pub digest: Digest,
    pub size: u64,
    pub media_type: String,
    /// What it is for; empty is not known.
    pub platforms: Vec<Platform>,
}

impl Meaning {
    /// An image that a board has. What it is for is known if it is for one platform, and here.
    fn of_known(control: &Control, image: &Image) -> Self {
        let own = control.images.find(image.digest).filter(|own| own.manifest == own.digest);
        let platforms = own.map(|own| own.platform).into_iter();
        Self {
            digest: image.digest,
            size: image.size,
            media_type: "application/vnd.oci.image.manifest.v1+json".to_owned(),
            platforms: platforms.filter(|it| !it.architecture.is_empty()).collect(),
        }
    }
}

/// What a name means now.
///
/// What a person loaded, pulled or tagged is what he means. Of an image that came for services alone
/// there may be a newer one, so its registry is asked; without an answer the one that is here serves.
///
/// # Errors
/// [`ControlError::Unavailable`] if nobody says now what it means.
pub async fn of(
    control: &Control,
    name: &str,
    credentials: Option<Credentials>,
) -> Result<Meaning, ControlError> {
    let state = control.cluster.state();
    let known = lookup::image(&state, name).ok();
    let parsed: Result<ImageName, _> = name.parse();
    let is_pinned = parsed.as_ref().map_or(true, |name| name.digest().is_some());
    let own = known.map(|image| Meaning::of_known(control, image));
    if let Some(own) = &own
        && (is_pinned || known.is_some_and(|image| image.named_at != Timestamp::default()))
    {
        return Ok(own.clone());
    }
    let parsed = parsed.map_err(|error| ControlError::BadRequest(chain(&error)))?;
    let asked = timeout(ASK_TIME, control.images.registries().resolve(&parsed, credentials)).await;
    match (asked, own) {
        (Ok(Ok(it)), _) => {
            let (digest, size, media_type) = (it.digest, it.size, it.media_type);
            Ok(Meaning { digest, size, media_type, platforms: it.platforms })
        }
        (_, Some(own)) => Ok(own),
        (Ok(Err(error)), None) => {
            let status = status(error.refusal());
            let message = format!("no such image: {}: {}", parsed.familiar(), chain(&error));
            Err(match status {
                StatusCode::INTERNAL_SERVER_ERROR => ControlError::Unavailable(message),
                status => ControlError::Refused { status, message },
            })
        }
        (Err(_), None) => Err(ControlError::Unavailable(format!(
            "no such image: {}: no node has it, and its registry is unreachable",
            parsed.familiar()
        ))),
    }
}

/// What the name of a service's image means now, if anybody says.
pub async fn newest_image(control: &Control, spec: &ServiceSpec) -> Option<Digest> {
    let meaning =
        of(control, &spec.task.container.image.name, Credentials::read(&spec.registry_login));
    Some(meaning.await.ok()?.digest)
}

/// Pins the image of a specification to what its name means now, and keeps the service to boards that
/// can run it. The specification says already who pulls it. An image that nobody can tell of now stays as it
/// is named, and each board asks for it until it comes; the warning that is returned says so.
pub async fn pin(
    control: &Control,
    spec: &mut ServiceSpec,
    previous: Option<&ServiceSpec>,
) -> Result<Option<String>, ControlError> {
    let ImageReference { name, digest } = &spec.task.container.image;
    if let Some(previous) = previous.map(|previous| &previous.task)
        && previous.container.image == spec.task.container.image
    {
        // What it is for may have been unknown before, and is no reason to start the tasks anew.
        if previous.placement.platforms != spec.task.placement.platforms {
            let platforms = previous.placement.platforms.clone();
            Arc::make_mut(&mut spec.task).placement.platforms = platforms;
        }
        return Ok(None);
    }
    if digest.is_none() {
        let meaning = match of(control, name, Credentials::read(&spec.registry_login)).await {
            Ok(meaning) => meaning,
            Err(ControlError::Unavailable(reason)) => {
                return Ok(Some(format!("{reason}; each node will keep retrying the pull")));
            }
            Err(error) => return Err(error),
        };
        let task = Arc::make_mut(&mut spec.task);
        task.container.image.digest = Some(meaning.digest);
        // Boards with 64 bits run most of what is for 32.
        let is_narrow = meaning.platforms.iter().any(|platform| platform.architecture == "arm");
        let state = control.cluster.state();
        let mut boards = state.nodes().values().map(|node| &node.description.platform);
        // Nothing needs to be said where every board can run it, or somebody has said it.
        let is_news = boards.any(|board| !meaning.platforms.contains(board));
        if !meaning.platforms.is_empty() && task.placement.platforms.is_empty() && is_news {
            task.placement.platforms = if is_narrow { Vec::new() } else { meaning.platforms };
        }
    }
    Ok(None)
}

/// Docker's status code for a registry error.
pub fn status(error: &RegistryError) -> StatusCode {
    match error {
        RegistryError::TooMany { .. } => StatusCode::TOO_MANY_REQUESTS,
        error if error.is_missing() || error.is_denied() => StatusCode::NOT_FOUND,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
