//! The work that the leader gives to a volume's node. Each job carries the credentials, so workers
//! store none.

use std::{sync::Arc, time::Duration};

use bramble_cluster::{ImageName, OffsiteRepository};
use bramble_images::Progress;
use bramble_recovery::RecoveryKey;
use bramble_storage::backup::{
    Participant,
    offsite::{Restic, ResticSetup, SavedGroup},
};
use serde::{Deserialize, Serialize};

use crate::{
    Control, ControlError,
    backups::{coordinator::parse_ids, local},
    images::{ensure_local, pull},
    peer::NodeRequest,
};

/// A repository and the cluster that uses it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Remote {
    pub(super) repository: OffsiteRepository,
    pub(super) cluster: String,
    /// Absent from the jobs of an older leader, whose retention would delete both snapshots.
    #[serde(default)]
    allows_changes: bool,
}

/// Saves volumes that services use together.
#[derive(Debug, Serialize, Deserialize)]
pub struct SaveJob {
    pub(super) remote: Remote,
    /// Their IDs.
    pub(super) volumes: Vec<String>,
    pub(super) max_pause: Duration,
    /// Leaders of earlier releases send none.
    pub(super) participant: Option<Participant>,
    /// Whether databases are saved as files, because a dump has failed.
    #[serde(default)]
    pub(super) skips_dumps: bool,
}

/// The restic setup for reading a repository on this node.
pub(crate) async fn reading_setup(
    control: &Control,
    repository: OffsiteRepository,
) -> Result<ResticSetup, ControlError> {
    Remote { repository, ..Remote::default() }.setup(control).await
}

impl Remote {
    /// The given repository, or else the configured one.
    pub(super) fn new(
        control: &Control,
        provided: Option<OffsiteRepository>,
    ) -> Result<Self, ControlError> {
        let state = control.cluster.state();
        let configured = || Some(state.offsite()?.settings.repository.clone());
        let mut repository = provided.or_else(configured).ok_or_else(|| {
            ControlError::Conflict("off-site backups are disabled: specify a repository".to_owned())
        })?;
        repository.validate()?;
        let key = repository.recovery_key.parse::<RecoveryKey>();
        repository.recovery_key = key.map_err(|error| ControlError::invalid(&error))?.expose();
        let cluster = state.cluster().ok_or(ControlError::Standalone)?.id.to_string();
        Ok(Self { repository, cluster, allows_changes: true })
    }

    /// Starts restic on this node, without access to any volume.
    pub(super) async fn open(&self, control: &Control) -> Result<Restic, ControlError> {
        Ok(Restic::start(&self.setup(control).await?, Vec::new()).await?)
    }

    /// Gets restic's image from this node, another node or its registry.
    async fn setup(&self, control: &Control) -> Result<ResticSetup, ControlError> {
        self.repository.validate()?;
        let name = self.repository.image_name();
        let image = match Box::pin(ensure_local(control, name)).await {
            Some(digest) => digest,
            None => {
                let parsed = name.parse::<ImageName>().map_err(|it| ControlError::invalid(&it))?;
                let pulled = Box::pin(pull::image(control, &parsed, "", None, || |_: Progress| {}));
                let failed = |error| {
                    ControlError::Unavailable(format!(
                        "cannot pull {name}: {error}; load an image with restic and pass --image"
                    ))
                };
                pulled.await.map_err(failed)?.digest
            }
        };
        let Self { repository, cluster: host, allows_changes } = self.clone();
        Ok(ResticSetup { engine: control.engine.clone(), repository, image, host, allows_changes })
    }
}

impl NodeRequest for SaveJob {
    const ROUTE: &'static str = "/bramble/offsite/jobs/save";
    type Output = SavedGroup;

    /// Runs the job on this node. Cancelling it resumes the services.
    async fn run(self, control: &Arc<Control>) -> Result<SavedGroup, ControlError> {
        let setup = self.remote.setup(control).await?;
        let volumes = parse_ids(&self.volumes)?;
        let Self { max_pause, participant, skips_dumps, .. } = self;
        Ok(local(control)
            .save_offsite(&setup, &volumes, max_pause, participant, skips_dumps)
            .await?)
    }
}
