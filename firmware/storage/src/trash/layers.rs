//! Takes over the writable layers that the agent has retired because they have data.

use std::{
    cmp::Reverse,
    collections::BTreeSet,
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
/// Keeps the summary within the 256 bytes at which a node truncates a warning.
const NAMES_BYTES_MAX: usize = 166;

impl Trash {
    /// Names the newest entries with a container's data, and the applications of the others.
    pub(crate) fn layer_warnings(&self) -> io::Result<Vec<Warning>> {
        let mut items = Vec::from_iter(self.items()?.into_iter().flatten());
        items.retain(|item| item.record.labels.contains_key(DATA_LABEL) && item.is_listed(false));
        Ok(warnings_of(items.into_iter().map(|item| item.record).collect()))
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

fn warnings_of(mut records: Vec<Record>) -> Vec<Warning> {
    records.sort_by_key(|record| Reverse(record.created_at));
    let older = records.split_off(records.len().min(WARNINGS_MAX));
    let mut warnings = Vec::from_iter(records.iter().map(|record| {
        let id = record.entry();
        About::TrashedLayer(id.to_owned()).warning(format!(
            "the files of a {} will expire: download them with `bramble trash cat {id}:/ \
             >files.tar`, or delete them with `bramble trash rm {id}`",
            record.volume
        ))
    }));
    if let Some(last) = records.last().filter(|_| !older.is_empty()) {
        // A separate warning has its own size limit, and becomes part of that entry's problem.
        let id = last.entry();
        warnings.push(About::TrashedLayer(id.to_owned()).warning(format!(
            "`bramble trash ls` has {} more from before {id}, with files of {}",
            older.len(),
            list_applications(&older)
        )));
    }
    warnings
}

/// Names each application once, in the order of `records`, and counts those that do not fit.
fn list_applications(records: &[Record]) -> String {
    let mut seen = BTreeSet::new();
    let mut names = Vec::new();
    let mut bytes = 0;
    for record in records {
        let name = record.labels.get(STACK_LABEL).map_or("an unknown service", String::as_str);
        if seen.insert(name) && bytes + name.len() <= NAMES_BYTES_MAX {
            bytes += name.len() + ", ".len();
            names.push(name);
        }
    }
    match seen.len() - names.len() {
        0 => names.join(", "),
        count => format!("{} and {count} more", names.join(", ")),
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
    use bramble_cluster::Timestamp;

    use super::{DATA_LABEL, Layer, Record, STACK_LABEL, adds_nothing, fs, record_of, warnings_of};

    /// The warnings about `count` entries, of which each stack has two in a row.
    fn warnings(count: u64) -> Vec<String> {
        let records = (0..count).map(|number| {
            let stack = format!("shop{}", number / 2);
            let service = format!("{stack}_app{number}");
            let record = record_of(&Layer { stack, service, ..Layer::default() }).unwrap();
            Record { created_at: Timestamp::from_millis(number), ..record }
        });
        warnings_of(records.collect()).into_iter().map(|warning| warning.text).collect()
    }

    #[test]
    fn warnings_name_the_newest_entries_and_the_applications_of_the_others() {
        assert!(warnings(0).is_empty());
        assert_eq!(warnings(3).len(), 3);
        let texts = warnings(7);
        for (text, service) in texts.iter().zip(["shop3_app6", "shop2_app5", "shop2_app4"]) {
            assert!(text.contains(service), "{text}");
        }
        assert!(texts[3].contains("has 4 more"), "{texts:?}");
        assert!(texts[3].ends_with("files of shop1, shop0"), "{texts:?}");

        let summary = warnings(199).pop().unwrap();
        assert!(summary.len() <= 256 && summary.ends_with("shop77 and 77 more"), "{summary}");
    }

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
