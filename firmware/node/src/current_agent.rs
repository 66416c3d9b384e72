//! The agent, which exists only while this node is a cluster member.

use std::sync::Arc;

use bramble_agent::Agent;
use tokio::sync::SetOnce;

/// A handle to the agent that can be shared before the agent starts.
#[derive(Debug, Clone, Default)]
pub struct CurrentAgent(Arc<SetOnce<Agent>>);

impl CurrentAgent {
    /// The agent, if it has started.
    pub fn get(&self) -> Option<&Agent> {
        self.0.get()
    }

    /// Waits for the agent to start.
    pub async fn wait(&self) -> &Agent {
        self.0.wait().await
    }

    /// Publishes the started agent.
    ///
    /// # Panics
    /// If called twice. The daemon restarts to join another cluster.
    pub fn set(&self, agent: Agent) {
        let was_set = self.0.set(agent);
        assert!(was_set.is_ok(), "the agent starts once per daemon");
    }
}
