//! `bramble stack protect`, `unprotect` and `test-failover`

use std::{
    fmt::Write,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use bramble_api_types::{
    escape,
    protection::{
        ApplicationStatus, DataStatus, PlannedAction, ProtectRequest, ProtectionPlan, Redundancy,
    },
};
use clap::Args;

use super::backup::Backup;
use crate::{
    api::{Client, Query},
    command::{
        human::{binary_size, short_duration},
        output::print,
        prompt::is_confirmed,
        protection::{BackupOptions, count_warning, status},
    },
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a stack may stay degraded or stopped, or the leader unreachable, while a command waits.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// The arguments of `stack protect`. An omitted option keeps its value.
#[derive(Debug, Args)]
pub struct Protect {
    /// Stack name
    stack: String,
    /// Mount that stays on its node without a copy or a backup, such as media: a volume name, a bind
    /// source or a path in a container
    #[arg(long, value_name = "MOUNT")]
    exclude: Vec<String>,
    /// Mount whose files need not be kept, so that it does not tie the stack to a node
    #[arg(long, value_name = "MOUNT")]
    cache: Vec<String>,
    /// Mount to protect although it was left out earlier
    #[arg(long, value_name = "MOUNT")]
    include: Vec<String>,
    /// Only schedule backups
    #[arg(long)]
    no_replication: bool,
    /// Replicate although --no-replication was given earlier
    #[arg(long, conflicts_with = "no_replication")]
    replication: bool,
    #[command(flatten)]
    backup: BackupOptions,
    /// Only show the plan
    #[arg(long)]
    dry_run: bool,
    /// Do not ask before the stack is stopped
    #[arg(short, long)]
    yes: bool,
    /// Do not wait for the copies and the first backup
    #[arg(short, long)]
    detach: bool,
}

/// The arguments of `stack unprotect` and `stack test-failover`.
#[derive(Debug, Args)]
pub struct Named {
    /// Stack name
    stack: String,
    /// Do not wait for the result
    #[arg(short, long)]
    detach: bool,
}

impl Protect {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let (stack, query) = (self.stack, Query::new());
        let request = ProtectRequest {
            backup: self.backup.into(),
            replicate: (self.replication || self.no_replication).then_some(self.replication),
            exclude: self.exclude,
            caches: self.cache,
            include: self.include,
        };
        let plan: ProtectionPlan =
            client.post(&path(&stack, "protection-plan"), &query, &request).await?;
        print(&render(&plan)?)?;
        ensure!(plan.refusal.is_empty(), "{}", plan.refusal);
        if self.dry_run {
            return Ok(());
        }
        let question = format!("Stop {stack} once, and protect it?");
        ensure!(
            self.yes || plan.downtime_seconds == 0 || is_confirmed(&question, "--yes")?,
            "cancelled"
        );
        let plan: ProtectionPlan =
            client.post(&path(&stack, "protection"), &query, &request).await?;
        if self.detach {
            return Ok(());
        }
        let is_done = |volume: &DataStatus| {
            matches!(volume.state, Redundancy::Plain | Redundancy::Excluded | Redundancy::Redundant)
        };
        let restarts = plan.downtime_seconds > 0;
        let found = wait(client, &stack, |it| {
            it.volumes.iter().all(is_done) && (it.is_running || !restarts)
        })
        .await?;
        if found.volumes.iter().any(|volume| volume.state != Redundancy::Excluded) {
            let first = Backup::of(stack.clone()).run(client).await;
            first.context("the policy is stored, but its backups fail: correct it with --to")?;
        }
        let found = wait(client, &stack, |_| true).await?;
        eprintln!("{stack}: {}", found.message);
        for volume in found.volumes.iter().filter(|volume| volume.state == Redundancy::Plain) {
            let was_planned =
                plan.items.iter().any(|item| item.name == volume.name && item.size > 0);
            ensure!(!was_planned, "failed to replicate {}: {}", volume.name, volume.reason);
        }
        Ok(())
    }
}

impl Named {
    pub(super) async fn unprotect(self, client: &Client) -> Result<()> {
        client.delete(&path(&self.stack, "protection"), &Query::new()).await?;
        if !self.detach {
            let is_done = |it: &ApplicationStatus| {
                it.volumes.iter().all(|it| it.state != Redundancy::Converting)
            };
            wait(client, &self.stack, is_done).await?;
            eprintln!("stack {} is no longer protected; its backups were kept", self.stack);
        }
        Ok(())
    }

    pub(super) async fn test_failover(self, client: &Client) -> Result<()> {
        let (stack, before) = (&self.stack, wait(client, &self.stack, |_| true).await?);
        client.trigger(&path(stack, "failover"), &Query::new()).await?;
        if self.detach {
            return Ok(());
        }
        let has_moved = |volume: &DataStatus| {
            volume.state != Redundancy::Converting
                && before
                    .volumes
                    .iter()
                    .all(|old| old.name != volume.name || old.node != volume.node)
        };
        let started = Instant::now();
        wait(client, stack, |now| now.is_running && now.volumes.iter().all(has_moved)).await?;
        eprintln!(
            "stack {stack} runs on its other node after {}",
            short_duration(started.elapsed())
        );
        Ok(())
    }
}

fn path(stack: &str, action: &str) -> String {
    format!("/bramble/stacks/{}/{action}", escape(stack))
}

/// Prints each change of a volume's state until the application reaches the desired state.
async fn wait(
    client: &Client,
    stack: &str,
    is_wanted: impl Fn(&ApplicationStatus) -> bool,
) -> Result<ApplicationStatus> {
    let (mut reported, mut progressed) = (None::<Vec<String>>, Instant::now());
    loop {
        let cause = match status(client).await {
            Ok(all) => {
                let found =
                    all.applications.into_iter().find(|application| application.name == stack);
                let found = found.unwrap_or_else(|| ApplicationStatus {
                    is_running: true,
                    ..ApplicationStatus::default()
                });
                if is_wanted(&found) {
                    return Ok(found);
                }
                let line = |it: &DataStatus| {
                    format!("{} on {}: {} {}", it.name, it.node, it.state, it.reason)
                };
                let lines = Vec::from_iter(found.volumes.iter().map(line));
                for new in lines
                    .iter()
                    .filter(|line| reported.as_ref().is_none_or(|old| !old.contains(line)))
                {
                    eprintln!("{}", new.trim_end());
                }
                if found.volumes.iter().any(|volume| {
                    matches!(volume.state, Redundancy::Converting | Redundancy::Syncing)
                }) {
                    progressed = Instant::now();
                }
                reported = Some(lines);
                format!("see `bramble why {stack}`")
            }
            Err(error) if crate::api::is_not_found(&error) => return Err(error),
            Err(error) => format!("{error:#}"),
        };
        if progressed.elapsed() > STALL_TIMEOUT {
            bail!("stack {stack} makes no progress, and the cluster keeps trying: {cause}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn render(plan: &ProtectionPlan) -> Result<String> {
    let mut text = String::new();
    for item in &plan.items {
        let bound = if item.is_partial { "at least " } else { "" };
        let action = match item.action {
            PlannedAction::Replicate => {
                format!(
                    "replicate {bound}{} in {bound}{}",
                    binary_size(item.bytes),
                    binary_size(item.size)
                )
            }
            PlannedAction::Replicated => "already replicated".to_owned(),
            PlannedAction::BackUp => format!("back up {bound}{}", binary_size(item.bytes)),
            PlannedAction::Exclude => "excluded: no copy and no backup".to_owned(),
            _ => "cache: not kept".to_owned(),
        };
        let suffix =
            if item.node.is_empty() { String::new() } else { format!(" on {}", item.node) };
        writeln!(text, "{}{suffix}: {action}", item.name)?;
    }
    let time = |seconds| short_duration(Duration::from_secs(seconds));
    if plan.downtime_seconds > 0 {
        let size = binary_size(plan.items.iter().map(|item| item.size).sum());
        let is_partial = plan.items.iter().any(|item| item.is_partial && item.size > 0);
        let bound = if is_partial { "at least " } else { "" };
        let estimate = if is_partial { "at least" } else { "about" };
        writeln!(
            text,
            "Copies:   {bound}{size} here and on {}, in sync after {estimate} {}",
            plan.second_node,
            time(plan.sync_seconds)
        )?;
        writeln!(text, "Downtime: one stop of {estimate} {}", time(plan.downtime_seconds))?;
        if is_partial {
            writeln!(
                text,
                "Space:    not all files were counted: check that both nodes have enough"
            )?;
        }
    }
    if plan.items.iter().any(|item| item.size > 0 && item.name.starts_with('/')) {
        writeln!(
            text,
            "Paths:    their files move into volumes; the originals stay, and are no longer used"
        )?;
    }
    if !plan.target.is_empty() {
        writeln!(text, "Backups:  `{}` to {}", plan.schedule, plan.target)?;
    }
    if let Some(backups) = &plan.backups {
        writeln!(text, "Why:      {}", backups.reason)?;
        writeln!(text, "Keeps:    {}, in {} format", backups.retention, backups.format)?;
        if let Some(warning) = count_warning(backups) {
            writeln!(text, "Warning:  {warning}")?;
        }
    }
    if !plan.replication_unavailable.is_empty() {
        writeln!(
            text,
            "Failover: no, only backups. Replication is unavailable: {}",
            plan.replication_unavailable
        )?;
    } else if plan.ties.is_empty() {
        writeln!(text, "Failover: yes")?;
    } else {
        writeln!(text, "Failover: no\n  {}", plan.ties.join("\n  "))?;
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use bramble_api_types::protection::{EffectiveBackups, PlannedData};

    use super::*;

    #[test]
    fn a_partial_count_is_shown_as_a_lower_bound() {
        for is_partial in [false, true] {
            let action = PlannedAction::Replicate;
            let items = vec![PlannedData { action, size: 1, is_partial, ..PlannedData::default() }];
            let plan = ProtectionPlan { items, downtime_seconds: 20, ..ProtectionPlan::default() };
            let text = render(&plan).unwrap();
            for phrase in ["replicate at least", "after at least", "stop of at least", "Space:"] {
                assert_eq!(text.contains(phrase), is_partial, "{text}");
            }
        }
    }

    #[test]
    fn a_count_with_an_automatic_schedule_causes_a_warning() {
        let warns = |is_automatic: bool, retention: &str| {
            let backups = Some(EffectiveBackups {
                is_automatic,
                format: "repository".into(),
                retention: retention.to_owned(),
                ..EffectiveBackups::default()
            });
            let plan = ProtectionPlan { backups, ..ProtectionPlan::default() };
            render(&plan).unwrap().contains("--keep-tiered")
        };
        assert!(warns(true, "7"));
        assert!(!warns(false, "7") && !warns(true, "24h,7d"));
    }
}
