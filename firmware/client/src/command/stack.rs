//! `bramble stack …`: whole applications from Compose files.

mod backup;
mod build;
mod data;
mod export;
mod files;
#[cfg(target_os = "linux")]
mod import;
mod preview;
mod protect;
mod remote;
mod restore;
mod sources;
mod stored;
mod update;
mod updates;
mod waiting;
mod watch;

use anyhow::{Context, Result, bail};
use bramble_api_types::stack::ResolveImage;
use bramble_compose::{
    deploy::{Cluster, Preview, check, commit, existing, needed_builds, prepare, preview},
    stack::{ImageBuild, STACK_LABEL, Stack as Objects, Step, plan, removal},
};
use clap::{Args, Subcommand};

pub(super) use self::{
    preview::{PlanFormat, print_changes},
    updates::explain_missing_route,
    waiting::wait_until_running,
};
use self::{
    sources::{Disk, Sources},
    waiting::Deployment,
};
use super::{
    exit::Exit,
    logs::StackLogs,
    output::{ListFormat, print, warn},
    ps::{self, TaskFormat},
    service::{self, WaitOptions},
};
use crate::api::Client;

/// Stacks: whole applications from Compose files.
#[derive(Debug, Subcommand)]
pub enum Stack {
    /// Deploy a new stack or update an existing one
    #[command(alias = "up")]
    Deploy(Deploy),
    /// Show what a deployment would change; exit with status 1 if there are changes, or 2 on error
    Diff {
        /// Stack name (default: `name` in the Compose file, or the directory name)
        #[arg(value_name = "STACK")]
        name: Option<String>,
        #[command(flatten)]
        sources: Sources,
        /// Include the objects that `deploy --prune` would remove
        #[arg(long)]
        prune: bool,
        /// When to look up image tags: always, changed or never (default: as each `pull_policy` says, except for versions that were rolled back)
        #[arg(long, value_name = "WHEN")]
        resolve_image: Option<ResolveImage>,
        #[command(flatten)]
        format: PlanFormat,
    },
    /// Install newer images or Compose files, and restore the images and data if they fail
    Update(Box<update::Update>),
    /// The commands related to `update`.
    #[command(flatten)]
    Updates(updates::Updates),
    /// Print the merged and interpolated Compose configuration
    Config(Sources),
    /// List stacks
    #[command(alias = "list")]
    Ls {
        #[command(flatten)]
        format: ListFormat,
    },
    /// List the tasks of a stack
    Ps {
        /// Stack name
        #[arg(value_name = "STACK")]
        name: String,
        #[command(flatten)]
        format: TaskFormat,
    },
    /// List the services of a stack
    Services {
        /// Stack name
        #[arg(value_name = "STACK")]
        name: String,
        #[command(flatten)]
        format: ListFormat,
    },
    /// Show the logs of all services of a stack
    Logs(StackLogs),
    /// Print the stored Compose file of a stack, or write all its files to a directory
    Export(export::Export),
    /// Move a Compose project with its data and images from Docker on this computer
    #[cfg(target_os = "linux")]
    Import(Box<import::Import>),
    /// Back up all volumes of a stack at one moment, with its definition and own images
    Backup(backup::Backup),
    /// List the stack backups that can be restored, newest first
    Backups(backup::Backups),
    /// Restore a stack with its data, definition and images from a backup
    Restore(Box<restore::Restore>),
    /// Replicate all data of a stack and schedule its backups, after showing a plan
    Protect(Box<protect::Protect>),
    /// End the protection of a stack, and convert its volumes back to plain ones
    Unprotect(protect::Named),
    /// Hand a stack over to the node with its second copies, which restarts its services
    TestFailover(protect::Named),
    /// Commands for stored stacks.
    #[command(flatten)]
    Stored(stored::Stored),
    /// Remove stacks with their services, networks, secrets and configs; volumes are kept
    #[command(alias = "remove", alias = "down")]
    Rm {
        /// Stack names
        #[arg(required = true, value_name = "STACK")]
        names: Vec<String>,
    },
}

