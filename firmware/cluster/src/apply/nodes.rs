//! Commands about nodes.

use std::sync::Arc;

use super::Stamp;
use crate::{
    Applied, Availability, ClusterState, DRAINED_LABEL, Kind, Node, NodeAdmission, NodeDescription,
    NodeId, NodeSpec, NodeState, NodeStatus, Outcome, Rejection, Role, Task, TaskState, Version,
    limits, rejection::check_version, validate,
};

impl ClusterState {
    pub(super) fn admit_node(&mut self, admission: &NodeAdmission, stamp: Stamp) -> Outcome {
        let id = admission.id;
        if self.removed_nodes.contains_key(&id) {
            return Err(Rejection::NodeRemoved { id });
        }
        if let Some(known) = self.node(id) {
            if known.key != admission.key {
                return Err(Rejection::Impostor {
                    id,
                    hostname: known.description.hostname.clone(),
                });
            }
            let gateways = known.description.gateways.clone();
            let description = NodeDescription { gateways, ..admission.description.clone() };
            return self.describe_node(id, &description, stamp);
        }
        if self.nodes.len() >= limits::NODES {
            return Err(Rejection::over_limit("nodes", limits::NODES));
        }
        validate::node_spec(&admission.spec)?;
        validate::node_description(&admission.description)?;
        let mut spec = admission.spec.clone();
        if admission.description.is_witness {
            // Its manager token pins no role: it votes only where that adds fault tolerance.
            (spec.availability, spec.role) = (Availability::Drain, None);
        }
        let node = Node {
            id,
            version: stamp.version,
            created_at: stamp.at,
            updated_at: stamp.at,
            spec,
            description: admission.description.clone(),
            role: Role::Worker,
            status: NodeStatus { since: stamp.at, ..NodeStatus::default() },
            key: admission.key,
            number: 0,
            has_left: false,
            spec_changed: Version::default(),
            configured_name: String::new(),
        };
        self.nodes.insert(id, Arc::new(node));
        self.restore_labels(id, stamp)
    }

    pub(super) fn update_node(
        &mut self,
        id: NodeId,
        version: Version,
        spec: &NodeSpec,
        stamp: Stamp,
    ) -> Outcome {
        let current = self.node(id).ok_or_else(|| self.missing_node_error(id))?;
        if version < current.spec_changed {
            check_version(Kind::Node, id, version, current.version)?;
        }
        validate::node_spec(spec)?;
        if current.description.is_witness {
            if spec.availability != Availability::Drain {
                return Err(Rejection::invalid("Availability", "a witness cannot run tasks"));
            }
            if spec.role.is_some() {
                return Err(Rejection::invalid(
                    "Role",
                    "the role of a witness is chosen automatically",
                ));
            }
        }
        self.change_node(id, stamp, |node| {
            let is_changed = node.spec != *spec;
            if is_changed {
                node.spec_changed = stamp.version;
            }
            node.spec.clone_from(spec);
            is_changed
        })
    }

    pub(super) fn describe_node(
        &mut self,
        id: NodeId,
        description: &NodeDescription,
        stamp: Stamp,
    ) -> Outcome {
        let current = self.node(id).ok_or_else(|| self.missing_node_error(id))?;
        if current.is_described_by(description) {
            return Ok(Applied::Unchanged);
        }
        validate::node_description(description)?;
        if current.description.is_witness != description.is_witness {
            let reason = "a node cannot become a witness, nor a witness a node";
            return Err(Rejection::invalid("Description", reason));
        }
        self.change_node(id, stamp, |node| {
            // An assigned name lasts until the host name in the node's settings changes.
            let mut description = description.clone();
            if description.hostname == node.reported_name() {
                description.hostname.clone_from(&node.description.hostname);
            } else {
                node.configured_name.clear();
            }
            node.description = description;
            true
        })
    }

    pub(super) fn set_node_state(
        &mut self,
        id: NodeId,
        version: Version,
        (state, message): (NodeState, &str),
        stamp: Stamp,
    ) -> Outcome {
        let current = self.node(id).ok_or_else(|| self.missing_node_error(id))?;
        check_version(Kind::Node, id, version, current.version)?;
        if current.status.state == state {
            return Ok(Applied::Unchanged);
        }
        self.change_node(id, stamp, |node| {
            node.status =
                NodeStatus { state, since: stamp.at, message: limits::truncated(message).into() };
            true
        })?;
        self.explain_volumes(id, stamp);
        Ok(Applied::Done)
    }

    /// Sets the status message of tasks that wait for the node with their local volume, and clears
    /// it when the node returns.
    pub(super) fn explain_volumes(&mut self, id: NodeId, stamp: Stamp) {
        let Some(node) = self.node(id).cloned() else { return };
        let is_running = |task: &&Arc<Task>| task.started_at.is_some() && task.is_alive();
        for task in self.tasks_on(id).filter(is_running).cloned().collect::<Vec<_>>() {
            let volume = self
                .volumes
                .of_task(&task)
                .find_map(|(_, volume)| volume.filter(|it| !it.copy.is_shared));
            let error = match (volume, node.status.state) {
                (Some(volume), _) => self.volume_outage(volume).unwrap_or_default(),
                (None, _) if task.spec.local_volume().is_none() => continue,
                (None, NodeState::Down) => task.spec.waits_for(&node, "it is down"),
                (None, NodeState::Ready | NodeState::Unknown) => String::new(),
            };
            self.change_task(task.id, stamp, |task| task.status.set_error(&error));
        }
    }

