//! Stack backups: all of an application's data at one moment, and its definition.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::Labels;
use serde::{Deserialize, Serialize};

use crate::{stack::StackSpec, volume::SnapshotStatus};

/// Changes when an older release would restore a stack backup incorrectly. Format 2 is taken: it is
/// an encrypted manifest of this format.
pub const MANIFEST_FORMAT: u32 = 1;

/// The file `NAME.stack.json` in a backup target. It holds secrets.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StackManifest {
    /// See [`MANIFEST_FORMAT`].
    pub format: u32,
    /// The table of contents.
    pub contents: StackContents,
    /// The objects as they ran, with pinned images and references by name, and the revision's files.
    pub spec: StackSpec,
    /// The networks, secrets and configs that the services use but the stack does not own.
    pub external: StackSpec,
}

/// The part of a manifest without secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct StackContents {
    /// The backup's name: `STACK-TIME-SEQUENCE`.
    pub name: String,
    /// The stack's name.
    pub stack: String,
    /// Orders a stack's backups in one target, independently of clocks.
    pub sequence: u64,
    /// When the backup started, in RFC 3339 format.
    pub created_at: String,
    /// The stack's revision; `None` if it has no stored files.
    pub revision: Option<u64>,
    /// The image of each service, with its digest.
    pub services: BTreeMap<String, String>,
    /// The volumes.
    pub volumes: Vec<StackVolume>,
    /// The images that no registry has, including those with the stack's files.
    pub images: Vec<StackImage>,
}

/// A volume in a stack backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct StackVolume {
    /// Its ID when it was saved.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its name, or the path of a bind mount. Volumes on different nodes may share a name.
    pub name: String,
    /// Its labels. Listings leave them out, because a dump command may contain a password.
    pub labels: Labels,
    /// Whether it is a bind mount of a single file.
    pub is_file: bool,
    /// The host name of its node.
    pub hostname: String,
    /// The name of its backup file, which indicates whether it is a dump.
    pub file: String,
    /// The size of that file.
    pub bytes: u64,
}

/// An image in a stack backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct StackImage {
    /// Its digest.
    pub digest: String,
    /// Its fully qualified names.
    pub names: BTreeSet<String>,
    /// The name of its OCI archive, which backups share.
    pub file: String,
    /// The size of that file.
    pub bytes: u64,
}

/// A stored stack backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct StackBackup {
    /// Its table of contents.
    #[serde(flatten)]
    pub contents: StackContents,
    /// The directory or volume with its files, without a node.
    pub location: String,
    /// The ID of a node that has its manifest.
    pub node: String,
    /// That node's host name.
    pub hostname: String,
    /// For each volume file and image file, the ID of a node that has it in `location`.
    pub holders: BTreeMap<String, String>,
    /// The volume backups that are in repositories, by file name.
    pub snapshots: BTreeMap<String, SnapshotStatus>,
}

/// The response of `GET /bramble/stack-backups`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct StackBackupList {
    /// The complete backups, newest first.
    pub backups: Vec<StackBackup>,
    /// The incomplete backups, and the locations that could not be read.
    pub warnings: Vec<String>,
    /// The creation time of each backup that is left out because of an unreadable repository, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unreadable: BTreeMap<String, String>,
}

/// One line of the response of `POST /bramble/stacks/{name}/backups`. All events but `Progress` are
/// final.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum StackBackupEvent {
    /// A message for the user.
    Progress(String),
    /// The backup failed.
    Error(String),
    /// A scheduled backup did not start, because the stack is busy.
    Postponed {},
    /// The backup is complete.
    Done(Box<StackBackup>),
}

impl StackBackup {
    /// Whether it is known that one of its volumes cannot be restored completely.
    pub fn is_damaged(&self) -> bool {
        self.snapshots.values().any(|snapshot| snapshot.is_damaged)
    }
}

impl StackContents {
    /// The names and sizes of the files that a restore needs beside the manifest.
    pub fn files(&self) -> impl Iterator<Item = (&String, u64)> {
        let volumes = self.volumes.iter().map(|volume| (&volume.file, volume.bytes));
        volumes.chain(self.images.iter().map(|image| (&image.file, image.bytes)))
    }
}
