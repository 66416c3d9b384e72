//! The differences between two states, from which all events are derived.

use imbl::ordmap::DiffItem;

use crate::{ClusterState, Node, Objects, SecretOrConfig, Service, Task};

/// A change to one object.
#[derive(Debug, PartialEq, Eq)]
pub enum Change<'state, T> {
    /// It was created.
    Created(&'state T),
    /// It was modified.
    Updated {
        /// The old value.
        before: &'state T,
        /// The new value.
        after: &'state T,
    },
    /// It was removed; holds its last value.
    Removed(&'state T),
}

impl<'state, T> Change<'state, T> {
    /// The current value, or the last one if the object was removed.
    pub fn object(&self) -> &'state T {
        match self {
            Self::Created(object) | Self::Updated { after: object, .. } | Self::Removed(object) => {
                object
            }
        }
    }

    /// The old and new values, where they exist.
    pub fn sides(&self) -> [Option<&'state T>; 2] {
        match *self {
            Self::Created(after) => [None, Some(after)],
            Self::Updated { before, after } => [Some(before), Some(after)],
            Self::Removed(before) => [Some(before), None],
        }
    }

    /// Whether a part of the object was added, changed or removed.
    pub fn alters<P: PartialEq>(&self, part: impl Fn(&'state T) -> P) -> bool {
        let [before, after] = self.sides().map(|side| side.map(&part));
        before != after
    }

    /// The new value of a part; `None` if it is unchanged or the object was removed.
    pub fn became<P: PartialEq>(&self, part: impl Fn(&T) -> P) -> Option<P> {
        match self {
            Self::Created(object) => Some(part(object)),
            Self::Updated { before, after } => {
                Some(part(after)).filter(|value| *value != part(before))
            }
            Self::Removed(_) => None,
        }
    }
}

/// The changes to all objects, sorted by ID, with removals last.
#[derive(Debug, PartialEq, Eq)]
pub struct Changes<'state> {
    /// Node changes.
    pub nodes: Vec<Change<'state, Node>>,
    /// Service changes.
    pub services: Vec<Change<'state, Service>>,
    /// Task changes.
    pub tasks: Vec<Change<'state, Task>>,
    /// Secret and config changes.
    pub secrets_and_configs: Vec<Change<'state, SecretOrConfig>>,
}

impl<'state> Changes<'state> {
    /// Computes the changes from one state to a later one.
    pub fn between(before: &'state ClusterState, after: &'state ClusterState) -> Self {
        Self {
            nodes: compare(before.nodes(), after.nodes()),
            services: compare(before.services(), after.services()),
            tasks: compare(before.tasks(), after.tasks()),
            secrets_and_configs: compare(before.secrets_and_configs(), after.secrets_and_configs()),
        }
    }
}

fn compare<'state, Id: Ord, T: Eq>(
    before: &'state Objects<Id, T>,
    after: &'state Objects<Id, T>,
) -> Vec<Change<'state, T>> {
    let (mut changes, mut removed) = (Vec::new(), Vec::new());
    for difference in before.diff(after) {
        match difference {
            DiffItem::Add(_, after) => changes.push(Change::Created(&**after)),
            DiffItem::Update { old: (_, before), new: (_, after) } => {
                changes.push(Change::Updated { before, after });
            }
            DiffItem::Remove(_, before) => removed.push(Change::Removed(&**before)),
        }
    }
    changes.append(&mut removed);
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Command, NodeState, Version,
        sample::{apply, bootstrapped, new_task, node_id, service_id, spec, task_id},
    };

    proptest::proptest! {
        /// Incremental planning depends on this diff being complete.
        #[test]
        fn among_many_shared_objects_no_change_is_missed(edits: Vec<(u16, Option<u8>)>) {
            let before: Objects<u16, (u16, u8)> = (0..1_500_u16).map(|id| (id, (id, 0_u8))).collect();
            let mut after = before.clone();
            for (id, value) in edits.into_iter().map(|(id, value)| (id % 2_000, value)) {
                match value {
                    Some(value) => after.insert(id, (id, value).into()),
                    None => after.remove(&id),
                };
            }
            let mut changed: Vec<u16> = compare(&before, &after).iter().map(|it| it.object().0).collect();
            changed.sort_unstable();
            assert!(changed.into_iter().eq((0..2_000).filter(|id| before.get(id) != after.get(id))));
        }
    }

    #[test]
    fn only_created_updated_and_removed_objects_are_reported() {
        let before = bootstrapped();
        let mut after = before.clone();
        assert_eq!(Changes::between(&before, &after).nodes, []);
        let lost = Command::SetNodeState {
            id: node_id(2),
            version: Version(0),
            state: NodeState::Down,
            message: "cable".to_owned(),
        };
        let created = Command::CreateService { id: service_id(8), spec: Box::new(spec("new")) };
        let removed = Command::RemoveService { id: service_id(7) };
        let commands = vec![lost, created, new_task(1, 8, 1, Some(1)), removed];
        assert!(apply(&mut after, 1_000, commands).iter().all(Result::is_ok));
        let Changes { nodes, services, tasks, .. } = Changes::between(&before, &after);
        let states: Vec<_> = nodes.iter().map(|it| it.became(|node| node.status.state)).collect();
        assert_eq!(states, [Some(NodeState::Down)], "the other node is unchanged");
        assert_eq!(nodes[0].became(|node| node.role), None);
        assert!(matches!(services[..], [Change::Created(new), Change::Removed(old)]
            if (new.id, old.id) == (service_id(8), service_id(7))));
        assert!(matches!(tasks[..], [Change::Created(task)] if task.id == task_id(1)));
    }
}
