//! A node's part in policies: the format of a backup, and the pauses that decide on its schedule.

use std::time::Duration;

use bramble_cluster::{BackupFormat, BackupTarget};
use bramble_planner::backup::{
    pauses::{LONG_PAUSES_KEY, Pauses},
    policy::{AUTOMATIC_KEY, format_for},
};
use tokio::time::timeout;

use crate::backup::{
    context::Backups,
    error::{BackupError, Result},
    source::Source,
};

/// Keeps a missing leader from delaying a backup. The next backup repeats the report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

impl Backups {
    /// The format in which to back up a source to a target.
    pub(in crate::backup) fn format_for(
        &self,
        source: &Source,
        target: &BackupTarget,
    ) -> BackupFormat {
        format_for(&source.labels, target)
    }

    /// Fails if a format label is invalid, which no schedule may have reported.
    pub(in crate::backup) fn check_formats(sources: &[Source]) -> Result<()> {
        sources.iter().try_for_each(|source| match BackupFormat::of(&source.labels) {
            Ok(_) => Ok(()),
            Err(error) => Err(BackupError::Invalid(format!("volume {}: {error}", source.name))),
        })
    }

    /// Records how long a backup to a repository paused the users of `sources`. Only a changed
    /// verdict enters the log, from where it reaches the application's other nodes.
    pub(in crate::backup) async fn record_pause(&self, sources: &[Source], pause: Duration) {
        for source in sources {
            if !source.labels.contains_key(AUTOMATIC_KEY) {
                continue;
            }
            let series = source.series.to_string();
            self.state
                .update(|saved| saved.pauses.entry(series.clone()).or_default().record(pause))
                .await;
            let verdict = self.state.saved().pauses.get(&series).and_then(Pauses::are_long);
            if let Some(are_long) = verdict
                && are_long != source.labels.contains_key(LONG_PAUSES_KEY)
            {
                let report = self.cluster.set_long_pauses(source.id, are_long);
                let outcome = timeout(REPORT_TIMEOUT, report).await;
                if !matches!(outcome, Ok(Ok(()))) {
                    tracing::warn!(
                        volume = source.name,
                        ?outcome,
                        "failed to report backup pauses"
                    );
                }
            }
        }
    }
}
