//! Decides which volume each mount of a stack gets.
//!
//! This file gathers the facts on the leader. The modules below it decide without I/O.

mod adoption;
pub(super) mod anonymous;
mod directories;
mod facts;
mod inheritance;
mod order;
pub(super) mod paths;

use bramble_api_types::{
    ErrorDetail,
    container::write_image,
    mount::Mount,
    service::STACK_LABEL,
    stack::{Layout, LayoutRequest},
};
use bramble_cluster::{ClusterState, DIRECTORY_LABEL, Rejection, ServiceSpec, limits};
use bramble_images::Credentials;
use bramble_planner::{shared_folders::resolve_aliases, volumes::options::unapplied};
use futures_util::future::join_all;

use self::facts::{DetailedRefusal, Facts};
use super::digests;
use crate::{
    Control,
    images::declared_volumes,
    services::{data, request},
    volume_survey::{FoundVolume, Query, Survey},
};

const EDIT_ADVICE: &str = "edit the volume's files in the dashboard or with \
    `bramble volume files edit`, or overwrite them with `bramble volume cp`";

/// Lays out the volumes of a stack without changing anything. Runs on the leader.
pub async fn plan(
    control: &Control,
    stack: String,
    mut request: LayoutRequest,
    credentials: Option<Credentials>,
) -> Layout {
    let layout = async {
        if request.services.len() > limits::SERVICES {
            let reason = Rejection::OverLimit {
                what: "services".to_owned(),
                limit: limits::SERVICES as u64,
            }
            .to_string();
            let first_excess = request.services[limits::SERVICES].name.clone();
            return Err(DetailedRefusal((first_excess, reason), ErrorDetail::Whole));
        }
        // An image declares volumes, so its digest is chosen first.
        let pinned = digests::pin(control, &stack, &mut request, credentials.as_ref()).await;
        let pinned = pinned.map_err(|it| DetailedRefusal(it, ErrorDetail::key("image")))?;
        let facts = gather(control, stack, request, credentials).await?;
        let mut layout = decide(&facts, pinned)?;
        layout.warnings.extend(Box::pin(predict_skipped(control, &facts, &layout)).await);
        Ok(layout)
    };
    layout.await.unwrap_or_else(|DetailedRefusal(refusal, detail)| Layout {
        refusal: Some(refusal),
        refusal_detail: Some(detail),
        ..Layout::default()
    })
}

/// Warnings about files that nodes did not deliver or remove. Runs on the leader.
pub async fn skipped_files(control: &Control, stack: &str) -> Vec<String> {
    let survey = Survey::take(control, &Query::default()).await;
    let own =
        survey.volumes().filter(|it| it.labels.get(STACK_LABEL).is_some_and(|it| it == stack));
    let warnings = own.filter(|volume| !volume.skipped.is_empty()).map(|volume| {
        let (name, files) = (&volume.name, &volume.skipped);
        let path = volume.labels.get(DIRECTORY_LABEL).unwrap_or(name);
        format!("{path}: skipped {files} to protect the data in volume {name}: {EDIT_ADVICE}")
    });
    warnings.chain(leftover_files(&control.cluster.state(), &survey, stack)).collect()
}

/// Warnings about the files that a deployment would not write to existing volumes.
async fn predict_skipped(control: &Control, facts: &Facts, layout: &Layout) -> Vec<String> {
    let (mut query, mut warnings) = (Query::default(), Vec::new());
    for (directory, sources) in &layout.contents {
        let volume = paths::volume_name(&facts.stack, directory);
        for (subpath, source) in sources.iter().filter(|_| facts.has_volume(&volume)) {
            for (path, file) in
                facts.paths.get(&absolute(source)).into_iter().flat_map(|it| &it.1.files)
            {
                let path = format!("{subpath}/{path}").trim_matches('/').to_owned();
                query.deliveries.entry(volume.clone()).or_default().insert(path, file.clone());
            }
        }
    }
    if !query.deliveries.is_empty() {
        let reports = Survey::take(control, &query).await.reports.into_values();
        warnings.extend(reports.flat_map(|report| report.would_skip).map(|(volume, files)| {
            format!("{files} will be skipped, because the data in volume {volume} has changed: {EDIT_ADVICE}")
        }));
    }
    warnings.sort();
    warnings.dedup();
    warnings
}

