//! The images on one node, as it reports them to other nodes.

use std::collections::BTreeMap;

use bramble_cluster::Timestamp;
use bramble_containers::ContainerState;
use bramble_images::{ImageConfig, StoredImage};
use bramble_workload::TASK_ROOTFS;
use serde::{Deserialize, Serialize};

use crate::Control;

/// An image on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LocalImage {
    /// Its digest, which is its ID.
    pub digest: String,
    /// The digests of its configuration and platform manifest, which also identify it.
    pub aliases: Vec<String>,
    /// Its fully qualified names.
    pub names: Vec<String>,
    /// When a user last tagged, pulled or loaded it on that node.
    pub named_at: Timestamp,
    /// When it was built (RFC 3339).
    pub created: String,
    /// The labels of its configuration.
    pub labels: BTreeMap<String, String>,
    /// Its disk usage in bytes.
    pub size: u64,
    /// The part of `size` that it shares with other images.
    pub shared: u64,
    /// The disk usage of each layer, lowest first.
    pub layers: Vec<u64>,
    /// The containers that use it.
    pub users: Vec<User>,
}

/// A container that uses an image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// The container's ID.
    pub id: String,
    /// Whether it is running.
    pub is_running: bool,
}

/// The images on this node.
pub async fn list(control: &Control) -> Vec<LocalImage> {
    let usage = control.images.usage().await;
    let running = running(control);
    let mut images = Vec::new();
    for image in control.images.list() {
        // An image that is removed concurrently is listed without its labels.
        let labels =
            control.images.config(image.digest).await.map(|config: ImageConfig| config.labels);
        let user = |name: String| {
            let id = name.strip_prefix(TASK_ROOTFS).unwrap_or(&name).to_owned();
            User { is_running: running.contains(&id), id }
        };
        let StoredImage { digest, id, manifest, names, named_at, created, layers, .. } = image;
        images.push(LocalImage {
            digest: digest.to_string(),
            aliases: vec![id.to_string(), manifest.to_string()],
            names: names.into_iter().collect(),
            named_at,
            created,
            labels: labels.unwrap_or_default(),
            size: usage.of(digest),
            shared: usage.shared(digest),
            layers: layers.into_iter().map(|layer| usage.layer(layer)).collect(),
            users: control.images.users(digest).into_iter().map(user).collect(),
        });
    }
    images
}

/// The IDs of the running containers on this node.
fn running(control: &Control) -> Vec<String> {
    let has_exited = |state: &ContainerState| {
        matches!(state, ContainerState::Exited(_) | ContainerState::NotStarted { .. })
    };
    let containers = control.containers.list().into_iter();
    let running = containers.filter(|container| !has_exited(&container.status.state));
    let standalone = control.engine.list().into_iter().filter(|container| container.is_running());
    let standalone = standalone.map(|container| container.id.to_string());
    running.map(|container| container.id.to_string()).chain(standalone).collect()
}
