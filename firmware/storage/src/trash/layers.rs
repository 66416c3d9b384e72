//! Takes over the writable layers that the agent has retired because they have data.

use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, Read},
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
use crate::deletion::{Reason, delete};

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
        if !layer.data.is_empty() {
            record.labels.insert(DATA_LABEL.to_owned(), String::new());
        }
        let is_repeated = self.items()?.into_iter().flatten().any(|item| {
            item.record.volume == origin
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
                || (kind.is_file() && !has_same_content(&new, &old)?)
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

fn has_same_content(new: &Path, old: &Path) -> io::Result<bool> {
    if new.metadata()?.len() != old.metadata()?.len() {
        return Ok(false);
    }
    let mut new = BufReader::new(File::open(new)?);
    let mut old = File::open(old)?;
    loop {
        let chunk = new.fill_buf()?;
        let mut other = vec![0; chunk.len()];
        old.read_exact(&mut other)?;
        if chunk.is_empty() || chunk != other.as_slice() {
            return Ok(chunk.is_empty());
        }
        new.consume(other.len());
    }
}

#[cfg(test)]
mod tests {
    use super::{Layer, adds_nothing, fs};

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
