//! Resolves image names to digests, in the cluster or at their registry.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bramble_api_types::image::{Descriptor, Distribution, ImagePlatform};
use bramble_cluster::{
    ClusterState, Digest, Image, ImageName, ImageReference, ServiceSpec, Timestamp, chain,
};
use bramble_images::{Credentials, PullRefused, RegistryError, Resolved};
use futures_util::FutureExt;
use hyper::StatusCode;

use super::{NODE_ROUTE, fetch, stored_logins};
use crate::{
    Control, ControlError, lookup,
    peer::{self, Call},
    services::request,
};

/// How long a node may take to list an image's pulled tags. A failed node delays an update by this.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(1);

/// Where the image of a name came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    Registry,
    /// It was loaded, built or tagged in the cluster.
    User,
    /// A node that may have pulled it did not answer.
    Unknown,
}

/// A resolved name.
struct Found {
    image: Resolved,
    /// Why the cluster's copy stands in for the registry's answer.
    failure: Option<String>,
}

/// An image in the cluster. Its platform is known only if it is local and has a single one.
fn in_cluster(control: &Control, image: &Image) -> Resolved {
    let local = control.images.find(image.digest).filter(|local| local.manifest == local.digest);
    let platforms = local.map(|local| local.platform).into_iter();
    Resolved {
        digest: image.digest,
        size: image.size,
        media_type: "application/vnd.oci.image.manifest.v1+json".to_owned(),
        platforms: platforms.filter(|it| !it.architecture.is_empty()).collect(),
    }
}

/// Whether a user gave the image this name by loading, building or tagging it. An image of unknown
/// origin counts as the user's own, which a pull must not replace.
pub(crate) async fn overrides_registry(
    control: &Control,
    image: Option<&Image>,
    name: &str,
) -> bool {
    origin(control, image, name).await != Origin::Registry
}

/// The replicated state does not distinguish a user's own name from `docker pull`, so the image's
/// holders are queried.
pub(crate) async fn origin(control: &Control, image: Option<&Image>, name: &str) -> Origin {
    let Some(image) = image.filter(|image| image.named_at != Timestamp::default()) else {
        return Origin::Registry;
    };
    let Ok(tag) = name.parse::<ImageName>().map(|name| name.full()) else { return Origin::User };
    if control.images.pulled_tags(image.digest).await.contains(&tag) {
        return Origin::Registry;
    }
    let call = Call::get(format!("{NODE_ROUTE}/{}/pulled", image.digest));
    let mut holders = peer::others(control);
    holders.retain(|node| image.holders.contains(node));
    let answers = peer::ask_each(control, holders, HOLDER_TIMEOUT, |node| {
        peer::call::<BTreeSet<String>>(control, node, &call).boxed()
    });
    let pulled = Vec::from_iter(answers.await.into_iter().filter_map(|answer| answer.result.ok()));
    let others = image.holders.iter().filter(|node| **node != control.cluster.node);
    if pulled.iter().any(|tags| tags.contains(&tag)) {
        Origin::Registry
    } else if pulled.len() < others.count() {
        Origin::Unknown
    } else {
        Origin::User
    }
}

/// The credentials for a service's image: its own, or else the cluster's. Runs on the leader.
pub fn login_for(control: &Control, spec: &ServiceSpec) -> Option<Credentials> {
    Credentials::read(&control.cluster.state().login_for(spec))
}

/// Resolves an image name.
///
/// An image that a user loaded, built or tagged wins. One that was pulled may be
/// outdated, so its registry is queried first and the cluster's copy is the fallback.
///
/// # Errors
/// If no node has the image: status 404 if its registry says the same, 429 at the registry's rate
/// limit, and [`ControlError::Unavailable`] if the registry gives no answer.
pub async fn of(
    control: &Control,
    name: &str,
    credentials: Option<Credentials>,
) -> Result<Resolved, ControlError> {
    Ok(find(control, name, credentials).await?.image)
}

async fn find(
    control: &Control,
    name: &str,
    credentials: Option<Credentials>,
) -> Result<Found, ControlError> {
    let state = control.cluster.state();
    let known = lookup::image(&state, name).ok();
    let parsed: Result<ImageName, _> = name.parse();
    let is_pinned = parsed.as_ref().map_or(true, |name| name.digest().is_some());
    let local = known.map(|image| in_cluster(control, image));
    if let Some(local) = &local
        && (is_pinned || overrides_registry(control, known, name).await)
    {
        return Ok(Found { image: local.clone(), failure: None });
    }
    let parsed = parsed.map_err(|error| ControlError::invalid(&error))?;
    let credentials = stored_logins::select(control, &parsed, credentials).await;
    let error = match in_registry(control, &parsed, credentials).boxed().await {
        Ok(image) => return Ok(Found { image, failure: None }),
        Err(error) => error,
    };
    let running = known.and_then(|image| newer_in_use(&state, &parsed, image));
    let Some(image) = running.map(|image| in_cluster(control, image)).or(local) else {
        return Err(lookup_error(&parsed, &error));
    };
    let failure = (!error.refusal().is_answer()).then(|| lookup_error(&parsed, &error).to_string());
    Ok(Found { image, failure })
}

async fn in_registry(
    control: &Control,
    name: &ImageName,
    credentials: Option<Credentials>,
) -> Result<Resolved, PullRefused> {
    let mut lookup = control.images.registries().lookup(name, credentials);
    let digest = lookup.digest().await?;
    let holders = control.cluster.state().images().get(&digest).map(|image| image.holders.clone());
    if let Some(holders) = holders {
        let holders = fetch::sources(control, &Vec::from_iter(holders));
        control.images.gather_documents(digest, holders).await;
    }
    lookup.resolve(digest).await
}

