//! Copies node addresses, the managers and the leader from the state to peering's directory.

use std::{sync::Arc, time::Duration};

use bramble_cluster::ClusterState;
use bramble_peering::Peering;

use crate::{Leadership, consensus::Consensus, dispatcher::managers};

/// Long enough for a stopping log and its session to end.
const REDIRECT_INTERVAL: Duration = Duration::from_secs(1);

/// Updates the directory on each state or leadership change. On a node without a log, the session
/// does this instead.
pub(crate) async fn run(consensus: Consensus, peering: Peering) {
    let mut state = consensus.state();
    let mut leadership = consensus.leadership();
    loop {
        let current_state = Arc::clone(&state.borrow_and_update());
        let current_leadership = leadership.borrow_and_update().clone();
        if current_state.cluster().is_some() {
            update(&peering, &current_state, &current_leadership);
        }
        tokio::select! {
            changed = state.changed() => if changed.is_err() { return },
            changed = leadership.changed() => if changed.is_err() { return },
        }
    }
}

/// Points a former manager at the cluster that was forced without it. It knows only the voters of
/// its discarded log, which may be itself alone.
pub(crate) async fn follow_successor(consensus: Consensus, peering: Peering) {
    let (mut successors, directory) = (consensus.successor(), peering.directory());
    while let Ok(Some(successor)) = successors.wait_for(Option::is_some).await.map(|it| *it) {
        // The log and the ending session can each still write the old list.
        loop {
            directory.set_managers(&[directory.peer(successor)]);
            tokio::time::sleep(REDIRECT_INTERVAL).await;
            if directory.managers().iter().any(|manager| manager.id != peering.node_id()) {
                break;
            }
        }
        if successors.changed().await.is_err() {
            return;
        }
    }
}

fn update(peering: &Peering, state: &ClusterState, leadership: &Leadership) {
    let directory = peering.directory();
    for node in state.nodes().values().filter(|node| node.id != peering.node_id()) {
        directory.hint(node.id, &node.description.addresses);
    }
    directory.set_managers(&managers(state, &leadership.voters));
    directory.set_leader(leadership.leader);
}
