//! The problem of a backup target that is running out of space.

use bramble_cluster::{BackupTarget, ClusterState, Node};

use super::{Problem, Remedy};
use crate::backup::targets;

/// Whether a schedule still uses a location of this node. The node itself cannot tell.
pub(super) fn is_scheduled(state: &ClusterState, node: &Node, location: &str) -> bool {
    let mut all = targets(state).into_iter().filter_map(|target| BackupTarget::parse(&target));
    all.any(|target| {
        let is_elsewhere = matches!(&target, BackupTarget::Volume { node: Some(name), .. }
            if !node.has_name(name) && node.id.to_string() != *name);
        !is_elsewhere && target.on_node(None).to_string() == location
    })
}

/// Completes the problem of a location.
pub(super) fn problem(base: Problem, location: &str, host: &str, is_share: bool) -> Problem {
    let host = if is_share { String::new() } else { format!(" on {host}") };
    Problem {
        title: format!("Backup target {}{host} is filling up", location.trim_end_matches(':')),
        remedies: vec![Remedy::inspect("Show the backups", "volume backups")],
        link: "#/storage?tab=backups".to_owned(),
        ..base
    }
}
