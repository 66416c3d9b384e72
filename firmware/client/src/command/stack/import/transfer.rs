//! The steps of an import that change the cluster.

use std::{
    io::{self, Write},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use bramble_api_types::{
    initial_data::{DataRequest, DataState, DataVolume},
    stack::{Base, DeployRequest},
    trash::{TrashListing, undo_advice},
};
use bramble_compose::{
    deploy::{self, Cluster, deploy_request, existing},
    stack::{Stack, Step, removal},
};
use bramble_images::TreeSummary;
use hyper::StatusCode;

use super::{
    docker::Docker,
    journal::{Journal, Phase},
    mounts::Source,
    plan::Plan,
    report::print_status,
};
use crate::{
    api::{ApiError, Client, Query},
    command::{
        human::decimal_size,
        service::wait_for_all,
        stack::{
            data::{self, tree},
            files,
            waiting::show_last_lines,
        },
    },
};

/// How long the containers of a removed stack may hold on to its volumes.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the cluster may be unreachable, as in an election.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Removes the stack and the used volumes of an earlier import. The volumes go to the trash.
pub(super) async fn discard(client: &Client, plan: &Plan, has_stack: bool) -> Result<()> {
    if has_stack {
        for step in removal(&existing(client, &plan.stack.name).await?) {
            print_status(&step);
            client.apply(&step).await.with_context(|| step.to_string())?;
        }
    }
    let deadline = Instant::now() + REMOVAL_TIMEOUT;
    for (_, volume) in plan.volumes(&plan.data)? {
        if volume.state == DataState::Exists && plan.owns(volume) {
            move_to_trash(client, volume, deadline).await?;
        }
    }
    Ok(())
}

/// Removes a volume, and prints how to get it back. Its containers have until `deadline` to end.
async fn move_to_trash(client: &Client, volume: &DataVolume, deadline: Instant) -> Result<()> {
    print_status(format!("Removing volume {}", volume.volume));
    let earlier = trash_entries(client, volume).await;
    while let Err(error) = tree::remove(client, volume, true).await {
        if status(&error) != Some(StatusCode::CONFLICT) || Instant::now() > deadline {
            return Err(error);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let entries = trash_entries(client, volume).await;
    if let Some(entry) = entries.iter().find(|entry| !earlier.contains(entry)) {
        print_status(undo_advice(entry));
    }
    Ok(())
}

/// The IDs of the entries with all of a volume, newest first. Earlier releases have no trash.
async fn trash_entries(client: &Client, volume: &DataVolume) -> Vec<String> {
    let listing = client.get::<TrashListing>("/bramble/trash", &Query::new()).await;
    let entries = listing.unwrap_or_default().entries.into_iter().filter(|entry| {
        entry.items.iter().any(|item| item.volume == volume.volume && item.path.is_none())
    });
    entries.map(|entry| entry.id).collect()
}

/// Runs the steps that do not require stopping the source.
pub(super) async fn prepare(client: &Client, docker: &Docker, plan: &Plan) -> Result<()> {
    for image in &plan.images {
        let result = image.transfer_to(client, docker, &plan.stack, &plan.data).await;
        result.with_context(|| format!("failed to transfer image {}", image.name))?;
    }
    for step in plan.networks.iter().cloned().map(Step::CreateNetwork) {
        print_status(&step);
        client.apply(&step).await.with_context(|| step.to_string())?;
    }
    Ok(())
}

/// Copies and verifies the data of the stopped source, and returns the stack that mounts it.
pub(super) async fn copy(client: &Client, docker: &Docker, plan: &Plan) -> Result<Stack> {
    // The plan may be hours old.
    let current = data::plan(client, &plan.stack.name, &plan.request).await?;
    let mut origins = Vec::new();
    for (source, volume) in plan.volumes(&current)? {
        ensure!(
            volume.state == DataState::New
                || (volume.state == DataState::Supplied && plan.owns(volume)),
            "volume {} was created or used in the meantime",
            volume.volume
        );
        let summary = source.tree.summarize().await?;
        let origin = plan.origin(summary.version);
        let copied = copy_volume(client, source, volume, (&summary, &origin)).await;
        copied.with_context(|| format!("failed to copy {}", source.name))?;
        origins.push(origin);
    }
    let (stack, contents) = deploy::prepare(client, plan.stack.clone(), &plan.view).await?;
    stack.warnings.iter().for_each(|warning| print_status(format!("warning: {warning}")));
    for image in contents {
        files::upload(client, image, true).await?;
    }
    let request = DataRequest { services: stack.services.clone(), ..plan.request.clone() };
    let stored = data::plan(client, &stack.name, &request).await?;
    for ((source, volume), origin) in plan.volumes(&stored)?.into_iter().zip(origins) {
        ensure!(
            volume.state == DataState::Supplied && volume.origin.as_ref() == Some(&origin),
            "volume {} does not hold the copy of {}",
            volume.volume,
            source.name
        );
        ensure!(
            plan.origin(source.tree.summarize().await?.version) == origin,
            "{} changed during the copy: stop the program that writes to it, and import again",
            source.name
        );
    }
    for member in &plan.project.members {
        let container = docker.container(&member.container.id).await?;
        ensure!(!container.state.running, "{} was started during the copy", container.name());
    }
    print_status("Verified the copy");
    Ok(stack)
}

async fn copy_volume(
    client: &Client,
    source: &Source,
    volume: &DataVolume,
    (summary, origin): (&TreeSummary, &str),
) -> Result<()> {
    if volume.state == DataState::Supplied {
        if volume.origin.as_deref() == Some(origin) {
            print_status(format!("Keeping volume {}: its source has not changed", volume.volume));
            return Ok(());
        }
        move_to_trash(client, volume, Instant::now()).await?;
    }
    print_status(format!(
        "Copying {} ({})",
        source.usages[0].mount_label(),
        decimal_size(summary.bytes)
    ));
    let sent = source.tree.send(client, volume, (summary, origin), false).await?;
    sent.warnings.iter().for_each(|warning| print_status(format!("warning: {warning}")));
    print_status(data::describe(volume, &sent));
    Ok(())
}

pub(super) async fn deploy(client: &Client, stack: &Stack, journal: &mut Journal) -> Result<()> {
    journal.enter(Phase::Deployed)?;
    let request = DeployRequest { base: Some(Base::New), ..deploy_request(stack, false, &[]) };
    let accepted = Cluster::submit(client, &stack.name, &request, false).await;
    // A stack of this name is then another user's, which an undo must not stop.
    if accepted.as_ref().is_err_and(|error| status(error).is_some_and(|it| it.is_client_error())) {
        journal.enter(Phase::Copying)?;
    }
    accepted?.map(drop).context("the cluster refused the deployment: check that it has the images")
}

/// Waits until all services of the copy run.
pub(super) async fn wait(client: &Client, stack: &str) -> Result<()> {
    print_status(format!("Starting stack {stack}"));
    let converged = retry_on_outage(|| async move {
        let services = existing(client, stack).await?.services;
        wait_for_all(client, &Vec::from_iter(services.into_iter().map(|it| it.id)), false).await
    });
    let mut reasons = Vec::new();
    for stuck in converged.await? {
        if writeln!(io::stderr(), "{} failed to start", stuck.service).is_ok() {
            show_last_lines(client, &stuck.service).await;
        }
        reasons.push(stuck.reason);
    }
    ensure!(reasons.is_empty(), "the copy failed to start: {}", reasons.join("; "));
    Ok(())
}

/// Repeats a request while the cluster is briefly unavailable.
pub(super) async fn retry_on_outage<T, F: Future<Output = Result<T>>>(
    request: impl Fn() -> F,
) -> Result<T> {
    let mut since = None;
    loop {
        match request().await {
            Err(error) if status(&error).is_none_or(|it| it.is_server_error()) => {
                if since.get_or_insert_with(Instant::now).elapsed() > OUTAGE_TIMEOUT {
                    return Err(error);
                }
            }
            result => return result,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn status(error: &anyhow::Error) -> Option<StatusCode> {
    error.downcast_ref::<ApiError>().map(|refused| refused.status)
}