/// Deploy a new stack or update an existing one.
#[derive(Debug, Args)]
pub struct Deploy {
    /// Stack name (default: `name` in the Compose file, or the directory name)
    #[arg(value_name = "STACK")]
    name: Option<String>,
    #[command(flatten)]
    sources: Sources,
    /// Remove services, networks, secrets and configs that are no longer in the Compose files
    #[arg(long)]
    prune: bool,
    /// When to look up image tags: always, changed or never (default: as each `pull_policy` says, except for versions that were rolled back)
    #[arg(long, value_name = "WHEN")]
    resolve_image: Option<ResolveImage>,
    /// Also build the images that already exist
    #[arg(long)]
    build: bool,
    /// Fill a mount's new volume from a tar archive, a directory or its single file
    #[arg(long, value_name = "SERVICE:/TARGET=PATH", conflicts_with_all = ["watch", "dry_run"])]
    data: Vec<data::Supply>,
    /// Show the changes without applying them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    format: PlanFormat,
    /// Redeploy whenever a file changes, until Ctrl-C
    #[arg(short, long, conflicts_with_all = ["detach", "dry_run"])]
    watch: bool,
    /// Roll back if a service fails to converge, even after this command has exited
    #[arg(long)]
    rollback: bool,
    #[command(flatten)]
    auth: super::registry::RegistryAuth,
    #[command(flatten)]
    wait: WaitOptions,
}

impl Stack {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Deploy(deploy) => deploy.run(client).await,
            Self::Diff { name, sources, prune, resolve_image, format } => {
                let disk = Disk::default();
                let is_unchanged = async {
                    let desired = sources.stack(name.as_deref(), resolve_image, &disk)?;
                    let preview = diff(client, desired, &disk, prune, &format).await?;
                    if !preview.unknown_secrets.is_empty() {
                        bail!("failed to compare secrets: {}", preview.unknown_secrets.join(", "));
                    }
                    Ok(preview.is_unchanged())
                };
                let is_unchanged = is_unchanged.await.map_err(|error| Exit::failed(2, error))?;
                if is_unchanged { Ok(()) } else { Err(Exit::silent(1).into()) }
            }
            Self::Update(update) => update.run(client).await,
            Self::Updates(command) => {
                command.run(client).await.map_err(updates::explain_missing_route)
            }
            Self::Config(sources) => {
                let model = sources.load(&Disk::default())?;
                warn(&model.warnings);
                print(&format!("{}\n", serde_json::to_string_pretty(&model.json)?))
            }
            Self::Ls { format } => stored::list(client, &format).await,
            Self::Logs(logs) => logs.run(client).await,
            Self::Export(export) => export.run(client).await,
            #[cfg(target_os = "linux")]
            Self::Import(import) => import.run(client).await,
            Self::Backup(backup) => backup.run(client).await,
            Self::Backups(backups) => backups.run(client).await,
            Self::Restore(restore) => restore.run(client).await,
            Self::Protect(protect) => protect.run(client).await,
            Self::Unprotect(stack) => stack.unprotect(client).await,
            Self::TestFailover(stack) => stack.test_failover(client).await,
            Self::Stored(command) => command.run(client).await,
            Self::Ps { name, format } => {
                stored::warn_if_missing(client, &name).await;
                ps::list(client, vec![format!("label={STACK_LABEL}={name}")], &format).await
            }
            Self::Services { name, format } => {
                stored::warn_if_missing(client, &name).await;
                service::list(client, &[format!("label={STACK_LABEL}={name}")], &format).await
            }
            Self::Rm { names } => {
                for name in &names {
                    remove_stack(client, name).await?;
                }
                Ok(())
            }
        }
    }
}

/// Removes everything of a stack except its volumes, and prints each step.
pub(super) async fn remove_stack(client: &Client, name: &str) -> Result<()> {
    let steps = removal(&existing(client, name).await?);
    if steps.is_empty() {
        bail!("no such stack: {name}");
    }
    for step in &steps {
        print(&format!("{step}\n"))?;
        client.apply(step).await.with_context(|| step.to_string())?;
    }
    Ok(())
}

