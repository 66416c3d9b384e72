//! The task that loads a dump, from the leader's state to a container on the volume's node.

use std::collections::BTreeMap;

use bramble_cluster::{
    AssignedSecretOrConfig, AssignedTask, BACKUP_COMMAND_LABEL, BACKUP_RESTORE_LABEL, ClusterState,
    MountKind, SecretOrConfigRevision, operation::RestorePart,
};
use bramble_planner::{detached_task, operation::dump::command};
use bramble_storage::backup::Loader;
use bramble_workload::EffectiveSpec;
use serde::{Deserialize, Serialize};

use super::images::{fetch, obtain};
use crate::{Control, ControlError};

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LoaderTask {
    task: AssignedTask,
    #[serde(rename = "documents")]
    secrets_and_configs: BTreeMap<SecretOrConfigRevision, AssignedSecretOrConfig>,
    restore: String,
    probe: Option<String>,
}

impl LoaderTask {
    /// `None` while the service does not exist.
    pub(super) fn of(state: &ClusterState, part: &RestorePart) -> Option<Self> {
        let (name, slot) = part.loader.as_ref()?;
        let service = state.service_by_name(name)?;
        let command = |label| command(&part.labels, &service.spec.labels, label).map(str::to_owned);
        let (task, secrets_and_configs) = detached_task(state, service, *slot);
        Some(Self {
            task,
            secrets_and_configs,
            restore: command(BACKUP_RESTORE_LABEL)?,
            probe: command(BACKUP_COMMAND_LABEL),
        })
    }

    /// Fetches the images, and expands the templates for this node.
    pub(super) async fn prepare(&self, control: &Control) -> Result<Loader, ControlError> {
        let (task, image) = (&self.task, Box::pin(fetch(control, &self.task)).await?);
        for mount in &task.spec.container.mounts {
            // A named volume has its own copy of the files.
            if let Some(content) = mount.content_image()
                && !Box::pin(obtain(control, content)).await
                && matches!(&mount.kind, MountKind::Volume { name, .. } if name.is_empty())
            {
                return Err(ControlError::Unavailable(format!(
                    "no reachable node has the files for {}",
                    mount.target
                )));
            }
        }
        let node = (control.cluster.node, &control.node.facts().description);
        let expanded = bramble_agent::expand(task, node, &self.secrets_and_configs);
        let (spec, files) = expanded.map_err(|error| ControlError::invalid(&error))?;
        let config =
            control.images.config(image).await.map_err(|error| ControlError::internal(&error))?;
        let spec = EffectiveSpec::new(spec, &task.spec.resources, None).with_image(config);
        let aliases = task.spec.networks.iter().flat_map(|network| &network.aliases);
        Ok(Loader {
            spec: spec.map_err(|error| ControlError::invalid(&error))?,
            image,
            files,
            names: aliases.chain([&task.service_name]).cloned().collect(),
            restore: self.restore.clone(),
            probe: self.probe.clone(),
        })
    }
}
