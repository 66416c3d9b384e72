//! Keeps the nodes of one backup in step.
//!
//! Each node polls the coordinator until all have reached the same step. A node that gets no
//! response fails, which resumes its containers, so a dead coordinator leaves nothing paused.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};

use bramble_cluster::NodeId;
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::timeout};

use super::{
    context::Backups,
    error::{BackupError, Result, cannot},
};

/// How long the coordinator holds a poll open.
const POLL_DURATION: Duration = Duration::from_secs(2);
/// How long a node waits for the response to a poll.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(15);
/// The step at which a node's data can no longer change.
pub(super) const LAST_STEP: usize = u32::MAX as usize;

/// The step that each node has reached, by rank.
type Steps = watch::Sender<Vec<usize>>;

static OPEN: Mutex<BTreeMap<u64, Weak<Steps>>> = Mutex::new(BTreeMap::new());

/// The coordinator's side. Dropping it fails the nodes that still wait.
#[derive(Debug)]
pub struct Barrier {
    id: u64,
    steps: Arc<Steps>,
}

/// A node's handle to a barrier.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Participant {
    coordinator: String,
    barrier: u64,
    pub(super) rank: usize,
    pub(super) nodes: usize,
}

/// A node's report that it has reached a step.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Arrival {
    barrier: u64,
    rank: usize,
    step: usize,
}

impl Barrier {
    /// Opens a barrier for a number of nodes.
    pub fn new(nodes: usize) -> Result<Self> {
        let id = getrandom::u64().map_err(|error| BackupError::Failed(error.to_string()))?;
        let steps = Arc::new(Steps::new(vec![0; nodes]));
        let mut open = OPEN.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|_, steps| steps.strong_count() > 0);
        open.insert(id, Arc::downgrade(&steps));
        Ok(Self { id, steps })
    }

    /// The handle for one node. Ranks must follow the order of node IDs, which is the lock order.
    pub fn participant(&self, coordinator: NodeId, rank: usize) -> Participant {
        let nodes = self.steps.borrow().len();
        Participant { coordinator: coordinator.to_string(), barrier: self.id, rank, nodes }
    }

    /// Records that a node's job has succeeded. Nodes of earlier releases report no steps.
    pub fn finish(&self, rank: usize) {
        self.steps.send_modify(|steps| steps[rank] = LAST_STEP);
    }

    /// Waits until the data of all nodes is fixed.
    pub async fn passed(&self) {
        all_reach(self.steps.subscribe(), LAST_STEP).await;
    }
}

impl Arrival {
    /// Runs on the coordinator. Returns whether all nodes have reached the step, after a short wait.
    pub async fn record(self) -> Result<bool> {
        let steps = OPEN.lock().unwrap_or_else(PoisonError::into_inner).get(&self.barrier).cloned();
        let steps = steps.and_then(|steps| steps.upgrade());
        let steps = steps.filter(|steps| self.rank < steps.borrow().len()).ok_or_else(|| {
            BackupError::Unavailable("the coordinator has cancelled the backup".to_owned())
        })?;
        steps.send_modify(|steps| steps[self.rank] = steps[self.rank].max(self.step));
        let changes = steps.subscribe();
        drop(steps);
        Ok(timeout(POLL_DURATION, all_reach(changes, self.step)).await.unwrap_or(false))
    }
}

impl Backups {
    /// Waits until all nodes have reached a step. Steps count from 1.
    pub(super) async fn reach(&self, participant: Option<&Participant>, step: usize) -> Result<()> {
        let Some(Participant { coordinator, barrier, rank, .. }) = participant else {
            return Ok(());
        };
        let coordinator = coordinator.parse::<NodeId>().map_err(cannot("find the coordinator"))?;
        let arrival = Arrival { barrier: *barrier, rank: *rank, step };
        loop {
            let response = timeout(COORDINATOR_TIMEOUT, self.cluster.arrive(coordinator, arrival));
            if response.await.map_err(cannot("reach the backup's coordinator"))?? {
                return Ok(());
            }
        }
    }

    /// Completes once the coordinator is gone or has cancelled the backup.
    pub(super) async fn cancelled(&self, participant: Option<&Participant>) -> BackupError {
        loop {
            tokio::time::sleep(POLL_DURATION).await;
            if let Err(error) = self.reach(participant, 0).await {
                return error;
            }
        }
    }
}

async fn all_reach(mut steps: watch::Receiver<Vec<usize>>, step: usize) -> bool {
    steps.wait_for(|steps| steps.iter().all(|reached| *reached >= step)).await.is_ok()
}
