//! Which volumes a backup contains, and which of them are read during one pause.

use std::collections::BTreeSet;

use bramble_cluster::{BACKUP_EXCLUDE_LABEL, BackupTarget, ClusterState, NodeId, Volume, VolumeId};

use crate::backup::rules::targets;

/// The volumes of a backup.
#[derive(Debug, Default)]
pub struct Contents<'a> {
    /// Those that can be read.
    pub groups: Vec<Group>,
    /// Those that cannot. They keep their data from the previous backup.
    pub unavailable: Vec<&'a Volume>,
}

/// Volumes on one node that services use together.
#[derive(Debug)]
pub struct Group {
    /// Their node.
    pub node: NodeId,
    /// The volumes.
    pub volumes: BTreeSet<VolumeId>,
    services: BTreeSet<String>,
}

/// Selects and groups the volumes to back up.
pub fn contents<'a>(state: &'a ClusterState, excluded: &BTreeSet<String>) -> Contents<'a> {
    let targets: Vec<_> = targets(state).iter().filter_map(|it| BackupTarget::parse(it)).collect();
    let mut contents = Contents::default();
    for volume in state.volumes().all().values() {
        let (name, users) = (&volume.copy.name, state.services_using(volume));
        let is_target =
            |it: &BackupTarget| matches!(it, BackupTarget::Volume { name: to, .. } if to == name);
        let is_wanted = match users.is_empty() {
            true => !volume.copy.is_path() && !targets.iter().any(is_target),
            false => is_wanted_by_a_service(state, volume),
        };
        let has_data = !(volume.copy.is_shared || volume.is_superseded || volume.is_new());
        if !is_wanted || !has_data || excluded.iter().any(|it| is_same(it, name)) {
            continue;
        }
        if !volume.is_usable() || state.volume_outage(volume).is_some() {
            if super::current_volume(state, volume.copy.id).is_none() {
                contents.unavailable.push(volume);
            }
            continue;
        }
        let services: BTreeSet<_> = users.iter().map(|it| it.spec.name.clone()).collect();
        let is_related =
            |it: &mut Group| it.node == volume.node && !it.services.is_disjoint(&services);
        let related: Vec<_> = contents.groups.extract_if(.., is_related).collect();
        let mut group = Group { node: volume.node, volumes: [volume.copy.id].into(), services };
        for other in related {
            group.volumes.extend(other.volumes);
            group.services.extend(other.services);
        }
        contents.groups.push(group);
    }
    contents
}

fn is_wanted_by_a_service(state: &ClusterState, volume: &Volume) -> bool {
    volume.users.iter().any(|user| {
        let Some(service) = state.service_by_name(&user.service) else { return false };
        let excluded = service.spec.labels.get(BACKUP_EXCLUDE_LABEL).map_or("", String::as_str);
        let is_excluded = |name: &str| excluded.split(',').any(|it| is_same(it, name));
        state.volumes().sources(service, &service.spec.task, user.slot).iter().any(|it| {
            it.name == volume.copy.name && !is_excluded(&it.name) && !is_excluded(&it.mount.target)
        })
    })
}

fn is_same(written: &str, name: &str) -> bool {
    written.trim().trim_end_matches('/') == name.trim_end_matches('/')
}
