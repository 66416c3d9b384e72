//! Pushes images to an external registry or to the cluster registry.

use bramble_api_types::partial::{Partial, qualify_missing};
use bramble_cluster::{ImageName, NetworkMap, NodeId, REGISTRY_PORT, chain};
use bramble_images::{Credentials, PublishError, Published, PushProgress};
use hyper::StatusCode;

use super::{
    catalog::{self, CatalogImage, Scope, find},
    edit::{self, Edit},
};
use crate::{Control, ControlError};

/// The images of a push, and the node that has to send them.
#[derive(Debug)]
pub struct Plan {
    /// The fully qualified repository.
    pub repository: String,
    /// The selected tag; `None` selects all.
    pub tag: Option<String>,
    /// The images.
    pub targets: Vec<Target>,
    /// The node to forward the push to, if this one lacks an image.
    pub holder: Option<NodeId>,
}

/// One tag to push.
#[derive(Debug)]
pub struct Target {
    /// The name to push.
    pub name: ImageName,
    image: CatalogImage,
    /// Its name in the cluster registry, if that is the destination.
    cluster_name: Option<ImageName>,
}

/// Selects the images to push. `tag` overrides a tag in `name`.
pub async fn plan(
    control: &Control,
    scope: Scope,
    name: &str,
    tag: Option<&str>,
) -> Result<Plan, ControlError> {
    let Partial { value: images, unanswered } = catalog::survey(control, scope).await;
    let named = |text: &str| -> Result<ImageName, ControlError> {
        text.parse().map_err(|error| ControlError::invalid(&error))
    };
    let mut requested = named(name)?;
    let own_tag = requested.tag().filter(|tag| name.ends_with(&format!(":{tag}")));
    let tag = tag.filter(|tag| !tag.is_empty()).or(own_tag);
    let tag = tag.map(str::to_owned);
    if let Some(tag) = &tag {
        requested = named(&format!("{}:{tag}", requested.repository()))?;
    }
    let (map, repository) = (control.node.network_map(), requested.repository().to_owned());
    let names = match &tag {
        Some(_) => vec![requested],
        None => {
            let prefix = format!("{repository}:");
            let tags = images.iter().flat_map(CatalogImage::tags);
            let tags = tags.filter(|tag| tag.starts_with(&prefix));
            tags.filter_map(|tag| tag.parse().ok()).collect()
        }
    };
    let mut targets = Vec::new();
    for name in names {
        let found = find(&images, &map, &name.familiar());
        let image = found.map_err(|error| catalog::qualify(error, &unanswered))?.clone();
        targets.push(Target { cluster_name: cluster_name(control, &map, &name), name, image });
    }
    let Some(first) = targets.first() else {
        let message = format!("An image does not exist locally with the tag: {name}");
        return Err(ControlError::Missing(qualify_missing(message, &unanswered)));
    };
    let has_all = |node: &NodeId| targets.iter().all(|it| it.image.holders.contains(node));
    if targets.iter().all(|it| it.cluster_name.is_some()) || has_all(&control.cluster.node) {
        return Ok(Plan { repository, tag, targets, holder: None });
    }
    let holder = first.image.holders.iter().copied().find(has_all).ok_or_else(|| {
        ControlError::Conflict("no node has all of these images: push them one by one".to_owned())
    })?;
    Ok(Plan { repository, tag, targets, holder: Some(holder) })
}

/// Pushes one image from this node.
pub async fn image(
    control: &Control,
    target: &Target,
    credentials: Option<Credentials>,
    progress: PushProgress,
) -> Result<Published, ControlError> {
    let digest = target.image.digest()?;
    let Some(name) = &target.cluster_name else {
        let published = control.images.publish(digest, &target.name, credentials, progress).await;
        return published.map_err(|error| push_error(&error));
    };
    // The cluster registry serves the image store, so a tag is all that it needs.
    if !target.image.image.names.contains(&name.full()) {
        edit::apply(control, &target.image, &Edit::tag(&target.image, name)).await?;
    }
    let size = control.images.open_blob(&digest.into(), 0).await.map_or(0, |(_, size)| size);
    Ok(Published { digest, size, is_partial: false })
}

/// The name in the cluster registry, if the image goes there. A local container that publishes the
/// registry's port takes precedence.
fn cluster_name(control: &Control, map: &NetworkMap, name: &ImageName) -> Option<ImageName> {
    let internal_name = map.own_image_name(name)?;
    let is_at = |host: &str| name.repository().starts_with(&format!("{host}:{REGISTRY_PORT}/"));
    let is_loopback = is_at("localhost") || is_at("127.0.0.1");
    let networks = control.engine.networks();
    let is_port_taken = control.engine.list().iter().any(|container| {
        let linked = networks.container(container.state.run).unwrap_or_default();
        linked.ports.iter().any(|port| port.port == REGISTRY_PORT)
    });
    (!(is_loopback && is_port_taken)).then_some(internal_name)
}

fn push_error(error: &PublishError) -> ControlError {
    let message = chain(error);
    match error {
        PublishError::Registry(refused) if refused.is_denied() => {
            ControlError::Refused { status: StatusCode::FORBIDDEN, message }
        }
        _ => ControlError::Internal(message),
    }
}
