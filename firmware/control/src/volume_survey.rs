//! Queries every node for its volumes, and for directories that bind mounts have left on it.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet, VecDeque},
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use bramble_api_types::{initial_data::SUPPLIED_LABEL, stack::SentFiles};
use bramble_cluster::{Labels, NodeId, NodeState, TaskId, has_shared_options};
use bramble_compose::deploy::inode_identity;
use bramble_containers::{Layout, Unwritable, Volume, footprint, host_path};
use futures_util::FutureExt;
use hyper::StatusCode;
use serde::{Deserialize, Serialize};

use crate::{
    Control, ControlError,
    containers::compose,
    peer::{self, Call},
};

/// Only nodes use this route. The response holds driver options, which can contain passwords.
pub const ROUTE: &str = "/bramble/volume-survey";
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node counts files. A larger tree is listed in [`Report::partial`].
const MEASURE_TIMEOUT: Duration = Duration::from_secs(7);
/// How many directories a node searches for suffixes, shallowest first.
const SEARCHED_DIRECTORIES: usize = 2_000;
/// How many skipped files of a volume are named.
const SKIPPED_NAMES: usize = 5;

/// The bind sources to look for.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Query {
    pub paths: BTreeSet<PathBuf>,
    /// Endings of directories that the node created for bind mounts.
    pub suffixes: BTreeSet<PathBuf>,
    /// The volume names and bind sources to measure.
    pub measured: BTreeSet<String>,
    /// If set, the node reports only the mounts that this task could not write. The ID is
    /// text, because a JSON number cannot hold it.
    pub task: Option<String>,
    /// By volume, the files that a deployment would send.
    pub deliveries: BTreeMap<String, SentFiles>,
    /// If set, the node reports only what the containers of this Compose project write to.
    pub project: Option<String>,
}

