//! Concurrent writes under failures: no acknowledged write may be lost.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread,
    time::Duration,
};

use bramble_manager::consensus::Consensus;
use tokio::runtime::Handle;

use crate::test_node::{TestNodes, create_command, missing, node};

/// A node's consensus handle and runtime.
type NodeHandle = (Consensus, Handle);

/// State shared with the writers while nodes restart.
#[derive(Clone)]
struct Writers {
    handles: Arc<Mutex<Vec<Option<NodeHandle>>>>,
    acknowledged: Arc<Mutex<BTreeSet<usize>>>,
    is_stopped: Arc<AtomicBool>,
}

impl Writers {
    fn open(&self, nodes: &TestNodes, number: usize) {
        self.handles.lock().unwrap()[number] = Some(nodes.node_handle(number));
    }

    fn close(&self, number: usize) {
        self.handles.lock().unwrap()[number] = None;
    }

    /// Writes through the nodes round-robin and records acknowledgements.
    fn write(self, first: usize, step: usize) {
        let mut service = first;
        while !self.is_stopped.load(Ordering::Relaxed) && service < 900 {
            let handle = self.handles.lock().unwrap()[service % 3].clone();
            if let Some((consensus, runtime)) = handle {
                let (sender, receiver) = mpsc::sync_channel(1);
                runtime.spawn(async move {
                    let proposed = consensus.propose(vec![create_command(service)]).await;
                    // The writer may have timed out.
                    let _ = sender.send(proposed);
                });
                if let Ok(Ok(outcomes)) = receiver.recv_timeout(Duration::from_secs(5))
                    && outcomes.iter().all(Result::is_ok)
                {
                    self.acknowledged.lock().unwrap().insert(service);
                }
            }
            service += step;
            thread::sleep(Duration::from_millis(5));
        }
    }
}

fn write_under_faults(
    rounds: usize,
    mut inject_fault: impl FnMut(&mut TestNodes, &Writers, usize),
) {
    let mut nodes = TestNodes::with_managers(3);
    let shared = Writers {
        handles: Arc::new(Mutex::new(vec![None; 3])),
        acknowledged: Arc::default(),
        is_stopped: Arc::default(),
    };
    for node in 0..3 {
        shared.open(&nodes, node);
    }
    let writers: Vec<_> = (0..4)
        .map(|first| {
            let shared = shared.clone();
            thread::spawn(move || shared.write(first, 4))
        })
        .collect();
    for round in 0..rounds {
        inject_fault(&mut nodes, &shared, round);
    }
    shared.is_stopped.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.join().expect("no writer panics");
    }
    nodes.await_leader();
    let acknowledged = shared.acknowledged.lock().unwrap().clone();
    println!("{} writes were acknowledged", acknowledged.len());
    assert!(acknowledged.len() > 50, "{} writes are too few for a valid test", acknowledged.len());
    let state = nodes.await_agreement(0..3);
    assert_eq!(missing(&state, acknowledged), BTreeSet::new(), "acknowledged and lost");
}

#[test]
fn no_acknowledged_write_is_lost_when_nodes_are_killed() {
    write_under_faults(8, |nodes, shared, round| {
        thread::sleep(Duration::from_millis(700));
        // Rotate between the leader and the followers.
        let victim = nodes.leader().map_or(round % 3, |leader| (leader + round) % 3);
        shared.close(victim);
        nodes.kill(victim);
        thread::sleep(Duration::from_millis(500 + 150 * (round as u64 % 4)));
        nodes.start(victim);
        shared.open(nodes, victim);
    });
}

#[test]
fn no_acknowledged_write_is_lost_when_links_fail() {
    write_under_faults(6, |nodes, _, round| {
        thread::sleep(Duration::from_millis(700));
        let victim = nodes.leader().map_or(round % 3, |leader| (leader + round / 2) % 3);
        nodes.fabric.cut(node(victim));
        thread::sleep(Duration::from_millis(1_500));
        nodes.fabric.heal(node(victim));
    });
}

#[test]
fn no_acknowledged_write_is_lost_when_all_nodes_lose_power_at_once() {
    write_under_faults(3, |nodes, shared, _| {
        thread::sleep(Duration::from_millis(800));
        for node in 0..3 {
            shared.close(node);
            nodes.kill(node);
        }
        for node in 0..3 {
            nodes.start(node);
            shared.open(nodes, node);
        }
        nodes.await_leader();
    });
}
