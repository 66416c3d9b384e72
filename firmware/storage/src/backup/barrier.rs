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

/// The position of each node, by rank.
type Steps = watch::Sender<Vec<Position>>;

#[derive(Debug, Clone, Copy, Default)]
struct Position {
    step: usize,
    preparation: Option<Preparation>,
    is_unchanged: bool,
}

/// The stages between taking the locks and holding the volumes. They are not steps, because nodes
/// of earlier releases number those without a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Preparation {
    /// The node has copied its volumes while they were in use.
    Copied,
    /// The node asks whether all volumes are unchanged, and gets the answer without a wait.
    Asking,
    /// The node is ready for the pause.
    Ready,
}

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
    /// Whether the coordinator knows of [`Preparation`].
    #[serde(default)]
    prepares: bool,
}

/// A node's report that it has reached a step.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Arrival {
    barrier: u64,
    rank: usize,
    step: usize,
    #[serde(default)]
    preparation: Option<Preparation>,
    #[serde(default)]
    is_unchanged: bool,
}

impl Barrier {
    /// Opens a barrier for a number of nodes.
    pub fn new(nodes: usize) -> Result<Self> {
        let id = getrandom::u64().map_err(|error| BackupError::Failed(error.to_string()))?;
        let steps = Arc::new(Steps::new(vec![Position::default(); nodes]));
        let mut open = OPEN.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|_, steps| steps.strong_count() > 0);
        open.insert(id, Arc::downgrade(&steps));
        Ok(Self { id, steps })
    }

    /// The handle for one node. Ranks must follow the order of node IDs, which is the lock order.
    pub fn participant(&self, coordinator: NodeId, rank: usize) -> Participant {
        let nodes = self.steps.borrow().len();
        Participant {
            coordinator: coordinator.to_string(),
            barrier: self.id,
            rank,
            nodes,
            prepares: true,
        }
    }

    /// Records that a node's job has succeeded. Nodes of earlier releases report no steps.
    pub fn finish(&self, rank: usize) {
        self.steps.send_modify(|steps| steps[rank].step = LAST_STEP);
    }

    /// Waits until the data of all nodes is fixed.
    pub async fn passed(&self) {
        all_reach(self.steps.subscribe(), LAST_STEP, None).await;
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
        steps.send_modify(|steps| {
            let own = &mut steps[self.rank];
            own.step = own.step.max(self.step);
            own.preparation = own.preparation.max(self.preparation);
            own.is_unchanged |= self.is_unchanged;
        });
        if self.preparation == Some(Preparation::Asking) {
            return Ok(steps.borrow().iter().all(|position| position.is_unchanged));
        }
        let changes = steps.subscribe();
        drop(steps);
        Ok(timeout(POLL_DURATION, all_reach(changes, self.step, self.preparation))
            .await
            .unwrap_or(false))
    }
}

impl Backups {
    /// Waits until all nodes have reached a step. Steps count from 1.
    pub(super) async fn reach(&self, participant: Option<&Participant>, step: usize) -> Result<()> {
        let Some(participant) = participant else { return Ok(()) };
        while !self.poll(participant, participant.arrival(step, None)).await? {}
        Ok(())
    }

    /// Waits until all nodes have copied their volumes. Returns whether none has found a change.
    pub(super) async fn are_all_unchanged(
        &self,
        participant: Option<&Participant>,
        is_unchanged: bool,
    ) -> Result<bool> {
        let Some(participant) = participant else { return Ok(is_unchanged) };
        if !participant.prepares {
            return Ok(false);
        }
        let copied = Arrival { is_unchanged, ..participant.arrival(0, Some(Preparation::Copied)) };
        while !self.poll(participant, copied).await? {}
        self.poll(participant, participant.arrival(0, Some(Preparation::Asking))).await
    }

    /// Waits until all nodes are ready for the pause.
    pub(super) async fn reach_pause(&self, participant: Option<&Participant>) -> Result<()> {
        let Some(participant) = participant else { return Ok(()) };
        while !self.poll(participant, participant.arrival(0, Some(Preparation::Ready))).await? {}
        Ok(())
    }

    async fn poll(&self, participant: &Participant, arrival: Arrival) -> Result<bool> {
        let coordinator =
            participant.coordinator.parse::<NodeId>().map_err(cannot("find the coordinator"))?;
        let response = timeout(COORDINATOR_TIMEOUT, self.cluster.arrive(coordinator, arrival));
        response.await.map_err(cannot("reach the backup's coordinator"))?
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

impl Participant {
    const fn arrival(&self, step: usize, preparation: Option<Preparation>) -> Arrival {
        Arrival { barrier: self.barrier, rank: self.rank, step, preparation, is_unchanged: false }
    }
}

async fn all_reach(
    mut steps: watch::Receiver<Vec<Position>>,
    step: usize,
    preparation: Option<Preparation>,
) -> bool {
    let have_all = |positions: &Vec<Position>| {
        // A node of an earlier release goes from its locks straight to the next step.
        let locked = positions.len() + 1;
        positions.iter().all(|node| {
            node.step >= step && (node.preparation >= preparation || node.step > locked)
        })
    };
    steps.wait_for(have_all).await.is_ok()
}
