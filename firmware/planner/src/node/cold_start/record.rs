//! Selects the contents of the cold start record.

use std::collections::BTreeSet;

use bramble_cluster::{
    AssignedTask, Assignment, ColdStartRecord, Content, MappedNode, NetworkMap, NodeId, PinnedSlot,
    SavedTask, SecretOrConfigFile, TaskStatus, VolumeCopy,
};

/// The record that follows `before`. A slot that is between two tasks keeps its last one.
pub(super) fn update(
    node: NodeId,
    before: &ColdStartRecord,
    assignment: Option<&Assignment>,
    map: Option<&NetworkMap>,
) -> ColdStartRecord {
    let mut tasks = before.tasks.clone();
    if let Some(assignment) = assignment {
        let key = |it: &SavedTask| (it.task.service, it.task.slot);
        let mut current: Vec<_> =
            assignment.pinned.values().filter_map(|slot| save(assignment, slot)).collect();
        // A tag may have moved since the task started.
        for new in &mut current {
            if let Some(old) = tasks.iter().find(|it| it.task.id == new.task.id) {
                new.task.image = old.task.image.or(new.task.image);
            }
        }
        let filled: BTreeSet<_> = current.iter().map(key).collect();
        tasks.retain(|it| assignment.pinned.contains_key(&key(it)) && !filled.contains(&key(it)));
        current.append(&mut tasks);
        tasks = current;
    }
    let is_usable = |copy: &VolumeCopy| match map {
        Some(map) => map.volumes.get(&copy.id).is_some_and(|volume| {
            volume.is_usable()
                && volume.replication.is_none()
                && volume.node == node
                && volume.copy.epoch == copy.epoch
        }),
        None => before.tasks.iter().any(|it| it.task.volumes.contains(copy)),
    };
    tasks.retain(|it| it.task.volumes.iter().all(is_usable));
    if tasks.is_empty() {
        return ColdStartRecord::default();
    }
    ColdStartRecord { map: excerpt(map.unwrap_or(&before.map), &tasks), tasks }
}

/// Whether `record` has every task of `other`, apart from IDs and overlay addresses.
pub(super) fn covers(record: &ColdStartRecord, other: &ColdStartRecord) -> bool {
    other.tasks.iter().all(|old| {
        let is_same_slot =
            |it: &&SavedTask| (it.task.service, it.task.slot) == (old.task.service, old.task.slot);
        record.tasks.iter().find(is_same_slot).is_some_and(|new| {
            let mut new = new.clone();
            new.task.id = old.task.id;
            new.task.attachments.clone_from(&old.task.attachments);
            new == *old
        })
    })
}

/// `None` unless the slot has a task that may start, and all its secrets and configs have arrived.
fn save(assignment: &Assignment, slot: &PinnedSlot) -> Option<SavedTask> {
    let task = assignment.tasks.iter().find(|it| Some(it.id) == slot.task && !it.is_withheld)?;
    let object = |file: &SecretOrConfigFile| {
        let found = match task.spec.reload_signal {
            Some(_) => {
                assignment.secrets_and_configs.iter().rfind(|(source, _)| source.id == file.id)
            }
            None => assignment.secrets_and_configs.get_key_value(&file.source()),
        };
        found.map(|(source, object)| (*source, object.clone()))
    };
    let secrets_and_configs =
        task.spec.container.secrets_and_configs.iter().map(object).collect::<Option<_>>()?;
    let task = AssignedTask {
        status: TaskStatus::default(),
        image_holders: Vec::new(),
        registry_login: Content::default(),
        volumes: slot.volumes.clone(),
        network_of: None,
        ..task.clone()
    };
    Some(SavedTask { task, owner: slot.owner, secrets_and_configs })
}

/// The part of a map that the tasks need. It has no credentials, and nothing that changes by itself.
fn excerpt(map: &NetworkMap, tasks: &[SavedTask]) -> NetworkMap {
    let mut part = NetworkMap { floating_ip: map.floating_ip, ..NetworkMap::default() };
    part.ingress.clone_from(&map.ingress);
    for (id, node) in &map.nodes {
        part.nodes.insert(*id, MappedNode { is_ready: false, tunnel_key: None, ..node.clone() });
    }
    let mut used = BTreeSet::new();
    for SavedTask { task, .. } in tasks {
        part.services.insert(task.service, task.service_name.clone());
        part.endpoints
            .extend(map.endpoints.get(&task.service).map(|it| (task.service, it.clone())));
        used.extend(task.attachments.iter().map(|it| it.network));
        used.extend(task.lan_interfaces.iter().map(|it| it.network));
    }
    let networks = map.networks.iter().filter(|(id, it)| it.is_ingress || used.contains(*id));
    part.networks = networks.map(|(id, it)| (*id, it.clone())).collect();
    part
}
