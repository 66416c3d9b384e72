//! Retires a node: moves what it holds to a successor, and only then removes it.
//!
//! The [`Retirement`] is a label of the node, and [`next_step`] follows from the cluster state alone.
//! Any leader therefore continues it, and a step may run twice.
//!
//! # Invariants
//! - A node is removed only after everything on it has moved, or the administrator has abandoned it.
//! - Nothing is deleted from the node, except the copy of a volume that has moved.
//! - Volumes are restored from backups only if the node was down when the administrator asked.

mod holdings;
mod plan;
mod step;
mod stranded;

use std::collections::BTreeSet;

use bramble_cluster::{
    Availability, ClusterState, Command, FORMER_NAMES_LABEL, Node, NodeId, NodeSpec,
    RETIRING_LABEL, Role, Timestamp, VolumeCommand,
};
use serde::{Deserialize, Serialize};

pub use self::{
    holdings::{checkpoints, holds_data, losses},
    plan::{Facts, Obstacle, Plan, Trashed, plan},
    step::{Step, next_step},
};
use crate::scheduler::filter::meets;

/// The node label with the [`Stop`] of a retirement that has failed.
const STOPPED_LABEL: &str = "bramble.retirement-stopped";
const REASON_BYTES_MAX: usize = 600;

/// A retirement in progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Retirement {
    /// The node that takes over.
    pub successor: NodeId,
    /// Whether the administrator named the successor. Otherwise a volume may go elsewhere.
    pub is_named: bool,
    /// Whether the node was down at the start.
    pub is_dead: bool,
    /// Whether its volumes have yet to be restored from their backups.
    pub needs_restore: bool,
    /// The volumes that the administrator has agreed to leave behind.
    pub abandoned: BTreeSet<String>,
    /// The standalone containers that the administrator has agreed to leave behind.
    pub containers: BTreeSet<String>,
    /// The entries of the trash that the administrator has agreed to leave behind.
    pub trash: BTreeSet<String>,
    /// The IDs of the updates whose checkpoints the administrator has agreed to leave behind.
    pub checkpoints: BTreeSet<String>,
    /// Whether the administrator has agreed to leave data outside the mounts of a task behind.
    pub abandons_layers: bool,
    /// The backup locations that have yet to be copied.
    pub backups: BTreeSet<String>,
    /// The volumes that hold only backups.
    pub stores: BTreeSet<String>,
    /// The node's availability before the start.
    pub availability: Availability,
    /// Its pinned role before the start.
    pub role: Option<Role>,
    /// The host names that the successor was given.
    pub names: BTreeSet<String>,
    /// The keys of the labels that the successor was given.
    pub labels: BTreeSet<String>,
}

/// Why a retirement has ended early.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Stop {
    /// The successor, if the administrator had named one.
    pub successor: Option<NodeId>,
    /// The error.
    pub reason: String,
    /// When it stopped.
    pub at: Timestamp,
}

impl Retirement {
    /// The retirement of a node, if one is in progress.
    pub fn of(node: &Node) -> Option<Self> {
        serde_json::from_str(node.spec.labels.get(RETIRING_LABEL)?).ok()
    }

    /// The failure of a node's last retirement, until that is repeated or cancelled.
    pub fn stopped(node: &Node) -> Option<Stop> {
        serde_json::from_str(node.spec.labels.get(STOPPED_LABEL)?).ok()
    }

    /// The commands that start it. The node is paused, so that it receives no more data.
    pub fn start(&self, node: &Node, successor: &Node) -> Vec<Command> {
        let mut spec = self.recorded_in(node);
        spec.labels.remove(STOPPED_LABEL);
        if spec.availability == Availability::Active {
            spec.availability = Availability::Pause;
        }
        vec![update(node, spec), update(successor, self.heir(node, successor).spec)]
    }

