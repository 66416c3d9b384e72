//! What the API needs of the cluster: its state, its leader, and a way to change and reach it.

use std::{collections::BTreeMap, fmt, sync::Arc};

use bramble_api_types::swarm::JoinTokens;
use bramble_cluster::{
    Applied, Cluster as ClusterObject, ClusterState, Command, NodeId, Outcome, Timestamp, Vitals,
};
use bramble_manager::{Dial, Leadership, Manager, consensus::ProposeError, why::Decision};
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use crate::{error::ApiError, events::feed::Feed, pool::Pool, services::written::WrittenServices};

/// What the boards' sensors say, by node; empty where this board cannot know.
pub type ReadVitals = Arc<dyn Fn() -> BTreeMap<NodeId, Vitals> + Send + Sync>;

/// Writes the join tokens that hold now.
pub type WriteTokens = Arc<dyn Fn(&ClusterObject) -> JoinTokens + Send + Sync>;

/// Proposes changes, from whichever board.
pub type Propose = Arc<
    dyn Fn(Vec<Command>) -> BoxFuture<'static, Result<Vec<Outcome>, ProposeError>> + Send + Sync,
>;

/// The cluster, as the API uses it. Cheap to clone.
#[derive(Clone)]
pub struct Cluster {
    /// This board's node.
    pub node: NodeId,
    /// The state as this board knows it.
    pub states: watch::Receiver<Arc<ClusterState>>,
    /// Who leads, as this board's log says.
    pub leadership: watch::Receiver<Leadership>,
    /// Who leads, by the log or by what this board was told.
    pub leader: Arc<dyn Fn() -> Option<NodeId> + Send + Sync>,
    /// The cluster's time.
    pub now: Arc<dyn Fn() -> Timestamp + Send + Sync>,
    /// Proposes changes.
    pub propose: Propose,
    /// Opens a conversation with another board's API.
    pub dial: Dial,
    /// Opens a conversation with another board about what images are made of.
    pub blobs: Dial,
    /// What the boards' sensors say.
    pub vitals: ReadVitals,
    /// What this board decided as leader, and why, the oldest first.
    pub decisions: Arc<dyn Fn() -> Vec<Decision> + Send + Sync>,
    /// Writes the join tokens.
    pub tokens: WriteTokens,
    /// The conversations with other boards that can go on.
    pub(crate) pool: Pool,
    /// What happens in it, for those who follow events.
    pub(crate) feed: Feed,
    /// What was answered of services.
    pub(crate) written: Arc<WrittenServices>,
    /// The volume that this node last sent a chunk of, with the bytes sent and the total.
    pub(crate) transfers: watch::Sender<(String, u64, u64)>,
}

impl fmt::Debug for Cluster {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Cluster").field("node", &self.node).finish_non_exhaustive()
    }
}

impl Cluster {
    /// The cluster as this board's manager, dormant or not, sees it. Two ways lead to the other boards: to
    /// their APIs, and to their blobs.
    pub fn new(
        manager: &Manager,
        [dial, blobs]: [Dial; 2],
        vitals: ReadVitals,
        tokens: WriteTokens,
    ) -> Self {
        let (leading, telling, proposing) = (manager.clone(), manager.clone(), manager.clone());
        let deciding = manager.clone();
        Self {
            node: manager.node_id(),
            states: manager.state(),
            leadership: manager.leadership(),
            leader: Arc::new(move || leading.leader()),
            now: Arc::new(move || telling.now()),
            propose: Arc::new(move |commands| {
                let manager = proposing.clone();
                Box::pin(async move { manager.propose(commands).await })
            }),
            dial,
            blobs,
            vitals,
            decisions: Arc::new(move || deciding.decisions()),
            tokens,
            pool: Pool::default(),
            feed: Feed::default(),
            written: Arc::default(),
            transfers: watch::Sender::default(),
        }
    }

    /// The state as this board knows it.
    pub(crate) fn state(&self) -> Arc<ClusterState> {
        Arc::clone(&self.states.borrow())
    }

    /// Proposes one change and waits until it has taken effect.
    pub(crate) async fn change(&self, command: Command) -> Result<Applied, ApiError> {
        let outcomes = (self.propose)(vec![command]).await?;
        match outcomes.into_iter().next() {
            Some(Ok(applied)) => Ok(applied),
            Some(Err(rejection)) => Err(rejection.into()),
            None => Err(ApiError::Internal("the leader returned an empty response".to_owned())),
        }
    }
}
