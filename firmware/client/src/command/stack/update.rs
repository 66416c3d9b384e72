//! `bramble stack update`.

use std::io::{self, IsTerminal};

use anyhow::{Result, bail};
use bramble_api_types::{
    apps::{Answers, AppStatus},
    stack::ResolveImage,
    stack_update::{
        CheckpointVolume, ImageChange, TrialOptions, TrialPlan, UpdatePlan, UpdateRequest,
    },
};
use bramble_compose::{
    deploy::{ContentImage, adopt, deploy_request, existing, needed_builds, prepare, preview},
    stack::{Step, plan},
};
use clap::Args;
use hyper::Method;

use super::{
    build, build_images, files,
    preview::{PlanFormat, print_changes},
    sources::{Disk, Sources},
    updates::{explain_missing_route, seconds},
    waiting::{Deployment, path},
};
use crate::{
    api::{Client, Query, is_unknown_route, json_body},
    command::{
        app_choices::AppChoices,
        human::{binary_size, short_id},
        operation::Follower,
        output::{print, warn},
        printable::{printable, printable_lines},
        prompt::is_confirmed,
    },
};

/// Update a stack, and restore its images and data if the new version fails.
#[derive(Debug, Args)]
pub struct Update {
    /// Stack name
    #[arg(value_name = "STACK")]
    name: String,
    /// Update only this service (default: all)
    #[arg(long = "service", value_name = "SERVICE", conflicts_with = "files")]
    services: Vec<String>,
    /// Move a service to another tag, also in the stored Compose files
    #[arg(long = "tag", value_name = "SERVICE=TAG", value_parser = service_tag, conflicts_with = "files")]
    tags: Vec<(String, String)>,
    #[command(flatten)]
    sources: Sources,
    /// With -c: remove the objects that are no longer in the Compose files
    #[arg(long, requires = "files")]
    prune: bool,
    /// With -c: also build the images that already exist
    #[arg(long, requires = "files")]
    build: bool,
    /// With -c: when to look up image tags, as in `stack deploy`
    #[arg(long, value_name = "WHEN", requires = "files")]
    resolve_image: Option<ResolveImage>,
    /// Ignore a new version in the store that the stack was installed from
    #[arg(long, conflicts_with = "files")]
    images_only: bool,
    #[command(flatten)]
    choices: AppChoices,
    /// Leave a mount, or a directory in one, out of this and later checkpoints
    #[arg(long, value_name = "MOUNT")]
    exclude: Vec<String>,
    /// Keep a mount in this and later checkpoints
    #[arg(long, value_name = "MOUNT")]
    include: Vec<String>,
    /// Ask before restoring the checkpoint
    #[arg(long)]
    manual_rollback: bool,
    /// Update even if a path starts empty or gets other data
    #[arg(long)]
    allow_mount_changes: bool,
    /// Time for which the new version must pass its checks (default: 30s)
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    monitor: Option<u32>,
    /// Time for which it may fail its checks while it does no work (default: 10m)
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    idle_timeout: Option<u32>,
    /// Show the plan without applying it
    #[arg(long, conflicts_with = "detach")]
    dry_run: bool,
    /// Do not prompt before the update
    #[arg(short, long)]
    yes: bool,
    /// Print the operation's ID instead of waiting for it
    #[arg(short, long)]
    detach: bool,
}

