//! Looks for data in the writable layers of stacks' tasks. `planner::layer` decides what counts.

use bramble_cluster::AssignedTask;
use bramble_containers::now;
use bramble_images::ImageStore;
use bramble_planner::layer::{KEPT_WEIGHT, Layer, Piles, weight};
use bramble_threads::blocking;
use bramble_workload::{Runtime, TASK_ROOTFS};

/// The layers on this node that have data, one for each service.
pub async fn layers_with_data(images: &ImageStore) -> Vec<Layer> {
    let mut names = images.containers();
    names.retain(|name| name.starts_with(TASK_ROOTFS));
    if names.is_empty() {
        return Vec::new();
    }
    let images = images.clone();
    blocking(move || {
        let mut layers = Vec::from_iter(names.iter().filter_map(|name| examine(&images, name)));
        layers.retain(|layer| !layer.data.is_empty());
        layers.sort_by(|one, other| one.service.cmp(&other.service));
        layers.dedup_by(|one, other| one.service == other.service);
        layers
    })
    .await
}

/// Records the task of the root file system `name`, unless that has been done.
pub(crate) async fn describe(images: &ImageStore, name: &str, task: &AssignedTask) {
    let Some(layer) = Layer::new(&task.service_name, &task.spec.container, now()) else { return };
    let images = images.clone();
    let name = name.to_owned();
    blocking(move || {
        let stored = images.writable_layer(&name);
        if stored.directory.exists() && stored.note().is_err() {
            save(&images, &name, &layer);
        }
    })
    .await;
}

/// Removes root file systems. A layer with data is retired, and `storage` puts it in the trash.
pub(crate) async fn remove(runtime: &Runtime, mut names: Vec<String>) {
    let images = runtime.images.clone();
    let removable = blocking(move || {
        names.retain(|name| {
            let Some(layer) = examine(&images, name) else { return true };
if layer.data.is_empty() && !may_have_data(&images, name, &layer) { return true; }
            save(&images, name, &layer);
            let Err(error) = images.retire_layer(name) else { return true };
            tracing::warn!(%name, %error, "failed to retire a writable layer, so it stays in place");
            false
        });
        names
    });
    runtime.remove_rootfs(removable.await).await;
}

/// The description of a layer, if it belongs to a stack. Blocks.
fn examine(images: &ImageStore, name: &str) -> Option<Layer> {
    let note = images.writable_layer(name).note().ok()?;
    let mut layer: Layer = serde_json::from_slice(&note).ok()?;
    let mut piles = Piles::default();
    let scanned = images.scan_written(
        name,
        &|path, is_directory| layer.ignores(path, is_directory),
        &mut |file, bytes| piles.add(file, bytes),
    );
    if let Err(directory) = scanned {
        piles.add_unknown(&directory);
    }
    layer.data = piles.data();
    Some(layer)
}

/// Whether a layer that deserves no warning is still worth keeping. Blocks.
fn may_have_data(images: &ImageStore, name: &str, layer: &Layer) -> bool {
    let mut total = 0;
    let scanned = images.scan_written(name, &|path, _| layer.discards(path), &mut |file, bytes| {
        total += weight(file, bytes);
    });
    scanned.is_err() || total >= KEPT_WEIGHT
}

fn save(images: &ImageStore, name: &str, layer: &Layer) {
    let note = serde_json::to_vec(layer).map_err(std::io::Error::other);
    if let Err(error) = note.and_then(|note| images.writable_layer(name).set_note(&note)) {
        tracing::warn!(name, %error, "failed to describe a writable layer");
    }
}
