//! Keeps the session's and peering's idea of the managers the same.
//!
//! On a board with a log, peering hears of them from the log; on every other from the session.

use std::{convert::Infallible, future::ready, sync::Arc};

use bramble_peering::{Directory, Peering, Protocol};
use tokio::sync::watch;

use crate::{
    session::Managers,
    surroundings::{OwnSession, Surroundings},
};

/// What reaches other boards, through peering.
pub(crate) fn surroundings(peering: &Peering, own_session: OwnSession) -> Surroundings {
    let describing = peering.clone();
    let (me, others) = (peering.node_id(), peering.dial(Protocol::Session));
    Surroundings {
        sessions: Arc::new(move |peer| {
            if peer.id == me { Box::pin(ready(own_session())) } else { others(peer) }
        }),
        blobs: peering.dial(Protocol::Blob),
        describe: Arc::new(move || describing.description()),
        managers: managers(peering),
        disk_key: peering.disk_key(),
    }
}

/// The managers, as peering knows them: from its directory, or from when it was last a member.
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

/// Keeps both sides the same, whichever has heard something.
pub(crate) async fn run(directory: Directory, managers: watch::Sender<Managers>) -> Infallible {
    let (mut changes, mut heard) = (directory.changes(), managers.subscribe());
    let mut is_session_news = false;
    loop {
        if !is_session_news {
            managers.send_if_modified(|it| it.learn(directory.leader(), directory.managers()));
        }
        // The directory is told whatever woke us: the log of a board that manages no more takes
        // along what it had said, and the session, for which nothing changed, says nothing new.
        let Managers { leader, peers } = heard.borrow_and_update().clone();
        directory.set_managers(&peers);
        directory.set_leader(leader);
        is_session_news = tokio::select! {
            // What the session heard comes first: it is newer than what the directory had from it.
            biased;
            Ok(()) = heard.changed() => true,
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

    async fn until_led_by(leader: NodeId, directory: &Directory) {
        let mut changes = directory.changes();
        let told = async {
            while directory.leader() != Some(leader) || directory.managers().is_empty() {
                changes.changed().await.expect("open");
            }
        };
        timeout(Duration::from_secs(5), told).await.expect("the directory knows the leader");
    }

    #[tokio::test]
    async fn the_end_of_a_boards_log_does_not_hide_the_leader_that_its_session_is_with() {
        let (directory, leader) = (Directory::default(), NodeId::from_random(1));
        let peers = vec![Peer { id: leader, addresses: Vec::new() }];
        let managers = watch::Sender::new(Managers::default());
        let running = tokio::spawn(run(directory.clone(), managers.clone()));
        managers.send_modify(|known| *known = Managers { leader: Some(leader), peers });
        until_led_by(leader, &directory).await;
        // The board was demoted while it stood still, and its log ends only now.
        directory.set_managers(&[]);
        directory.set_leader(None);
        until_led_by(leader, &directory).await;
        running.abort();
    }
}
