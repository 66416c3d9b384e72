//! The files that stack backups add to a repository: manifests and images.

use std::{
    collections::BTreeMap,
    fmt,
    fs::OpenOptions,
    io::{self, Read},
    os::unix::fs::OpenOptionsExt,
};

use bramble_api_types::volume::SnapshotStatus;
use bramble_cluster::{BackupName, Digest};
use bramble_planner::backup::StackRecord;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{Repository, rename_unless_taken, snapshots::Scan};
use crate::{
    backup::spool::copy_within_reserve,
    deletion::{Reason, delete_file},
};

const MANIFEST_SUFFIX: &str = ".stack.json";
const IMAGE_SUFFIX: &str = ".oci.tar";
const ENCRYPTED_IMAGE_SUFFIX: &str = ".oci.tar.age";
/// The size limit of a manifest.
pub const MANIFEST_BYTES: u64 = 64 << 20;

/// The file name of a manifest or an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StackFile(String);

/// The contents of a repository. `T` is the part of a manifest that the caller needs.
#[derive(Debug, Serialize, Deserialize)]
pub struct Inventory<T> {
    /// The size of each backup file, by name.
    pub files: BTreeMap<String, u64>,
    /// The manifests by file name; `None` for one that is damaged.
    pub manifests: BTreeMap<String, Option<T>>,
    /// The snapshots among `files`.
    #[serde(default)]
    pub snapshots: BTreeMap<String, SnapshotStatus>,
    /// Whether the node's release has repositories.
    #[serde(default)]
    pub sees_snapshots: bool,
    /// The error of each series whose repository cannot be read.
    #[serde(default)]
    pub unreadable: BTreeMap<String, String>,
}

/// The part of a manifest that retention reads. Every format must keep these keys.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Manifest {
    contents: Contents,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Contents {
    stack: String,
    sequence: u64,
    volumes: Vec<Part>,
    images: Vec<Part>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Part {
    file: String,
}

impl StackFile {
    /// The manifest of the backup with this name.
    pub fn manifest(backup: &str) -> Option<Self> {
        Self::parse(&format!("{backup}{MANIFEST_SUFFIX}"))
    }

    /// The archive of an image.
    pub fn image(digest: Digest) -> Self {
        Self(format!("image-{}{IMAGE_SUFFIX}", digest.to_string().trim_start_matches("sha256:")))
    }

    /// The archive of an image, encrypted with the key that has this ID.
    pub fn encrypted_image(digest: Digest, key_id: u32) -> Self {
        let digest = digest.to_string();
        let hex = digest.trim_start_matches("sha256:");
        Self(format!("image-{hex}-{key_id:08x}{ENCRYPTED_IMAGE_SUFFIX}"))
    }

    /// Parses a file name. `None` means that stack backups do not own the file.
    pub fn parse(file: &str) -> Option<Self> {
        let is_image = file.starts_with("image-")
            && (file.ends_with(IMAGE_SUFFIX) || file.ends_with(ENCRYPTED_IMAGE_SUFFIX));
        let is_plain = !file.starts_with('.') && BackupName::stem_of(file) == file;
        (is_plain && (is_image || file.ends_with(MANIFEST_SUFFIX))).then(|| Self(file.to_owned()))
    }
}

impl fmt::Display for StackFile {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl Repository {
    pub(in crate::backup) fn inventory<T: DeserializeOwned>(&self) -> io::Result<Inventory<T>> {
        // A manifest is written after its snapshots, so it must be listed before them.
        let mut files = self.sizes(&Scan::default())?;
        let scan = self.scan()?;
        files.extend(scan.sizes());
        let mut manifests = BTreeMap::new();
        for file in files.keys().filter(|file| file.ends_with(MANIFEST_SUFFIX)) {
            match self.read_manifest(file) {
                Ok(bytes) => {
                    drop(manifests.insert(file.clone(), serde_json::from_slice(&bytes).ok()))
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        let snapshots = self.snapshot_statuses(&scan);
        let errors = scan.unreadable.into_iter().map(|(series, error)| (series.to_string(), error));
        Ok(Inventory {
            files,
            manifests,
            snapshots,
            sees_snapshots: true,
            unreadable: errors.collect(),
        })
    }

    /// Replaces a manifest atomically with another form of it.
    pub(in crate::backup) fn convert_manifest(
        &self,
        StackFile(name): &StackFile,
        convert: impl FnOnce(&[u8]) -> io::Result<Vec<u8>>,
    ) -> io::Result<()> {
        let converted = convert(&self.read_manifest(name)?)?;
        let path = self.path(&Self::temporary_name(name)?);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        let stored =
            copy_within_reserve(converted.as_slice(), &file, &self.images).and_then(|_| {
                file.sync_all()?;
                drop(file);
                std::fs::rename(&path, self.path(name))?;
                bramble_durable::sync_directory(&self.path(""))
            });
        stored.inspect_err(|_| drop(delete_file(&path, Reason::Scratch)))
    }

    /// Writes a file that only its owner can read. Another node may have written it to a share.
    pub(in crate::backup) fn store_stack_file(
        &self,
        StackFile(name): &StackFile,
        data: impl Read,
    ) -> io::Result<()> {
        let temporary = Self::temporary_name(name)?;
        let path = self.path(&temporary);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        let stored = copy_within_reserve(data, &file, &self.images).and_then(|_| {
            file.sync_all()?;
            drop(file);
            if !rename_unless_taken(&path, &self.path(name))?
                && name.ends_with(MANIFEST_SUFFIX)
                && self.read_manifest(name)? != self.read_manifest(&temporary)?
            {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            bramble_durable::sync_directory(&self.path(""))
        });
        let _ = delete_file(&path, Reason::Scratch);
        stored
    }

    pub(super) fn stack_records(&self) -> io::Result<Vec<StackRecord>> {
        let manifests = self.inventory::<Manifest>()?.manifests.into_iter();
        let records = manifests.filter_map(|(manifest, parsed)| {
            let Contents { stack, sequence, volumes, images } = parsed?.contents;
            let files = volumes.into_iter().chain(images).map(|part| part.file).collect();
            Some(StackRecord { manifest, stack, sequence, files })
        });
        Ok(records.collect())
    }

    fn read_manifest(&self, file: &str) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.open_file(file)?.take(MANIFEST_BYTES).read_to_end(&mut bytes)?;
        Ok(bytes)
    }
}
