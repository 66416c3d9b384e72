//! `bramble stack import`: moves a Compose project from this computer's Docker to the cluster.
//!
//! The containers are the truth, and a generated override file makes the Compose files match them.
//! The result is an ordinary deployment onto volumes that already exist.
//!
//! # Invariants
//! - Nothing on this computer is deleted. The only changes are stopped containers and their restart
//!   policies, and the journal records each before it is made.
//! - A volume is reused only if its source has not changed and no container has mounted it.
//! - Once the source has stopped, a failure to print ends nothing.

mod docker;
mod images;
mod journal;
mod mounts;
mod overrides;
mod plan;
mod project;
mod report;
mod shutdown;
mod transfer;
mod view;

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use bramble_api_types::stack::{ListedStack, StackSources};
use clap::Args;
use tokio::signal::unix::{Signal, SignalKind, signal};

use self::{
    docker::Docker,
    journal::{Journal, Phase},
    mounts::Skip,
    plan::Plan,
    report::print_status,
};
use super::{sources::Sources, waiting};
use crate::{
    api::{Client, Query, is_not_found, is_unknown_route},
    command::{prompt::is_confirmed, registry::RegistryAuth, values},
};

/// How long an unreachable cluster may delay the restart of the source.
const UNDO_TIMEOUT: Duration = Duration::from_secs(45);

/// The arguments of `bramble stack import`.
#[derive(Debug, Args)]
pub struct Import {
    /// Compose project, as listed by `docker compose ls --all`
    project: String,
    /// Socket of the Docker daemon on this computer
    #[arg(long, value_name = "SOCKET", default_value = "unix:///var/run/docker.sock")]
    from: String,
    /// Stack name (default: the project's name)
    #[arg(long = "as", value_name = "STACK")]
    name: Option<String>,
    #[command(flatten)]
    sources: Sources,
    /// Node for the data (default: the suitable node with the most free space)
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Do not copy this path, volume or SERVICE:/TARGET; with =PATH, mount that path of the node instead
    #[arg(long, value_name = "SOURCE[=PATH]")]
    skip: Vec<Skip>,
    /// Time for a container with data to shut down before it is killed
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = values::duration)]
    stop_timeout: i64,
    /// Copy data although the node has another CPU architecture
    #[arg(long)]
    cross_architecture: bool,
    /// Replace the stopped stack of an earlier import; its volumes go to the trash
    #[arg(long)]
    overwrite: bool,
    /// Stop the imported stack and start the project on this computer again
    #[arg(long, conflicts_with_all = ["dry_run", "overwrite"])]
    undo: bool,
    /// Show the plan without changing anything
    #[arg(long, conflicts_with = "with_registry_auth")]
    dry_run: bool,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    auth: RegistryAuth,
}

/// The signals that cancel an import.
struct Interruptions([Signal; 2]);

