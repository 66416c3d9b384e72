//! The health of a volume's backups, as a warning and as metrics.

use bramble_cluster::{BACKUP_TARGET_LABEL, BackupHistory, Metric, to_f64};
use bramble_planner::problems::{About, Warning};

#[derive(Debug, Clone, Default)]
pub(super) struct Status {
    pub(super) volume: String,
    pub(super) history: BackupHistory,
    pub(super) is_overdue: bool,
    /// The schedule in effect, with its reason.
    pub(super) schedule: String,
    /// Why its backups would be lost together with it.
    pub(super) risk: Option<String>,
}

impl Status {
    /// A volume whose backup cannot even be attempted.
    pub(super) fn blocked(volume: &str, reason: impl Into<String>) -> Self {
        let history = BackupHistory { error: Some(reason.into()), ..BackupHistory::default() };
        Self { volume: volume.to_owned(), history, ..Self::default() }
    }

    pub(super) fn warning(&self) -> Option<Warning> {
        let failure = self.failure().map(|text| About::Backup(self.volume.clone()).warning(text));
        failure.or_else(|| {
 Some(About::Unprotected(self.volume.clone()).warning(format!(
                "volume {} is not protected: {}; set {BACKUP_TARGET_LABEL} to another node, disk or \
                 share",
                self.volume,
                self.risk.as_ref()?
            )))
        })
    }

    pub(super) fn failure(&self) -> Option<String> {
        let name = &self.volume;
        match &self.history.error {
            Some(error) => Some(format!("volume {name} is not backed up: {error}")),
            None => self.is_overdue.then(|| {
                format!(
                    "the backup of volume {name} is overdue: check that its target responds (its \
                     schedule is {})",
                    self.schedule
                )
            }),
        }
    }
}

pub(super) fn metrics(statuses: &[Status]) -> Vec<Metric> {
    if statuses.is_empty() {
        return Vec::new();
    }
    let gauge = |name: &str, help: &str, value: fn(&Status) -> u64| {
        statuses.iter().fold(Metric::gauge(name, help), |metric, status| {
            metric.with(&[("volume", &status.volume)], to_f64(value(status)))
        })
    };
    vec![
        gauge(
            "bramble_backup_last_success_timestamp_seconds",
            "When the volume's last backup finished; 0 if it has none.",
            |it| it.history.succeeded_at.unwrap_or_default().as_millis() / 1_000,
        ),
        gauge("bramble_backup_size_bytes", "The size of the volume's last backup.", |it| {
            it.history.bytes
        }),
        gauge("bramble_backup_failed", "Whether the volume's last backup attempt failed.", |it| {
            it.history.error.is_some().into()
        }),
        gauge("bramble_backup_overdue", "Whether the volume's backup is overdue.", |it| {
            it.is_overdue.into()
        }),
        gauge(
            "bramble_backup_same_disk",
            "Whether the backups would be lost with the volume.",
            |status| status.risk.is_some().into(),
        ),
    ]
}
