//! Who the members of the cluster are: this board hears of it by its own log, if it has one, and by the map of
//! the network. Whichever is newer counts.

use std::{convert::Infallible, sync::Arc};

use anyhow::{Context, Result};
use bramble_cluster::{ClusterId, ClusterState, NetworkMap};
use bramble_manager::Manager;
use bramble_peering::{MemberList, Peering};
use tokio::sync::watch;

use crate::current_agent::CurrentAgent;

/// Tells peering who the members are, whenever that changes.
///
/// # Errors
/// Only when the agent or the manager have ended.
pub(crate) async fn follow(
    agent: CurrentAgent,
    manager: Manager,
    peering: Peering,
) -> Result<Infallible> {
    let mut states = manager.state();
    // There is an agent from when this board is a member on.
    let (_nobody, mut maps) = watch::channel(Arc::default());
    let (mut has_agent, mut told) = (false, None::<MemberList>);
    loop {
        let cluster = peering.membership().borrow().member().map(|member| member.cluster);
        let known = members(cluster, &states.borrow_and_update(), &maps.borrow_and_update());
        if let Some(known) = known
            && told.as_ref().is_none_or(|told| !is_same(told, &known))
        {
            peering.set_members(known.clone());
            told = Some(known);
        }
        tokio::select! {
            changed = states.changed() => changed.context("the manager has stopped")?,
            changed = maps.changed(), if has_agent => changed.context("the agent has stopped")?,
            agent = agent.wait(), if !has_agent => (maps, has_agent) = (agent.network_map(), true),
        }
    }
}

/// Whether two lists name the same nodes, whatever else became of the cluster between them.
fn is_same(one: &MemberList, other: &MemberList) -> bool {
    one.keys == other.keys && one.removed == other.removed
}

/// `None` as long as nothing was heard. The log may be that of a cluster which this board has just left.
fn members(
    cluster: Option<ClusterId>,
    state: &ClusterState,
    map: &NetworkMap,
) -> Option<MemberList> {
    let cluster = cluster?;
    let is_ours = state.cluster().is_some_and(|it| it.id == cluster);
    let removed = state.removed_nodes().keys().filter(|_| is_ours).copied().collect();
    let (version, keys) = if is_ours && state.version() >= map.generation.version {
        let keys = state.nodes().values().map(|node| (node.id, node.key));
        (state.version(), keys.collect())
    } else {
        // None at all from a leader with an older firmware.
        (map.generation.version, map.members.clone())
    };
    let members = MemberList { version, keys, removed };
    (!is_same(&members, &MemberList::default())).then_some(members)
}

#[cfg(test)]
mod tests {
    use bramble_cluster::{Digest, NodeId};

    use super::*;

    #[test]
    fn a_board_without_a_log_has_the_members_from_the_map() {
        let (cluster, no_log) = (ClusterId::from_random(1), ClusterState::default());
        assert_eq!(members(Some(cluster), &no_log, &NetworkMap::default()), None);
        let keys = [(NodeId::from_random(9), Digest::from_bytes([7; 32]))].into();
        let map = NetworkMap { members: keys, ..NetworkMap::default() };
        let known = members(Some(cluster), &no_log, &map).map(|known| known.keys);
        assert_eq!(known, Some(map.members));
    }
}
