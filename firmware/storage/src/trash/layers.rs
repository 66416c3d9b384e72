//! Takes over the writable layers that the agent has retired because they have data.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use bramble_api_types::trash::TrashCause;
use bramble_cluster::STACK_LABEL;
use bramble_durable::if_exists;
use bramble_images::{ImageStore, WritableLayer};
use bramble_planner::{
    layer::Layer,
    problems::{About, Warning},
};

use super::{Trash, record::Record};
use crate::{
    deletion::{Reason, delete},
    tree::has_same_content,
};

/// Keeps a listing and a sweep from taking the same layer.
static COLLECTING: Mutex<()> = Mutex::new(());

/// Marks the record of a layer whose files deserve a warning.
const DATA_LABEL: &str = "bramble.unmounted-data";
/// An older entry expires too soon to stand in for a new one.
const DUPLICATE_AGE_MAX: Duration = Duration::from_secs(86_400);
/// Leaves space for the node's other warnings.
const WARNINGS_MAX: usize = 3;

impl Trash {
    /// Names the entries with a container's data that expire first.
    pub(crate) fn layer_warnings(&self) -> io::Result<Vec<Warning>> {
        let mut items = Vec::from_iter(self.items()?.into_iter().flatten());
        items.retain(|item| item.record.labels.contains_key(DATA_LABEL) && item.is_listed(false));
        items.sort_by_key(|item| item.record.created_at);
        let more = match items.len().saturating_sub(WARNINGS_MAX) {
            0 => String::new(),
            count => format!(" (`bramble trash ls` has {count} more)"),
        };
        let warnings = items.iter().take(WARNINGS_MAX).map(|item| {
            let id = item.record.entry();
            About::TrashedLayer(id.to_owned()).warning(format!(
                "the files of a {} will expire: download them with `bramble trash cat {id}:/ \
                 >files.tar`, or delete them with `bramble trash rm {id}`{more}",
                item.record.volume
            ))
        });
        Ok(warnings.collect())
    }

    /// Makes an entry of each retired layer. One that fails stays for the next call.
    pub(crate) fn collect_layers(&self, images: &ImageStore) -> io::Result<()> {
        let _guard = COLLECTING.lock().unwrap_or_else(PoisonError::into_inner);
        let layers = if_exists(images.retired_layers())?.unwrap_or_default();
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
        let record = record_of(&layer)?;
        let is_repeated = self.items()?.into_iter().flatten().any(|item| {
            item.record.volume == record.volume
                && item.record.labels == record.labels
                && item.is_listed(false)
                && record.created_at.since(item.record.created_at) < DUPLICATE_AGE_MAX
                && adds_nothing(&layer, &retired.files(), &item.data()).unwrap_or(false)
        });
        if is_repeated {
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

fn record_of(layer: &Layer) -> io::Result<Record> {
    let service = if layer.is_named() { layer.service.as_str() } else { "an unknown service" };
    // No volume can have this name.
    let mut record = Record::single(&format!("container of {service}"), TrashCause::Container)?;
    if layer.is_named() {
        record.labels.insert(STACK_LABEL.to_owned(), layer.stack.clone());
    }
    record.path = Some(match layer.data.as_slice() {
        [path] => path.clone(),
        _ => "/".to_owned(),
    });
    // On a full disk, the agent cannot add the result of its scan to the note.
    if !layer.is_examined || !layer.data.is_empty() {
        record.labels.insert(DATA_LABEL.to_owned(), String::new());
    }
    Ok(record)
}

/// Whether `kept` has everything in `files` that may be data. It follows no links.
fn adds_nothing(layer: &Layer, files: &Path, kept: &Path) -> io::Result<bool> {
    let mut pending = vec![PathBuf::new()];
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(files.join(&directory))? {
            let path = directory.join(entry?.file_name());
            if layer.discards(&Path::new("/").join(&path)) {
                continue;
            }
            let new = files.join(&path);
            let old = kept.join(&path);
            let kind = new.symlink_metadata()?.file_type();
            if kind != old.symlink_metadata()?.file_type()
                || (kind.is_file() && !has_same_content(&File::open(&new)?, &File::open(&old)?)?)
                || (kind.is_symlink() && new.read_link()? != old.read_link()?)
            {
                return Ok(false);
            }
            if kind.is_dir() {
                pending.push(path);
            }
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::{DATA_LABEL, Layer, STACK_LABEL, adds_nothing, fs, record_of};

    #[test]
    fn a_layer_without_the_result_of_its_scan_gets_a_warning() {
        let unknown = record_of(&Layer::default()).unwrap();
        assert_eq!(unknown.volume, "container of an unknown service");
        assert!(unknown.labels.contains_key(DATA_LABEL));
        assert!(!unknown.labels.contains_key(STACK_LABEL));
        for is_examined in [false, true] {
            let layer = Layer { service: "shop_app".to_owned(), is_examined, ..Layer::default() };
            assert_eq!(record_of(&layer).unwrap().labels.contains_key(DATA_LABEL), !is_examined);
        }
    }

    #[test]
    fn only_a_layer_with_the_same_content_adds_nothing() {
        let new = tempfile::tempdir().unwrap();
        let old = tempfile::tempdir().unwrap();
        fs::write(old.path().join("a.jpg"), "one").unwrap();
        for content in ["one", "two", "on"] {
            fs::write(new.path().join("a.jpg"), content).unwrap();
            let is_same = adds_nothing(&Layer::default(), new.path(), old.path()).unwrap();
            assert_eq!(is_same, content == "one");
        }
    }
}
