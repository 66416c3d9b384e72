//! Volumes: data sets that have an identity in the cluster and outlive their services.
//!
//! A volume is one data set on one node. Several volumes can share a name, as they do for a global
//! service. A writable bind mount is a volume whose name is its absolute path.
//!
//! The node that holds a volume generates its id and reports it. A slot is *bound* to a volume when
//! its task is assigned, and the task starts only once that volume is [`VolumeState::Ready`]. So
//! the log knows about every volume that a task has written to.

pub(crate) mod catalog;
pub(crate) mod class;
pub(crate) mod command;
pub(crate) mod input;
pub(crate) mod mounted;
pub(crate) mod path;
pub(crate) mod replication;
pub(crate) mod source;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use self::{
    input::InputReports,
    replication::{Replication, RetiredCopy},
};
use crate::{Labels, NodeId, Slot, Timestamp, Version, VolumeId};

/// The label of a volume that holds a stack's relative directory. Its value is the relative path.
pub const DIRECTORY_LABEL: &str = "bramble.directory";

/// A data set, its location and its users.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    /// The current copy, as its node last reported it.
    pub copy: VolumeCopy,
    /// The entry that last changed the volume.
    pub version: Version,
    /// The node that holds the current copy. It may have been removed from the cluster.
    pub node: NodeId,
    /// That node's host name, kept for messages after its removal.
    pub hostname: String,
    /// Whether the copy is on the disk.
    pub state: VolumeState,
    /// The slots that are bound to the volume, including those of removed services.
    pub users: BTreeSet<VolumeUser>,
    /// Whether another volume has taken over the name. A superseded volume attracts no tasks.
    pub is_superseded: bool,
    /// The highest epoch that any copy was given.
    pub last_epoch: u64,
    /// The migration in progress.
    pub migration: Option<Migration>,
    /// Why the last migration was aborted; empty if it was not.
    pub migration_error: String,
    /// Set if the volume is replicated or being converted. `node` is then its primary.
    pub replication: Option<Replication>,
    /// Why the last conversion or growth was aborted; empty if it was not.
    pub replication_error: String,
    /// Set if it was superseded while its node was down, until the administrator chooses a copy.
    pub divergence: Option<Divergence>,
}

/// When services went on without a volume, which may hold writes that no other copy has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Divergence {
    /// When its node went down.
    pub offline_at: Timestamp,
    /// When it was replaced or discarded.
    pub replaced_at: Timestamp,
}

/// One copy of a volume on a node's disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeCopy {
    /// The volume.
    pub id: VolumeId,
    /// Its name, or the absolute path of a bind mount.
    pub name: String,
    /// Distinguishes the copies of one volume. Each migration uses a new epoch, which fences the
    /// copies that earlier ones left behind.
    pub epoch: u64,
    /// Its labels.
    pub labels: Labels,
    /// Whether it holds no node-local data: a network file system, memory, a socket or a device.
    pub is_shared: bool,
    /// Whether it is a mount made from driver options.
    pub is_mount: bool,
    /// Whether it is a bind mount of an empty directory.
    pub is_empty: bool,
    /// Identifies the inode behind a bind mount; 0 for a named volume.
    pub fingerprint: u64,
}

/// Whether a volume is on its node's disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeState {
    /// The node has reported it.
    #[default]
    Ready,
    /// The node has yet to create it. It has no data, and its id is provisional.
    New {
        /// The driver options to create it with.
        options: Labels,
    },
    /// A task used it before volumes were tracked. Its id is provisional until the node reports it.
    Adopted,
    /// It had users, and the node no longer finds it.
    Missing,
}

/// A slot that uses a volume. The service is identified by name, so the binding survives its
/// removal.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct VolumeUser {
    /// The service's name.
    pub service: String,
    /// The slot.
    pub slot: Slot,
}

/// The move of a volume to another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    /// The entry that started it. Volumes that started together commit or abort together.
    pub started: Version,
    /// The destination. Its copy has the volume's `last_epoch`.
    pub to: NodeId,
    /// The progress.
    pub phase: MigrationPhase,
}

/// The progress of a migration. The source holds the current copy in every phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MigrationPhase {
    /// The tasks that use the volume are stopping.
    Stopping,
    /// No task uses the volume, and the source is sending it.
    Copying,
    /// The destination has reported a complete copy.
    Copied,
}

/// The leader's request to all nodes to report their volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeSurvey {
    /// The entry that started the survey; 0 until volumes are tracked.
    pub version: Version,
    /// The volume names and writable bind paths that services mount.
    pub names: BTreeSet<String>,
    /// The images of replicated volumes that nodes must delete and then report as deleted.
    pub retired: BTreeSet<RetiredCopy>,
    /// The volume names and paths that a policy marks as caches. No slot is bound to them.
    pub caches: BTreeSet<String>,
    /// The read-only bind sources that no service writes to, and which nodes have them.
    pub inputs: BTreeMap<String, InputReports>,
    /// Whether binds below `/usr/lib` and `/usr/src` can be data. In earlier releases they cannot.
    pub has_installed_data: bool,
}

impl Volume {
    /// The nodes that hold a copy or are receiving one, the current copy first.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        let secondary = self.replication.as_ref().and_then(|it| Some(it.peer_of(self.node)?.0));
        [self.node].into_iter().chain(self.migration.map(|migration| migration.to)).chain(secondary)
    }

    /// Whether the node has yet to create it.
    pub const fn is_new(&self) -> bool {
        matches!(self.state, VolumeState::New { .. })
    }

    /// Whether a task on its node may start on it.
    pub fn is_usable(&self) -> bool {
        self.state == VolumeState::Ready
            && self.migration.is_none()
            && self.replication.as_ref().is_none_or(Replication::is_serving)
    }

    /// Why an import cannot replace it while it is replicated: its trash is inside its image.
    pub fn overwrite_refusal(&self) -> String {
        let name = &self.copy.name;
        format!(
            "volume {name} is replicated, so it cannot go to the trash: convert it first with \
             `bramble stack unprotect STACK` if its stack is protected, or else with \
             `bramble volume replicate {name} --replicas 1`"
        )
    }

    /// The commands that get its services running again if it cannot be recovered.
    pub fn remedy(&self) -> String {
        let (name, host) = (&self.copy.name, &self.hostname);
        let mut restore = format!(
            "look for it in `bramble trash`, restore it with `bramble volume restore {name} \
             --latest` if it has a backup"
        );
        if self.copy.is_path() {
            restore += &format!(
                ", put the files on a node and run `bramble volume use {name} --node NODE`"
            );
        }
        format!("{restore}, or start empty with `bramble volume discard {name} --node {host}`")
    }
}

impl VolumeSurvey {
    /// Whether a node has yet to delete an image of a volume.
    pub fn is_retiring(&self, node: NodeId, volume: VolumeId) -> bool {
        self.retired.iter().any(|it| (it.node, it.volume) == (node, volume))
    }
}

impl VolumeCopy {
    /// Whether it is a bind mount.
    pub fn is_path(&self) -> bool {
        self.name.starts_with('/')
    }

    /// Whether this copy is the data set that `expected` describes.
    ///
    /// An empty directory in place of a different one is what an unmounted disk leaves behind.
    pub fn holds(&self, expected: &Self) -> bool {
        let is_replaced = self.is_empty && self.fingerprint != expected.fingerprint;
        (self.id, self.epoch) == (expected.id, expected.epoch) && !is_replaced
    }
}

#[cfg(test)]
mod tests;
