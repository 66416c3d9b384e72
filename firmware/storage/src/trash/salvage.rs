//! Sorts out what a repair of the data partition has left behind. PID 1 does this before any
//! container can start.
//!
//! An intact volume whose name is known returns to its place. A volume that has lost files, and
//! everything without a name, goes to the trash. Its users then find no volume and wait, instead of
//! starting without their data. Each step is a rename, so the next boot completes an interrupted one.

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use bramble_api_types::trash::{TrashCause, UNKNOWN_VOLUME};
use bramble_cluster::Labels;
use bramble_containers::{Layout, VolumeIdentity, is_valid_volume_name};
use bramble_durable::{if_exists, rename};
use bramble_host::data::lost_found::damaged_inodes;
use serde::{Deserialize, de::DeserializeOwned};

use super::{PREFIX, Record, Trash};

/// The directory in `lost+found` for damaged volumes, which keep their names there.
const DAMAGED_VOLUMES: &str = "damaged-volumes";
const METADATA: &str = "volume.json";
const IDENTITY: &str = "identity.json";
/// A lost image store leaves thousands of directories. The others share one entry.
const ORPHAN_ENTRIES_MAX: usize = 16;
/// Keeps the warning within its limit.
const NAMED_ENTRIES_MAX: usize = 5;

/// The part of a volume's metadata that matters here.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    labels: Labels,
    options: Labels,
}

/// Empties `lost_found`, which is the directory of that name on the data partition. Calls
/// `keep_alive` while it searches the volumes.
///
/// # Errors
/// If something cannot be moved. It then stays where it is.
pub fn salvage(layout: &Layout, lost_found: &Path, keep_alive: &mut dyn FnMut()) -> io::Result<()> {
    if entries(lost_found)?.is_empty() {
        return Ok(());
    }
    let volumes = layout.volumes();
    fs::create_dir_all(&volumes)?;
    // The volumes may be on a data disk, which this repair has not touched.
    let device = lost_found.metadata()?.dev();
    if volumes.metadata()?.dev() == device {
        for directory in directories(lost_found)? {
            return_volumes(&directory, &volumes)?;
        }
        let damaged = damaged_inodes(lost_found)?;
        set_aside_damaged_volumes(&volumes, lost_found, &damaged, keep_alive)?;
        remove_emptied_directories(&layout.paths(), &damaged, keep_alive)?;
    }
    fill_trash(&Trash::new(layout), lost_found)?;
    fs::create_dir(lost_found)
}

impl Trash {
    /// Asks the owner to decide about the entries of a repair.
    pub(crate) fn repair_warning(&self) -> io::Result<Option<String>> {
        let items = self.items()?.into_iter().flatten();
        let repaired =
            items.filter(|item| item.record.cause == TrashCause::Repair && item.is_listed(false));
        let mut ids = Vec::from_iter(repaired.map(|item| item.record.entry().to_owned()));
        ids.sort();
        if ids.len() > NAMED_ENTRIES_MAX {
            let more = ids.split_off(NAMED_ENTRIES_MAX).len();
            ids.push(format!("and {more} more"));
        }
        Ok((!ids.is_empty()).then(|| {
            format!(
                "a repair of the data partition has left files in the trash ({}), which may be \
                 incomplete: look at them on the Trash page or with `bramble trash`, and restore or \
                 delete each entry",
                ids.join(", ")
            )
        }))
    }
}

/// If `directory` was the directory of all volumes, moves its volumes and trash items back.
fn return_volumes(directory: &Path, volumes: &Path) -> io::Result<()> {
    if directory.ends_with(DAMAGED_VOLUMES) {
        return Ok(());
    }
    for child in directories(directory)? {
        let name = name_of(&child);
        let is_named_volume = is_volume(&child) && is_valid_volume_name(&name);
        let target = volumes.join(&name);
        if (is_named_volume || name.starts_with(PREFIX)) && !target.try_exists()? {
            rename(&child, &target)?;
        }
    }
    Ok(())
}

