//! The cluster's member list, from the Raft log or the network map, whichever is newer.

use std::{pin::pin, sync::Arc};

use bramble_cluster::{ClusterId, ClusterState, NetworkMap};
use bramble_manager::Manager;
use bramble_peering::{MemberList, Peering};
use tokio::sync::watch;

use crate::{CurrentAgent, Stopped};

/// Passes the member list to peering whenever it changes.
///
/// # Errors
/// If a component that it depends on stops.
pub async fn follow(agent: CurrentAgent, manager: Manager, peering: Peering) -> Result<!, Stopped> {
    follow_maps(async { agent.wait().await.network_map() }, manager, peering).await
}

pub(crate) async fn follow_maps(
    source: impl Future<Output = watch::Receiver<Arc<NetworkMap>>>,
    manager: Manager,
    peering: Peering,
) -> Result<!, Stopped> {
    let (mut states, mut source) = (manager.state(), pin!(source));
    // The agent exists only once this node is a member.
    let (_sender, mut maps) = watch::channel(Arc::default());
    let (mut has_agent, mut published) = (false, None::<MemberList>);
    loop {
        let cluster = peering.membership().borrow().member().map(|member| member.cluster);
        let list = members(cluster, &states.borrow_and_update(), &maps.borrow_and_update());
        if let Some(list) = list
            && published.as_ref().is_none_or(|published| !is_same(published, &list))
        {
            peering.set_members(list.clone());
            published = Some(list);
        }
        tokio::select! {
            changed = states.changed() => changed.map_err(|_| Stopped("the manager"))?,
            changed = maps.changed(), if has_agent => changed.map_err(|_| Stopped("the agent"))?,
            receiver = &mut source, if !has_agent => (maps, has_agent) = (receiver, true),
        }
    }
}

/// Compares two lists without their versions.
fn is_same(one: &MemberList, other: &MemberList) -> bool {
    one.keys == other.keys && one.removed == other.removed
}

/// `None` while no list is known. The log may belong to a cluster that this node has just left.
fn members(
    cluster: Option<ClusterId>,
    state: &ClusterState,
    map: &NetworkMap,
) -> Option<MemberList> {
    let cluster = cluster?;
    let is_same_cluster = state.cluster().is_some_and(|it| it.id == cluster);
    let removed = state.removed_nodes().keys().filter(|_| is_same_cluster).copied().collect();
    let (version, keys) = if is_same_cluster && state.version() >= map.generation.version {
        let keys = state.nodes().values().map(|node| (node.id, node.key));
        (state.version(), keys.collect())
    } else {
        // Empty if the leader runs an older release.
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
    fn a_node_without_a_log_has_the_members_from_the_map() {
        let (cluster, no_log) = (ClusterId::from_random(1), ClusterState::default());
        assert_eq!(members(Some(cluster), &no_log, &NetworkMap::default()), None);
        let keys = [(NodeId::from_random(9), Digest::from_bytes([7; 32]))].into();
        let map = NetworkMap { members: keys, ..NetworkMap::default() };
        let list = members(Some(cluster), &no_log, &map).map(|list| list.keys);
        assert_eq!(list, Some(map.members));
    }
}