impl Update {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let (name, mut follower) = (&self.name, Follower::new(client)?);
        let mut request = self.request(follower.id.clone());
        if request.tags.len() < self.tags.len() {
            bail!("--tag names a service more than once");
        }
        let mut warned = Vec::new();
        let (contents, steps) = match self.sources.names_files()? {
            true => self.load(client, &mut request, &mut warned).await?,
            false => Default::default(),
        };
        let prompts = !self.yes && !self.dry_run && io::stdin().is_terminal();
        request.app = self.store_update(client, &request, prompts).await?;
        let mut plan = self.send(client, "trial-plan", &request).await?;
        if prompts && choose_volumes(&plan, &mut request.options)? {
            plan = self.send(client, "trial-plan", &request).await?;
        }
        let Some(trial) = &plan.trial else {
            return self.report(&format!("Stack {name} is up to date\n"));
        };
        if !self.detach && !plan.changes.is_empty() {
            print_changes(&plan.changes, &PlanFormat::default())?;
        }
        self.report(&describe(&plan.images, trial))?;
        warn_once(
            &mut warned,
            &[&plan.warnings[..], &trial.warnings, &plan.mount_changes].concat(),
        );
        if let Some(obstacle) = &trial.obstacle {
            bail!("{obstacle}");
        } else if !plan.mount_changes.is_empty() && !self.allow_mount_changes {
            bail!(
                "a service could start without its data, so nothing was changed: if that is intended, use --allow-mount-changes"
            );
        } else if self.dry_run {
            return Ok(());
        } else if prompts && !is_confirmed(&format!("Update stack {name}?"), "--yes")? {
            bail!("cancelled: nothing was changed");
        }
        for image in contents {
            files::upload(client, image, self.detach).await?;
        }
        adopt(client, &steps).await?;
        request.confirmed = Some(plan.images);
        let started = follower.launch(self.send(client, "trial", &request)).await?;
        if started.is_some_and(|plan| plan.operation.is_none()) {
            return self.report(&format!("Stack {name} is up to date\n"));
        } else if self.detach {
            return print(&format!("{}\n", follower.id));
        }
        eprintln!(
            "started operation {:.12}; it continues if this command is interrupted",
            follower.id
        );
        let update = Deployment {
            name: name.clone(),
            operation: Some(follower.id),
            warnings: warned,
            ..Deployment::default()
        };
        if request.deployment.is_some() {
            update.finish(client).await
        } else {
            update.wait(client).await
        }?;
        print(&format!("Updated {name}\n"))
    }

    fn request(&self, operation: String) -> UpdateRequest {
        UpdateRequest {
            services: self.services.clone(),
            tags: self.tags.iter().cloned().collect(),
            allow_mount_changes: self.allow_mount_changes,
            options: TrialOptions {
                exclude: self.exclude.clone(),
                include: self.include.clone(),
                manual_rollback: self.manual_rollback,
                monitor_seconds: self.monitor,
                idle_timeout_seconds: self.idle_timeout,
                operation: Some(operation),
            },
            ..UpdateRequest::default()
        }
    }

    /// The answers for a new version of the stack's catalogue entry, if that is to be installed.
    async fn store_update(
        &self,
        client: &Client,
        request: &UpdateRequest,
        prompts: bool,
    ) -> Result<Option<Answers>> {
        let names_images = self.images_only || !self.services.is_empty() || !self.tags.is_empty();
        let mut status: Option<AppStatus> = None;
        if !names_images && request.deployment.is_none() {
            status = match client.get(&path(&self.name, "app"), &Query::new()).await {
                Err(error) if is_unknown_route(&error) => None,
                result => result?,
            };
        }
        let AppStatus { installed, update, error } = status.unwrap_or_default();
        warn(error.map(|error| printable(&error) + "; checking only the images").as_slice());
        let Some(update) = update else {
            if !self.choices.is_empty() {
                warn(&["--set, --location and --allow apply only to a store's new version".into()]);
            }
            return Ok(None);
        };
        self.report(&printable_lines(&format!(
            "Store:       {} {} -> {}\n{}",
            installed.title, installed.version, update.version, update.release_notes
        )))?;
        self.choices.answer(&update.questions, &update.digest, prompts).map(Some)
    }

    /// Adds the Compose files to the request, and returns what must precede its start.
    async fn load(
        &self,
        client: &Client,
        request: &mut UpdateRequest,
        warned: &mut Vec<String>,
    ) -> Result<(Vec<ContentImage>, Vec<Step>)> {
        let disk = Disk::default();
        let mut desired = self.sources.stack(Some(&self.name), self.resolve_image, &disk)?;
        let mut builds = needed_builds(client, &mut desired, self.build).await;
        if self.dry_run {
            builds.iter().try_for_each(build::check)?;
        } else {
            build_images(client, (&desired, &disk), &builds, self.prune, self.detach).await?;
            builds.clear();
        }
        let (desired, contents) = prepare(client, desired, &disk).await?;
        let existing = existing(client, &desired.name).await?;
        let preview = preview(client, &desired, &existing, self.prune).await?;
        warn_once(warned, &desired.warnings);
        warn_once(warned, &preview.remarks);
        if !self.detach {
            print_changes(&preview.changes, &PlanFormat::default())?;
        }
        request.deployment = Some(deploy_request(&desired, self.prune, &builds));
        Ok((contents, plan(&desired, &existing, self.prune)))
    }

    async fn send(
        &self,
        client: &Client,
        action: &str,
        request: &UpdateRequest,
    ) -> Result<UpdatePlan> {
        let path = path(&self.name, action);
        client
            .call(Method::POST, &path, &Query::new(), json_body(request)?)
            .await
            .map_err(explain_missing_route)
    }

    /// With `--detach`, standard output has only the operation's ID.
    fn report(&self, text: &str) -> Result<()> {
        if !self.detach {
            return print(text);
        }
        eprint!("{text}");
        Ok(())
    }
}

