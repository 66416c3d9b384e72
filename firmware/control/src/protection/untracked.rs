//! Finds data that is outside the catalog, and so has neither a copy nor a backup: the temporary
//! volumes of Swarm tasks, and read-only bind mounts whose files only one node has.

use std::{
    collections::BTreeSet,
    fs,
    path::Path,
    time::{Duration, Instant},
};

use bramble_cluster::ClusterState;
use bramble_containers::{ANONYMOUS_LABEL, host_path};
use bramble_images::ImageStore;
use bramble_planner::data::loss::{Files, unsaved_paths};
use bramble_planner::layer::Layer;
use futures_util::FutureExt;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::{
    Control,
    peer::{self, Call, NodeAnswer},
    volumes,
};

/// The route of [`report`]. Only nodes use it.
pub const ROUTE: &str = "/bramble/untracked-data";
const TIMEOUT: Duration = Duration::from_secs(10);
/// Held while directories are read, so that a hung disk occupies only one thread.
static READING: Mutex<()> = Mutex::const_new(());
const SCAN_AGE_MAX: Duration = Duration::from_secs(120);
static LAST_SCAN: Mutex<Option<Scan>> = Mutex::const_new(None);

/// How new a scan of the writable layers must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// The node scans them now.
    Current,
    /// The node may reuse its last scan, because the caller polls or does not need the layers.
    Recent,
}

struct Scan {
    finished_at: Instant,
    layers: Vec<Layer>,
}

/// Where one node has files.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    paths: BTreeSet<String>,
    /// The names of the containers that have files in an anonymous volume.
    containers: BTreeSet<String>,
    /// The writable layers that have data. An earlier release does not report them.
    layers: Option<Vec<Layer>>,
}

/// Checks this node's anonymous volumes and the bind sources in `paths`.
pub async fn report(
    control: &Control,
    mut paths: BTreeSet<String>,
    freshness: Freshness,
) -> Report {
    let (mut users, mut anonymous) =
        (volumes::users(control).await, control.engine.volumes().list().await);
    let layers = Some(scan_layers(&control.images, freshness).await);
    anonymous.retain(|volume| volume.labels.contains_key(ANONYMOUS_LABEL));
    let (layout, lock) = (control.engine.supervisor().layout().clone(), READING.lock().await);
    bramble_threads::blocking(move || {
        let _guard = lock;
        paths.retain(|path| host_path(&layout, path.as_ref()).is_some_and(|path| has_files(&path)));
        let filled = anonymous.iter().filter(|volume| has_files(&volume.path));
        let containers = filled.filter_map(|volume| users.remove(&volume.name)).flatten().collect();
        Report { paths, containers, layers }
    })
    .await
}

/// The read-only bind sources of all services that neither a copy nor a backup covers.
pub(crate) fn paths(state: &ClusterState) -> BTreeSet<String> {
    state.services().values().flat_map(|service| unsaved_paths(state, service)).collect()
}

/// Asks all nodes for a [`report`].
pub(crate) async fn survey(
    control: &Control,
    paths: BTreeSet<String>,
    freshness: Freshness,
) -> Files {
    survey_within(control, paths, freshness, TIMEOUT).await
}

/// [`survey`] that waits up to `limit` for each node.
pub(crate) async fn survey_within(
    control: &Control,
    paths: BTreeSet<String>,
    freshness: Freshness,
    limit: Duration,
) -> Files {
    let query = if freshness == Freshness::Recent { "?recent=1" } else { "" };
    let call = Call::post(format!("{ROUTE}{query}"), &paths);
    let own = report(control, paths, freshness).map(Ok).boxed();
    let answers = peer::ask_all(control, &call, own, limit).await;
    let mut files = Files::default();
    for NodeAnswer { node, result, .. } in answers {
        // The planner treats the files of a node that is not among the responders as unknown.
        let Ok(report) = result else { continue };
        files.responders.insert(node);
        if let Some(layers) = report.layers {
            files.add_layers(node, layers);
        } else {
            files.outdated.insert(node);
        }
        files.containers.extend(report.containers.into_iter().map(|name| (name, node)));
        for path in report.paths {
            files.paths.entry(path).or_default().insert(node);
        }
    }
    files
}

/// [`survey`] for a caller that needs only the bind sources. Without any, no node is asked.
pub(crate) async fn locate(control: &Control, paths: BTreeSet<String>) -> Files {
    if paths.is_empty() {
        Files::default()
    } else {
        Box::pin(survey(control, paths, Freshness::Recent)).await
    }
}

/// The writable layers on this node that have data. Its health check and its reports share the
/// result, and only one scan runs at a time.
pub async fn scan_layers(images: &ImageStore, freshness: Freshness) -> Vec<Layer> {
    let mut last = LAST_SCAN.lock().await;
    if freshness == Freshness::Recent
        && let Some(scan) = last.as_ref()
        && scan.finished_at.elapsed() < SCAN_AGE_MAX
    {
        return scan.layers.clone();
    }
    let layers = bramble_agent::layers_with_data(images).await;
    *last = Some(Scan { finished_at: Instant::now(), layers: layers.clone() });
    layers
}

fn has_files(path: &Path) -> bool {
    path.is_file() || fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some())
}
