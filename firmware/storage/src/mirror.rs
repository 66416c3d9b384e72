//! This node's copies of replicated volumes.
//!
//! Each volume has a loop that observes DRBD, asks [`bramble_planner::volumes::mirror`] for a step
//! and runs it. The kernel keeps replicating without a daemon, and freezes if it loses its peer.
//! Every blocking operation has a thread of its own: readers of a frozen volume could fill the
//! shared pool, and nothing would be left to thaw it.

mod local;
mod preservation;
mod queue;
mod status;
mod worker;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bramble_cluster::{NetworkMap, NodeId, REPLICATION_AVAILABLE, Replication, chain};
use bramble_containers::Layout;
use bramble_planner::problems::{About, Warning};
use bramble_threads::JoinSet;
use tokio::{sync::watch, time::timeout};

pub use self::status::{MirrorStatus, Mirrors};
use self::{
    queue::Queue,
    worker::{Worker, minor_of},
};
use crate::Reconciler;

/// How long the leader may take to begin a handover for a node that is shutting down.
const HANDOVER_START_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the tasks may then take to stop. The supervisor's grace period for the daemon is longer.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(30);

/// The value of this node's [`bramble_cluster::REPLICATION_LABEL`].
pub fn capability() -> String {
    bramble_drbd::probe().map_or_else(|it| chain(&it), |()| REPLICATION_AVAILABLE.to_owned())
}

/// Unmounts and detaches all copies of this node, and keeps their images. Blocks.
pub fn detach_all(layout: &Layout) {
    if let Err(error) = local::detach_all(layout) {
        tracing::warn!(error = chain(&error), "failed to detach the replicated volumes");
    }
}

/// Waits while a node that is shutting down hands its volumes over. Without its daemon, the other
/// node would take them by force, and what the tasks write as they stop would be lost.
pub async fn wait_for_handover(node: NodeId, mut maps: watch::Receiver<Arc<NetworkMap>>) {
    let serves = |map: &NetworkMap, matches: fn(&Replication) -> bool| {
        map.volumes
            .values()
            .any(|it| it.node == node && it.replication.as_ref().is_some_and(matches))
    };
    // A volume that cannot move stays, and is unmounted after its tasks have stopped.
    let _ = timeout(HANDOVER_START_TIMEOUT, maps.wait_for(|map| !serves(map, |_| true))).await;
    let finished = maps.wait_for(|map| !serves(map, |it| it.handover.is_some()));
    if timeout(HANDOVER_TIMEOUT, finished).await.is_err() {
        tracing::warn!("timed out handing over the replicated volumes");
    }
}

/// Runs forever. `warn` receives the complete list of health warnings.
pub async fn run(
    node: Reconciler,
    mirrors: Mirrors,
    mut maps: watch::Receiver<Arc<NetworkMap>>,
    warn: impl Fn(Vec<Warning>) + Send,
) -> ! {
    let (mut workers, mut names) = (JoinSet::new(), BTreeMap::new());
    let mut statuses = mirrors.subscribe();
    let queue = Queue::new();
    loop {
        let map = Arc::clone(&maps.borrow_and_update());
        let retired = map.survey.iter().flat_map(|it| &it.retired).map(|it| it.volume);
        let replicated = map.volumes.values().filter(|it| it.replication.is_some());
        for id in replicated.map(|it| it.copy.id).chain(retired) {
            let Some(minor) = minor_of(&map, node.disk.node, id) else { continue };
            names.entry(id).or_insert_with(|| {
                let name =
                    map.volumes.get(&id).map_or_else(|| id.to_string(), |it| it.copy.name.clone());
                let worker = Worker::new(
                    node.clone(),
                    mirrors.clone(),
                    queue.clone(),
                    id,
                    name.clone(),
                    minor,
                );
                workers.spawn(worker.run(maps.clone()));
                name
            });
        }
        drop(map);
        let warnings = mirrors.status().into_iter().filter_map(|(id, status)| {
            let name = names.get(&id)?;
            let text = format!("replicated volume {name}: {}", status.warning()?);
            Some(About::Volume(String::clone(name)).warning(text))
        });
        warn(warnings.collect());
        tokio::select! {
            Ok(()) = maps.changed() => {}
            _ = statuses.changed() => {}
            Some(ended) = workers.join_next() => match ended {
                Ok(id) => drop(names.remove(&id)),
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The daemon is ending.
                Err(_) => {}
            },
        }
    }
}
