//! The OS rollout: which nodes boot which staged version, and how far that has progressed.
//!
//! Its transitions are functions of the object alone, so a cluster that cannot replicate it yet can
//! keep the same object in memory.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    Availability, DRAINED_LABEL, Kind, NodeId, NodeSpec, Rejection, Version, limits,
    rejection::check_version,
};

/// A rolling update of the nodes' operating system. A cluster keeps only its latest one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OsRollout {
    /// The entry that started it, which identifies it.
    pub started: Version,
    /// The entry that last changed it.
    pub version: Version,
    /// The OS version to boot.
    pub target: String,
    /// The nodes to update.
    pub nodes: BTreeSet<NodeId>,
    /// Whether it has ended, and how.
    pub state: OsRolloutState,
    /// The node that is being updated.
    pub current: Option<UpdatingNode>,
    /// The latest progress messages, oldest first, each with the entry that added it.
    pub messages: Vec<(Version, String)>,
}

/// The state of an [`OsRollout`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OsRolloutState {
    /// Nodes remain to be updated.
    #[default]
    Running,
    /// It ends once no node is rebooting for it.
    Cancelling,
    /// All its nodes run the target version.
    Finished,
    /// It failed. The last message has the reason.
    Stopped,
    /// It ended on request.
    Cancelled,
}

impl OsRolloutState {
    /// Whether the rollout still needs a driver.
    pub const fn is_active(self) -> bool {
        matches!(self, Self::Running | Self::Cancelling)
    }
}

/// The node that a rollout is updating.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdatingNode {
    /// The node.
    pub id: NodeId,
    /// Whether it was paused before it was drained.
    pub was_paused: bool,
    /// Whether its reboot may have been requested.
    pub is_rebooting: bool,
}

/// A change to the OS rollout. Variants are only ever appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OsRolloutCommand {
    /// Starts a rollout, or adds nodes to a running one of the same version.
    Start {
        /// The OS version, which the nodes have staged.
        target: String,
        /// The nodes.
        nodes: BTreeSet<NodeId>,
    },
    /// Requests cancellation of the rollout.
    Cancel,
    /// Records a decision of the planner.
    Step {
        /// The rollout's version that this was planned against.
        version: Version,
        /// The step.
        step: OsStep,
        /// Its reason, for the operator.
        message: String,
    },
}

/// A step of an OS rollout. Variants are only ever appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OsStep {
    /// Changes nothing.
    Wait,
    /// Moves a node's tasks to other nodes.
    Drain {
        /// The node.
        node: NodeId,
        /// Whether it is paused now.
        is_paused: bool,
    },
    /// Reboots a node into its staged OS. The driver requests the reboot once this is recorded.
    Try(NodeId),
    /// Restores a node's availability.
    Restore(NodeId),
    /// Ends the rollout successfully.
    Finish,
    /// Ends the rollout early, and restores the current node's availability.
    Stop,
}

/// The change to a node's availability that goes with a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AvailabilityChange {
    /// The node.
    pub node: NodeId,
    to: Availability,
}

impl AvailabilityChange {
    /// Applies the change. Only a node that was active gets [`DRAINED_LABEL`], because every release
    /// activates a node with that label after its trial boot.
    pub fn apply(self, spec: &mut NodeSpec) {
        if self.to == Availability::Drain {
            if spec.availability == Availability::Active {
                spec.labels.insert(DRAINED_LABEL.to_owned(), "draining".to_owned());
            }
            spec.availability = Availability::Drain;
        } else if spec.labels.remove(DRAINED_LABEL).is_some() {
            spec.availability = Availability::Active;
        } else if self.to == Availability::Pause && spec.availability == Availability::Drain {
            spec.availability = Availability::Pause;
        }
    }
}