/// The preview, the plan and the result repeat each other's warnings.
fn warn_once(warned: &mut Vec<String>, warnings: &[String]) {
    let printed = warned.len();
    for warning in warnings {
        if !warned.contains(warning) {
            warned.push(warning.clone());
        }
    }
    warn(&warned[printed..]);
}

/// Asks about each large volume, and returns whether there was one.
fn choose_volumes(plan: &UpdatePlan, options: &mut TrialOptions) -> Result<bool> {
    let volumes = plan.trial.iter().flat_map(|trial| &trial.volumes);
    let mut large = Vec::from_iter(volumes.filter(|volume| volume.needs_choice));
    large.dedup_by_key(|volume| volume.name.clone());
    for CheckpointVolume { name, bytes, .. } in &large {
        let question = format!(
            "{name} holds {}. Media can be left out of checkpoints, but a database must not be. Leave it out from now on?",
            binary_size(*bytes)
        );
        let list = if is_confirmed(&question, "--yes")? {
            &mut options.exclude
        } else {
            &mut options.include
        };
        list.push(name.clone());
    }
    Ok(!large.is_empty())
}

fn describe(images: &[ImageChange], trial: &TrialPlan) -> String {
    let short = |image: &str| match image.split_once("@sha256:") {
        Some((name, digest)) => format!("{name} ({})", short_id(digest)),
        None if image.is_empty() => "none".to_owned(),
        None => image.to_owned(),
    };
    let mut lines = Vec::from_iter(images.iter().map(|ImageChange { service, old, new }| {
        format!("Image:       {service}: {} -> {}", short(old), short(new))
    }));
    for CheckpointVolume { name, node, bytes, excluded, .. } in &trial.volumes {
        let size = match excluded.join(", ").as_str() {
            "" => binary_size(*bytes),
            "." => "left out".to_owned(),
            paths => format!("{}, without {paths}", binary_size(*bytes)),
        };
        lines.push(format!("Checkpoint:  {name} on {node}: {size}"));
    }
    lines.push(match trial.is_rolling {
        true => "Downtime:    that of a rolling update; the stack has no data for a checkpoint"
            .to_owned(),
        false => format!(
            "Downtime:    until the whole stack has restarted and passed its checks for {} s",
            trial.monitor_seconds
        ),
    });
    lines.push(match &trial.asks_because {
        Some(reason) => format!("On failure:  asks before rolling back, because {reason}"),
        None if trial.volumes.iter().any(|volume| !volume.excluded.is_empty()) => {
            "On failure:  rolls back automatically, but asks if excluded files were changed"
                .to_owned()
        }
        None => "On failure:  rolls back automatically".to_owned(),
    });
    lines.join("\n") + "\n"
}

fn service_tag(text: &str) -> Result<(String, String), &'static str> {
    let (service, tag) = text.split_once('=').ok_or("expected SERVICE=TAG, such as web=1.2.3")?;
    Ok((service.to_owned(), tag.to_owned()))
}
