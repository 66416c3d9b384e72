//! The agent, which exists only while this node is a cluster member.

use std::sync::Arc;

use bramble_agent::Agent;
use bramble_cluster::settings::Settings;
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

    /// Waits until the leader has sent settings that differ from `known`.
    pub async fn next_settings(&self, known: Option<&Settings>) -> Settings {
        let mut maps = self.wait().await.network_map();
        // The map is empty until the leader sends one.
        let changed = maps.wait_for(|map| !map.members.is_empty() && Some(&map.settings) != known);
        let settings = changed.await.map(|map| map.settings.clone());
        match settings {
            Ok(settings) => settings,
            // The agent has stopped, so the daemon is about to exit.
            Err(_) => std::future::pending().await,
        }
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
