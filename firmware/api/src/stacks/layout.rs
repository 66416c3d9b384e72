//! `POST /bramble/stacks/{name}/layout`: decides which volume each mount of a stack gets.
//!
//! This file gathers the facts on the leader. The modules below it decide without I/O.

mod adoption;
mod anonymous;
mod directories;
mod facts;
mod order;
mod paths;

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::HeaderMap,
};
use bramble_api_types::{
    container::write_image,
    mount::Mount,
    service as json,
    stack::{Layout, LayoutRequest},
};
use bramble_cluster::{DIRECTORY_LABEL, ServiceSpec};
use bramble_compose::stack::STACK_LABEL;
use bramble_control::{
    Control,
    images::declared_volumes,
    services::data,
    volume_survey::{Query, Survey},
};
use bramble_images::Credentials;
use futures_util::future::join_all;

use self::facts::{Facts, Refusal};
use crate::{body, error::ApiError, images::credentials};

pub(super) async fn respond(
    State(control): State<Arc<Control>>,
    Path(stack): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Layout>, ApiError> {
    let request = body::read(body::json(&headers, body).await?)?;
    let layout = match gather(&control, stack, request, &headers).await {
        Ok(facts) => decide(&facts),
        Err(refusal) => Err(refusal),
    };
    Ok(Json(layout.unwrap_or_else(|it| Layout { refusal: Some(it), ..Layout::default() })))
}

/// `GET /bramble/stacks/{name}/skipped-files`: warnings about files that nodes did not deliver.
pub(super) async fn skipped_files(
    State(control): State<Arc<Control>>,
    Path(stack): Path<String>,
) -> Json<Vec<String>> {
    let survey = Survey::take(&control, &Query::default()).await;
    let own = survey.volumes().filter(|it| it.labels.get(STACK_LABEL) == Some(&stack));
    let warnings = own.filter(|volume| !volume.skipped.is_empty()).map(|volume| {
        let (name, files) = (&volume.name, &volume.skipped);
        let path = volume.labels.get(DIRECTORY_LABEL).unwrap_or(name);
        format!(
            "{path}: skipped {files} to protect the data in volume {name}: use `bramble volume cp` \
             to overwrite it"
        )
    });
    Json(warnings.collect())
}

async fn gather(
    control: &Control,
    stack: String,
    request: LayoutRequest,
    headers: &HeaderMap,
) -> Result<Facts, Refusal> {
    let services = parse(&request)?;
    let paths = request.paths.into_iter().map(|(source, it)| (absolute(&source), (source, it)));
    let (state, paths) = (control.cluster.state(), paths.collect());
    let mut facts = Facts { stack, state, services, paths, ..Facts::default() };
    let mut lookups = Vec::new();
    for spec in &facts.services {
        let stored = || Credentials::read(&facts.previous(spec)?.registry_login);
        let credentials = credentials::of_request(headers).or_else(stored);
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

fn parse(request: &LayoutRequest) -> Result<Vec<ServiceSpec>, Refusal> {
    let mut services = Vec::new();
    for mut service in request.services.iter().cloned() {
        let name = service["Name"].as_str().unwrap_or_default().to_owned();
        let mounts = service.pointer_mut("/TaskTemplate/ContainerSpec/Mounts");
        for mount in mounts.and_then(|mounts| mounts.as_array_mut()).into_iter().flatten() {
            if let Some(it) = mount["Source"].as_str().filter(|it| request.paths.contains_key(*it))
            {
                mount["Source"] = absolute(it).into();
            }
        }
        let spec = serde_json::from_value::<json::ServiceSpec>(service);
        let spec = spec.map_err(|error| (name.clone(), error.to_string()))?;
        services.push(spec.into_cluster(None).map_err(|error| (name, error.to_string()))?);
    }
    Ok(services)
}

/// Lets the path of a Windows client pass as a bind source.
fn absolute(source: &str) -> String {
    format!("/{}", source.trim_start_matches('/'))
}

fn decide(facts: &Facts) -> Result<Layout, Refusal> {
    let (mut layout, mut services) = (Layout::default(), facts.services.clone());
    directories::assign(facts, &mut services, &mut layout)?;
    let Facts { state, survey, .. } = facts;
    for (spec, declared) in services.iter_mut().zip(&facts.image_volumes) {
        let assigned = anonymous::assign(facts, spec, declared.as_ref());
        let mut warnings = assigned.map_err(|reason| (spec.name.clone(), reason))?;
        let previous = facts.previous(spec);
        data::check_binds(state, spec, previous)
            .and_then(|()| data::check_external(state, survey, spec))
            .and_then(|()| data::check_options(state, survey, spec, previous))
            .map_err(|reason| (spec.name.clone(), reason))?;
        warnings.extend(data::copy_warning(spec));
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

#[cfg(test)]
mod tests;
