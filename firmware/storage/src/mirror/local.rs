//! One copy on this node's disk: `replicas/VOLUME/` holds the driver's files and `copy.json`.
//!
//! The record is written after the image and removed after it, so an image without one is unfinished.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use bramble_cluster::{CopyId, FILE_LABEL, Mismatch, Version, VolumeCopy, VolumeId, chain};
use bramble_containers::{Layout, ReplicatedDirectory, host_path};
use bramble_drbd::{Content, DriverError, Link, Replica};
use bramble_durable::if_exists;
use serde::{Deserialize, Serialize};

use crate::{
    deletion::{Reason, delete, delete_file},
    trash::Trash,
    tree_copy,
};

const REPLICAS: &str = "replicas";
const RECORD: &str = "copy.json";
/// The modules that a node's first task would load, during a failover.
const TASK_MODULES: [&str; 8] = [
    "veth",
    "nf_tables",
    "nft_chain_nat",
    "nft_nat",
    "nft_masq",
    "nft_ct",
    "nft_numgen",
    "nf_conntrack_netlink",
];

/// An operation on a copy failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum CopyError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Driver(#[from] DriverError),
}

/// Describes a complete image.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) id: CopyId,
    /// The volume's name, which the catalog forgets before the image is deleted.
    pub(super) name: String,
    pub(super) placed: Version,
    pub(super) size: u64,
}

/// The files and the device of a copy. All methods block.
#[derive(Debug, Clone)]
pub(super) struct LocalCopy {
    root: PathBuf,
    pub(super) layout: Layout,
    pub(super) replica: Replica,
    pub(super) directory: ReplicatedDirectory,
}

impl LocalCopy {
    /// Copies the volume's files and its trash out of the mounted image.
    pub(super) fn export(&self, name: &str, epoch: u64) -> io::Result<()> {
        self.directory.export(name, epoch, |image, plain| {
            tree_copy::copy(image, plain)?;
            Trash::new(&self.layout).export(image)
        })
    }

    pub(super) fn new(layout: &Layout, id: VolumeId, minor: u16) -> Self {
        let root = layout.data_dir().join(REPLICAS).join(id.to_string());
        let replica = Replica { directory: root.join("drbd"), minor: minor.into() };
        Self {
            root,
            layout: layout.clone(),
            replica,
            directory: ReplicatedDirectory::new(layout, id),
        }
    }

