//! Waits until a stack runs, and shows why it does not.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, bail};
use bramble_api_types::{
    self as types, enum_names::TaskState, operation::OperationStatus, service::STACK_LABEL,
    stack::Accepted,
};
use bramble_compose::deploy::existing;
use hyper::Method;

use super::super::{
    logs::Logs,
    operation,
    output::warn,
    ps,
    service::{Stuck, wait_for_all},
};
use crate::api::{Client, Query, escape, no_body};

/// The number of log lines that are shown for a failed task.
const LAST_LINES: u32 = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A deployment that was just made.
#[derive(Default)]
pub(super) struct Deployment {
    /// The stack.
    pub(super) name: String,
    /// The services that it created or changed; `None` for all.
    pub(super) services: Option<Vec<String>>,
    /// The operation in which the leader watches it.
    pub(super) operation: Option<String>,
    /// Its revision, if this client must request the rollback because a node runs an earlier release.
    pub(super) reverts: Option<u64>,
    /// The warnings that were already printed.
    pub(super) warnings: Vec<String>,
    /// Whether to show no progress.
    pub(super) is_quiet: bool,
}

impl Deployment {
    /// Waits until all its services run, and warns about files that were not delivered or removed.
    pub(super) async fn finish(&self, client: &Client) -> Result<()> {
        let converged = self.wait(client).await;
        if let Ok(mut warnings) =
            client.get::<Vec<String>>(&path(&self.name, "skipped-files"), &Query::new()).await
        {
            warnings.retain(|warning| !self.warnings.contains(warning));
            warn(&warnings);
        }
        converged
    }

    /// Waits until all its services run. If one fails, shows its last log lines.
    pub(super) async fn wait(&self, client: &Client) -> Result<()> {
        if let Some(id) = &self.operation {
            return self.follow(client, id).await;
        }
        let Some(reason) = self.failure(client, self.services.as_deref()).await? else {
            return Ok(());
        };
        let Some(revision) = self.reverts else { bail!(reason) };
        let (path, query) =
            (path(&self.name, "rollback"), Query::new().with("base", revision.to_string()));
        let accepted: Result<Accepted> = client.call(Method::POST, &path, &query, no_body()).await;
        warn(&accepted.with_context(|| format!("{reason}: the rollback was refused"))?.warnings);
        match self.failure(client, None).await? {
            Some(second) => {
                bail!("{reason}: the previous version also failed to converge: {second}")
            }
            None => bail!("{reason}: rolled back to the previous version"),
        }
    }

    /// Waits for the services, and returns why they did not converge.
    async fn failure(&self, client: &Client, names: Option<&[String]>) -> Result<Option<String>> {
        let mut services = existing(client, &self.name).await?.services;
        services.retain(|service| names.is_none_or(|names| names.contains(&service.spec.name)));
        let ids = Vec::from_iter(services.into_iter().map(|service| service.id));
        let mut reasons = Vec::new();
        for Stuck { service, reason } in wait_for_all(client, &ids, self.is_quiet).await? {
            show_last_lines(client, &service).await;
            reasons.push(reason);
        }
        Ok((!reasons.is_empty()).then(|| reasons.join("; ")))
    }

    /// A rollback removes new services with their logs, so failures are shown as they happen.
    async fn follow(&self, client: &Client, id: &str) -> Result<()> {
        let mut reported = BTreeSet::new();
        let reporter = async {
            loop {
                // The operation's follower reports an unavailable cluster.
                let _ = self.show_failures(client, id, &mut reported).await;
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let result = tokio::select! {
            result = operation::follow_unless_quiet(client, id, self.is_quiet) => result,
            () = reporter, if !self.is_quiet => unreachable!("the loop never exits"),
        };
        if result.is_err() {
            let _ = self.show_failures(client, id, &mut reported).await;
        }
        result
    }

    /// Shows the log of each service's first failure during an operation.
    async fn show_failures(
        &self,
        client: &Client,
        id: &str,
        reported: &mut BTreeSet<String>,
    ) -> Result<()> {
        let operation: OperationStatus =
            client.get(&format!("/bramble/operations/{id}"), &Query::new()).await?;
        for task in ps::tasks(client, &[format!("label={STACK_LABEL}={}", self.name)]).await? {
            if task.status.state == TaskState::Failed
                && task.created_at >= operation.created_at
                && reported.insert(task.service_id.clone())
            {
                show_log(client, task).await;
            }
        }
        Ok(())
    }
}

/// Waits until all services of a stack run.
pub(in crate::command) async fn wait_until_running(
    client: &Client,
    stack: &str,
    is_quiet: bool,
) -> Result<()> {
    Deployment { name: stack.to_owned(), is_quiet, ..Deployment::default() }.wait(client).await
}

/// The API path of an action on a stack.
pub(super) fn path(stack: &str, action: &str) -> String {
    format!("/bramble/stacks/{}/{action}", escape(stack))
}

/// Prints the last log lines of the newest failed task, on a best-effort basis.
pub(super) async fn show_last_lines(client: &Client, service: &str) {
    let tasks =
        ps::tasks(client, &[format!("service={service}")]).await.unwrap_or_default().into_iter();
    // Skip tasks that are running or never started.
    let has_failed = |task: &types::task::Task| {
        task.status.container_status.is_some() && task.status.state != TaskState::Running
    };
    let newest =
        tasks.filter(has_failed).max_by(|one, other| one.created_at.cmp(&other.created_at));
    if let Some(task) = newest {
        show_log(client, task).await;
    }
}

async fn show_log(client: &Client, task: types::task::Task) {
    let heading = format!("last log lines of {}:", task.name);
    if let Err(error) = Logs::last_lines(task.id, LAST_LINES, heading).run(client).await {
        eprintln!("warning: failed to read the logs: {error:#}");
    }
}