impl Import {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let docker = Docker::connect(&self.from).await?;
        let mut journal = Journal::open(&docker.root, &self.project)?;
        if self.undo {
            let has_changes = !journal.record.containers.is_empty() || journal.may_have_copy();
            ensure!(has_changes, "no import has stopped project {}", self.project);
            let _held = Interruptions::catch()?;
            return undo(client, &docker, &mut journal).await;
        }
        let result = Box::pin(self.import(client, &docker, &mut journal)).await;
        if result.is_err() && !journal.record.containers.is_empty() {
            print_status(
                "To return to the project on this computer, repeat the command with --undo",
            );
        }
        result
    }

    fn stack(&self) -> &str {
        self.name.as_deref().unwrap_or(&self.project)
    }

    async fn import(&self, client: &Client, docker: &Docker, journal: &mut Journal) -> Result<()> {
        let (name, record) = (self.stack(), &journal.record);
        let stacks: Result<Vec<ListedStack>> = client.get("/bramble/stacks", &Query::new()).await;
        let stacks =
            stacks.context("failed to reach the cluster, which --host or --context selects")?;
        ensure!(
            record.stack == name
                || !journal.may_have_copy()
                || stacks.iter().all(|it| it.name != record.stack || it.stopped),
            "project {} was already imported as stack {}, which is running",
            self.project,
            record.stack
        );
        let existing = stacks.iter().find(|stack| stack.name == name);
        if let Some(stack) = existing {
            ensure!(
                record.stack == name
                    && record.phase != Phase::Copying
                    && is_imported(client, name).await?,
                "stack {name} already exists: choose another name with --as"
            );
            if !stack.stopped && record.phase != Phase::Undone && !self.overwrite {
                return self.confirm_earlier(client, docker, journal).await;
            }
            ensure!(
                stack.stopped && self.overwrite,
                "stack {name} exists from an earlier import: to replace it and its data, use --overwrite while it is stopped"
            );
        }
        let mut plan = Plan::new(self, client, docker).await?;
        plan.print()?;
        plan.check(self)?;
        if self.dry_run {
            return Ok(());
        }
        let question = format!("Stop {} on this computer and import it?", self.project);
        ensure!(self.yes || is_confirmed(&question, "--yes")?, "cancelled");
        let mut interruptions = Interruptions::catch()?;
        if self.overwrite {
            interruptions.or(transfer::discard(client, &plan, existing.is_some())).await?;
            plan = interruptions.or(Plan::new(self, client, docker)).await?;
            plan.check(self)?;
        }
        name.clone_into(&mut journal.record.stack);
        journal.enter(Phase::Copying)?;
        let moved = async {
            interruptions.or(transfer::prepare(client, docker, &plan)).await?;
            interruptions.or(shutdown::stop(docker, &plan, journal, self.stop_timeout)).await?;
            let stack = interruptions.or(transfer::copy(client, docker, &plan)).await?;
            // An abandoned request could still take effect after the source has restarted.
            transfer::deploy(client, &stack, journal).await?;
            interruptions.or(transfer::wait(client, name)).await
        };
        let Err(error) = Box::pin(moved).await else { return self.finish(journal) };
        if let Err(second) = undo(client, docker, journal).await {
            bail!("{error:#}; {second:#}");
        }
        Err(error)
    }

    /// Completes an import that has deployed its stack. That may have been in use since, so a
    /// failure does not bring back the source's older data.
    async fn confirm_earlier(
        &self,
        client: &Client,
        docker: &Docker,
        journal: &mut Journal,
    ) -> Result<()> {
        let containers = docker.containers(&self.project).await?;
        ensure!(
            !containers.iter().any(|it| it.state.running && journal.has_service(it.service())),
            "project {} was already imported, but runs here again and has its own data: stop one of the two",
            self.project
        );
        if journal.record.phase == Phase::Done || self.dry_run {
            print_status(format!(
                "Project {} was already imported: nothing was changed",
                self.project
            ));
            return Ok(());
        }
        transfer::wait(client, self.stack()).await?;
        self.finish(journal)
    }

    fn finish(&self, journal: &mut Journal) -> Result<()> {
        journal.enter(Phase::Done)?;
        print_status(format!(
            "Imported {} as stack {name}. Its containers and data remain on this computer, stopped.\nCheck the application, and then run `bramble stack protect {name}`.",
            self.project,
            name = self.stack()
        ));
        Ok(())
    }
}

/// Another stack may have taken the name since the journal was written.
async fn is_imported(client: &Client, stack: &str) -> Result<bool> {
    match client.get::<StackSources>(&waiting::path(stack, "export"), &Query::new()).await {
        Ok(sources) => Ok(sources.compose_files.iter().any(|file| file == overrides::FILE)),
        Err(error) if is_not_found(&error) && !is_unknown_route(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Stops the copy, if there is one, and starts the source even if that fails.
async fn undo(client: &Client, docker: &Docker, journal: &mut Journal) -> Result<()> {
    let (name, mut stopped) = (&journal.record.stack.clone(), Ok(()));
    if journal.may_have_copy() {
        let stop = transfer::retry_on_outage(|| async move {
            if is_imported(client, name).await? {
                client.trigger(&waiting::path(name, "stop"), &Query::new()).await?;
                print_status(format!(
                    "Stopped stack {name} and kept its data. To replace it, import with --overwrite"
                ));
            } else {
                print_status(format!("This cluster has no imported stack {name}"));
            }
            Ok(())
        });
        stopped =
            tokio::time::timeout(UNDO_TIMEOUT, stop).await.map_err(anyhow::Error::from).flatten();
        if stopped.is_ok() {
            journal.record.phase = Phase::Undone;
        }
    }
    shutdown::restart(docker, journal).await?;
    stopped.with_context(|| {
        format!("stack {name} may still be running, so repeat the command with --undo")
    })
}

impl Interruptions {
    /// Also ignores SIGHUP from now on, so that an import outlives its SSH session.
    fn catch() -> Result<Self> {
        drop(signal(SignalKind::hangup())?);
        Ok(Self([signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?]))
    }

    async fn or<T>(&mut self, step: impl Future<Output = Result<T>>) -> Result<T> {
        let [interrupt, terminate] = &mut self.0;
        tokio::select! {
            biased;
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            result = Box::pin(step) => return result,
        }
        Err(anyhow!("the import was interrupted"))
    }
}
