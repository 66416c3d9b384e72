//! The loop that starts due backups and reports on them.

mod policy;
mod worker;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bramble_api_types::volume::FinishedBackup;
use bramble_cluster::{BACKUP_LABEL, BACKUP_TARGET_LABEL, BackupFormat, BackupHistory, BackupRule};
use bramble_containers::{BackupRecord, now};
use bramble_planner::{
    backup::{LOCKED_KEY, STARTING_KEY, is_overdue, policy::REASON_KEY, record_attempt},
    problems::Warning,
};
use tokio::{task::JoinHandle, time::sleep};

use super::{
    context::Backups,
    error::{BackupError, Result},
    repository::StoredBackup,
    source::Source,
    status::Status,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The interval while a first backup waits for its application.
const START_INTERVAL: Duration = Duration::from_secs(5);

impl Backups {
    /// Runs scheduled backups forever, and passes the current health warnings to `report`.
    pub async fn run(self, report: impl Fn(Vec<Warning>) + Send + Sync) -> ! {
        let schedule = async {
            let mut workers = BTreeMap::new();
            let mut interval = CHECK_INTERVAL;
            loop {
                sleep(interval).await;
                self.start_due(&mut workers).await;
                interval =
                    if self.has_waiting_volume().await { START_INTERVAL } else { CHECK_INTERVAL };
            }
        };
        let reporting = async {
            loop {
                self.state.status_changed.notified().await;
                report(self.state.conditions());
            }
        };
        tokio::select! {
            never = schedule => never,
            never = reporting => never,
            never = self.review_arrivals() => never,
        }
    }

    /// Starts the backups that are due. Each target has one worker, so that a hung target delays
    /// neither the others nor the overdue warning.
    pub async fn start_due(&self, workers: &mut BTreeMap<String, JoinHandle<()>>) {
        workers.retain(|_, worker| !worker.is_finished());
        let is_idle = self.cluster.tasks().is_empty()
            && self.state.saved().rules.is_empty()
            && self.engine.volumes().list().await.is_empty();
        if !is_idle && let Err(error) = self.refresh_rules().await {
            tracing::debug!(%error, "using the last known backup rules");
        }
        for (target, names) in self.review().await {
            workers
                .entry(target)
                .or_insert_with(|| bramble_threads::spawn(self.clone().work(names)));
        }
    }

    /// Backs up a volume to its target now, and returns where the file is and its size. The caller
    /// must not cancel this, or the outcome is not recorded.
    pub async fn back_up_now(&self, name: &str) -> Result<FinishedBackup> {
        let source = self.unlocked_source(name).await?;
        let rule = rule_of(&source)?.ok_or_else(|| {
            BackupError::Conflict(format!(
                "volume {name} has no backup schedule: set the labels {BACKUP_LABEL} and \
                 {BACKUP_TARGET_LABEL} on its service, or download a backup with --to FILE"
            ))
        })?;
        let is_snapshot = self.format_for(&source, &rule.target) == BackupFormat::Repository;
        let (file, bytes) = self.attempt(&source, &rule).await?;
        Ok(FinishedBackup { file, bytes, is_snapshot })
    }

    /// Updates the status of all volumes, and returns the names of those that are due, by target.
    pub(super) async fn review(&self) -> BTreeMap<String, Vec<String>> {
        let _reviewing = self.state.reviewing.lock().await;
        let volumes = self.engine.volumes().list().await;
        let rules = self.state.saved().rules.clone();
        let labelled = rules.iter().chain(volumes.iter().map(|it| (&it.name, &it.labels)));
        let names: BTreeSet<&String> = labelled
            .filter(|(_, it)| it.contains_key(BACKUP_LABEL))
            .map(|(name, _)| name)
            .collect();
        let (mut due, mut statuses) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for name in names {
            match self.scheduled(name).await {
                Ok(None) => {}
                Ok(Some((source, rule))) => {
                    let history = self.update_history(&source, |_| {}).await;
                    if history.succeeded_at.is_some() {
                        self.assume_receiver(&source, &rule).await;
                    }
                    if self.has_work(&source, &rule) {
                        due.entry(rule.target.to_string()).or_default().push(name.clone());
                    }
                    let is_overdue = is_overdue(&rule, &history, now());
                    let risk = self.risk(&source).await;
                    let schedule = describe_schedule(&source);
                    statuses.push(Status {
                        schedule,
                        volume: name.clone(),
                        history,
                        is_overdue,
                        risk,
                    });
                }
                Err(error) => statuses.push(Status::blocked(name, error.to_string())),
            }
        }
        self.state.set_statuses(statuses);
        due
    }

    /// A volume and its rule, if this node is responsible for backing it up.
    async fn scheduled(&self, name: &str) -> Result<Option<(Source, BackupRule)>> {
        let (map, node) = (self.cluster.map(), self.cluster.node());
        if map.volumes.values().any(|it| it.is_new() && it.node == node && it.copy.name == name) {
            return Ok(None);
        }
        let source = self.source(name).await?;
        let is_current = map.volumes.get(&source.id).is_none_or(|volume| {
            volume.node == node && !volume.is_superseded && volume.migration.is_none()
        });
        // A bind of a share, socket or device holds no data of this node.
        if !is_current || (name.starts_with('/') && source.is_file_system) {
            return Ok(None);
        }
        if self.is_awaiting_dump(name).await? {
            return Err(BackupError::Conflict(format!(
                "its restore is unfinished: repeat `bramble volume restore {name}`, or accept its \
                 contents with `bramble volume backup {name} --now`"
            )));
        }
        Ok(rule_of(&source)?.map(|rule| (source, rule)))
    }

    async fn attempt(&self, source: &Source, rule: &BackupRule) -> Result<(String, u64)> {
        let stored = Box::pin(self.back_up_group(vec![source.clone()], &rule.target, None)).await;
        if let Err(error) = &stored
            && !self.is_postponed(&source.name).await
        {
            self.record(source, rule, Err(error.clone())).await;
        }
        let StoredBackup { name, bytes } = &stored?[&source.id];
        match self.state.history(source.series).and_then(|history| history.error) {
            Some(missing_dump) => Err(BackupError::Conflict(missing_dump)),
            None => Ok((rule.target.join(name), *bytes)),
        }
    }

    /// Whether another activity has taken a volume, so that its backup stays due without a warning.
    async fn is_postponed(&self, name: &str) -> bool {
        let _ = self.refresh_rules().await;
        self.state.saved().rules.get(name).is_some_and(|rule| rule.contains_key(LOCKED_KEY))
    }

    /// Warns without a retry, because each retry would expire an older archive.
    pub(super) async fn record_missing_dump(&self, source: &Source, error: &BackupError) {
        let message = format!("its files were saved, but its dump failed: {error}");
        self.update_history(source, |history| history.error = Some(message)).await;
        self.review().await;
    }

    pub(super) async fn record(
        &self,
        source: &Source,
        rule: &BackupRule,
        stored: Result<&StoredBackup>,
    ) {
        let outcome = stored.map(|stored| (rule.target.join(&stored.name), stored.bytes));
        if let Ok((file, bytes)) = &outcome {
            tracing::info!(volume = source.name, file, bytes, "backup finished");
            self.review_shrinkage(source, &rule.target).await;
            self.record_start(source).await;
            if let Err(error) = self.set_awaiting_dump(&source.name, false).await {
                tracing::warn!(volume = source.name, %error, "failed to mark the restore as finished");
            }
        }
        if let Ok(receiver) = self.receiver(&rule.target) {
            let series = source.series.to_string();
            self.state.update(|saved| _ = saved.receivers.insert(series, receiver)).await;
        }
        let recorded = outcome.map_err(|error| error.to_string());
        let history = self.update_history(source, |it| record_attempt(it, rule, recorded, now()));
        let BackupHistory { succeeded_at, file, bytes, error, .. } = history.await;
        if !source.name.starts_with('/') {
            let made_at = succeeded_at.unwrap_or_default();
            let record = BackupRecord { due: now(), tried_at: now(), made_at, file, bytes, error };
            if let Err(error) = self.engine.volumes().record_backup(&source.name, record).await {
                tracing::warn!(volume = source.name, %error, "failed to record a backup");
            }
        }
        self.review().await;
    }

    /// Earlier releases did not record the receiver of a backup, so the current one is assumed.
    async fn assume_receiver(&self, source: &Source, rule: &BackupRule) {
        let Ok(receiver) = self.receiver(&rule.target) else { return };
        let series = source.series.to_string();
        if !self.state.saved().receivers.contains_key(&series) {
            self.state.update(|saved| _ = saved.receivers.entry(series).or_insert(receiver)).await;
        }
    }

    /// Notes whether another backup must follow the application's first healthy start.
    async fn record_start(&self, source: &Source) {
        let series = source.series.to_string();
        let update = self.state.update(|saved| {
            if !source.labels.contains_key(STARTING_KEY) {
                saved.premature.remove(&series);
            } else if saved
                .history
                .get(&series)
                .is_none_or(|history| history.succeeded_at.is_none())
            {
                saved.premature.insert(series.clone());
            }
        });
        update.await;
    }

    async fn update_history(
        &self,
        source: &Source,
        change: impl FnOnce(&mut BackupHistory),
    ) -> BackupHistory {
        let new = BackupHistory { scheduled_since: now(), ..BackupHistory::default() };
        let key = source.series.to_string();
        self.state.update(|saved| change(saved.history.entry(key).or_insert(new))).await;
        self.state.history(source.series).unwrap_or_default()
    }
}

fn describe_schedule(source: &Source) -> String {
    let when = source.labels.get(BACKUP_LABEL).map_or("", String::as_str);
    match source.labels.get(REASON_KEY) {
        Some(reason) => format!("`{when}`, because {reason}"),
        None => format!("`{when}`"),
    }
}

fn rule_of(source: &Source) -> Result<Option<BackupRule>> {
    BackupRule::of(&source.labels).map_err(|error| BackupError::Invalid(error.to_string()))
}