impl Deploy {
    async fn run(self, client: &Client) -> Result<()> {
        if self.watch {
            return watch::watch(&self, client).await;
        }
        let disk = Disk::default();
        let desired = self.sources.stack(self.name.as_deref(), self.resolve_image, &disk)?;
        if self.dry_run {
            return diff(client, desired, &disk, self.prune, &self.format).await.map(drop);
        }
        let has_files = !desired.relative_paths.is_empty();
        let deployment = self.apply(client, desired, &disk, false).await?;
        if self.wait.detach {
            return Ok(());
        }
        if has_files { deployment.finish(client).await } else { deployment.wait(client).await }
    }

    /// Deploys a stack. With `is_redeploy`, prints the differences and does nothing if there are none.
    async fn apply(
        &self,
        client: &Client,
        mut desired: Objects,
        disk: &Disk,
        is_redeploy: bool,
    ) -> Result<Deployment> {
        let specs = desired.services.iter().map(|service| &service.task_template.container_spec);
        self.auth.store(client, &Vec::from_iter(specs.map(|spec| spec.image.as_str()))).await?;
        let builds = needed_builds(client, &mut desired, self.build).await;
        build_images(client, (&desired, disk), &builds, self.prune, self.wait.quiet).await?;
        data::supply(client, (&desired, disk), &self.data, self.prune, self.wait.quiet).await?;
        let (ref desired, images) = prepare(client, desired, disk).await?;
        warn(&desired.warnings);
        let existing = existing(client, &desired.name).await?;
        let preview = preview(client, desired, &existing, self.prune).await?;
        let checked = check(client, desired, self.prune, &[]).await?;
        warn(&checked.warnings);
        warn(&preview.remarks);
        for image in images {
            files::upload(client, image, self.wait.quiet).await?;
        }
        let mut steps = plan(desired, &existing, self.prune);
        if is_redeploy && preview.is_unchanged() {
            steps.clear();
        }
        let rollback = self.rollback && !steps.is_empty();
        let accepted = commit(client, (desired, &checked), &steps, self.prune, rollback).await?;
        let is_unwatched = rollback && accepted.operation.is_none();
        if is_unwatched {
            let limit = match checked.outdated_node.is_some() || self.wait.detach {
                true => "has no effect",
                false => "works only while this command runs",
            };
            warn(&[format!("until all nodes are updated, --rollback {limit}")]);
        }
        if is_redeploy {
            print_changes(&preview.changes, &self.format)?;
        } else {
            steps.iter().try_for_each(|step| print(&format!("{step}\n")))?;
        }
        let services = steps.into_iter().filter_map(|step| match step {
            Step::CreateService(spec) | Step::UpdateService { spec, .. } => Some(spec.name),
            _ => None,
        });
        Ok(Deployment {
            name: desired.name.clone(),
            services: Some(services.collect()),
            operation: accepted.operation,
            reverts: (is_unwatched && !preview.is_unchanged()).then_some(accepted.revision),
            warnings: desired.warnings.clone(),
            is_quiet: self.wait.quiet,
        })
    }
}

/// A build moves a tag and takes minutes, so the deployment's other errors are found first.
async fn build_images(
    client: &Client,
    (desired, disk): (&Objects, &Disk),
    builds: &[ImageBuild],
    prune: bool,
    is_quiet: bool,
) -> Result<()> {
    if !builds.is_empty() {
        builds.iter().try_for_each(build::check)?;
        let (prepared, _) = prepare(client, desired.clone(), disk).await?;
        check(client, &prepared, prune, builds).await?;
    }
    for image in builds {
        build::build(client, image, is_quiet).await?;
    }
    Ok(())
}

/// Prints what a deployment would change.
async fn diff(
    client: &Client,
    mut desired: Objects,
    disk: &Disk,
    prune: bool,
    format: &PlanFormat,
) -> Result<Preview> {
    let builds = needed_builds(client, &mut desired, false).await;
    builds.iter().try_for_each(build::check)?;
    let (desired, _) = prepare(client, desired, disk).await?;
    warn(&desired.warnings);
    let existing = existing(client, &desired.name).await?;
    let preview = preview(client, &desired, &existing, prune).await?;
    warn(&check(client, &desired, prune, &builds).await?.warnings);
    warn(&preview.remarks);
    print_changes(&preview.changes, format)?;
    Ok(preview)
}

#[cfg(test)]
mod tests;
