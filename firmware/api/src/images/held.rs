//! The images that a board holds, as it tells the others.

use std::{collections::BTreeMap, sync::Arc};

use axum::{Json, extract::State};
use bramble_cluster::Timestamp;
use bramble_containers::ContainerState;
use bramble_control::Control;
use bramble_images::{ImageConfig, StoredImage};
use serde::{Deserialize, Serialize};

/// The containers of tasks have root file systems by this name.
pub(crate) use bramble_workload::TASK_ROOTFS as OF_TASK;

/// An image on one board.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct HeldImage {
    /// Its digest: the image's id.
    pub(super) digest: String,
    /// Other digests that a person may mean it by: of its configuration, of the manifest that runs.
    pub(super) aliases: Vec<String>,
    /// Its names, in full.
    pub(super) names: Vec<String>,
    /// When a person last gave it one on that board.
    pub(super) named_at: Timestamp,
    /// When it was built (RFC 3339).
    pub(super) created: String,
    pub(super) labels: BTreeMap<String, String>,
    /// What it takes on that board's disk.
    pub(super) size: u64,
    /// What of that other images have, too.
    pub(super) shared: u64,
    /// What each of its layers takes there, lowest first.
    pub(super) layers: Vec<u64>,
    /// The containers that stand on it.
    pub(super) users: Vec<User>,
}

/// A container that stands on an image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct User {
    pub(super) id: String,
    pub(super) is_running: bool,
}

/// `GET /bramble/images`: what this board holds.
pub(super) async fn tell(State(control): State<Arc<Control>>) -> Json<Vec<HeldImage>> {
    Json(held(&control).await)
}

/// What this board holds.
pub(super) async fn held(control: &Control) -> Vec<HeldImage> {
    let usage = control.images.usage().await;
    let running = running(control);
    let mut held = Vec::new();
    for image in control.images.list() {
        // One that is removed meanwhile is listed a last time, without its labels.
        let labels =
            control.images.config(image.digest).await.map(|config: ImageConfig| config.labels);
        let user = |name: String| {
            let id = name.strip_prefix(OF_TASK).unwrap_or(&name).to_owned();
            User { is_running: running.contains(&id), id }
        };
        let StoredImage { digest, id, manifest, names, named_at, created, layers, .. } = image;
        held.push(HeldImage {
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
    held
}

/// The containers here that run.
fn running(control: &Control) -> Vec<String> {
    let has_ended = |state: &ContainerState| {
        matches!(state, ContainerState::Exited(_) | ContainerState::NotStarted { .. })
    };
    let containers = control.containers.list().into_iter();
    let running = containers.filter(|container| !has_ended(&container.status.state));
    let own = control.engine.list().into_iter().filter(|container| container.is_running());
    let own = own.map(|container| container.id.to_string());
    running.map(|container| container.id.to_string()).chain(own).collect()
}
