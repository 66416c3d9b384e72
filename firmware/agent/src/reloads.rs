//! Reloads changed secrets and configs in running tasks: replaces the files, then sends a signal.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bramble_cluster::{AssignedTask, NetworkMap, TaskId, chain};
use bramble_containers::{ContainerState, Containers, Supervisor};
use bramble_threads::JoinSet;
use tokio::{sync::watch, time::sleep};

use crate::{
    error::AgentError,
    orders::Current,
    reconciler::{Reconcile, Step},
    secrets_and_configs::{self, SecretsAndConfigs},
    template::{self, NodeFacts},
};

/// The delay before a failed reload is retried.
const RETRY: Duration = Duration::from_secs(5);

/// The reconciler for tasks with a reload signal.
#[derive(Debug)]
pub(crate) struct Reloads {
    current: watch::Receiver<Current>,
    containers: watch::Receiver<Containers>,
    supervisor: Supervisor,
    node: NodeFacts,
    map: watch::Receiver<Arc<NetworkMap>>,
    /// The content last delivered to each task.
    given: BTreeMap<TaskId, SecretsAndConfigs>,
    /// Deliveries in progress. A failed one returns its task's ID.
    giving: JoinSet<Option<TaskId>>,
}

impl Reloads {
    pub(crate) fn new(
        current: watch::Receiver<Current>,
        supervisor: Supervisor,
        node: NodeFacts,
        map: watch::Receiver<Arc<NetworkMap>>,
    ) -> Self {
        let containers = supervisor.containers();
        Self {
            current,
            containers,
            supervisor,
            node,
            map,
            given: BTreeMap::new(),
            giving: JoinSet::new(),
        }
    }

    fn give(&mut self, task: &AssignedTask, objects: SecretsAndConfigs, signal: u8) {
        let (id, supervisor) = (task.id, self.supervisor.clone());
        let node = self.node.named_by(&self.map.borrow());
        let files = template::fill(task, &node)
            .and_then(|spec| secrets_and_configs::files(task, &node, &spec, &objects));
        self.given.insert(id, objects);
        match files {
            Err(error) => tracing::warn!(%id, %error, "cannot reload the task's secrets and configs"),
            Ok(files) => drop(self.giving.spawn(async move {
                let error = supervisor.renew_files(id, files, signal.into()).await.err()?;
                tracing::warn!(%id, error = chain(&error), "failed to update the task's secrets and configs");
                sleep(RETRY).await;
                Some(id)
            })),
        }
    }
}

impl Reconcile for Reloads {
    fn step(&mut self) -> Step {
        let assignment = Arc::clone(&self.current.borrow_and_update().assignment);
        let containers = Arc::clone(&self.containers.borrow_and_update());
        let runs = |id: TaskId| {
            let container = containers.get(&id.into());
            container.is_some_and(|it| matches!(it.state, ContainerState::Running { .. }))
        };
        self.given.retain(|id, _| runs(*id));
        // Serialize deliveries, so that the newest content wins.
        if !self.giving.is_empty() {
            return Step { has_begun: false, wake_at: None };
        }
        for task in &assignment.tasks {
            if let Some(signal) = task.spec.reload_signal
                && runs(task.id)
                && let Some(objects) =
                    secrets_and_configs::needed(task, &assignment.secrets_and_configs)
                && self.given.get(&task.id) != Some(&objects)
            {
                self.give(task, objects, signal);
            }
        }
        Step { has_begun: !self.giving.is_empty(), wake_at: None }
    }

    async fn changed(&mut self) -> Result<(), AgentError> {
        tokio::select! {
            changed = self.current.changed() => changed.map_err(|_| AgentError::Ended),
            changed = self.containers.changed() => changed.map_err(|_| AgentError::SupervisorGone),
            Some(ended) = self.giving.join_next() => {
                if let Some(failed) = ended? {
                    self.given.remove(&failed);
                }
                Ok(())
            }
        }
    }
}
