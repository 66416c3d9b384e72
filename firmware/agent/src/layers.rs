//! Looks for data in the writable layers of stacks' tasks. `planner::layer` decides what counts.
//!
//! Every task's layer gets a note, which is not flushed. A power cut, a full disk or an earlier
//! release can leave a layer without one, and such a layer is treated like that of a stack.

use std::io;

use bramble_cluster::AssignedTask;
use bramble_images::ImageStore;
use bramble_planner::layer::{KEPT_WEIGHT, Layer, Piles, weight};
use bramble_threads::blocking;
use bramble_workload::{Runtime, TASK_ROOTFS};

/// The layers on this node that have data, one for each service and one for all unknown tasks.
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
    let layer = Layer::new(&task.service_name, &task.spec.container);
    let images = images.clone();
    let name = name.to_owned();
    blocking(move || {
        if images.writable_layer(&name).directory.exists() && !load(&images, &name).is_named() {
            save(&images, &name, &layer);
        }
    })
    .await;
}

/// Removes root file systems. A layer with data is retired, and `storage` puts it in the trash.
pub(crate) async fn remove(runtime: &Runtime, mut names: Vec<String>) {
    let images = runtime.images.clone();
    let removable = blocking(move || {
        names.retain(|name| retire(&images, name).is_ok());
        names
    });
    runtime.remove_rootfs(removable.await).await;
}

/// Retires a layer that [`remove`] had to leave, because a new mount of `name` would delete it.
pub(crate) async fn retire_leftover(images: &ImageStore, name: &str) -> Result<(), String> {
    let name = name.to_owned();
    if !images.containers().contains(&name) {
        return Ok(());
    }
    let images = images.clone();
    let retired = blocking(move || retire(&images, &name)).await;
    retired.map_err(|error| format!("failed to keep the previous container's files: {error}"))
}

/// Retires a layer if it may have data. After an error, it must not be removed. Blocks.
fn retire(images: &ImageStore, name: &str) -> io::Result<()> {
    let Some(layer) = worth_keeping(images, name) else { return Ok(()) };
    save(images, name, &layer);
    images.retire_layer(name).inspect_err(|error| {
        tracing::warn!(name, %error, "failed to retire a writable layer, so it stays in place");
    })
}

/// The description of a layer, if it belongs in the trash. Blocks.
fn worth_keeping(images: &ImageStore, name: &str) -> Option<Layer> {
    let layer = examine(images, name)?;
    (!layer.data.is_empty() || may_have_data(images, name, &layer)).then_some(layer)
}

/// The description of a layer, unless its note says that all of it is disposable. Blocks.
fn examine(images: &ImageStore, name: &str) -> Option<Layer> {
    let mut layer = load(images, name);
    if layer.is_disposable() {
        return None;
    }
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
    layer.is_examined = true;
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

fn load(images: &ImageStore, name: &str) -> Layer {
    let note = images.writable_layer(name).note().unwrap_or_default();
    serde_json::from_slice(&note).unwrap_or_default()
}

fn save(images: &ImageStore, name: &str, layer: &Layer) {
    let note = serde_json::to_vec(layer).map_err(io::Error::other);
    if let Err(error) = note.and_then(|note| images.writable_layer(name).set_note(&note)) {
        tracing::warn!(name, %error, "failed to describe a writable layer");
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use bramble_cluster::ContainerSpec;
    use bramble_images::ImageStoreOptions;

    use super::{ImageStore, Layer, save, worth_keeping};

    #[test]
    fn only_a_readable_note_makes_a_photo_disposable() {
        let directory = tempfile::tempdir().unwrap();
        let images = ImageStore::open(ImageStoreOptions::new(directory.path())).unwrap();
        let name = "task-1";
        let stored = images.writable_layer(name);
        assert!(worth_keeping(&images, name).is_none());
        fs::create_dir_all(stored.files()).unwrap();
        assert!(worth_keeping(&images, name).is_none());

        fs::write(stored.files().join("a.jpg"), "photo").unwrap();
        assert_eq!(worth_keeping(&images, name).unwrap().data, ["/a.jpg"]);
        for damaged in ["", "\0\0", r#"{"stack":"sh"#] {
            stored.set_note(damaged.as_bytes()).unwrap();
            assert_eq!(worth_keeping(&images, name).unwrap().data, ["/a.jpg"]);
        }

        save(&images, name, &Layer::new("web", &ContainerSpec::default()));
        assert!(worth_keeping(&images, name).is_none());
    }
}
