//! Plans a stack's return to the definition that belongs to earlier data, whether that comes from a
//! backup, a checkpoint or the trash. Runs on the leader.

use std::collections::BTreeSet;

use bramble_api_types::stack::StackSpec;
use bramble_cluster::{ClusterState, StackDeployment};
use bramble_planner::shared_folders;
use futures_util::FutureExt;

use super::{stored, transaction::Transaction};
use crate::{Control, ControlError};

/// A saved definition.
pub(crate) struct Earlier<'a> {
    pub(crate) stack: &'a str,
    pub(crate) spec: &'a StackSpec,
    /// The networks, secrets and configs that it uses without owning them.
    pub(crate) external: &'a StackSpec,
    /// The volumes that return with it.
    pub(crate) volumes: BTreeSet<String>,
}

/// The deployment of a saved definition.
pub(crate) struct Planned {
    pub(crate) deployment: StackDeployment,
    /// The state once it is applied.
    pub(crate) after: ClusterState,
    pub(crate) warnings: Vec<String>,
}

impl Earlier<'_> {
    /// Plans the deployment, and changes nothing.
    pub(crate) async fn plan(self, control: &Control) -> Result<Planned, ControlError> {
        let Self { stack, spec, external, volumes } = self;
        let planned = Transaction::plan_restore(control, stack, spec.clone(), external, volumes);
        let (deployment, warnings) = planned.boxed().await?;
        let before = control.cluster.state();
        let after = before.after_deployment(&deployment).map_err(|refusal| refusal.2)?;
        shared_folders::check_restore(&before, &after).map_err(ControlError::Conflict)?;
        Ok(Planned { deployment, after, warnings })
    }
}

impl Planned {
    /// Starts the ingress proxy if the deployment has routes.
    pub(crate) async fn enable_ingress(&self, control: &Control) -> Result<(), ControlError> {
        if self.deployment.services.iter().any(|(_, spec)| spec.has_route_labels()) {
            crate::ingress::enable(control).await?;
        }
        Ok(())
    }
}

/// Fails if an image of the definition in `origin` is neither in the cluster nor in its registry.
pub(crate) async fn require_images(
    control: &Control,
    spec: &StackSpec,
    origin: &str,
) -> Result<(), ControlError> {
    stored::require_images(control, spec).await.map_err(|error| {
        ControlError::Conflict(format!(
            "cannot restore {origin}: {error}; pull or load that image first"
        ))
    })
}
