//! This node's view of the cluster: the state, the leader, and connections to the other nodes.

use std::{collections::BTreeMap, fmt, sync::Arc};

use bramble_api_types::swarm::JoinTokens;
use bramble_cluster::{
    Applied, Cluster as ClusterObject, ClusterState, Command, NodeId, OsRollout, Outcome,
    SensorReadings, Timestamp,
};
use bramble_manager::{Dial, Leadership, Manager, consensus::ProposeError};
use bramble_planner::why::Decision;
use futures_util::future::BoxFuture;
use tokio::sync::{Mutex, watch};

use crate::{ControlError, events::feed::Feed, pool::Pool, service_cache::ServiceCache};

/// Returns the sensor readings by node. Only the leader has them.
pub type ReadSensors = Arc<dyn Fn() -> BTreeMap<NodeId, SensorReadings> + Send + Sync>;

/// Formats the current join tokens.
pub type WriteTokens = Arc<dyn Fn(&ClusterObject) -> JoinTokens + Send + Sync>;

/// Proposes changes, from any node.
pub type Propose = Arc<
    dyn Fn(Vec<Command>) -> BoxFuture<'static, Result<Vec<Outcome>, ProposeError>> + Send + Sync,
>;

/// This node's view of the cluster. Cheap to clone.
#[derive(Clone)]
pub struct Cluster {
    /// This node's ID.
    pub node: NodeId,
    /// The local copy of the state.
    pub states: watch::Receiver<Arc<ClusterState>>,
    /// The leader according to the local Raft log.
    pub leadership: watch::Receiver<Leadership>,
    /// The leader according to the log or, on a worker, the network map.
    pub leader: Arc<dyn Fn() -> Option<NodeId> + Send + Sync>,
    /// The cluster's time.
    pub now: Arc<dyn Fn() -> Timestamp + Send + Sync>,
    /// Proposes changes.
    pub propose: Propose,
    /// Connects to another node's API.
    pub dial: Dial,
    /// Connects to another node's blob store.
    pub blobs: Dial,
    /// The sensor readings.
    pub sensor_readings: ReadSensors,
    /// This node's decisions as leader, oldest first.
    pub decisions: Arc<dyn Fn() -> Vec<Decision> + Send + Sync>,
    /// Formats the join tokens.
    pub tokens: WriteTokens,
    /// Idle connections to other nodes.
    pub pool: Pool,
    /// Cluster events.
    pub feed: Feed,
    /// Serialized services.
    pub service_cache: Arc<ServiceCache>,
    /// The volume that this node last sent a chunk of, with the bytes sent and the total.
    pub transfers: watch::Sender<(String, u64, u64)>,
    /// The OS rollout, while the cluster cannot replicate it.
    pub local_rollout: Arc<LocalRollout>,
}

/// The OS rollout of a cluster that cannot replicate it.
#[derive(Debug, Default)]
pub struct LocalRollout {
    pub(crate) rollout: watch::Sender<Option<OsRollout>>,
    /// Serializes changes, as the Raft log does for a replicated rollout.
    pub(crate) submitting: Mutex<()>,
}

impl fmt::Debug for Cluster {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Cluster").field("node", &self.node).finish_non_exhaustive()
    }
}

impl Cluster {
    /// The view of this node's manager, which is dormant on a worker.
    pub fn new(
        manager: &Manager,
        [dial, blobs]: [Dial; 2],
        sensor_readings: ReadSensors,
        tokens: WriteTokens,
    ) -> Self {
        let (for_leader, clock, for_propose) = (manager.clone(), manager.clone(), manager.clone());
        let for_decisions = manager.clone();
        Self {
            node: manager.node_id(),
            states: manager.state(),
            leadership: manager.leadership(),
            leader: Arc::new(move || for_leader.leader()),
            now: Arc::new(move || clock.now()),
            propose: Arc::new(move |commands| {
                let manager = for_propose.clone();
                Box::pin(async move { manager.propose(commands).await })
            }),
            dial,
            blobs,
            sensor_readings,
            decisions: Arc::new(move || for_decisions.decisions()),
            tokens,
            pool: Pool::default(),
            feed: Feed::default(),
            service_cache: Arc::default(),
            transfers: watch::Sender::default(),
            local_rollout: Arc::default(),
        }
    }

    /// The local copy of the state.
    pub fn state(&self) -> Arc<ClusterState> {
        Arc::clone(&self.states.borrow())
    }

    /// Proposes changes as one entry, and fails if any of them is rejected.
    pub async fn change_all(&self, commands: Vec<Command>) -> Result<(), ControlError> {
        let outcomes = (self.propose)(commands).await?;
        Ok(outcomes.into_iter().try_for_each(|outcome| outcome.map(drop))?)
    }

    /// Proposes one change and waits until it has taken effect.
    pub async fn change(&self, command: Command) -> Result<Applied, ControlError> {
        let outcomes = (self.propose)(vec![command]).await?;
        match outcomes.into_iter().next() {
            Some(Ok(applied)) => Ok(applied),
            Some(Err(rejection)) => Err(rejection.into()),
            None => Err(ControlError::Internal("the leader returned an empty response".to_owned())),
        }
    }
}
