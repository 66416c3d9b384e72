//! The leader's loop over a real state and the real planner.

use std::sync::atomic::Ordering;

use bramble_cluster::NodeState;

use super::*;
use crate::consensus_handle::in_memory::{InMemoryConsensus, id, service};

/// A running loop; it ends with the test.
struct LeaderTask(tokio::task::JoinHandle<()>);

impl Drop for LeaderTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

fn lead(cluster: &InMemoryConsensus) -> (Contacts, LeaderTask) {
    let contacts = Contacts::new();
    let leader = Leader::new(cluster.consensus.clone(), contacts.clone());
    (contacts, LeaderTask(tokio::spawn(async { match leader.run().await {} })))
}

async fn wait_for_leadership(contacts: &Contacts, term: u64) {
    let mut changes = contacts.changes();
    while contacts.term() != Some(term) {
        changes.changed().await.expect("the channel is open");
    }
}

#[tokio::test]
async fn a_node_is_ready_with_heartbeats_and_is_down_in_time_without_them() {
    let cluster = InMemoryConsensus::new(2);
    let (contacts, _running) = lead(&cluster);
    wait_for_leadership(&contacts, 1).await;
    let (entry, _replaced) =
        contacts.open(1, (id(2), 1), cluster.consensus.now()).expect("open the session");
    let state_of = |number: u128, desired: NodeState| {
        move |state: &std::sync::Arc<bramble_cluster::ClusterState>| {
            state.node(id(number)).is_some_and(|node| node.status.state == desired)
        }
    };
    cluster.until("ready", state_of(2, NodeState::Ready)).await;
    // The cluster's clock counts whole milliseconds.
    let silent_since = Instant::now() - Duration::from_millis(1);
    entry.record_heartbeat(cluster.consensus.now(), None);
    drop(entry);
    cluster.until("down", state_of(2, NodeState::Down)).await;
    let elapsed = silent_since.elapsed();
    assert!(elapsed >= bramble_planner::timing::DOWN_AFTER, "{elapsed:?}");
    assert!(
        elapsed < bramble_planner::timing::DOWN_AFTER + Duration::from_millis(150),
        "{elapsed:?}"
    );
}

#[tokio::test]
async fn an_idle_leader_writes_nothing_for_heartbeats() {
    let cluster = InMemoryConsensus::new(2);
    let (contacts, _running) = lead(&cluster);
    wait_for_leadership(&contacts, 1).await;
    let (first, _one) =
        contacts.open(1, (id(1), 1), cluster.consensus.now()).expect("open the session");
    let (second, _two) =
        contacts.open(1, (id(2), 2), cluster.consensus.now()).expect("open the session");
    let all_ready = |state: &std::sync::Arc<bramble_cluster::ClusterState>| {
        state.nodes().values().all(|node| node.status.state == NodeState::Ready)
    };
    cluster.until("ready", all_ready).await;
    sleep(Duration::from_millis(300)).await;
    let before = cluster.entries().len();
    for _ in 0..12 {
        sleep(Duration::from_millis(200)).await;
        first.record_heartbeat(cluster.consensus.now(), None);
        second.record_heartbeat(cluster.consensus.now(), None);
    }
    assert_eq!(cluster.entries().len(), before, "{:?}", cluster.entries().last());
}

#[tokio::test]
async fn a_follower_plans_nothing() {
    let cluster = InMemoryConsensus::new(1);
    cluster.depose(Some(id(2)));
    let (contacts, _running) = lead(&cluster);
    let before = cluster.entries().len() + 1;
    cluster.apply(vec![service(1, 5)]);
    sleep(Duration::from_millis(200)).await;
    assert_eq!(cluster.entries().len(), before);
    assert_eq!(contacts.term(), None);
    cluster.lead(2);
    wait_for_leadership(&contacts, 2).await;
    let (_entry, _replaced) =
        contacts.open(2, (id(1), 1), cluster.consensus.now()).expect("open the session");
    cluster.until("planned", |state| state.tasks().len() == 5).await;
}

#[tokio::test]
async fn a_hanging_proposal_is_abandoned_when_leadership_ends() {
    let cluster = InMemoryConsensus::new(1);
    cluster.is_stuck.store(true, Ordering::SeqCst);
    let (contacts, _running) = lead(&cluster);
    wait_for_leadership(&contacts, 1).await;
    let (_entry, _replaced) =
        contacts.open(1, (id(1), 1), cluster.consensus.now()).expect("open the session");
    sleep(Duration::from_millis(200)).await;
    cluster.depose(None);
    cluster.is_stuck.store(false, Ordering::SeqCst);
    cluster.lead(3);
    wait_for_leadership(&contacts, 3).await;
    let (_entry, _replaced) =
        contacts.open(3, (id(1), 1), cluster.consensus.now()).expect("open the session");
    let ready = |state: &std::sync::Arc<bramble_cluster::ClusterState>| {
        state.node(id(1)).is_some_and(|node| node.status.state == NodeState::Ready)
    };
    cluster.until("ready", ready).await;
}