    /// Something that has appeared on the node since the plan, and would stay behind unnoticed.
    pub fn overlooked(&self, facts: &Facts) -> Option<String> {
        let container = facts.containers.iter().find(|name| !self.containers.contains(*name));
        let entry = facts.trash.iter().find(|entry| {
            let is_accepted = entry.is_layer && self.abandons_layers;
            !is_accepted && !self.trash.contains(&entry.id)
        });
        let container = container.map(|name| format!("container {name}"));
        let checkpoint = facts.checkpoints.iter().find(|(id, _)| !self.checkpoints.contains(*id));
        container
            .or_else(|| entry.map(|entry| format!("trash entry {}", entry.id)))
            .or_else(|| checkpoint.map(|(_, stack)| format!("a checkpoint of stack {stack}")))
    }

    /// The command that stores its progress.
    pub fn record(&self, node: &Node) -> Command {
        update(node, self.recorded_in(node))
    }

    /// The commands that remove the node. Its volumes with backups have been copied or given up, so
    /// they must not be listed as lost.
    pub fn finish(&self, state: &ClusterState, node: &Node) -> Vec<Command> {
        let volumes = state.volumes().on_node(node.id);
        let copied = volumes.filter(|volume| self.stores.contains(&volume.copy.name));
        let discards =
            copied.map(|volume| Command::Volume(VolumeCommand::Discard { id: volume.copy.id }));
        [Command::RemoveNode { id: node.id, is_forced: false }]
            .into_iter()
            .chain(discards)
            .collect()
    }

    /// The commands that end a node's retirement, or forget its failure. What has moved stays moved.
    pub fn end(
        state: &ClusterState,
        node: &Node,
        error: Option<&str>,
        now: Timestamp,
    ) -> Vec<Command> {
        let mut spec = node.spec.clone();
        spec.labels.remove(RETIRING_LABEL);
        spec.labels.remove(STOPPED_LABEL);
        let Some(retirement) = Self::of(node) else { return vec![update(node, spec)] };
        spec.availability = retirement.availability;
        spec.role = retirement.role;
        if let Some(error) = error {
            let reason = error[..error.floor_char_boundary(REASON_BYTES_MAX)].to_owned();
            let successor = retirement.is_named.then_some(retirement.successor);
            let stop = serde_json::to_string(&Stop { successor, reason, at: now });
            spec.labels.insert(STOPPED_LABEL.to_owned(), stop.unwrap_or_default());
        }
        [update(node, spec)].into_iter().chain(retirement.take_back(state)).collect()
    }

    fn recorded_in(&self, node: &Node) -> NodeSpec {
        let mut spec = node.spec.clone();
        let record = serde_json::to_string(self).unwrap_or_default();
        spec.labels.insert(RETIRING_LABEL.to_owned(), record);
        spec
    }

    /// The successor with the node's labels and names, which constraints and backup targets use.
    fn heir(&self, node: &Node, successor: &Node) -> Node {
        let mut heir = successor.clone();
        let given = node.spec.labels.iter().filter(|(key, _)| self.labels.contains(*key));
        heir.spec.labels.extend(given.map(|(key, value)| (key.clone(), value.clone())));
        let names = successor.former_names().chain(self.names.iter().map(String::as_str));
        set_former_names(&mut heir.spec, names);
        heir
    }

    /// Removes the successor's new labels and names, unless a service has moved there and needs them.
    fn take_back(&self, state: &ClusterState) -> Option<Command> {
        let successor = state.member(self.successor)?;
        let mut before = successor.clone();
        before.spec.labels.retain(|key, _| !self.labels.contains(key));
        let names = successor.former_names().filter(|name| !self.names.contains(*name));
        set_former_names(&mut before.spec, names);
        let volumes = state.volumes().on_node(successor.id);
        let mut services = volumes.flat_map(|volume| state.services_using(volume));
        let is_needed = services.any(|service| {
            meets(successor, &service.spec.task) && !meets(&before, &service.spec.task)
        });
        (!is_needed).then(|| update(successor, before.spec))
    }
}

fn set_former_names<'a>(spec: &mut NodeSpec, names: impl Iterator<Item = &'a str>) {
    let names = Vec::from_iter(names).join(",");
    spec.labels.remove(FORMER_NAMES_LABEL);
    if !names.is_empty() {
        spec.labels.insert(FORMER_NAMES_LABEL.to_owned(), names);
    }
}

fn update(node: &Node, spec: NodeSpec) -> Command {
    Command::UpdateNode { id: node.id, version: node.version, spec }
}
