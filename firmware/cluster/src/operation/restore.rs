//! The destinations, sources and per-volume progress of a restore.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use serde::{Deserialize, Serialize};

use crate::{
    BackupKind, BackupName, Digest, Labels, NodeId, OffsiteRepository, Slot, StackDeployment,
    VolumeCopy, VolumeId,
};

/// The replacement of an application's data, and optionally of its definition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// The volumes, with directories before the paths inside them.
    pub parts: Vec<RestorePart>,
    /// The deployment that the commit applies.
    pub deployment: Option<Box<StackDeployment>>,
    /// The repository of the off-site sources. It is dropped once the outcome is final.
    pub repository: Option<Box<OffsiteRepository>>,
    /// Whether its services arrive with the [`Import`] of its batch.
    pub needs_import: bool,
    /// Whether containers that use the volumes may be stopped.
    pub may_stop: bool,
    /// Whether dumps are loaded into empty volumes, instead of copies of the current ones.
    pub starts_empty: bool,
    /// The images that were imported for the deployment, and the node that has each.
    pub imported: BTreeMap<Digest, NodeId>,
}

/// The installation of an off-site backup's state and images in a blank cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Import {
    /// The repository. It is dropped once the outcome is final.
    pub repository: Option<Box<OffsiteRepository>>,
    /// The backup's ID.
    pub backup: String,
    /// Whether it waits until the batch is staged, so that a damaged backup changes nothing.
    pub requires_all: bool,
}

/// One volume of a restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePart {
    /// The volume's name, or the path of a bind mount.
    pub name: String,
    /// Its node. A replicated volume's jobs follow its primary instead.
    pub node: NodeId,
    /// The available volume whose data is overwritten; `None` if a volume is created.
    pub existing: Option<VolumeId>,
    /// The unavailable volume whose services switch to the new one.
    pub replaces: Option<VolumeId>,
    /// The labels of a new volume, including its lineage.
    pub labels: Labels,
    /// The data.
    pub source: RestoreSource,
    /// The service and slot that load its dump.
    pub loader: Option<(String, Slot)>,
    /// The last job that was done.
    pub done: Option<PartAction>,
    /// The volume as its node found it after the switch or the undo.
    pub copy: Option<Box<VolumeCopy>>,
}

/// Where the data of a volume comes from. Variants are only ever appended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreSource {
    /// From the dump of another volume of the same database.
    #[default]
    SharedDump,
    /// With the directory that contains this path.
    Parent,
    /// From the client, which sends it to the volume's node.
    Uploaded {
        /// Whether it is a dump, instead of an archive of files.
        is_dump: bool,
    },
    /// From a backup target.
    Stored {
        /// The backup's file name.
        file: String,
        /// Its directory, as the holder names it.
        location: String,
        /// A node that can read it.
        holder: NodeId,
    },
    /// From [`Restore::repository`].
    Offsite {
        /// The snapshot.
        snapshot: String,
        /// The volume's ID in the snapshot.
        volume: VolumeId,
        /// The form of the data.
        form: BackupForm,
    },
    /// From a copy that an update takes, without these relative paths. An empty one means all files.
    Checkpoint(BTreeSet<String>),
    /// From an item in the trash.
    Trash {
        /// The item's key.
        key: String,
        /// The node that had it when the restore was planned.
        holder: NodeId,
    },
    /// From nowhere: the application is uninstalled, and its files go to the trash.
    Empty,
}

/// How a volume is stored in an off-site snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BackupForm {
    /// The directory `/volumes/ID`.
    Directory,
    /// The file `/volumes/ID`, for a bind mount of one file.
    File,
    /// The output of its service's backup command.
    Dump,
}

/// A node's jobs for one volume, in order. Each is idempotent, and survives a power cut once done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PartAction {
    /// Write and verify the backup beside the data.
    Stage,
    /// Stop the remaining containers that use the volume.
    Quiesce,
    /// Turn the dump into staged files, or complete a checkpoint.
    Load,
    /// Exchange the staged files and the data.
    Switch,
    /// Reverse the exchange if it happened, and refuse any later one.
    Undo,
    /// Put the replaced files in the trash, delete the staged ones, and restart standalone containers.
    Clean,
}

impl RestorePart {
    /// Whether a job is done or no longer applies.
    pub fn has(&self, action: PartAction) -> bool {
        self.done >= Some(action)
    }

    /// Whether `name` is this volume, or a directory above or below it.
    pub fn overlaps(&self, name: &str) -> bool {
        Path::new(name).starts_with(&self.name) || Path::new(&self.name).starts_with(name)
    }
}

impl RestoreSource {
    /// The name of a stored backup.
    pub fn backup_name(&self) -> Option<BackupName> {
        if let Self::Stored { file, .. } = self { BackupName::parse(file) } else { None }
    }

    /// Whether it is the input of a restore command.
    pub fn is_dump(&self) -> bool {
        match self {
            Self::SharedDump
            | Self::Parent
            | Self::Checkpoint(_)
            | Self::Trash { .. }
            | Self::Empty => false,
            Self::Uploaded { is_dump } => *is_dump,
            Self::Stored { .. } => {
                self.backup_name().is_some_and(|name| name.kind == BackupKind::Dump)
            }
            Self::Offsite { form, .. } => *form == BackupForm::Dump,
        }
    }
}
