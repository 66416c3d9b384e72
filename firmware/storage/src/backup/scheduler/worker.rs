//! Runs the due backups of one target: as stack backups if possible, otherwise as this node's part of
//! each application, and after a failure volume by volume.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{BackupHistory, BackupRule, BackupTarget, RESTORED_FROM_LABEL};
use bramble_containers::now;
use bramble_planner::backup::{
    GROUP_KEY, LOCKED_KEY, STARTING_KEY, awaits_start, is_due, record_attempt,
    rollbacks::needs_backup, scheduled_stacks,
};

use crate::backup::{context::Backups, source::Source};

type Scheduled = (Source, BackupRule);

impl Backups {
    /// Records a complete backup of a stack, if the stack is scheduled for that target.
    pub async fn record_stack(&self, stack: &str, target: &BackupTarget) {
        if let Some((_, rule)) = self.members(stack).await.first()
            && rule.target == *target
        {
            self.update_stack(stack, rule, Ok(())).await;
        }
    }

    pub(super) async fn work(self, names: Vec<String>) {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (source, _) in self.startable(&names).await {
            let group = source.labels.get(GROUP_KEY).unwrap_or(&source.name).clone();
            groups.entry(group).or_default().push(source.name);
        }
        for names in groups.values() {
            // Much may have changed while earlier groups were backed up.
            if let Err(error) = self.refresh_rules().await {
                tracing::debug!(%error, "using the last known backup rules");
            }
            if self.back_up_stacks(names).await {
                self.back_up_volumes(names).await;
            }
        }
    }

    /// Whether a volume or one of its stacks needs a backup.
    pub(super) fn has_work(&self, source: &Source, rule: &BackupRule) -> bool {
        self.is_volume_due(source, rule)
            || scheduled_stacks(&source.labels).any(|stack| self.is_stack_due(stack, rule))
    }

    /// Whether the first backup of some volume waits for its application to become healthy.
    pub(super) async fn has_waiting_volume(&self) -> bool {
        let mut rules = self.state.saved().rules.clone();
        rules.retain(|_, labels| labels.contains_key(STARTING_KEY));
        for name in rules.keys() {
            if let Ok(Some((source, _))) = self.scheduled(name).await
                && self.is_awaiting_start(&source)
            {
                return true;
            }
        }
        false
    }

    /// Returns `false` if a stack is busy, usually with the backup that another node requested.
    async fn back_up_stacks(&self, names: &[String]) -> bool {
        let mut stacks = BTreeSet::new();
        for (source, _) in self.startable(names).await {
            stacks.extend(scheduled_stacks(&source.labels).map(str::to_owned));
        }
        for stack in &stacks {
            let members = self.members(stack).await;
            let Some((_, rule)) = members.first() else { continue };
            // A failing volume is retried alone, so that its retries do not pause the others.
            let is_healthy = members.iter().all(|(source, _)| !self.is_failing(source, rule));
            let has_new_data = members
                .iter()
                .any(|(source, rule)| self.is_new(source) || self.has_new_receiver(source, rule));
            if !is_healthy || !(has_new_data || self.is_stack_due(stack, rule)) {
                continue;
            }
            match self.cluster.back_up_stack(stack, &rule.target).await {
                Ok(true) => self.update_stack(stack, rule, Ok(())).await,
                Ok(false) => return false,
                Err(error) => {
                    // A backup that gave way to another activity is postponed, and has not failed.
                    let _ = self.refresh_rules().await;
                    if self.members(stack).await.is_empty() {
                        return false;
                    }
                    tracing::warn!(stack, %error, "stack backup failed");
                    self.update_stack(stack, rule, Err(error.to_string())).await;
                }
            }
        }
        true
    }

