//! Which backups survive a loss, and which nodes would put data beside its backups.

use std::collections::BTreeSet;

use bramble_cluster::{
    BACKUP_TARGET_LABEL, BackupTarget, ClusterState, Labels, Medium, Node, NodeId, Volume,
};

use super::rules::{effective_labels, inherited_labels};

/// The hardware that fails.
#[derive(Debug, Clone, Copy)]
pub enum Loss<'a> {
    /// The medium that a volume has on a node.
    Medium(NodeId, &'a Medium),
    /// Nodes, with all disks that are attached to them.
    Nodes(&'a BTreeSet<NodeId>),
}

impl Loss<'_> {
    /// Whether a file that `node` has on `medium` survives the loss. Returns false if that is
    /// uncertain.
    pub fn spares(self, node: NodeId, medium: &Medium) -> bool {
        match (self, medium) {
            (_, Medium::Memory) => false,
            (Self::Nodes(_), Medium::Share(_)) => true,
            (Self::Nodes(lost), _) => !lost.contains(&node),
            (Self::Medium(_, lost), Medium::Share(_)) => lost != medium,
            (Self::Medium(holder, _), _) if holder != node => true,
            (Self::Medium(_, Medium::Unknown), _) | (_, Medium::Unknown) => false,
            (Self::Medium(_, Medium::Disks(lost)), Medium::Disks(disks)) => lost.is_disjoint(disks),
            (Self::Medium(_, Medium::Memory | Medium::Share(_)), Medium::Disks(_)) => true,
        }
    }
}

/// The backup target of a volume.
pub fn target_of(state: &ClusterState, volume: &Volume) -> Option<BackupTarget> {
    let rules = inherited_labels(state, volume.node);
    labelled_target(&effective_labels(&rules, &volume.copy.name, &volume.copy.labels))
}

/// The other node that stores a volume's backups.
pub(crate) fn backup_node(state: &ClusterState, volume: &Volume) -> Option<NodeId> {
    let BackupTarget::Volume { node: Some(name), .. } = target_of(state, volume)? else {
        return None;
    };
    let mut nodes = state.nodes().values();
    nodes.find(|node| node.has_name(&name) || node.id.to_string() == name).map(|node| node.id)
}

pub(crate) fn labelled_target(labels: &Labels) -> Option<BackupTarget> {
    BackupTarget::parse(labels.get(BACKUP_TARGET_LABEL)?)
}

/// Whether the catalog shows that data on `node` would be lost together with its backups in
/// `target`. Only the node itself can assess a directory.
pub fn is_beside(state: &ClusterState, node: &Node, target: &BackupTarget) -> bool {
    let BackupTarget::Volume { node: named, name, .. } = target else { return false };
    let local = state.volumes().local(name, node.id);
    match named {
        Some(named) => {
            (node.names().any(|name| name == named) || *named == node.id.to_string())
                && local.is_none_or(|volume| !volume.copy.is_shared)
        }
        None => local.is_none_or(|volume| !volume.copy.is_mount),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::id;

    #[test]
    fn only_a_backup_on_other_hardware_survives() {
        let disks = |names: &str| Medium::Disks(names.split(' ').map(str::to_owned).collect());
        let (card, nas) = (disks("mmcblk0"), Medium::Share("nas:/home".into()));
        for (node, medium, survives_disk, survives_node) in [
            (1, card.clone(), false, false),
            (1, disks("mmcblk0 sda"), false, false),
            (1, Medium::Unknown, false, false),
            (1, disks("sda"), true, false),
            (1, nas.clone(), true, true),
            (2, card.clone(), true, true),
            (2, Medium::Unknown, true, true),
            (2, Medium::Memory, false, false),
        ] {
            let verdicts = [Loss::Medium(id(1), &card), Loss::Nodes(&[id(1)].into())]
                .map(|loss| loss.spares(id(node), &medium));
            assert_eq!(verdicts, [survives_disk, survives_node], "{medium:?} on node {node}");
        }
        assert!(!Loss::Medium(id(1), &nas).spares(id(2), &nas));
    }
}
