//! `GET /containers/json`

use std::{cmp::Reverse, collections::BTreeSet, sync::Arc, time::Duration};

use axum::{extract::State, http::HeaderMap, response::Response};
use bramble_api_types::partial::Partial;
use bramble_containers::now;
use bramble_control::{
    Control, ControlError, buildkit,
    containers::{Kind, Subject, compose},
    filters::Filters,
    peer,
};
use futures_util::FutureExt;
use serde_json::Value;

use super::listed::{self, FILTERS, ListedContainer};
use crate::{error::ApiError, parameters::Parameters, partial::partial_json, view::View};

/// How long a node may take to list its containers, and to measure them.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);
const MEASURE_TIMEOUT: Duration = Duration::from_secs(60);

/// What each node selects by itself.
#[derive(Debug, Clone)]
struct Selection {
    view: View,
    spans_nodes: bool,
    filters: Filters,
    includes_stopped: bool,
    has_sizes: bool,
}

pub(super) async fn list(
    State(control): State<Arc<Control>>,
    headers: HeaderMap,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let filters = parameters.filters(&FILTERS)?;
    listed::check(&filters)?;
    let has_filter = |keys: [&str; 2]| keys.iter().any(|key| filters.values(key).next().is_some());
    let limit = parameters.get("limit").and_then(|limit| limit.parse().ok());
    let limit = limit.filter(|limit| *limit > 0);
    let view = View::of(&headers);
    let selection = Selection {
        view,
        spans_nodes: parameters.get("node").is_none()
            && view.spans_nodes(&control, &headers, &filters),
        filters: filters.without(&["before", "since"]),
        includes_stopped: parameters.flag("all")
            || has_filter(["status", "exited"])
            || limit.is_some(),
        has_sizes: parameters.flag("size"),
    };
    let mut containers = gather(&control, &selection).await;
    if has_filter(["before", "since"]) {
        let filters_nothing = Filters::default();
        let everything = Selection {
            filters: filters_nothing,
            includes_stopped: true,
            has_sizes: false,
            ..selection
        };
        let everything = gather(&control, &everything).await.value;
        let allowed = between(&everything, &filters)?;
        containers.value.retain(|container| allowed.contains(&container["Id"].as_str()));
    }
    containers.value.truncate(limit.unwrap_or(usize::MAX));
    Ok(partial_json(containers))
}

/// The selected containers, the newest first.
async fn gather(control: &Control, selection: &Selection) -> Partial<Vec<Value>> {
    let Selection { view, includes_stopped, has_sizes, .. } = *selection;
    let query = format!("all={includes_stopped}&size={has_sizes}&{}", selection.filters.to_query());
    let call = view.call(format!("/containers/json?{query}"));
    let own = local(control, selection);
    let mut containers = if selection.spans_nodes {
        let limit = if has_sizes { MEASURE_TIMEOUT } else { LIST_TIMEOUT };
        let answers = peer::ask_all(control, &call, own.map(Ok).boxed(), limit).await;
        let mut all = Partial { value: Vec::new(), unanswered: peer::unanswered(&answers) };
        for answer in answers {
            let is_own = answer.node == control.cluster.node;
            let found = answer.result.into_iter().flatten();
            all.value
                .extend(found.filter(|found| is_own || view.includes_remote(&found["Labels"])));
        }
        all.value.sort_by_cached_key(|container| Reverse(container["Created"].as_u64()));
        all
    } else {
        Partial { value: own.await, unanswered: Vec::new() }
    };
    if view == View::Compose {
        hide_shadowed_stacks(control, &mut containers.value);
    }
    containers
}

async fn local(control: &Control, selection: &Selection) -> Vec<Value> {
    let map = control.node.network_map();
    let is_replaced = |subject: &Subject| match &subject.kind {
        Kind::Task(container) if selection.view != View::Node && subject.run().is_none() => {
            let task = container.task.as_ref();
            task.is_none_or(|task| {
                compose::Identity::of(task, &map).is_some() && !compose::holds_name(task)
            })
        }
        _ => false,
    };
    let mut containers = Vec::new();
    let subjects = match selection.view {
        View::Node => Subject::all(control),
        View::Cluster | View::Compose => Subject::all_with_stopped(control),
    };
    for subject in subjects.iter().filter(|subject| !is_replaced(subject)) {
        let container = ListedContainer::new(control, subject, selection.view);
        let is_up = ["running", "paused", "restarting"].contains(&container.state);
        // Docker's own builder is no container, so scripts expect none after a build.
        let is_hidden = container.name.trim_start_matches('/') == buildkit::NAME
            && container.labels.contains_key(buildkit::LABEL)
            && !selection.filters.values("label").any(|label| label == buildkit::LABEL);
        if !is_hidden
            && (is_up || selection.includes_stopped)
            && container.matches_filters(&selection.filters)
        {
            containers.push(container);
        }
    }
    if selection.has_sizes {
        super::measure(control, &mut containers).await;
    }
    containers.sort_by_key(|container| Reverse(container.created));
    let now = now();
    containers.iter().map(|container| container.to_json(now)).collect()
}

/// A project whose own containers are still on this node sees only those, so that Compose can remove
/// them after the project has become a stack.
fn hide_shadowed_stacks(control: &Control, containers: &mut Vec<Value>) {
    let standalone = control.engine.list();
    let labels = standalone.iter().map(|container| &container.config.labels);
    let projects = Vec::from_iter(labels.filter_map(|labels| labels.get(compose::PROJECT_LABEL)));
    containers.retain(|container| {
        let labels = &container["Labels"];
        !View::Compose.includes_remote(labels)
            || projects.iter().all(|project| labels[compose::PROJECT_LABEL] != **project)
    });
}

/// The IDs that pass the filters `before` and `since`, which name one of `everything`.
fn between<'a>(
    everything: &'a [Value],
    filters: &Filters,
) -> Result<BTreeSet<Option<&'a str>>, ControlError> {
    let position = |name: &str| {
        let listed_name = format!("/{}", name.trim_start_matches('/'));
        let is_match = |container: &Value| {
            container["Names"][0] == listed_name
                || container["Id"].as_str().is_some_and(|id| id.starts_with(name))
        };
        let missing = || ControlError::NoSuchContainer { name: name.to_owned() };
        everything.iter().position(is_match).ok_or_else(missing)
    };
    let mut range = 0..everything.len();
    for name in filters.values("before") {
        range.start = range.start.max(position(name)? + 1);
    }
    for name in filters.values("since") {
        range.end = range.end.min(position(name)?);
    }
    let allowed = everything.get(range).unwrap_or_default();
    Ok(allowed.iter().map(|container| container["Id"].as_str()).collect())
}
