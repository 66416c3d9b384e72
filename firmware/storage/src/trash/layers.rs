//! Takes over the writable layers that the agent has retired because they have data.

use std::{
    io,
    sync::{Mutex, PoisonError},
};

use bramble_api_types::trash::TrashCause;
use bramble_cluster::STACK_LABEL;
use bramble_durable::if_exists;
use bramble_images::{ImageStore, WritableLayer};
use bramble_planner::layer::Layer;

use super::{Trash, record::Record};
use crate::deletion::{Reason, delete};

/// Keeps a listing and a sweep from taking the same layer.
static COLLECTING: Mutex<()> = Mutex::new(());

impl Trash {
    /// Makes an entry of each retired layer. One that fails stays for the next call.
    pub(crate) fn collect_layers(&self, images: &ImageStore) -> io::Result<()> {
        let _guard = COLLECTING.lock().unwrap_or_else(PoisonError::into_inner);
        let mut layers = if_exists(images.retired_layers())?.unwrap_or_default();
        // The container before a crash loop has the data, so it must come first.
        layers.sort_by_cached_key(|retired| description(retired).created_at);
        for retired in &layers {
            self.collect_layer(retired).map_err(|error| {
                let files = retired.files();
                io::Error::other(format!("a container's files are in {}: {error}", files.display()))
            })?;
        }
        Ok(())
    }

    fn collect_layer(&self, retired: &WritableLayer) -> io::Result<()> {
        let layer = description(retired);
        // No volume can have this name.
        let origin = format!("container of {}", layer.service);
        let mut record = Record::single(&origin, TrashCause::Container)?;
        record.labels.insert(STACK_LABEL.to_owned(), layer.stack.clone());
        record.path = Some(match layer.data.as_slice() {
            [path] => path.clone(),
            _ => "/".to_owned(),
        });
        let items = self.items()?.into_iter().flatten();
        let earlier = items.filter(|item| item.record.volume == origin && item.is_listed(false));
        let times = Vec::from_iter(earlier.map(|item| item.record.created_at));
        if !layer.is_kept(&times, record.created_at) {
            return delete(&retired.directory, Reason::Repeated).map(drop);
        }
        self.put(record, &retired.files(), &retired.directory)?;
        delete(&retired.directory, Reason::Scratch).map(drop)
    }
}

/// A layer whose note a power cut has destroyed is kept without a name.
fn description(retired: &WritableLayer) -> Layer {
    serde_json::from_slice(&retired.note().unwrap_or_default()).unwrap_or_default()
}
