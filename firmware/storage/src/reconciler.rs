//! The loop that keeps this node's disk and the cluster's volume catalog in agreement: read the
//! disk, plan, apply, report.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use bramble_cluster::{
    MigrationStep, NetworkMap, NodeId, Volume, VolumeCommand, VolumeReport, VolumeState, chain,
};
use bramble_planner::{
    problems::{About, Warning},
    volumes::{ReportBasis, StorageStep, plan_storage},
};
use futures_util::future::{BoxFuture, OptionFuture};
use tokio::{sync::watch, time::sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::{directory_watch::DirectoryWatch, disk::Disk, transfer::Outgoing};

/// The pause before a failed proposal is repeated.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The pause between checks while a volume is missing, unreadable or cannot be deleted.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// A request to another node. Its error is a message for the operator.
type Call<T> = Arc<dyn Fn(T) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// The volume reconciler of one node.
#[derive(Clone)]
pub struct Reconciler {
    /// This node's volumes.
    pub disk: Disk,
    /// Commits a command to the Raft log.
    pub propose: Call<VolumeCommand>,
    /// Streams a volume to a node, and returns once that node has stored it.
    pub deliver: Call<(NodeId, Outgoing)>,
}

/// The loop's in-memory state. None of it has to survive a restart.
#[derive(Default)]
struct Memory {
    reported: ReportBasis,
    /// Slow steps. Each runs until the plan no longer contains it.
    jobs: Vec<(StorageStep, AbortOnDropHandle<()>)>,
    warnings: Vec<Warning>,
}

impl fmt::Debug for Reconciler {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Reconciler").field("node", &self.disk.node).finish_non_exhaustive()
    }
}

