//! Off-site backups. The leader coordinates, and each node runs restic for its own volumes.
//!
//! - A backup exists once its manifest is written, which happens last.
//! - A restore reads everything that it needs before it changes anything, and never writes to the
//!   repository.

pub(super) mod files;
mod history;
pub mod jobs;
mod manifest;
mod restore;
mod save;
mod scheduler;
pub(crate) mod stack;

use std::sync::Arc;

use bramble_api_types::{
    json::rfc3339,
    offsite::{OffsiteBackup, OffsiteEvent, OffsiteRequest, OffsiteStatus},
};
use bramble_cluster::{
    ClusterState, Command, Feature, Metric, OffsiteCommand, OffsiteRepository, OffsiteSettings,
    Timestamp, to_f64,
};
use bramble_planner::backup::offsite as planner;
use tokio::sync::mpsc;

use self::jobs::Remote;
pub(crate) use self::restore::import;
pub use self::{
    restore::{restore, verify},
    scheduler::run,
};
use crate::{Control, ControlError, transfers::PROGRESS_LINES};

/// Where an operation reports its progress.
#[derive(Debug)]
pub struct Events(mpsc::Sender<OffsiteEvent>);

impl Events {
    /// Starts an operation and returns its events. Dropping them cancels it.
    pub fn of<F>(operation: impl FnOnce(Self) -> F) -> mpsc::Receiver<OffsiteEvent>
    where
        F: Future<Output = Result<(), ControlError>> + Send + 'static,
    {
        let (sender, events) = mpsc::channel(PROGRESS_LINES);
        let operation = Box::pin(operation(Self(sender.clone())));
        bramble_threads::spawn(async move {
            let result = tokio::select! {
                result = operation => result,
                () = sender.closed() => return,
            };
            let error = result.err().map(|error| OffsiteEvent::Error(error.to_string()));
            Self(sender).send(error.unwrap_or(OffsiteEvent::Done {})).await;
        });
        events
    }

    async fn send(&self, event: OffsiteEvent) {
        // Without a receiver, the operation is about to be cancelled.
        let _ = self.0.send(event).await;
    }

    pub(crate) async fn progress(&self, message: impl Into<String>) {
        self.send(OffsiteEvent::Progress(message.into())).await;
    }
}

/// Opens or creates the repository, stores the settings and requests a backup.
pub async fn enable(
    control: Arc<Control>,
    mut settings: OffsiteSettings,
) -> Result<(), ControlError> {
    settings.validate()?;
    control.cluster.state().require(Feature::Offsite)?;
    let remote = Remote::new(&control, Some(settings.repository))?;
    remote.open(&control).await?.initialize().await?;
    settings.repository = remote.repository;
    change(&control, OffsiteCommand::Enable(Box::new(settings))).await
}

/// Stops off-site backups, including a running one. The repository stays as it is.
pub async fn disable(control: &Control) -> Result<(), ControlError> {
    if control.cluster.state().offsite().is_none() {
        return Ok(());
    }
    change(control, OffsiteCommand::Disable).await
}

/// Requests a backup that starts after this call.
pub async fn request(control: &Control) -> Result<OffsiteStatus, ControlError> {
    control.cluster.state().offsite().ok_or_else(disabled)?;
    change(control, OffsiteCommand::Request).await?;
    Ok(status(control))
}

/// The settings and the last outcome.
pub fn status(control: &Control) -> OffsiteStatus {
    let (state, now) = (control.cluster.state(), (control.cluster.now)());
    let Some(offsite) = state.offsite() else { return OffsiteStatus::default() };
    let (private, history) = (&offsite.settings.repository, &offsite.report.history);
    let repository = OffsiteRepository {
        address: private.public_address(),
        image: private.image_name().to_owned(),
        memory_bytes: private.memory_bytes,
        ..OffsiteRepository::default()
    };
    OffsiteStatus {
        settings: Some(OffsiteSettings { repository, ..offsite.settings.clone() }),
        running: planner::is_due(offsite, state.settings().zone_history(), now),
        requested: offsite.requested.0,
        answered: offsite.report.answered.0,
        last_backup: history.file.clone(),
        succeeded_at: history.succeeded_at.map(rfc3339),
        added_bytes: history.bytes,
        incomplete: history.failures > 0 && history.error.is_none(),
        error: history.error.clone(),
        warnings: planner::warnings(offsite, state.settings().zone_history(), now),
    }
}

/// Lists the backups in a repository, newest first.
pub async fn list(
    control: Arc<Control>,
    request: OffsiteRequest,
    events: Events,
) -> Result<(), ControlError> {
    let restic = Remote::new(&control, request.repository)?.open(&control).await?;
    for backup in planner::backups(&restic.snapshots().await?) {
        let planner::Backup { id, cluster, created_at, volumes, is_damaged: damaged, .. } = backup;
        let listed =
            OffsiteBackup { id, cluster, created_at: rfc3339(created_at), volumes, damaged };
        events.send(OffsiteEvent::Backup(listed)).await;
    }
    Ok(())
}

/// The metrics, if off-site backups are enabled.
pub(crate) fn metrics(state: &ClusterState, now: Timestamp) -> Vec<Metric> {
    let Some(offsite) = state.offsite() else { return Vec::new() };
    let succeeded = offsite.report.history.succeeded_at.unwrap_or_default();
    vec![
        Metric::gauge(
            "bramble_offsite_last_success_timestamp_seconds",
            "When the last off-site backup finished; 0 if there is none.",
        )
        .with(&[], to_f64(succeeded.as_millis() / 1_000)),
        Metric::gauge("bramble_offsite_warnings", "Number of warnings about off-site backups.")
            .with(
                &[],
                to_f64(
                    planner::warnings(offsite, state.settings().zone_history(), now).len() as u64
                ),
            ),
    ]
}

async fn change(control: &Control, command: OffsiteCommand) -> Result<(), ControlError> {
    control.cluster.change(Command::Offsite(command)).await.map(drop)
}

fn disabled() -> ControlError {
    ControlError::Conflict("off-site backups are disabled: see `bramble offsite enable`".to_owned())
}