    /// A corrupt record counts as a missing image, which is replaced only if it is not in sync.
    pub(super) fn record(&self) -> Result<Option<Record>, CopyError> {
        let bytes = if_exists(fs::read(self.root.join(RECORD)))?;
        Ok(bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
    }

    /// The record, if its image exists.
    pub(super) fn image(&self) -> Result<Option<Record>, CopyError> {
        if self.replica.exists()? { self.record() } else { Ok(None) }
    }

    pub(super) fn create(&self, record: &Record) -> Result<(), CopyError> {
        self.allocate(record.size, Content::Blank)?;
        self.save(record)
    }

    /// Connects to the other copy, and gets the kernel ready to run the volume's tasks.
    pub(super) fn connect(&self, link: &Link) -> Result<(), CopyError> {
        self.replica.connect(link)?;
        for module in TASK_MODULES {
            if let Err(error) = bramble_drbd::load_module(module) {
                tracing::debug!(
                    module,
                    error = chain(&error),
                    "failed to load a module in advance"
                );
            }
        }
        Ok(())
    }

    /// The files that an import copies: those of the bind source `path`, or else the volume's.
    pub(super) fn source(&self, name: &str, path: Option<&str>) -> Result<PathBuf, CopyError> {
        let Some(path) = path else { return Ok(self.directory.plain_files(name)?) };
        let missing = || io::Error::new(io::ErrorKind::NotFound, format!("{path} does not exist"));
        Ok(host_path(&self.layout, Path::new(path)).ok_or_else(missing)?)
    }

    pub(super) fn import(
        &self,
        volume: &VolumeCopy,
        source: &Path,
        record: &Record,
    ) -> Result<(), CopyError> {
        let source = source.canonicalize()?;
        let (directory, entry) = match volume.labels.get(FILE_LABEL).filter(|_| source.is_file()) {
            Some(name) if source.ends_with(name) => {
                (source.parent().unwrap_or(&source), name.as_str())
            }
            Some(_) => {
                return Err(io::Error::other("it is a link to a file with another name").into());
            }
            None => (&*source, "."),
        };
        let copy = |_: &Path, to: &Path| tree_copy::copy_entry(directory, entry, to);
        self.allocate(record.size, Content::FileSystem)?;
        self.replica.attach()?;
        self.replica.promote(false)?;
        self.replica.mount(self.directory.mount_point())?;
        let (copied, detached) = (self.directory.import(volume, copy), self.down());
        copied?;
        detached?;
        self.save(record)
    }

    pub(super) fn attach(&self, volume: &VolumeCopy) -> Result<(), CopyError> {
        self.replica.attach()?;
        self.directory.link(volume).or_else(|error| self.down().and_then(|()| Err(error.into())))
    }

    pub(super) fn mount(
        &self,
        volume: &VolumeCopy,
        claim: u64,
        force: bool,
    ) -> Result<(), CopyError> {
        self.directory.withhold(claim)?;
        self.directory.link(volume)?;
        self.replica.promote(force)?;
        self.replica.mount(self.directory.mount_point())?;
        Ok(self.directory.clean()?)
    }

    pub(super) fn enlarge(&self, size: u64) -> Result<(), CopyError> {
        self.replica.reserve(size)?;
        self.record()?.map_or(Ok(()), |record| self.save(&Record { size, ..record }))
    }

    /// Describes a difference of this size.
    pub(super) fn mismatch(&self, bytes: u64) -> Mismatch {
        let found = self.replica.differing_files(&self.directory.files(), Mismatch::FILES);
        let found = found.inspect_err(|error| {
            tracing::warn!(error = chain(error), "failed to find the files that differ");
        });
        let files = found.iter().flatten().map(|path| path.to_string_lossy().into_owned());
        Mismatch { bytes, files: files.collect() }
    }

    /// Flushes first: a teardown discards pending writes if the peer is lost meanwhile.
    pub(super) fn release(&self) -> Result<(), CopyError> {
        if let Some(root) = if_exists(fs::File::open(self.directory.mount_point()))? {
            // After an error there is nothing more to save, and the other copy should take over.
            if let Err(error) = rustix::fs::syncfs(root) {
                tracing::warn!(%error, "failed to flush a replicated volume");
            }
        }
        self.down()
    }

    pub(super) fn down(&self) -> Result<(), CopyError> {
        Ok(self.replica.down()?)
    }

    /// Deletes the image, unless it was placed later than the retired one.
    pub(super) fn retire(
        &self,
        name: &str,
        placed: Version,
        continues_here: bool,
    ) -> Result<(), CopyError> {
        if self.layout.diskless_marker().exists() {
            return Err(io::Error::other("the node's data disk is not connected").into());
        }
        let record = self.record()?;
        if record.as_ref().is_some_and(|it| it.placed > placed) {
            return Ok(());
        }
        self.down()?;
        self.directory.unlink(record.as_ref().map_or(name, |it| &it.name), continues_here)?;
        self.replica.remove()?;
        if delete(&self.root, Reason::Retired)? {
            self.root.parent().map_or(Ok(()), bramble_durable::sync_directory)?;
        }
        Ok(())
    }

    fn allocate(&self, size: u64, content: Content) -> Result<(), CopyError> {
        bramble_durable::create_dir_all(&self.root)?;
        delete_file(&self.root.join(RECORD), Reason::Scratch)?;
        self.replica.remove()?;
        Ok(self.replica.create(size, content)?)
    }

    fn save(&self, record: &Record) -> Result<(), CopyError> {
        let bytes = serde_json::to_vec(record).map_err(io::Error::from)?;
        Ok(bramble_durable::write(&self.root.join(RECORD), &bytes)?)
    }
}

pub(super) fn detach_all(layout: &Layout) -> Result<(), CopyError> {
    let Some(root) = if_exists(layout.data_dir().join(REPLICAS).canonicalize())? else {
        return Ok(());
    };
    let mut result = Ok(());
    for replica in bramble_drbd::active()?.iter().filter(|it| it.directory.starts_with(&root)) {
        result = replica.down().and(result);
    }
    Ok(result?)
}
