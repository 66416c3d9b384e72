//! Waiting until a stack runs, and what happens when it does not get there.

use anyhow::{Result, bail};
use bramble_api_types::{self as types, service::Service};
use bramble_compose::{deploy::existing, stack::Existing};

use super::super::{
    logs::Logs,
    ps,
    service::{Stuck, wait_for_all},
};
use crate::api::{Client, Query, json_body};

/// Lines of a log that tell why something does not run.
const LAST_LINES: u32 = 10;

/// A deployment that was just made.
pub(super) struct Deployment {
    /// The stack.
    pub(super) name: String,
    /// The services that it created or changed.
    pub(super) services: Vec<String>,
    /// What there was before.
    pub(super) before: Existing,
    /// Whether to go back to that if a service does not get going.
    pub(super) goes_back: bool,
    /// Whether to show no progress.
    pub(super) is_quiet: bool,
}

impl Deployment {
    /// Waits until all its services run. If one does not get there, shows what it said last.
    pub(super) async fn wait(&self, client: &Client) -> Result<()> {
        let now = existing(client, &self.name).await?;
        let ids = self.services.iter().filter_map(|name| Some(now.service(name)?.id.clone()));
        let stuck = wait_for_all(client, &ids.collect::<Vec<_>>(), self.is_quiet).await?;
        if stuck.is_empty() {
            return Ok(());
        }
        for service in &stuck {
            show_last_lines(client, &service.service).await;
        }
        let reasons: Vec<String> = stuck.into_iter().map(|Stuck { reason, .. }| reason).collect();
        let mut reasons = reasons.join("; ");
        if self.goes_back {
            reasons = format!("{reasons}: {}", self.go_back(client).await?);
        }
        bail!(reasons)
    }

    /// Lets the services that were changed be what they were before.
    async fn go_back(&self, client: &Client) -> Result<String> {
        let now = existing(client, &self.name).await?;
        let (mut changed, mut new) = (Vec::new(), Vec::new());
        for service in &now.services {
            let id = &service.id;
            match self.before.services.iter().find(|before| before.id == *id) {
                None => new.push(service.spec.name.as_str()),
                Some(before) if is_changed(before, service) => {
                    let query = Query::new()
                        .with("rollback", "previous")
                        .with("version", service.version.index.to_string());
                    let path = format!("/services/{id}/update");
                    let body = json_body(&service.spec)?;
                    client.send(hyper::Method::POST, &path, &query, body).await?;
                    changed.push(id.to_owned());
                }
                Some(_) => {}
            }
        }
        let stays = match new.as_slice() {
            [] => String::new(),
            new => format!("; new services were kept: {}", new.join(", ")),
        };
        if changed.is_empty() {
            return Ok(format!("no previous version to roll back to{stays}"));
        }
        let stuck = wait_for_all(client, &changed, self.is_quiet).await?;
        if let Some(stuck) = stuck.first() {
            bail!("the previous version also failed to converge: {}", stuck.reason);
        }
        Ok(format!("rolled back to the previous version{stays}"))
    }
}

/// Whether a service was changed since. New content of a secret rolls it out, too.
fn is_changed(before: &Service, now: &Service) -> bool {
    let began = |of: &Service| of.update_status.as_ref().and_then(|it| it.started_at.clone());
    // A second rollback would restore the version that failed.
    let is_rolled_back =
        now.update_status.as_ref().is_some_and(|it| it.state.starts_with("rollback"));
    if is_rolled_back && before.spec == now.spec {
        return false;
    }
    now.previous_spec.is_some() && (before.spec != now.spec || began(before) != began(now))
}

/// Shows what the newest task of a service that has run said last. It is help, and no error if it fails.
async fn show_last_lines(client: &Client, service: &str) {
    let tasks =
        ps::tasks(client, &[format!("service={service}")]).await.unwrap_or_default().into_iter();
    // One that runs and one that was not tried have nothing to tell.
    let has_failed = |task: &types::task::Task| {
        task.status.container_status.is_some() && task.status.state != "running"
    };
    let newest =
        tasks.filter(has_failed).max_by(|one, other| one.created_at.cmp(&other.created_at));
    let Some(task) = newest else { return };
    eprintln!("last log lines of {}:", task.name);
    if let Err(error) = Logs::last_lines(task.id, LAST_LINES).run(client).await {
        eprintln!("warning: failed to read the logs: {error:#}");
    }
}