/// Warnings about delivered files that are still in a mounted volume, but no longer in the stack.
fn leftover_files(state: &ClusterState, survey: &Survey, stack: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    for (node, report) in &survey.reports {
        let host = state.node(*node).map_or("NODE", |node| &node.description.hostname);
        for FoundVolume { name, leftovers, .. } in &report.volumes {
            let mut mounts =
                state.services_of(stack).flat_map(|service| data::mounts(&service.spec));
            if !leftovers.is_empty() && mounts.any(|mount| data::source_of(mount) == name) {
                warnings.push(format!(
                    "volume {name} still has {leftovers} from an earlier revision: to delete a \
                     file, run `bramble volume files rm {host}/{name}:FILE`"
                ));
            }
        }
    }
    warnings
}

async fn gather(
    control: &Control,
    stack: String,
    request: LayoutRequest,
    credentials: Option<Credentials>,
) -> Result<Facts, DetailedRefusal> {
    let services = parse(&request)?;
    let paths = request.paths.into_iter().map(|(source, it)| (absolute(&source), (source, it)));
    let (state, paths) = (control.cluster.state(), paths.collect());
    let mut facts = Facts {
        stack,
        state,
        services,
        paths,
        volumes_from: request.volumes_from,
        ..Facts::default()
    };
    let mut lookups = Vec::new();
    for spec in &facts.services {
        let stored = || Credentials::read(&request::stored_login(spec, facts.previous(spec)));
        let credentials = credentials.clone().or_else(stored);
        lookups.push(declared_volumes(
            control,
            write_image(&spec.task.container.image),
            credentials,
        ));
    }
    facts.image_volumes = join_all(lookups).await;
    let has_mounts = facts.services.iter().any(|spec| !spec.task.container.mounts.is_empty());
    if has_mounts || facts.image_volumes.iter().flatten().any(|targets| !targets.is_empty()) {
        facts.survey = Survey::take(control, &adoption::query(&facts)).await;
    }
    Ok(facts)
}

fn parse(request: &LayoutRequest) -> Result<Vec<ServiceSpec>, DetailedRefusal> {
    let mut services = Vec::new();
    for mut service in request.services.iter().cloned() {
        for mount in &mut service.task_template.container_spec.mounts {
            if request.paths.contains_key(&mount.source) {
                mount.source = absolute(&mount.source);
            }
        }
        let name = service.name.clone();
        services.push(service.into_cluster(None).map_err(|error| {
            DetailedRefusal((name, error.to_string()), ErrorDetail::of_field(&error.field))
        })?);
    }
    Ok(services)
}

/// Lets the path of a Windows client pass as a bind source.
fn absolute(source: &str) -> String {
    format!("/{}", source.trim_start_matches('/'))
}

fn decide(facts: &Facts, mut layout: Layout) -> Result<Layout, DetailedRefusal> {
    let mut services = facts.services.clone();
    directories::assign(facts, &mut services, &mut layout)?;
    let Facts { state, survey, .. } = facts;
    layout.warnings.extend(leftover_files(state, survey, &facts.stack));
    for index in inheritance::order(facts)? {
        inheritance::inherit(facts, &mut services, index)?;
        let (spec, declared) = (&mut services[index], &facts.image_volumes[index]);
        resolve_aliases(state, &mut spec.task).map_err(|reason| (spec.name.clone(), reason))?;
        state.redirect_mounts(&mut spec.task);
        let assigned = anonymous::assign(facts, spec, declared.as_ref());
        let mut warnings = assigned.map_err(|reason| (spec.name.clone(), reason))?;
        let previous = facts.previous(spec);
        data::check_binds(state, spec, previous)
            .and_then(|()| data::check_external(state, survey, spec))
            .and_then(|()| data::check_options(state, survey, spec, previous))
            .and_then(|()| unapplied(state, spec).map_or(Ok(()), Err))
            .map_err(|reason| (spec.name.clone(), reason))?;
        spec.tls_hosts().map_err(|error| {
            DetailedRefusal(
                (spec.name.clone(), error.to_string()),
                ErrorDetail::key("deploy.labels"),
            )
        })?;
        warnings.extend(data::copy_warning(state, spec));
        warnings.extend(bramble_api_types::service_label_warnings(spec));
        layout.warnings.extend(warnings.iter().map(|it| format!("{}: {it}", spec.name)));
    }
    for spec in order::deployment_order(facts, services) {
        let mut mounts: Vec<Mount> = data::mounts(&spec).map(Mount::from_cluster).collect();
        for mount in &mut mounts {
            if let Some((source, _)) = facts.paths.get(&mount.source) {
                mount.source.clone_from(source);
            }
        }
        layout.services.push((spec.name, mounts));
    }
    Ok(layout)
}
