//! The agent, which there is only while this board is a member of a cluster.

use std::sync::Arc;

use bramble_agent::Agent;
use tokio::sync::SetOnce;

/// The agent, from when this board is a member on. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct CurrentAgent(Arc<SetOnce<Agent>>);

impl CurrentAgent {
    /// The agent, if there is one yet.
    pub(crate) fn get(&self) -> Option<&Agent> {
        self.0.get()
    }

    /// The agent, as soon as there is one.
    pub(crate) async fn wait(&self) -> &Agent {
        self.0.wait().await
    }

    /// This board became a member. It does so once in the daemon's life.
    pub(crate) fn set(&self, agent: Agent) {
        let was_set = self.0.set(agent);
        assert!(was_set.is_ok(), "a board becomes a member once in the daemon's life");
    }
}
