//! Management operations on this node's volumes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use bramble_cluster::{ContainerId, Labels, Timestamp};
use bramble_threads::blocking;

use crate::{
    Bind, Layout, OptionError, VolumeError, background_use, bundle,
    runtime_spec::RuntimeSpec,
    volumes::{
        self, ANONYMOUS_LABEL, BackupRecord, NewVolume, VolumeIdentity, VolumeMetadata,
        replicated::{self, Backing},
    },
};

/// A volume of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Volume {
    /// The volume's name.
    pub name: String,
    /// The volume's labels.
    pub labels: Labels,
    /// The mount options of Docker's `local` driver; empty for a plain directory.
    pub options: Labels,
    /// The creation time.
    pub created_at: Timestamp,
    /// The volume's data directory.
    pub path: PathBuf,
    /// The outcome of the last scheduled backup.
    pub backup: Option<BackupRecord>,
    /// Whether the volume is a migrated copy that was never used. If the source node failed during
    /// the migration, the current copy is still there.
    pub is_unused_copy: bool,
}

/// The volumes of this node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct VolumeStore {
    layout: Layout,
}

/// A volume could not be created.
#[derive(Debug, thiserror::Error)]
pub enum CreateVolumeError {
    /// The name is invalid.
    #[error(
        "invalid volume name {name:?}: use letters, digits, `_`, `.` and `-`, starting with a \
         letter or digit"
    )]
    Name {
        /// The requested name.
        name: String,
    },
    /// The driver options are invalid.
    #[error(transparent)]
    Options(#[from] OptionError),
    /// An I/O operation failed.
    #[error(transparent)]
    Volume(#[from] VolumeError),
}

impl VolumeStore {
    /// The volumes of a node.
    pub fn new(layout: Layout) -> Self {
        Self { layout }
    }

    /// Cleans up a previous daemon's interrupted creations and removals. Call it before any volume
    /// is used. Blocks.
    pub fn clean(&self) {
        volumes::clean(&self.layout.volumes());
    }

    /// Creates a volume unless it exists. An empty name creates an anonymous volume with a
    /// generated name and a label.
    ///
    /// # Errors
    /// If the name or options are invalid, or on an I/O error.
    pub async fn create(
        &self,
        name: &str,
        labels: Labels,
        options: Labels,
    ) -> Result<Volume, CreateVolumeError> {
        let (mut name, mut labels) = (name.to_owned(), labels);
        if name.is_empty() {
            let random = || getrandom::u64().unwrap_or_default();
            name = (0..4).map(|_| format!("{:016x}", random())).collect();
            labels.entry(ANONYMOUS_LABEL.to_owned()).or_default();
        }
        if !volumes::is_valid_name(&name) {
            return Err(CreateVolumeError::Name { name });
        }
        volumes::check(&options)?;
        self.run(move |layout| {
            volumes::create(&layout.volumes(), &name, &VolumeMetadata::new(labels, options))?;
            Ok(read(&layout.volumes(), &name))
        })
        .await
    }

    /// Creates a volume for a container that has not run yet, and populates it from `target` in the
    /// image.
    ///
    /// # Errors
    /// On an I/O error.
    pub async fn create_populated(
        &self,
        name: &str,
        labels: Labels,
        rootfs: PathBuf,
        target: Option<PathBuf>,
    ) -> Result<Volume, VolumeError> {
        let (name, options) = (name.to_owned(), Labels::new());
        let volume = NewVolume { name, labels, options, populate_from: target };
        self.run(move |layout| {
            volumes::create_populated(&layout.volumes(), &rootfs, &volume)?;
            Ok(read(&layout.volumes(), &volume.name))
        })
        .await
    }

    /// All volumes, by name. A replicated volume counts only where it is mounted.
    pub async fn list(&self) -> Vec<Volume> {
        self.run(|layout| {
            let directory = layout.volumes();
            let mut names = volumes::names(&directory);
            names.retain(|name| Backing::of(&directory.join(name)) != Backing::Unmounted);
            names.sort_unstable();
            names.iter().map(|name| read(&directory, name)).collect()
        })
        .await
    }

    /// Looks up a volume by name.
    pub async fn find(&self, name: &str) -> Option<Volume> {
        let name = name.to_owned();
        self.run(move |layout| {
            let directory = layout.volumes();
            let exists = volumes::is_valid_name(&name)
                && directory.join(&name).exists()
                && Backing::of(&directory.join(&name)) != Backing::Unmounted;
            exists.then(|| read(&directory, &name))
        })
        .await
    }

    /// Refuses to create a volume in the place of one that a repair has moved to the trash.
    ///
    /// # Errors
    /// With the owner's choices, if the volume is missing and the trash has its files.
    pub async fn require_not_displaced(&self, name: &str) -> Result<(), String> {
        if !volumes::is_valid_name(name) || self.find(name).await.is_some() {
            return Ok(());
        }
        let marker = displacement_marker(name);
        let is_displaced = self.run(move |layout| {
            let mut entries = fs::read_dir(layout.volumes()).into_iter().flatten().flatten();
            entries.any(|entry| entry.path().join(&marker).exists())
        });
        match is_displaced.await {
            true => Err(missing_volume_advice(name)),
            false => Ok(()),
        }
    }

    /// A volume's identity, which is generated on first use.
    ///
    /// # Errors
    /// If the volume does not exist or the disk fails.
    pub async fn identity(&self, name: &str) -> io::Result<VolumeIdentity> {
        let volume_dir = self.volume_dir(name)?;
        blocking(move || VolumeIdentity::of(&volume_dir)).await
    }

    /// Adds the disk that currently has the volume's device name to its accepted disks.
    ///
    /// # Errors
    /// If the node's own disk fails.
    pub async fn accept_disk(&self, name: &str) -> io::Result<()> {
        let volume_dir = self.volume_dir(name)?;
        blocking(move || {
            let device = VolumeMetadata::read(&volume_dir).options.remove("device");
            device.map_or(Ok(()), |device| volumes::disk::accept(&volume_dir, &device))
        })
        .await
    }

    /// Gives a volume a new id.
    ///
    /// # Errors
    /// As for [`Self::identity`].
    pub async fn reidentify(&self, name: &str) -> io::Result<VolumeIdentity> {
        let volume_dir = self.volume_dir(name)?;
        blocking(move || VolumeIdentity::generate(&volume_dir)).await
    }

    fn volume_dir(&self, name: &str) -> io::Result<PathBuf> {
        let volume_dir = volumes::is_valid_name(name).then(|| self.layout.volumes().join(name));
        volume_dir.ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// The containers that use each volume, including exited ones whose bundles still exist.
    pub async fn users(&self) -> BTreeMap<String, BTreeSet<ContainerId>> {
        self.run(|layout| {
            let mut users: BTreeMap<String, BTreeSet<ContainerId>> = BTreeMap::new();
            for (id, _) in bundle::list(&layout) {
                for name in mounted(&layout, id) {
                    users.entry(name).or_default().insert(id);
                }
            }
            users
        })
        .await
    }

    /// The size of a volume's files; `None` if it mounts a device, share or host path.
    pub async fn size(&self, volume: &Volume) -> Option<u64> {
        self.size_within(volume, Duration::MAX).await
    }

    /// The size of a volume's files; `None` for a mount, or if counting exceeds `time`.
    pub async fn size_within(&self, volume: &Volume, time: Duration) -> Option<u64> {
        if !volume.options.is_empty() {
            return None;
        }
        let (path, started_at) = (volume.path.clone(), Instant::now());
        self.run(move |_| match path.parent().and_then(replicated::mount_point) {
            // Reading directories would block while the volume is frozen.
            Some(image) => {
                let usage = rustix::fs::statvfs(image).ok()?;
                Some(usage.f_blocks.saturating_sub(usage.f_bfree) * usage.f_frsize)
            }
            None => size(path, || started_at.elapsed() <= time),
        })
        .await
    }

    /// The size of the files in any directory; `None` if counting passes the deadline. Blocks.
    pub fn measure(directory: PathBuf, deadline: Instant) -> Option<u64> {
        size(directory, || Instant::now() <= deadline)
    }

    /// Records a backup's outcome, if the volume still exists.
    ///
    /// # Errors
    /// On an I/O error.
    pub async fn record_backup(&self, name: &str, record: BackupRecord) -> io::Result<()> {
        let name = name.to_owned();
        self.run(move |layout| {
            let volume_dir = layout.volumes().join(name);
            if volume_dir.exists() { record.write(&volume_dir) } else { Ok(()) }
        })
        .await
    }

    /// Removes an unused volume and its files, but not the source of a mount. Returns whether it
    /// existed.
    ///
    /// # Errors
    /// If it is in use, or on an I/O error.
    pub async fn remove(&self, name: &str) -> Result<bool, VolumeError> {
        let _evicted = background_use::evict(&self.layout, name).await;
        let name = name.to_owned();
        self.run(move |layout| match volumes::is_valid_name(&name) {
            true => volumes::remove(&layout, &name),
            false => Ok(false),
        })
        .await
    }

    async fn run<T: Send + 'static>(&self, work: impl FnOnce(Layout) -> T + Send + 'static) -> T {
        let layout = self.layout.clone();
        blocking(move || work(layout)).await
    }
}

/// The name of the file in a trash item that keeps a new, empty volume from taking its place.
pub fn displacement_marker(volume: &str) -> String {
    format!("displaced-{volume}")
}

/// Tells the owner of a standalone container what to do about its missing volume.
pub fn missing_volume_advice(name: &str) -> String {
    format!(
        "volume {name} is missing: restore it from `bramble trash` or from a backup, or run \
         `docker volume create {name}` to start without its data"
    )
}

fn read(directory: &Path, name: &str) -> Volume {
    let volume_dir = directory.join(name);
    let VolumeMetadata { labels, options, created_at } = VolumeMetadata::read(&volume_dir);
    let (path, backup) = (volumes::data(directory, name), BackupRecord::read(&volume_dir));
    let is_unused_copy = volumes::relocation::is_unused_copy(directory, name);
    Volume { name: name.to_owned(), labels, options, created_at, path, backup, is_unused_copy }
}

/// The volumes that a container mounts.
pub(crate) fn mounted(layout: &Layout, id: ContainerId) -> BTreeSet<String> {
    let Ok(spec) = RuntimeSpec::load(layout, id) else { return BTreeSet::new() };
    let directory = layout.volumes();
    let name = |bind: Bind| {
        let relative = bind.source.strip_prefix(&directory).ok()?;
        Some(relative.iter().next()?.to_str()?.to_owned())
    };
    spec.binds().filter_map(name).collect()
}

/// The total size of the files below a directory, counting hard links once. Blocks.
pub fn directory_size(directory: &Path) -> u64 {
    size(directory.to_owned(), || true).unwrap_or(0)
}

/// The space that a copy of a file or tree needs on a replicated volume, which has an inode for every
/// 16 KiB. Holes do not count. If `has_time` turns false, this is the space found so far.
pub fn footprint(path: &Path, has_time: impl Fn() -> bool) -> u64 {
    let (mut pending, mut seen) = (Vec::from_iter(path.canonicalize()), BTreeSet::new());
    let (mut bytes, mut inodes) = (0, 0);
    while let Some(path) = pending.pop().filter(|_| has_time()) {
        let Ok(stat) = path.symlink_metadata() else { continue };
        if stat.is_dir() {
            pending.extend(fs::read_dir(path).into_iter().flatten().flatten().map(|it| it.path()));
        }
        if stat.nlink() == 1 || seen.insert((stat.dev(), stat.ino())) {
            bytes += (stat.blocks() * 512).next_multiple_of(4_096);
            inodes += 1;
        }
    }
    bytes.max(inodes << 14)
}

/// The total size of a directory's files, counting hard links once; `None` on timeout.
fn size(directory: PathBuf, has_time: impl Fn() -> bool) -> Option<u64> {
    let (mut directories, mut seen, mut bytes) = (vec![directory], BTreeSet::new(), 0);
    while let Some(directory) = directories.pop() {
        if !has_time() {
            return None;
        }
        // Skip entries that are removed concurrently.
        let entries = fs::read_dir(directory).into_iter().flatten();
        let stats = entries.filter_map(|entry: io::Result<fs::DirEntry>| {
            let entry = entry.ok()?;
            Some((entry.metadata().ok()?, entry))
        });
        for (stat, entry) in stats {
            if stat.is_dir() {
                directories.push(entry.path());
            } else if stat.nlink() == 1 || seen.insert((stat.dev(), stat.ino())) {
                bytes += stat.len();
            }
        }
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(name: &str, value: &str) -> Labels {
        Labels::from([(name.to_owned(), value.to_owned())])
    }

    #[tokio::test]
    async fn a_volume_keeps_its_creation_settings() {
        let base = tempfile::tempdir().unwrap();
        let store = VolumeStore::new(Layout::new(base.path(), base.path(), ""));
        let volume = store.create("music", labels("room", "kitchen"), Labels::new()).await.unwrap();
        let again = store.create("music", Labels::new(), Labels::new()).await.unwrap();
        assert_eq!(again, volume, "creating an existing volume returns it");
        let anonymous = store.create("", Labels::new(), Labels::new()).await.unwrap();
        assert_eq!(anonymous.name.len(), 64);
        assert!(anonymous.labels.contains_key(ANONYMOUS_LABEL));
        fs::write(volume.path.join("song"), "la la").unwrap();
        fs::hard_link(volume.path.join("song"), volume.path.join("copy")).unwrap();
        assert_eq!(store.size(&volume).await, Some(5));
        assert_eq!(store.size_within(&volume, Duration::ZERO).await, None);
        assert_eq!(store.list().await.len(), 2);
        let record = BackupRecord { bytes: 7, ..BackupRecord::default() };
        for _ in 0..2 {
            store.record_backup("music", record.clone()).await.unwrap();
        }
        assert_eq!(store.find("music").await.unwrap().backup, Some(record));
        assert!(store.remove("music").await.unwrap());
        assert!(!store.remove("music").await.unwrap());
        assert_eq!(store.list().await, [anonymous]);
        for name in ["../x", "", "."] {
            assert_eq!(store.find(name).await, None);
            assert!(!store.remove(name).await.unwrap());
        }
        assert!(store.create("a/b", Labels::new(), Labels::new()).await.is_err());
        assert!(store.create("c", Labels::new(), labels("colour", "red")).await.is_err());
    }
}
