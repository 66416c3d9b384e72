//! The problem of a node or a container that is short of memory.

use bramble_cluster::{ClusterState, Node, Service};
use serde::{Deserialize, Serialize};

use super::{Action, Problem, ProblemKind, Remedy, Subject, remedy::quoted};

/// A lack of memory, as its node has observed it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Shortage {
    /// Whether the kernel has killed a process. Otherwise the pressure is sustained.
    pub is_kill: bool,
    /// The service or container of the killed process; empty if it had none.
    pub victim: String,
    /// The service that needs more memory than it gets here; empty if no service is at fault.
    pub service: String,
    /// That service's memory limit if it has reached it, and otherwise 0.
    pub limit_bytes: u64,
    /// The host name of a node with room for that service; empty if there is none.
    pub node_with_room: String,
}

impl Shortage {
    pub(super) const fn kind(&self) -> ProblemKind {
        if self.is_kill { ProblemKind::OutOfMemory } else { ProblemKind::MemoryPressure }
    }

    pub(super) fn problem(&self, state: &ClusterState, node: &Node, untitled: Problem) -> Problem {
        let host = &node.description.hostname;
        let title = match (self.is_kill, self.victim.as_str()) {
            (false, _) => format!("Node {host} is short of memory"),
            (true, "") => format!("Node {host} has killed a process for lack of memory"),
            (true, victim) => format!("A process of {victim} was killed for lack of memory"),
        };
        let service = state.service_by_name(&self.service);
        let mut remedies =
            Vec::from_iter(service.and_then(|found| self.relief(state, node, found)));
        let stack = service.and_then(|service| service.spec.stack());
        let stored = stack.filter(|stack| state.stacks().contains_key(*stack));
        remedies.extend(stored.map(|stack| Remedy::new(Action::EditStack, stack)));
        remedies.push(Remedy::on_node(Action::Inspect, node));
        let subject = state.service_by_name(&self.victim).map(Subject::service);
        Problem { title, remedies, subject: subject.unwrap_or(untitled.subject), ..untitled }
    }

    /// The command that gives a service more memory.
    fn relief(&self, state: &ClusterState, node: &Node, service: &Service) -> Option<Remedy> {
        let name = quoted(&service.spec.name);
        if self.limit_bytes > 0 {
            let doubled = self.limit_bytes.saturating_mul(2).div_ceil(1 << 20);
            let arguments = format!("service update --limit-memory {doubled}m {name}");
            return Some(Remedy::run("Double its memory limit", &arguments));
        }
        let is_movable =
            !service.spec.mode.is_global() && service.spec.task.placement.constraints.is_empty();
        if self.node_with_room.is_empty() || !is_movable {
            return None;
        }
        let destination = quoted(&self.node_with_room);
        let host = quoted(&node.description.hostname);
        let mut volumes = state.volumes().on_node(node.id).filter(|volume| {
            !volume.copy.is_shared
                && volume.users.iter().any(|user| user.service == service.spec.name)
        });
        let arguments = match volumes.next() {
            Some(volume) if volume.copy.is_path() => return None,
            Some(volume) => {
                format!("volume move {} {destination} --node {host}", quoted(&volume.copy.name))
            }
            None => format!("service update --constraint-add node.hostname=={destination} {name}"),
        };
        Some(Remedy::run(
            &format!("Move {} to {}", service.spec.name, self.node_with_room),
            &arguments,
        ))
    }
}