/// One node's response.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Report {
    pub volumes: Vec<FoundVolume>,
    pub paths: Vec<FoundPath>,
    /// The space that each measured name needs, if it exists, and whether it is a single file.
    pub sizes: BTreeMap<String, (u64, bool)>,
    /// The names whose size is a lower bound, because not all files were counted in time.
    pub partial: BTreeSet<String>,
    /// The free bytes on the data disk.
    pub free: u64,
    pub unwritable: Vec<Unwritable>,
    /// By volume, lists the files of [`Query::deliveries`] that would not be written.
    pub would_skip: BTreeMap<String, String>,
    /// By volume name or bind source, a container of [`Query::project`] that writes to it.
    pub project_writers: BTreeMap<String, String>,
    /// Whether the node runs a release without this route.
    #[serde(skip)]
    pub is_outdated: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FoundVolume {
    pub name: String,
    #[serde(deserialize_with = "bramble_api_types::json::nullable")]
    pub labels: Labels,
    #[serde(deserialize_with = "bramble_api_types::json::nullable")]
    pub options: Labels,
    /// Lists the files that the last delivery did not write; empty if there are none.
    pub skipped: String,
    /// Lists the unmodified files that only earlier deliveries had.
    pub leftovers: String,
    /// Whether it is known to have no files.
    pub is_empty: bool,
    /// Whether it has supplied data that no container has used.
    pub is_supplied: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FoundPath {
    /// The path as a bind mount names it.
    pub source: PathBuf,
    /// Where the node keeps it.
    pub location: PathBuf,
    pub is_file: bool,
    pub is_empty: bool,
    pub identity: String,
}

/// The responses of all nodes.
#[derive(Debug, Default)]
pub struct Survey {
    pub reports: BTreeMap<NodeId, Report>,
    /// The host names of the nodes that did not respond.
    pub unreachable: Vec<String>,
}

impl Survey {
    /// Runs on the leader.
    pub async fn take(control: &Control, query: &Query) -> Self {
        let state = control.cluster.state();
        let nodes =
            Vec::from_iter(state.task_nodes().filter(|node| !node.has_left).map(|node| node.id));
        let answers = peer::ask_each(control, nodes, TIMEOUT, |node| {
            survey_node(control, node, query).boxed()
        });
        let mut survey = Self::default();
        for answer in answers.await {
            match answer.result {
                Ok(report) => drop(survey.reports.insert(answer.node, report)),
                Err(_) => survey.unreachable.push(answer.hostname),
            }
        }
        survey
    }

    pub fn volumes(&self) -> impl Iterator<Item = &FoundVolume> {
        self.reports.values().flat_map(|report| &report.volumes)
    }
}

pub(crate) async fn survey_node(
    control: &Control,
    node: NodeId,
    query: &Query,
) -> Result<Report, ControlError> {
    if node == control.cluster.node {
        return Ok(report(control, query.clone()).await);
    }
    if control.cluster.state().node(node).is_none_or(|known| known.status.state == NodeState::Down)
    {
        return Err(peer::unavailable(control, node));
    }
    let response = peer::open(control, node, &Call::post(ROUTE, query)).await?;
    if response.status() == StatusCode::NOT_FOUND {
        let report: Report = peer::call(control, node, &Call::get("/volumes")).await?;
        return Ok(Report { is_outdated: true, ..report });
    }
    peer::json(response).await
}

/// Surveys this node.
pub async fn report(control: &Control, query: Query) -> Report {
    let (supervisor, mut volumes) = (control.engine.supervisor(), Vec::new());
    if let Some(task) = query.task.as_ref().and_then(|id| id.parse::<TaskId>().ok()) {
        return Report {
            unwritable: Unwritable::of(supervisor.layout(), task.into()),
            ..Report::default()
        };
    }
    if let Some(project) = &query.project {
        return Report { project_writers: compose::writers(control, project), ..Report::default() };
    }
    let (mut measured, mut would_skip) = (BTreeMap::new(), BTreeMap::new());
    for volume in control.engine.volumes().list().await {
        if let Some(sent) = query.deliveries.get(&volume.name)
            && let Ok(files) = supervisor.preview_delivery(&volume.name, sent.clone()).await
            && !files.is_empty()
        {
            would_skip.insert(volume.name.clone(), summary(&files));
        }
        let (skipped, leftovers) = supervisor.undelivered_files(&volume.name).await;
        let (skipped, leftovers) = (summary(&skipped), summary(&leftovers));
        let is_supplied = is_supplied(control, &volume).await;
        let (name, labels, options, path) =
            (volume.name, volume.labels, volume.options, volume.path);
        if query.measured.contains(&name) && !has_shared_options(&options) {
            let adopted = options.get("device").map(PathBuf::from);
            measured.insert(name.clone(), adopted.unwrap_or_else(|| path.clone()));
        }
        // The directory of a disk or share is empty while it is not mounted.
        let is_empty = options.is_empty()
            && bramble_threads::blocking(move || is_empty_directory(&path)).await;
        volumes.push(FoundVolume {
            name,
            labels,
            options,
            skipped,
            leftovers,
            is_empty,
            is_supplied,
        });
    }
    let layout = supervisor.layout().clone();
    let free = control.images.free_bytes().unwrap_or_default();
    bramble_threads::blocking(move || {
        let binds = query.measured.iter().filter(|name| name.starts_with('/'));
        measured.extend(
            binds.filter_map(|name| Some((name.clone(), host_path(&layout, name.as_ref())?))),
        );
        let sizes = measure(measured, MEASURE_TIMEOUT);
        Report { volumes, paths: find(&layout, query), free, would_skip, ..sizes }
    })
    .await
}

/// See [`FoundVolume::is_supplied`]. A move also makes an unused copy, but with a later epoch.
pub(crate) async fn is_supplied(control: &Control, volume: &Volume) -> bool {
    volume.is_unused_copy
        && volume.labels.contains_key(SUPPLIED_LABEL)
        && control.engine.volumes().identity(&volume.name).await.is_ok_and(|it| it.epoch == 0)
}

/// A report that has only the sizes.
fn measure(locations: BTreeMap<String, PathBuf>, limit: Duration) -> Report {
    let share = limit / u32::try_from(locations.len()).unwrap_or(u32::MAX).max(1);
    let mut deadline = Instant::now();
    let mut report = Report::default();
    for (name, path) in locations {
        deadline += share;
        let has_time = Cell::new(true);
        let bytes = footprint(&path, || {
            has_time.set(Instant::now() < deadline);
            has_time.get()
        });
        if path.is_dir() || path.is_file() {
            report.partial.extend((!has_time.get()).then(|| name.clone()));
            report.sizes.insert(name, (bytes, path.is_file()));
        }
    }
    report
}

fn summary(paths: &[PathBuf]) -> String {
    let names: Vec<_> = paths.iter().take(SKIPPED_NAMES).map(|it| it.to_string_lossy()).collect();
    match paths.len() - names.len() {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

fn find(layout: &Layout, Query { mut paths, suffixes, .. }: Query) -> Vec<FoundPath> {
    let mut pending = VecDeque::from_iter((!suffixes.is_empty()).then(PathBuf::new));
    for _ in 0..SEARCHED_DIRECTORIES {
        let Some(directory) = pending.pop_front() else { break };
        let entries = fs::read_dir(layout.paths().join(&directory)).into_iter().flatten().flatten();
        let mut children = Vec::new();
        for entry in entries {
            // The parents of a bind source hold only directories. This is an application's data.
            if !entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                children.clear();
                break;
            }
            children.push(directory.join(entry.file_name()));
        }
        pending.extend(children);
        if directory.to_str().is_some() && suffixes.iter().any(|it| directory.ends_with(it)) {
            paths.insert(Path::new("/").join(directory));
        }
    }
    let mut found = Vec::new();
    for source in paths {
        // A path that appeared on the host later hides the directory that the node had created.
        let created = source.strip_prefix("/").ok().map(|path| layout.paths().join(path));
        let locations: BTreeSet<_> =
            host_path(layout, &source).into_iter().chain(created).collect();
        found.extend(locations.into_iter().filter_map(|location| describe(&source, location)));
    }
    found
}

fn describe(source: &Path, location: PathBuf) -> Option<FoundPath> {
    let metadata = fs::metadata(&location).ok()?;
    let is_file = !metadata.is_dir();
    let is_empty = match is_file {
        true => metadata.len() == 0,
        false => is_empty_directory(&location),
    };
    let identity = inode_identity(&metadata);
    Some(FoundPath { source: source.to_owned(), location, is_file, is_empty, identity })
}

fn is_empty_directory(path: &Path) -> bool {
    fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_that_runs_out_of_time_is_partial() {
        let locations = BTreeMap::from([("file".to_owned(), std::env::current_exe().unwrap())]);
        let complete = measure(locations.clone(), Duration::from_secs(600));
        assert!(complete.partial.is_empty());
        let interrupted = measure(locations, Duration::ZERO);
        assert!(interrupted.partial.contains("file"));
        assert!(interrupted.sizes["file"].0 < complete.sizes["file"].0);
    }
}
