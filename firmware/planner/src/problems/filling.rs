//! The problem of a backup target that is running out of space.

use bramble_cluster::{BackupTarget, ClusterState, Node};

use super::{Problem, Remedy};
use crate::backup::{space::names_location, targets};

/// Whether a schedule still uses a location of this node. The node notices a change later.
pub(super) fn is_scheduled(state: &ClusterState, node: &Node, location: &str) -> bool {
    names_location(&targets(state), location, |target| {
        !matches!(target, BackupTarget::Volume { node: Some(name), .. }
            if !node.has_name(name) && node.id.to_string() != *name)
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
