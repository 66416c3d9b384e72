//! The names under which a task is printed.

use bramble_cluster::{ServiceId, Slot, TaskId};

/// The length of a truncated ID. A shorter prefix could be the slot of a service with a dotted name.
pub(crate) const SHORT_ID_LENGTH: usize = 12;

/// The parts of a task's names.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TaskName<'a> {
    pub(crate) id: TaskId,
    pub(crate) service: ServiceId,
    pub(crate) service_name: &'a str,
    pub(crate) slot: Slot,
    /// The hostname of its node.
    pub(crate) hostname: Option<&'a str>,
}

impl TaskName<'_> {
    /// Whether `name` is this task's `SERVICE.SLOT[.ID][@NODE]`. A global task's slot is the ID or
    /// hostname of its node. Service names and hostnames may contain dots, so `name` is not split.
    pub(crate) fn matches(&self, name: &str) -> bool {
        let name = name.split_once('@').map_or(name, |(name, _)| name);
        let after = |service: &str| name.strip_prefix(service)?.strip_prefix('.');
        let Some(rest) = after(self.service_name).or_else(|| after(&self.service.to_string()))
        else {
            return false;
        };
        let is_id = |id: &str| id.len() >= SHORT_ID_LENGTH && self.id.to_string().starts_with(id);
        let is_slot = |slot: &str| {
            let suffix = rest.strip_prefix(slot);
            suffix.is_some_and(|it| it.is_empty() || it.strip_prefix('.').is_some_and(is_id))
        };
        match self.slot {
            Slot::Replica(number) => is_slot(&number.to_string()),
            Slot::Node(node) => is_slot(&node.to_string()) || self.hostname.is_some_and(is_slot),
        }
    }
}

#[cfg(test)]
mod tests {
    use bramble_cluster::NodeId;

    use super::*;

    #[test]
    fn every_printed_form_matches() {
        let (id, service) = (TaskId::from_random(1), ServiceId::from_random(2));
        let (slot, hostname) = (Slot::Replica(1), Some("pi.lan"));
        let replica = TaskName { id, service, service_name: "a.b", slot, hostname };
        for name in
            ["a.b.1", "a.b.1.000000000000@pi.lan", &format!("a.b.1.{id}"), &format!("{service}.1")]
        {
            assert!(replica.matches(name), "{name}");
        }
        for name in ["a.b", "a.1", "a.b.10", "a.b.1.", "a.b.1.0", "a.b.pi.lan"] {
            assert!(!replica.matches(name), "{name}");
        }
        let node = NodeId::from_random(3);
        let global = TaskName { slot: Slot::Node(node), ..replica };
        for name in ["a.b.pi.lan", &format!("a.b.{node}"), &format!("a.b.{node}.{id}")] {
            assert!(global.matches(name), "{name}");
        }
    }
}