    pub(super) fn set_node_role(&mut self, id: NodeId, role: Role, stamp: Stamp) -> Outcome {
        self.change_node(id, stamp, |node| {
            let is_changed = node.role != role;
            node.role = role;
            is_changed
        })
    }

    pub(super) fn activate_after_update(&mut self, id: NodeId, stamp: Stamp) -> Outcome {
        self.change_node(id, stamp, |node| {
            let was_drained = node.spec.labels.remove(DRAINED_LABEL).is_some();
            if was_drained {
                node.spec.availability = Availability::Active;
                node.spec_changed = stamp.version;
            }
            was_drained
        })
    }

    pub(super) fn mark_node_left(&mut self, id: NodeId, stamp: Stamp) -> Outcome {
        let message = "it left the cluster".to_owned();
        self.change_node(id, stamp, |node| {
            let is_changed = !node.has_left;
            node.has_left = true;
            node.status = NodeStatus { state: NodeState::Down, since: stamp.at, message };
            is_changed
        })?;
        self.release_node(id, "left", stamp);
        Ok(Applied::Done)
    }

    pub(super) fn remove_node(&mut self, id: NodeId, is_forced: bool, stamp: Stamp) -> Outcome {
        let node = self.node(id).ok_or_else(|| self.missing_node_error(id))?;
        if !is_forced && node.status.state != NodeState::Down {
            let hostname = node.description.hostname.clone();
            return Err(Rejection::NodeNotDown { id, hostname });
        }
        self.check_quorum_without(node)?;
        self.nodes.remove(&id);
        Arc::make_mut(&mut self.removed_nodes).insert(id, stamp.at);
        if self.removed_nodes.len() > limits::REMOVED_NODES {
            let oldest = self.removed_nodes.iter().min_by_key(|(id, at)| (**at, **id));
            if let Some(oldest) = oldest.map(|(id, _)| *id) {
                Arc::make_mut(&mut self.removed_nodes).remove(&oldest);
            }
        }
        self.release_node(id, "was removed from", stamp);
        Ok(Applied::Done)
    }

    /// Releases the images and tasks of a node that left or was removed.
    fn release_node(&mut self, id: NodeId, verb: &str, stamp: Stamp) {
        self.drop_holder(id);
        self.remove_attached_containers_of(id);
        self.forget_spare_volumes(id);
        let tasks: Vec<_> = self.tasks_on(id).cloned().collect();
        for task in tasks.iter().filter(|task| !task.status.state.is_terminal()) {
            self.change_task(task.id, stamp, |task| {
                task.status.state = TaskState::Orphaned;
                task.status.since = stamp.at;
                // These messages are replicated state, so every release must write the same text.
                task.status.set_error(&match task.spec.local_volume() {
                    Some(volume) => {
                        format!("its board {verb} the cluster, with its volume {volume}")
                    }
                    None => format!("its board {verb} the cluster"),
                });
            });
        }
    }

    /// Rejects removing a manager if the remaining live managers would have no quorum. This
    /// includes a manager marked down, which may have just returned and be completing the quorum.
    fn check_quorum_without(&self, node: &Node) -> Result<(), Rejection> {
        if node.role != Role::Manager {
            return Ok(());
        }
        let is_manager = |other: &&Arc<Node>| other.role == Role::Manager;
        let remains_up =
            |other: &&Arc<Node>| other.id != node.id && other.status.state != NodeState::Down;
        let managers = self.nodes.values().filter(is_manager).count();
        let remaining = self.nodes.values().filter(is_manager).filter(remains_up).count();
        if remaining > managers / 2 {
            return Ok(());
        }
        Err(Rejection::WouldLoseQuorum {
            hostname: node.description.hostname.clone(),
            remaining: u32::try_from(remaining).unwrap_or(u32::MAX),
            managers: u32::try_from(managers).unwrap_or(u32::MAX),
        })
    }

    /// Applies `change` to a node, and stamps the node if it returns true.
    pub(super) fn change_node(
        &mut self,
        id: NodeId,
        stamp: Stamp,
        change: impl FnOnce(&mut Node) -> bool,
    ) -> Outcome {
        let Some(shared) = self.nodes.get_mut(&id) else { return Err(self.missing_node_error(id)) };
        let mut node = Node::clone(shared);
        if !change(&mut node) {
            return Ok(Applied::Unchanged);
        }
        node.version = stamp.version;
        node.updated_at = stamp.at;
        *shared = Arc::new(node);
        Ok(Applied::Done)
    }

    /// The rejection for a missing node: removed or unknown.
    pub(super) fn missing_node_error(&self, id: NodeId) -> Rejection {
        if self.removed_nodes.contains_key(&id) {
            return Rejection::NodeRemoved { id };
        }
        Rejection::not_found(Kind::Node, id)
    }
}

#[cfg(test)]
mod tests;