fn set_aside_damaged_volumes(
    volumes: &Path,
    lost_found: &Path,
    damaged: &BTreeSet<u64>,
    keep_alive: &mut dyn FnMut(),
) -> io::Result<()> {
    if damaged.is_empty() {
        return Ok(());
    }
    let holder = lost_found.join(DAMAGED_VOLUMES);
    for volume in directories(volumes)? {
        let name = name_of(&volume);
        // The files of a replicated volume or a share are not in its directory.
        let is_plain = !volume.join("data").is_symlink()
            && read::<Metadata>(&volume.join(METADATA)).unwrap_or_default().options.is_empty();
        if is_valid_volume_name(&name) && is_plain && contains_any(&volume, damaged, keep_alive)? {
            fs::create_dir_all(&holder)?;
            rename(&volume, &holder.join(name))?;
        }
    }
    Ok(())
}

/// Removes the directories of bind mounts that have lost all their entries. The cluster notices a
/// missing directory, but would take an empty one for the owner's work.
fn remove_emptied_directories(
    root: &Path,
    damaged: &BTreeSet<u64>,
    keep_alive: &mut dyn FnMut(),
) -> io::Result<()> {
    let mut pending = if damaged.is_empty() { Vec::new() } else { directories(root)? };
    while let Some(directory) = pending.pop() {
        keep_alive();
        if damaged.contains(&directory.metadata()?.ino()) && entries(&directory)?.is_empty() {
            fs::remove_dir(&directory)?;
        } else {
            pending.extend(directories(&directory)?);
        }
    }
    Ok(())
}

fn fill_trash(trash: &Trash, lost_found: &Path) -> io::Result<()> {
    let create = |record: Record| trash.create(record, lost_found, lost_found.parent().as_slice());
    let put_volume = |name: &str, volume: &Path, is_named: bool| {
        let files = volume.join("data");
        // Restoring a volume that has lost all its entries would start its application empty.
        if files.is_symlink() || !files.is_dir() || (is_named && entries(&files)?.is_empty()) {
            return Ok(());
        }
        let labels = read::<Metadata>(&volume.join(METADATA)).unwrap_or_default().labels;
        let identity = read::<VolumeIdentity>(&volume.join(IDENTITY)).filter(|_| !is_named);
        let found_id = identity.map(|identity| identity.id);
        let item =
            create(Record { labels, found_id, ..Record::single(name, TrashCause::Repair)? })?;
        if is_named {
            item.mark_displaced(name)?;
        }
        item.receive(&files)
    };
    let mut without_files = Vec::new();
    for volume in directories(&lost_found.join(DAMAGED_VOLUMES))? {
        if entries(&volume.join("data")).unwrap_or_default().is_empty() {
            without_files.push(name_of(&volume));
        }
        put_volume(&name_of(&volume), &volume, true)?;
    }
    let mut orphans = 0;
    for directory in directories(lost_found)? {
        let name = format!("{UNKNOWN_VOLUME}/{}", name_of(&directory));
        let is_orphan = name_of(&directory).starts_with('#') && !entries(&directory)?.is_empty();
        if is_volume(&directory) {
            put_volume(&name, &directory, false)?;
        } else if is_orphan && orphans < ORPHAN_ENTRIES_MAX {
            orphans += 1;
            create(Record::single(&name, TrashCause::Repair)?)?.receive(&directory)?;
        }
    }
    let rest = create(Record::single(UNKNOWN_VOLUME, TrashCause::Repair)?)?;
    for volume in without_files {
        rest.mark_displaced(&volume)?;
    }
    rest.receive(lost_found)
}

fn is_volume(directory: &Path) -> bool {
    read::<VolumeIdentity>(&directory.join(IDENTITY)).is_some()
        || (directory.join(METADATA).is_file() && directory.join("data").exists())
}

/// Whether a directory or anything below it has one of these inodes.
fn contains_any(
    root: &Path,
    inodes: &BTreeSet<u64>,
    keep_alive: &mut dyn FnMut(),
) -> io::Result<bool> {
    let mut pending = vec![root.to_owned()];
    while let Some(path) = pending.pop() {
        keep_alive();
        let metadata = path.symlink_metadata()?;
        if inodes.contains(&metadata.ino()) {
            return Ok(true);
        }
        if metadata.is_dir() {
            pending.extend(entries(&path)?);
        }
    }
    Ok(false)
}

fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let listing = if_exists(fs::read_dir(directory))?.into_iter().flatten();
    listing.map(|entry| Ok(entry?.path())).collect()
}

