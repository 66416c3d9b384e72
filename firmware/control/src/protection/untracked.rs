//! Finds data that is outside the catalog, and so has neither a copy nor a backup: the temporary
//! volumes of Swarm tasks, and read-only bind mounts whose files only one node has.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    time::Duration,
};

use bramble_cluster::{ClusterState, NodeId, Service, is_within};
use bramble_containers::{ANONYMOUS_LABEL, host_path};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::{sync::Mutex, time::timeout};

use crate::{
    Control,
    peer::{self, Call},
    volumes,
};

/// The route of [`report`]. Only nodes use it.
pub const ROUTE: &str = "/bramble/untracked-data";
const TIMEOUT: Duration = Duration::from_secs(10);
/// Held while directories are read, so that a hung disk occupies only one thread.
static READING: Mutex<()> = Mutex::const_new(());

/// Where one node has files.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    paths: BTreeSet<String>,
    /// The names of the containers that have files in an anonymous volume.
    containers: BTreeSet<String>,
}

/// Checks this node's anonymous volumes and the bind sources in `paths`.
pub async fn report(control: &Control, mut paths: BTreeSet<String>) -> Report {
    let (mut users, mut anonymous) =
        (volumes::users(control).await, control.engine.volumes().list().await);
    anonymous.retain(|volume| volume.labels.contains_key(ANONYMOUS_LABEL));
    let (layout, lock) = (control.engine.supervisor().layout().clone(), READING.lock().await);
    bramble_threads::blocking(move || {
        let _guard = lock;
        paths.retain(|path| host_path(&layout, path.as_ref()).is_some_and(|path| has_files(&path)));
        let filled = anonymous.iter().filter(|volume| has_files(&volume.path));
        let containers = filled.filter_map(|volume| users.remove(&volume.name)).flatten().collect();
        Report { paths, containers }
    })
    .await
}

/// The status of an application's data outside the catalog, from best to worst.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Finding {
    /// A node that may have such data did not respond.
    Unknown,
    /// A node has such data.
    Unsaved,
}

/// The data that the loss of a node would destroy, by application. Runs on the leader.
pub(super) async fn losses(control: &Control) -> BTreeMap<String, (Finding, String)> {
    let state = control.cluster.state();
    let services = || state.services().values();
    let paths: BTreeSet<_> = services().flat_map(|service| inputs(&state, service)).collect();
    let mut requests = Vec::new();
    for node in [control.cluster.node].into_iter().chain(peer::others(control)) {
        requests.push(timeout(TIMEOUT, of_node(control, node, &paths)));
    }
    let responses = join_all(requests).await;
    let reports = Vec::from_iter(responses.into_iter().flatten().flatten());
    let losses = services().filter_map(|service| {
        let found =
            loss(&state, service, &reports).map(|text| (Finding::Unsaved, text)).or_else(|| {
                let host = state.hostname(unresponsive_node(&state, service, &reports)?);
                Some((
                    Finding::Unknown,
                    format!(
                        "{host} did not respond, and may have data of {} without a backup",
                        service.spec.name
                    ),
                ))
            });
        Some((service.spec.application().to_owned(), found?))
    });
    // The last entry of each application remains.
    BTreeSet::from_iter(losses).into_iter().collect()
}

async fn of_node(
    control: &Control,
    node: NodeId,
    paths: &BTreeSet<String>,
) -> Option<(NodeId, Report)> {
    if node == control.cluster.node {
        return Some((node, report(control, paths.clone()).await));
    }
    Some((node, peer::call(control, node, &Call::post(ROUTE, paths)).await.ok()?))
}

fn loss(state: &ClusterState, service: &Service, reports: &[(NodeId, Report)]) -> Option<String> {
    let name = &service.spec.name;
    let keeps_data = !service.spec.mode.is_job() && !service.spec.may_leave_volumes();
    for task in state.tasks_of(service.id).filter(|task| keeps_data && task.is_alive()) {
        let is_own = |container: &String| container.ends_with(&task.id.to_string());
        if let Some((node, _)) =
            reports.iter().find(|(_, report)| report.containers.iter().any(is_own))
        {
            return Some(format!(
                "losing {} loses the temporary volume of {name}, as does every update: save its \
                 files with `docker cp`, and mount a named volume there",
                state.hostname(*node)
            ));
        }
    }
    inputs(state, service).into_iter().find_map(|path| {
        let mut holders = reports.iter().filter(|(_, report)| report.paths.contains(&path));
        let (Some((node, _)), None) = (holders.next(), holders.next()) else { return None };
        let host = state.hostname(*node);
        Some(format!("losing {host} loses all of {path}: backups leave out read-only bind mounts"))
    })
}

/// A node without a report that runs a task of the service, or may have a path that no other has.
fn unresponsive_node(
    state: &ClusterState,
    service: &Service,
    reports: &[(NodeId, Report)],
) -> Option<NodeId> {
    let is_missing = |path: &String| reports.iter().all(|(_, report)| !report.paths.contains(path));
    let lacks_input = inputs(state, service).iter().any(is_missing);
    let members = state.task_nodes().filter(|node| !node.has_left).map(|node| node.id);
    members.filter(|node| reports.iter().all(|(id, _)| id != node)).find(|node| {
        lacks_input
            || state.tasks_of(service.id).any(|task| task.node == Some(*node) && state.runs(task))
    })
}

/// A service's read-only bind sources, except for caches, shares and parts of tracked data.
fn inputs(state: &ClusterState, service: &Service) -> Vec<String> {
    let mounts = service.spec.task.container.mounts.iter().filter(|mount| mount.is_read_only);
    let paths = mounts.filter_map(|mount| mount.bound_path()).filter(|path| {
        state.policy_of(&service.spec).is_none_or(|policy| !policy.caches.contains(path))
            && state.disk_at(path).is_none_or(|(_, disk)| !disk.is_share())
            && !state.volumes().all().values().any(|volume| {
                is_within(path, &volume.copy.name)
                    && (volume.copy.is_shared || !state.services_using(volume).is_empty())
            })
    });
    paths.collect()
}

fn has_files(path: &Path) -> bool {
    path.is_file() || fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some())
}