    async fn back_up_volumes(&self, names: &[String]) {
        let mut healthy = self.due(names).await;
        healthy.retain(|(source, rule)| !self.is_failing(source, rule));
        if let [(_, rule), _, ..] = &healthy[..] {
            let sources = healthy.iter().map(|(source, _)| source.clone()).collect();
            if let Err(error) = Box::pin(self.back_up_group(sources, &rule.target, None)).await {
                tracing::warn!(%error, "backing up an application's volumes separately");
            }
        }
        for (source, rule) in self.due(names).await {
            if let Err(error) = self.attempt(&source, &rule).await {
                tracing::warn!(volume = source.name, %error, "backup failed");
            }
        }
    }

    async fn startable(&self, names: &[String]) -> Vec<Scheduled> {
        let mut found = Vec::new();
        for name in names {
            found.extend(self.scheduled(name).await.ok().flatten());
        }
        found.retain(|(source, _)| !source.labels.contains_key(LOCKED_KEY));
        found.retain(|(source, _)| !self.is_awaiting_start(source));
        found
    }

    async fn due(&self, names: &[String]) -> Vec<Scheduled> {
        let mut found = self.startable(names).await;
        found.retain(|(source, rule)| self.is_volume_due(source, rule));
        found
    }

    /// This node's volumes of a scheduled stack.
    async fn members(&self, stack: &str) -> Vec<Scheduled> {
        let mut rules = self.state.saved().rules.clone();
        rules.retain(|_, labels| scheduled_stacks(labels).any(|name| name == stack));
        self.startable(&Vec::from_iter(rules.into_keys())).await
    }

    fn is_volume_due(&self, source: &Source, rule: &BackupRule) -> bool {
        let history = self.history_of(source);
        is_due(rule, &history, now())
            || self.has_new_receiver(source, rule)
            || self.has_become_healthy(source)
            || needs_backup(&source.labels, &history, now())
    }

    /// Whether the name in the target has passed to another node, which may have no backups.
    fn has_new_receiver(&self, source: &Source, rule: &BackupRule) -> bool {
        let previous = self.state.saved().receivers.get(&source.series.to_string()).copied();
        let current = self.receiver(&rule.target).ok();
        previous.is_some() && current.is_some() && previous != current
    }

    fn is_awaiting_start(&self, source: &Source) -> bool {
        let new = BackupHistory { scheduled_since: now(), ..BackupHistory::default() };
        awaits_start(&source.labels, &self.state.history(source.series).unwrap_or(new), now())
    }

    /// Whether all backups precede the first healthy start. A failed one keeps its own retry times.
    fn has_become_healthy(&self, source: &Source) -> bool {
        let is_premature = self.state.saved().premature.contains(&source.series.to_string());
        is_premature
            && !source.labels.contains_key(STARTING_KEY)
            && self.history_of(source).failures == 0
    }

    fn history_of(&self, source: &Source) -> BackupHistory {
        self.state.history(source.series).unwrap_or_default()
    }

    /// Whether the stack's backups lack a volume's data. A restored bind mount only has a new series.
    fn is_new(&self, source: &Source) -> bool {
        let is_restored_bind = self.cluster.map().volumes.get(&source.id).is_some_and(|volume| {
            volume.copy.is_path() && volume.copy.labels.contains_key(RESTORED_FROM_LABEL)
        });
        let history = self.history_of(source);
        (history.attempted_at.is_none() && !is_restored_bind)
            || self.has_become_healthy(source)
            || needs_backup(&source.labels, &history, now())
    }

    fn is_failing(&self, source: &Source, rule: &BackupRule) -> bool {
        let history = self.history_of(source);
        history.failures > 0 && history.target == rule.target.to_string()
    }

    fn is_stack_due(&self, stack: &str, rule: &BackupRule) -> bool {
        self.state.saved().stacks.get(stack).is_none_or(|history| is_due(rule, history, now()))
    }

    async fn update_stack(&self, stack: &str, rule: &BackupRule, outcome: Result<(), String>) {
        let outcome = outcome.map(|()| (String::new(), 0));
        let update = self.state.update(|saved| {
            record_attempt(saved.stacks.entry(stack.to_owned()).or_default(), rule, outcome, now());
        });
        update.await;
        self.state.status_changed.notify_one();
    }
}