impl OsRollout {
    /// The rollout after `command` is applied to `previous` as entry `entry`, and the change that
    /// the caller must make to a node.
    ///
    /// # Errors
    /// If the command is invalid, stale, or conflicts with an active rollout.
    pub fn after(
        previous: Option<&Self>,
        command: &OsRolloutCommand,
        entry: Version,
    ) -> Result<(Self, Option<AvailabilityChange>), Rejection> {
        let active = previous.filter(|rollout| rollout.state.is_active()).cloned();
        let (rollout, change) = match (command, active) {
            (OsRolloutCommand::Start { target, nodes }, active) => {
                let new = || Self { started: entry, target: target.clone(), ..Self::default() };
                (active.unwrap_or_else(new).with_nodes(target, nodes)?, None)
            }
            (_, None) => return Err(invalid("no rollout is in progress")),
            (OsRolloutCommand::Cancel, Some(rollout)) => {
                (Self { state: OsRolloutState::Cancelling, ..rollout }, None)
            }
            (OsRolloutCommand::Step { version, step, message }, Some(mut rollout)) => {
                check_version(Kind::OsRollout, &rollout.target, *version, rollout.version)?;
                rollout.add_message(entry, message);
                let change = rollout.advance(*step);
                (rollout, change)
            }
        };
        Ok((Self { version: entry, ..rollout }, change))
    }

    /// The latest progress message.
    pub fn message(&self) -> &str {
        self.messages.last().map_or("", |(_, message)| message)
    }

    fn with_nodes(mut self, target: &str, nodes: &BTreeSet<NodeId>) -> Result<Self, Rejection> {
        if target.is_empty() || target.len() > limits::MESSAGE_BYTES || nodes.is_empty() {
            return Err(invalid("expected an OS version and at least one node"));
        }
        if self.state == OsRolloutState::Cancelling {
            return Err(invalid("the previous rollout is still being cancelled"));
        }
        if self.target != target {
            let target = &self.target;
            return Err(invalid(format!("a rollout of {target} is in progress: cancel it first")));
        }
        self.nodes.extend(nodes);
        if self.nodes.len() > limits::NODES {
            return Err(Rejection::over_limit("nodes in an OS rollout", limits::NODES));
        }
        Ok(self)
    }

    fn add_message(&mut self, entry: Version, message: &str) {
        let message = limits::truncated(message);
        if self.message() != message {
            self.messages.push((entry, message.to_owned()));
        }
        if self.messages.len() > limits::OS_ROLLOUT_MESSAGES {
            self.messages.remove(0);
        }
    }

    fn advance(&mut self, step: OsStep) -> Option<AvailabilityChange> {
        match step {
            OsStep::Wait => None,
            OsStep::Drain { node, is_paused: was_paused } => {
                self.current = Some(UpdatingNode { id: node, was_paused, is_rebooting: false });
                Some(AvailabilityChange { node, to: Availability::Drain })
            }
            OsStep::Try(id) => {
                let was_paused = self.current.is_some_and(|it| it.id == id && it.was_paused);
                self.current = Some(UpdatingNode { id, was_paused, is_rebooting: true });
                None
            }
            OsStep::Restore(node) => Some(self.restore(node)),
            OsStep::Finish | OsStep::Stop => {
                self.state = match (step, self.state) {
                    (OsStep::Finish, _) => OsRolloutState::Finished,
                    (_, OsRolloutState::Cancelling) => OsRolloutState::Cancelled,
                    _ => OsRolloutState::Stopped,
                };
                self.current.map(|current| self.restore(current.id))
            }
        }
    }

    fn restore(&mut self, node: NodeId) -> AvailabilityChange {
        let was_paused = self.current.take_if(|it| it.id == node).is_some_and(|it| it.was_paused);
        let to = if was_paused { Availability::Pause } else { Availability::Active };
        AvailabilityChange { node, to }
    }
}

fn invalid(reason: impl Into<String>) -> Rejection {
    Rejection::invalid("OS rollout request", reason)
}

#[cfg(test)]
mod tests;