impl Reconciler {
    /// Runs forever. `warn` receives the complete list of health warnings after each round.
    pub async fn run(
        mut self,
        mut maps: watch::Receiver<Arc<NetworkMap>>,
        warn: impl Fn(Vec<Warning>) + Send,
    ) -> ! {
        let mut directory = DirectoryWatch::new(&self.disk.engine.supervisor().layout().volumes())
            .inspect_err(|error| tracing::warn!(%error, "failed to watch the volumes; polling"))
            .ok();
        let watcher = bramble_threads::spawn(self.clone().watch_inputs(maps.clone()));
        let _watcher = AbortOnDropHandle::new(watcher);
        let mut memory = Memory::default();
        loop {
            let map = Arc::clone(&maps.borrow_and_update());
            if let Some(own) = map.nodes.get(&self.disk.node) {
                self.disk.hostname.clone_from(&own.hostname);
            }
            let pause = self.round(&map, &mut memory).await;
            warn(memory.warnings.clone());
            let pause = pause.or_else(|| directory.is_none().then_some(POLL_INTERVAL));
            let differs = |new: &Arc<NetworkMap>| {
                (&new.volumes, &new.survey, &new.nodes) != (&map.volumes, &map.survey, &map.nodes)
            };
            tokio::select! {
                true = async { maps.wait_for(differs).await.is_ok() } => {}
                Some(Ok(())) = OptionFuture::from(directory.as_mut().map(|it| it.changed())) => {}
                Some(()) = OptionFuture::from(pause.map(sleep)) => {}
                else => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Reports which read-only bind sources have content. Files arrive without notice, so it polls.
    async fn watch_inputs(self, mut maps: watch::Receiver<Arc<NetworkMap>>) {
        loop {
            let map = Arc::clone(&maps.borrow_and_update());
            let has_inputs = map.survey.as_ref().is_some_and(|survey| !survey.inputs.is_empty());
            let mut pause = has_inputs.then_some(POLL_INTERVAL);
            let found = self.disk.changed_inputs(&map).await;
            if !found.is_empty() {
                let report = VolumeCommand::ReportInputs { node: self.disk.node, found };
                if let Err(error) = (self.propose)(report).await {
                    tracing::debug!(error, "failed to report read-only bind sources");
                    pause = Some(RETRY_INTERVAL);
                }
            }
            let differs = |new: &Arc<NetworkMap>| new.survey != map.survey;
            tokio::select! {
                true = async { maps.wait_for(differs).await.is_ok() } => {}
                Some(()) = OptionFuture::from(pause.map(sleep)) => {}
                else => return,
            }
        }
    }

    /// Returns when to run again even if nothing changes.
    async fn round(&self, map: &NetworkMap, memory: &mut Memory) -> Option<Duration> {
        let node = self.disk.node;
        let (mut copies, warnings) = self.disk.inventory(map).await;
        memory.warnings = Warning::plain(warnings);
        map.survey.as_ref()?;
        let steps = plan_storage(node, map, &copies);
        memory.jobs.retain(|(step, _)| steps.contains(step));
        let mut failures = BTreeMap::new();
        for step in &steps {
            match step.clone() {
                StorageStep::Create { copy, options } => {
                    let id = copy.id;
                    let created = self.disk.create(copy, options).await;
                    failures.extend(created.err().map(|error| (id, chain(&error))));
                }
                StorageStep::Reidentify(copy) => {
                    if let Err(error) = self.disk.engine.volumes().reidentify(&copy.name).await {
                        let name = copy.name;
                        let text = format!("failed to register volume {name}: {error}");
                        memory.warnings.push(About::Source.warning(text));
                    }
                }
                slow if memory.jobs.iter().all(|(running, _)| *running != slow) => {
                    let job = bramble_threads::spawn(self.clone().run_job(slow.clone()));
                    memory.jobs.push((slow, AbortOnDropHandle::new(job)));
                }
                _ => {}
            }
        }
        if !steps.is_empty() {
            (copies, _) = self.disk.inventory(map).await;
        }
        let own = map.volumes.values().filter(|volume| volume.node == node);
        let is_wanted = |it: &Volume| {
            it.copy.is_shared
                || it
                    .users
                    .iter()
                    .any(|user| map.services.values().any(|name| *name == user.service))
        };
        let missing = own.filter(|it| it.state == VolumeState::Missing && is_wanted(it));
        let is_diskless = self.disk.engine.supervisor().layout().diskless_marker().exists();
        memory.warnings.extend(missing.filter(|_| !is_diskless).map(|it| {
            let name = &it.copy.name;
            let text = match it.copy.is_mount || map.disks.values().any(|disk| disk.overlaps(name))
            {
                true => format!("volume {name} is missing: check that its disk is connected"),
                false => format!("volume {name} is missing: {}", it.remedy()),
            };
            About::Volume(name.clone()).warning(text)
        }));
        let basis = ReportBasis::new(node, map, &copies);
        if basis != memory.reported {
            let copies = copies.into_iter().map(|local| local.copy).collect();
            let report = VolumeReport { node, seen: map.generation.version, copies, failures };
            // A report whose response is lost may have been applied.
            memory.reported = ReportBasis::default();
            if let Err(error) = (self.propose)(VolumeCommand::Report(report)).await {
                tracing::debug!(error, "failed to report volumes");
                return Some(RETRY_INTERVAL);
            }
            memory.reported = basis;
        }
        (!memory.warnings.is_empty()).then_some(POLL_INTERVAL)
    }

    async fn run_job(self, step: StorageStep) {
        match step {
            StorageStep::Send { copy, to, epoch, started } => {
                let reason = match self.disk.open(&copy, epoch).await {
                    Ok((_lock, outgoing)) => match (self.deliver)((to, outgoing)).await {
                        // The lock keeps writers out until the migration commits or aborts.
                        Ok(()) => std::future::pending().await,
                        Err(reason) => reason,
                    },
                    Err(error) => chain(&error),
                };
                let abort =
                    VolumeCommand::StepMigration { started, step: MigrationStep::Abort(reason) };
                while (self.propose)(abort.clone()).await.is_err() {
                    sleep(RETRY_INTERVAL).await;
                }
            }
            StorageStep::Delete(copy) => {
                while let Err(error) = self.disk.delete(&copy).await {
                    tracing::debug!(error = chain(&error), "failed to delete an obsolete copy");
                    sleep(POLL_INTERVAL).await;
                }
            }
            StorageStep::Create { .. } | StorageStep::Reidentify(_) => {}
        }
    }
}