fn directories(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = entries(directory)?;
    found.retain(|path| !path.is_symlink() && path.is_dir());
    found.sort();
    Ok(found)
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Reads a small JSON file. An application's file may have the same name, and be of any kind.
fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
    path.symlink_metadata()
        .ok()
        .filter(|metadata| metadata.is_file() && metadata.len() < 1 << 20)?;
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bramble_cluster::VolumeId;
    use bramble_containers::VolumeStore;

    use super::*;

    fn create_volume(directory: &Path, id: VolumeId) {
        fs::create_dir_all(directory.join("data/2026")).unwrap();
        fs::write(directory.join("data/photo"), name_of(directory)).unwrap();
        fs::write(directory.join(METADATA), r#"{"labels": {"kind": "photos"}}"#).unwrap();
        let identity = serde_json::to_vec(&VolumeIdentity { id, epoch: 0 }).unwrap();
        fs::write(directory.join(IDENTITY), identity).unwrap();
    }

    #[tokio::test]
    async fn a_displaced_volume_is_not_created_again_while_the_trash_has_it() {
        let root = tempfile::tempdir().unwrap();
        let layout = Layout::new(root.path().join("run"), root.path().join("bramble"), "/");
        let lost_found = root.path().join("lost+found");
        create_volume(&lost_found.join(DAMAGED_VOLUMES).join("photos"), VolumeId::from_random(7));
        fs::create_dir_all(lost_found.join(DAMAGED_VOLUMES).join("emptied/data")).unwrap();
        salvage(&layout, &lost_found, &mut || {}).unwrap();

        let volumes = VolumeStore::new(layout.clone());
        for name in ["photos", "emptied"] {
            let refusal = volumes.require_not_displaced(name).await.unwrap_err();
            assert!(refusal.contains("bramble trash"), "{refusal}");
        }
        assert_eq!(volumes.require_not_displaced("other").await, Ok(()));
        for item in Trash::new(&layout).items().unwrap() {
            let item = item.unwrap();
            assert_ne!(item.record.volume, "emptied", "there is nothing to restore");
            item.delete().unwrap();
        }
        assert_eq!(volumes.require_not_displaced("photos").await, Ok(()));
    }

    #[test]
    fn intact_volumes_return_and_everything_else_goes_to_the_trash_for_good() {
        let root = tempfile::tempdir().unwrap();
        let layout = Layout::new(root.path().join("run"), root.path().join("bramble"), "/");
        let lost_found = root.path().join("lost+found");
        let id = VolumeId::from_random(7);
        for directory in ["#17/intact", "#17/damaged", "#40"] {
            create_volume(&lost_found.join(directory), id);
        }
        fs::create_dir(lost_found.join("#50")).unwrap();
        fs::write(lost_found.join("#50/photo"), "#50").unwrap();
        fs::write(lost_found.join("photo"), "loose").unwrap();
        let emptied = layout.paths().join("opt/app");
        fs::create_dir_all(&emptied).unwrap();
        let inodes = [lost_found.join("#17/damaged/data/2026"), emptied.clone()]
            .map(|path| path.metadata().unwrap().ino().to_string());
        fs::write(lost_found.join("damaged-inodes.txt"), inodes.join("\n")).unwrap();

        for _ in 0..2 {
            salvage(&layout, &lost_found, &mut || {}).unwrap();
        }

        let photo = |files: PathBuf| fs::read_to_string(files.join("photo")).unwrap();
        assert_eq!(photo(layout.volumes().join("intact/data")), "intact");
        assert!(!layout.volumes().join("damaged").exists() && !emptied.exists());
        assert_eq!(entries(&lost_found).unwrap(), Vec::<PathBuf>::new());
        let trash = Trash::new(&layout);
        let mut found = BTreeMap::new();
        for item in trash.items().unwrap().into_iter().flatten() {
            assert_eq!(item.record.expires_at(), None);
            found.insert(item.record.volume.clone(), (photo(item.data()), item.record.found_id));
        }
        let expected = [
            ("damaged", "damaged", None),
            ("lost+found", "loose", None),
            ("lost+found/#40", "#40", Some(id)),
            ("lost+found/#50", "#50", None),
        ];
        let expected =
            expected.map(|(volume, text, id)| (volume.to_owned(), (text.to_owned(), id)));
        assert_eq!(found, BTreeMap::from(expected));
        assert!(trash.repair_warning().unwrap().is_some());
    }
}
