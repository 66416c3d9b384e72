//! Which volumes the backup labels of services apply to.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{
    BACKUP_EXCLUDE_LABEL, BACKUP_LABEL, BACKUP_TARGET_LABEL, BackupTarget, ClusterState, Labels,
    MountKind, NodeId, Service, Slot, TIME_ZONE_LABEL,
};

/// The entry of a rule that names the service it comes from. Dump commands run in that service.
pub const SERVICE_KEY: &str = "service";

/// The backup labels of services, by volume name or bind path.
pub type ServiceRules = BTreeMap<String, Labels>;

/// The rules for the volumes and writable binds that services have on a node.
pub fn service_rules(state: &ClusterState, node: NodeId) -> ServiceRules {
    let mut rules = ServiceRules::new();
    for service in state.services().values() {
        let all = &service.spec.labels;
        if !all.keys().any(|key| key.starts_with(BACKUP_LABEL)) {
            continue;
        }
        let mut labels = all.clone();
        labels.retain(|key, _| key.starts_with(BACKUP_LABEL) || key == TIME_ZONE_LABEL);
        labels.insert(SERVICE_KEY.to_owned(), service.spec.name.clone());
        for name in covered(state, service, node) {
            // Among services that share a volume, one with a schedule wins.
            if rules.get(&name).is_none_or(|known| !known.contains_key(BACKUP_LABEL)) {
                rules.insert(name, labels.clone());
            }
        }
    }
    rules
}

/// The labels that apply to a volume. Its own override those of its service.
pub fn effective_labels(rules: &ServiceRules, name: &str, own: &Labels) -> Labels {
    let mut labels = rules.get(name).cloned().unwrap_or_default();
    labels.extend(own.clone().into_iter().filter(|(key, _)| key != SERVICE_KEY));
    labels
}

/// Every backup target that a service or a volume names, including those of lost volumes.
pub fn targets(state: &ClusterState) -> BTreeSet<String> {
    let services = state.services().values().map(|service| &service.spec.labels);
    let volumes = state.volumes().all().values().map(|volume| &volume.copy.labels);
    services.chain(volumes).filter_map(|labels| labels.get(BACKUP_TARGET_LABEL).cloned()).collect()
}

fn covered(state: &ClusterState, service: &Service, node: NodeId) -> BTreeSet<String> {
    let (volumes, labels) = (state.volumes(), &service.spec.labels);
    let excluded = labels.get(BACKUP_EXCLUDE_LABEL).into_iter().flat_map(|it| it.split(','));
    let mut excluded: Vec<String> = excluded.map(str::to_owned).collect();
    // A service may mount its own target, which must not be backed up into itself.
    let target = labels.get(BACKUP_TARGET_LABEL).and_then(|target| BackupTarget::parse(target));
    if let Some(BackupTarget::Folder(name) | BackupTarget::Volume { node: None, name, .. }) = target
    {
        excluded.push(name);
    }
    let is_excluded = |name: &str| {
        excluded.iter().any(|it| it.trim().trim_end_matches('/') == name.trim_end_matches('/'))
    };
    let mut names = BTreeSet::new();
    for slot in slots_on(state, service, node) {
        for source in volumes.sources(service, &service.spec.task, slot) {
            let mount = source.mount;
            let is_input = mount.is_read_only && matches!(mount.kind, MountKind::Bind { .. });
            if !is_input && !is_excluded(&source.name) && !is_excluded(&mount.target) {
                names.insert(source.name);
            }
        }
    }
    names
}

/// The slots that run on a node or have data there.
fn slots_on(state: &ClusterState, service: &Service, node: NodeId) -> BTreeSet<Slot> {
    let users = state.volumes().on_node(node).flat_map(|volume| &volume.users);
    let bound = users.filter(|user| user.service == service.spec.name).map(|user| user.slot);
    let untracked = service.volumes.iter().filter(|(_, place)| place.node == node);
    let running = state.tasks_of(service.id).filter(|it| it.node == Some(node) && state.runs(it));
    bound.chain(untracked.map(|(slot, _)| *slot)).chain(running.map(|task| task.slot)).collect()
}
