//! Synchronizes the manager list between the session and peering.
//!
//! Peering learns the managers from the Raft log if the node has one, and otherwise from the
//! session.

use std::{future::ready, sync::Arc};

use bramble_peering::{Directory, Peering, Protocol};
use tokio::sync::watch;

use crate::{
    session::Managers,
    transport::{LocalSession, Transport},
};

/// Builds the agent's transport on top of peering.
pub(crate) fn transport(peering: &Peering, own_session: LocalSession) -> Transport {
    let handle = peering.clone();
    let (local_id, dial) = (peering.node_id(), peering.dial(Protocol::Session));
    Transport {
        sessions: Arc::new(move |peer| {
            if peer.id == local_id { Box::pin(ready(own_session())) } else { dial(peer) }
        }),
        blobs: peering.dial(Protocol::Blob),
        describe: Arc::new(move || handle.reported_description()),
        capability_changes: peering.capability_changes(),
        managers: managers(peering),
        disk_key: peering.disk_key(),
    }
}

/// The managers from peering's directory, or else from the saved membership.
fn managers(peering: &Peering) -> Managers {
    let directory = peering.directory();
    let mut peers = directory.managers();
    if peers.is_empty() {
        let membership = peering.membership();
        let membership = membership.borrow();
        peers = membership.member().map(|member| member.managers.clone()).unwrap_or_default();
    }
    Managers { leader: directory.leader(), peers }
}

/// Propagates changes in both directions.
pub(crate) async fn run(directory: Directory, managers: watch::Sender<Managers>) -> ! {
    let (mut changes, mut session_view) = (directory.changes(), managers.subscribe());
    let mut session_changed = false;
    loop {
        if !session_changed {
            managers.send_if_modified(|it| it.update(directory.leader(), directory.managers()));
        }
        // Update the directory on every wake-up: when a demoted manager's Raft instance stops, it
        // clears the directory, and the unchanged session would not fill it again.
        let Managers { leader, peers } = session_view.borrow_and_update().clone();
        directory.set_managers(&peers);
        directory.set_leader(leader);
        session_changed = tokio::select! {
            // The session goes first, because the directory's copy of its data is older.
            biased;
            Ok(()) = session_view.changed() => true,
            Ok(()) = changes.changed() => false,
        };
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bramble_cluster::{NodeId, Peer};
    use tokio::time::timeout;

    use super::*;

    async fn wait_for_leader(leader: NodeId, directory: &Directory) {
        let mut changes = directory.changes();
        let updated = async {
            while directory.leader() != Some(leader) || directory.managers().is_empty() {
                changes.changed().await.expect("the channel is open");
            }
        };
        timeout(Duration::from_secs(5), updated).await.expect("the directory knows the leader");
    }

    #[tokio::test]
    async fn stopping_raft_does_not_hide_the_sessions_leader() {
        let (directory, leader) = (Directory::default(), NodeId::from_random(1));
        let peers = vec![Peer { id: leader, addresses: Vec::new() }];
        let managers = watch::Sender::new(Managers::default());
        let task = tokio::spawn(run(directory.clone(), managers.clone()));
        managers.send_modify(|known| *known = Managers { leader: Some(leader), peers });
        wait_for_leader(leader, &directory).await;
        // The node was demoted while it was paused, and its Raft instance stops only now.
        directory.set_managers(&[]);
        directory.set_leader(None);
        wait_for_leader(leader, &directory).await;
        task.abort();
    }
}
