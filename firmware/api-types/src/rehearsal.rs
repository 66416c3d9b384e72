//! The responses of `GET /bramble/rehearsal` and `GET /bramble/survival`.

use serde::{Deserialize, Serialize};

use crate::{open_enum::open_enum, volume::SurvivingBackup};

/// The worst effect that the loss of one node has on a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Survival {
    /// The service's ID.
    pub service: String,
    /// The effect.
    pub verdict: SurvivalVerdict,
    /// A sentence that names the node and the cause.
    pub reason: String,
}

open_enum! {
    /// The effect that the loss of a node has on a service.
    pub enum SurvivalVerdict {
        Survives = "survives",
        Unknown = "unknown",
        NeedsImage = "needs_image",
        Stops = "stops",
        LosesData = "loses_data",
    }
}

/// The simulated effect of losing nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rehearsal {
    /// The hostnames of the lost nodes.
    pub lost: Vec<String>,
    /// A summary in one or two sentences.
    pub answer: String,
    /// Whether all tasks would keep running with their data.
    pub is_fine: bool,
    /// The number of managers.
    pub managers: usize,
    /// The number of remaining managers.
    pub managers_left: usize,
    /// Whether they would have a quorum.
    pub has_quorum: bool,
    /// How many more could then be lost, one at a time.
    pub spare_managers: usize,
    /// Tasks that would move to another node.
    pub moves: Vec<Move>,
    /// Tasks that could not be scheduled.
    pub waits: Vec<Wait>,
    /// Global tasks that would end with their node.
    pub ends: Vec<String>,
    /// Volumes that would be unreachable.
    pub volumes: Vec<Volume>,
    /// Images that moved tasks would have to pull, because no other node has them.
    pub images: Vec<String>,
    /// Replicated volumes that would lose a copy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replicated: Vec<ReplicatedVolume>,
}

/// A replicated volume that would lose a copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicatedVolume {
    /// Its name.
    pub name: String,
    /// Whether services could still write to it.
    pub is_available: bool,
    /// The predicted outcome, such as `fails over to pi-2`.
    pub outcome: String,
    /// The progress of a running resync.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sync_percent: Option<u8>,
}

/// A task that would move to another node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Move {
    /// `web.2`
    pub task: String,
    /// The hostname of its current node.
    pub from: String,
    /// The hostname of its new node.
    pub to: String,
    /// The volume whose data it would lose access to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub without: Option<String>,
}

/// A task that could not be scheduled.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Wait {
    /// `web.2`
    pub task: String,
    /// The reason.
    pub reason: String,
}

/// A volume that would be unreachable.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Volume {
    /// Its name.
    pub name: String,
    /// The hostname of its node.
    pub board: String,
    /// The services that use it.
    pub services: Vec<String>,
    /// Its size in bytes, if its node reported it.
    pub size: Option<u64>,
    /// The time of `surviving_backup`; empty if there is none.
    pub backup: String,
    /// Its newest backup that could be restored after the loss.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub surviving_backup: Option<SurvivingBackup>,
}
