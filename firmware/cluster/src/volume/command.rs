//! Commands that change volumes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{VolumeCopy, input::InputState};
use crate::{NodeId, ReplicationCommand, ServiceId, Version, VolumeId};

/// A change to volumes. Variants are only ever appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeCommand {
    /// Starts tracking volumes, and adopts those that services already use.
    Track,
    /// Records everything that a node holds. Also starts tracking.
    Report(VolumeReport),
    /// Forgets a volume that was deleted, or that was never created.
    Remove {
        /// The volume.
        id: VolumeId,
        /// The version that this was planned against; 0 means any.
        version: Version,
    },
    /// Switches services to a volume from others of the same name. Requires a user's request.
    Use {
        /// The volume to use.
        id: VolumeId,
        /// The volume to leave. `None` means all but those of replicas that keep their own copy.
        replaces: Option<VolumeId>,
    },
    /// Lets the users of a volume start without it. Requires a user's request.
    Discard {
        /// The volume.
        id: VolumeId,
    },
    /// Starts to move volumes together.
    StartMigration {
        /// The volumes.
        ids: BTreeSet<VolumeId>,
        /// The destination.
        to: NodeId,
    },
    /// Advances or ends a migration.
    StepMigration {
        /// The entry that started it.
        started: Version,
        /// The step.
        step: MigrationStep,
    },
    /// Changes replicated volumes.
    Replication(ReplicationCommand),
    /// Sets the read-only bind sources that nodes look for. Requires [`crate::Feature::Trash`].
    SurveyInputs(BTreeSet<String>),
    /// Records what a node has at some of those paths.
    ReportInputs {
        /// The node.
        node: NodeId,
        /// The states that have changed, by path.
        found: BTreeMap<String, InputState>,
    },
    /// Switches services to each key from its value, for all volumes or for none.
    UseAll(BTreeMap<VolumeId, VolumeId>),
    /// Records that services stay on the copies that superseded these volumes, which are kept.
    Dismiss(BTreeSet<VolumeId>),
    /// Extends tracking to the binds below `/usr/lib` and `/usr/src`, and adopts those in use.
    /// Requires [`crate::Feature::InstalledData`].
    TrackInstalledData,
    /// Binds the holder of a new shared folder, which runs no task, to its directory on a node.
    /// Requires [`crate::Feature::SharedFolders`].
    Place {
        /// The holder.
        service: ServiceId,
        /// The node.
        node: NodeId,
    },
}

/// A step of a migration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MigrationStep {
    /// All tasks have stopped: the source may send.
    Copy,
    /// All copies are complete: the destination's become the current ones.
    Commit,
    /// The volumes stay at the source, for this reason.
    Abort(String),
}

/// Everything that a node holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeReport {
    /// The node.
    pub node: NodeId,
    /// The version of the state that the node knew before it read its disk. The report does not
    /// apply to volumes that changed later.
    pub seen: Version,
    /// The copies on its disk.
    pub copies: Vec<VolumeCopy>,
    /// The new volumes that it failed to create, with the errors.
    pub failures: BTreeMap<VolumeId, String>,
}
