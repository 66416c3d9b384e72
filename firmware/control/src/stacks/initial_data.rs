//! Finds the volume behind each mount of a stack, and a node for those that accept data.

use std::collections::BTreeMap;

use bramble_api_types::{
    escape,
    initial_data::{DataMount, DataPlan, DataRequest, DataState, DataVolume, SUPPLIED_LABEL},
};
use bramble_cluster::{
    CONTENT_LABEL, ClusterState, FILE_LABEL, Mount, MountKind, Node, SUBPATH_LABEL, ServiceMode,
    ServiceSpec,
};
use bramble_planner::volumes::initial_node::{Criteria, choose, required_inputs};

use crate::{
    Control, ControlError, leader,
    peer::{self, Call},
    protection::untracked,
    services::data::{holds_data, mounts, source_of},
    volume_survey::{Query, Survey},
};

const SLOT: &str = "{{.Task.Slot}}";
/// The number of replicas whose own volumes are listed.
const SLOTS_MAX: u64 = 100;

/// Plans without changing anything. Runs from any node.
pub async fn plan(
    control: &Control,
    stack: &str,
    request: &DataRequest,
) -> Result<DataPlan, ControlError> {
    let call = Call::post(format!("/bramble/stacks/{}/data-plan", escape(stack)), request);
    let local = Box::pin(plan_on_leader(control, stack, request));
    leader::run_unlocked(control, Call { is_read: true, ..call }, local).await
}

async fn plan_on_leader(
    control: &Control,
    stack: &str,
    request: &DataRequest,
) -> Result<DataPlan, ControlError> {
    let services = request.services.iter().map(|it| it.clone().into_cluster(None));
    let services = services.collect::<Result<Vec<_>, _>>()?;
    let survey = Survey::take(control, &Query::default()).await;
    let (state, requested) = (control.cluster.state(), volumes(stack, &services));
    let inputs = services.iter().flat_map(|spec| required_inputs(&state, spec)).collect();
    let files = untracked::locate(control, inputs).await;
    let holders = survey
        .reports
        .iter()
        .filter(|(_, report)| report.volumes.iter().any(|it| requested.contains_key(&it.name)));
    let criteria = Criteria {
        services: &services,
        free: survey.reports.iter().map(|(id, report)| (*id, report.free)).collect(),
        holders: holders.map(|(id, _)| *id).collect(),
        architecture: &request.architecture,
        chosen: request.node.as_ref().map(|name| peer::find_node(control, name)).transpose()?,
        files,
    };
    let node = choose(&state, &criteria).map_err(ControlError::Conflict)?;
    let volumes = requested.into_iter().map(|(name, (mount, mounts))| DataVolume {
        mounts,
        ..describe(&state, &survey, node, stack, &name, mount)
    });
    Ok(DataPlan {
        node: node.id.to_string(),
        hostname: node.description.hostname.clone(),
        architecture: node.description.platform.architecture.clone(),
        free: criteria.free[&node.id],
        volumes: volumes.collect(),
    })
}

/// By volume name or bind source: its first mount, and all places where it is mounted.
fn volumes<'a>(
    stack: &str,
    services: &'a [ServiceSpec],
) -> BTreeMap<String, (&'a Mount, Vec<DataMount>)> {
    let mut volumes = BTreeMap::new();
    for spec in services {
        let service = spec.name.strip_prefix(&format!("{stack}_")).unwrap_or(&spec.name);
        for mount in mounts(spec).filter(|mount| holds_data(mount)) {
            let name = source_of(mount).replace("{{ ", "{{").replace(" }}", "}}");
            let name = name.replace("{{.Service.Name}}", &spec.name);
            let slots = match spec.mode {
                ServiceMode::Replicated { replicas } if name.contains(SLOT) => {
                    (1..=u64::from(replicas).min(SLOTS_MAX)).map(Some).collect()
                }
                _ => vec![None],
            };
            for slot in slots {
                let name =
                    slot.map_or_else(|| name.clone(), |it| name.replace(SLOT, &it.to_string()));
                volumes.entry(name).or_insert_with(|| (mount, Vec::new())).1.push(DataMount {
                    service: service.to_owned(),
                    slot,
                    target: mount.target.clone(),
                    subpath: mount.label(SUBPATH_LABEL).unwrap_or_default().to_owned(),
                });
            }
        }
    }
    volumes
}

fn describe(
    state: &ClusterState,
    survey: &Survey,
    node: &Node,
    stack: &str,
    name: &str,
    mount: &Mount,
) -> DataVolume {
    let mut volume = DataVolume {
        volume: name.to_owned(),
        node: node.id.to_string(),
        hostname: node.description.hostname.clone(),
        file: mount.label(FILE_LABEL).map(str::to_owned),
        ..DataVolume::default()
    };
    let unsupported =
        |reason| DataVolume { state: DataState::Unsupported, reason, ..volume.clone() };
    let MountKind::Volume { labels, options, .. } = &mount.kind else {
        return unsupported(format!(
            "{name} is a path on a node, and starts empty if it is missing: to supply its data, change it to a relative path such as ./data"
        ));
    };
    if !options.is_empty() || name.contains("{{") {
        return unsupported(format!(
            "volume {name} has driver options or a name for each node: create it, and fill it with `bramble volume cp`"
        ));
    }
    let own_prefix = format!("{stack}:");
    let replicated_import = state.volumes().named(name).find(|record| {
        record.replication.is_some()
            && !record.is_superseded
            && record
                .copy
                .labels
                .get(SUPPLIED_LABEL)
                .is_some_and(|origin| origin.starts_with(&own_prefix))
    });
    if let Some(record) = replicated_import {
        return unsupported(record.overwrite_refusal());
    }
    let is_out_of_reach = |node| !survey.reports.contains_key(&node);
    let mut recorded = state.volumes().named(name).filter(|it| !it.is_superseded);
    let mut taken =
        recorded.find(|it| it.replication.is_some() || is_out_of_reach(it.node)).map(|it| it.node);
    for (id, report) in &survey.reports {
        let Some(found) = report.volumes.iter().find(|it| it.name == name) else { continue };
        if taken.is_none() {
            volume.origin = found.labels.get(SUPPLIED_LABEL).cloned();
            volume.state = if found.is_supplied { DataState::Supplied } else { DataState::New };
            taken = (*id != node.id || !(found.is_supplied || found.is_empty)).then_some(*id);
        }
    }
    if let Some(holder) = taken {
        let hostname = state.hostname(holder);
        let reason = format!("volume {name} already exists on {hostname}");
        return DataVolume {
            state: DataState::Exists,
            node: holder.to_string(),
            hostname,
            reason,
            ..volume
        };
    }
    let mut labels = labels.clone();
    labels.retain(|key, _| key != CONTENT_LABEL && key != SUBPATH_LABEL);
    let labels = escape(&serde_json::json!(labels).to_string());
    let upload =
        format!("/bramble/volumes/{}/initial-data?node={}&labels={labels}", escape(name), node.id);
    DataVolume { upload, ..volume }
}