/// Says "no such image" only if the registry has said so.
fn lookup_error(name: &ImageName, error: &PullRefused) -> ControlError {
    let familiar = name.familiar();
    let mut message = match error.refusal().is_answer() {
        true => format!("no such image: {familiar}: {}", chain(error)),
        false => format!("failed to look up image {familiar}: {}", chain(error.refusal())),
    };
    if error.refusal().is_denied() {
        message += &format!(
            "; for a private image, run `bramble registry login {}` or open Settings > Registries",
            name.registry()
        );
    }
    match status(error.refusal()) {
        StatusCode::INTERNAL_SERVER_ERROR => ControlError::Unavailable(message),
        status => ControlError::Refused { status, message },
    }
}

/// The image that a service got for a tag after `tagged` was pulled. Falling back to `tagged` while
/// the registry is down would downgrade that service.
fn newer_in_use<'a>(
    state: &'a ClusterState,
    name: &ImageName,
    tagged: &Image,
) -> Option<&'a Image> {
    let users = state.services().values().filter(|service| {
        let used = service.spec.task.container.image.name.parse::<ImageName>();
        service.updated_at > tagged.named_at && used.is_ok_and(|used| used.full() == name.full())
    });
    let images =
        users.filter_map(|it| Some((it.spec_version, state.image(&it.spec.task.container.image)?)));
    images
        .max_by_key(|(version, image)| (image.named_at == Timestamp::default(), *version))
        .map(|it| it.1)
}

/// [`of`] in Docker's format.
pub async fn distribution(
    control: &Control,
    name: &str,
    credentials: Option<Credentials>,
) -> Result<Distribution, ControlError> {
    let Resolved { digest, size, media_type, platforms } = of(control, name, credentials).await?;
    let platforms =
        platforms.into_iter().map(|it| ImagePlatform { architecture: it.architecture, os: it.os });
    let descriptor = Descriptor { media_type, digest: digest.to_string(), size };
    Ok(Distribution { descriptor, platforms: platforms.collect() })
}

/// The current digest of a service's image name; `None` if its registry does not offer the name.
///
/// # Errors
/// With the reason, if that is unknown.
pub(crate) async fn published_digest(
    control: &Control,
    spec: &ServiceSpec,
) -> Result<Option<Digest>, String> {
    let name = &spec.task.container.image.name;
    let state = control.cluster.state();
    let known = lookup::image(&state, name).ok();
    let local = known.map(|image| image.digest);
    let Ok(parsed) = name.parse::<ImageName>() else { return Ok(local) };
    if overrides_registry(control, known, name).await {
        return Ok(local);
    }
    match control.images.registries().lookup(&parsed, login_for(control, spec)).digest().await {
        Ok(digest) => Ok(Some(digest)),
        Err(error) if error.refusal().is_missing() => Ok(None),
        Err(error) => {
            Err(format!("failed to look up {}: {}", parsed.familiar(), chain(error.refusal())))
        }
    }
}

/// Pins a specification's image to its current digest, and restricts placement to the image's
/// platforms. The specification must already hold its registry credentials. If the registry gives
/// no answer, a warning is returned, and the image is the cluster's copy or stays unpinned.
pub async fn pin(
    control: &Control,
    spec: &mut ServiceSpec,
    previous: Option<&ServiceSpec>,
) -> Result<Option<String>, ControlError> {
    // A stack's request carries one login, whatever the registries of its services.
    if let Some(login) = Credentials::read(&spec.registry_login)
        && !spec.registry().is_some_and(|registry| login.is_for(&registry))
    {
        spec.registry_login = request::stored_login(spec, previous);
    }
    let ImageReference { name, digest } = &spec.task.container.image;
    if let Some(previous) = previous.map(|previous| &previous.task)
        && previous.container.image == spec.task.container.image
    {
        // Platforms that were unknown before must not restart the tasks.
        if previous.placement.platforms != spec.task.placement.platforms {
            let platforms = previous.placement.platforms.clone();
            Arc::make_mut(&mut spec.task).placement.platforms = platforms;
        }
        return Ok(None);
    }
    if digest.is_some() {
        return Ok(None);
    }
    let Found { image, failure } =
        match find(control, name, Credentials::read(&spec.registry_login)).await {
            Ok(found) => found,
            Err(ControlError::Unavailable(reason)) => {
                return Ok(Some(format!("{reason}; each node will keep retrying the pull")));
            }
            Err(error) => return Err(error),
        };
    let task = Arc::make_mut(&mut spec.task);
    task.container.image.digest = Some(image.digest);
    // 64-bit ARM nodes run most 32-bit images.
    let is_32_bit = image.platforms.iter().any(|platform| platform.architecture == "arm");
    let state = control.cluster.state();
    let mut platforms = state.task_nodes().map(|node| &node.description.platform);
    // No restriction is added if every node can run the image, or the user has set one.
    let excludes_a_node = platforms.any(|platform| !image.platforms.contains(platform));
    if !image.platforms.is_empty() && task.placement.platforms.is_empty() && excludes_a_node {
        task.placement.platforms = if is_32_bit { Vec::new() } else { image.platforms };
    }
    Ok(failure.map(|reason| format!("{reason}; using the cluster's copy, which may be outdated")))
}

/// Docker's status code for a registry error.
pub fn status(error: &RegistryError) -> StatusCode {
    match error {
        RegistryError::RateLimited { .. } => StatusCode::TOO_MANY_REQUESTS,
        error if error.is_missing() || error.is_denied() => StatusCode::NOT_FOUND,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
