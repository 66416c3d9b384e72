//! Reloads changed secrets and configs in running tasks: replaces the files, then sends a signal.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bramble_cluster::{AssignedTask, NetworkMap, TaskId, chain};
use bramble_containers::{ContainerState, Containers, Supervisor};
use bramble_threads::JoinSet;
use tokio::{sync::watch, time::sleep};

use crate::{
    assignment::AssignmentSnapshot,
    error::AgentError,
    reconciler::{Reconcile, Step},
    secrets_and_configs::{self, SecretsAndConfigs},
    template::{self, TemplateNode},
};

/// The delay before a failed reload is retried.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The reconciler for tasks with a reload signal.
#[derive(Debug)]
pub(crate) struct Reloads {
    current: watch::Receiver<AssignmentSnapshot>,
    containers: watch::Receiver<Containers>,
    supervisor: Supervisor,
    node: TemplateNode,
    map: watch::Receiver<Arc<NetworkMap>>,
    /// The content last delivered to each task.
    delivered: BTreeMap<TaskId, SecretsAndConfigs>,
    /// Deliveries in progress. A failed one returns its task's ID.
    deliveries: JoinSet<Option<TaskId>>,
}

impl Reloads {
    pub(crate) fn new(
        current: watch::Receiver<AssignmentSnapshot>,
        supervisor: Supervisor,
        node: TemplateNode,
        map: watch::Receiver<Arc<NetworkMap>>,
    ) -> Self {
        let containers = supervisor.containers();
        Self {
            current,
            containers,
            supervisor,
            node,
            map,
            delivered: BTreeMap::new(),
            deliveries: JoinSet::new(),
        }
    }

    fn deliver(&mut self, task: &AssignedTask, objects: SecretsAndConfigs, signal: u8) {
        let (id, supervisor) = (task.id, self.supervisor.clone());
        let node = self.node.with_cluster_hostname(&self.map.borrow());
        let files = template::expand_templates(task, &node)
            .and_then(|spec| secrets_and_configs::files(task, &node, &spec, &objects));
        self.delivered.insert(id, objects);
        match files {
            Err(error) => tracing::warn!(%id, %error, "cannot reload the task's secrets and configs"),
            Ok(files) => drop(self.deliveries.spawn(async move {
                let error = supervisor.update_files(id, files, signal.into()).await.err()?;
                tracing::warn!(%id, error = chain(&error), "failed to update the task's secrets and configs");
                sleep(RETRY_DELAY).await;
                Some(id)
            })),
        }
    }
}

impl Reconcile for Reloads {
    fn step(&mut self) -> Step {
        let assignment = Arc::clone(&self.current.borrow_and_update().assignment);
        let containers = Arc::clone(&self.containers.borrow_and_update());
        let is_running = |id: TaskId| {
            let container = containers.get(&id.into());
            container.is_some_and(|it| matches!(it.state, ContainerState::Running { .. }))
        };
        self.delivered.retain(|id, _| is_running(*id));
        // Serialize deliveries, so that the newest content wins.
        if !self.deliveries.is_empty() {
            return Step { started_actions: false, wake_at: None };
        }
        for task in &assignment.tasks {
            if let Some(signal) = task.spec.reload_signal
                && is_running(task.id)
                && let Some(objects) =
                    secrets_and_configs::needed(task, &assignment.secrets_and_configs)
                && self.delivered.get(&task.id) != Some(&objects)
            {
                self.deliver(task, objects, signal);
            }
        }
        Step { started_actions: !self.deliveries.is_empty(), wake_at: None }
    }

    async fn changed(&mut self) -> Result<(), AgentError> {
        tokio::select! {
            changed = self.current.changed() => changed.map_err(|_| AgentError::ComponentExited),
            changed = self.containers.changed() => changed.map_err(|_| AgentError::SupervisorGone),
            Some(result) = self.deliveries.join_next() => {
                if let Some(failed) = result? {
                    self.delivered.remove(&failed);
                }
                Ok(())
            }
        }
    }
}
