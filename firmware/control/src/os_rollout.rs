//! The leader's side of an OS rollout: stores it and runs the planner's [`Driver`] on it.
//!
//! While a member runs a release that cannot read a replicated rollout, the leader keeps the same
//! object in memory and changes only the nodes' specs, which every release understands. Such a
//! rollout ends with the leader's term.

use std::time::Duration;

use bramble_cluster::{
    Availability, Command, DRAINED_LABEL, Feature, NodeId, NodeState, OsRollout, OsRolloutCommand,
    OsRolloutState, Role, Timestamp, Version, chain,
};
use bramble_planner::os_update::{Driver, Node, System, conflict};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use crate::{Control, ControlError, cluster::Cluster, leader_loop, os};

/// A node that takes longer to report its OS status counts as unreachable.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

/// The cluster's OS rollout, as the leader sees it.
#[derive(Debug, Clone, Copy)]
pub struct OsRollouts<'a>(pub &'a Cluster);

impl OsRollouts<'_> {
    /// The latest rollout.
    pub fn latest(&self) -> Option<OsRollout> {
        let local = self.0.local_rollout.rollout.borrow().clone();
        local.or_else(|| self.0.state().os_rollout().cloned())
    }

    /// Waits until `select` returns a value for the active rollout, or for its absence.
    ///
    /// # Errors
    /// If the manager stops.
    pub async fn wait_for<T>(
        &self,
        select: impl Fn(Option<OsRollout>) -> Option<T>,
    ) -> Result<T, ControlError> {
        let (mut states, mut local) =
            (self.0.states.clone(), self.0.local_rollout.rollout.subscribe());
        loop {
            if let Some(value) = select(self.latest().filter(|it| it.state.is_active())) {
                return Ok(value);
            }
            tokio::select! {
                changed = states.changed() => changed?,
                _ = local.changed() => {}
            }
        }
    }

    /// Starts, advances or cancels the rollout. Call it on the leader.
    ///
    /// # Errors
    /// If the command is rejected, or the cluster cannot commit it.
    pub async fn submit(&self, command: OsRolloutCommand) -> Result<(), ControlError> {
        let _submitting = self.0.local_rollout.submitting.lock().await;
        let (state, local) = (self.0.state(), self.0.local_rollout.rollout.borrow().clone());
        let is_local_active = local.as_ref().is_some_and(|rollout| rollout.state.is_active());
        if state.supports(Feature::OsRollouts) && !is_local_active {
            self.0.change(Command::OsRollout(command)).await?;
            self.0.local_rollout.rollout.send_replace(None);
            return Ok(());
        }
        let entry = Version(local.as_ref().map_or(0, |rollout| rollout.version.0) + 1);
        let (rollout, change) = OsRollout::after(local.as_ref(), &command, entry)?;
        if let Some(change) = change
            && let Some(node) = state.node(change.node)
        {
            let mut spec = node.spec.clone();
            change.apply(&mut spec);
            self.0.change(Command::UpdateNode { id: node.id, version: node.version, spec }).await?;
        }
        self.0.local_rollout.rollout.send_replace(Some(rollout));
        Ok(())
    }

    /// Drives rollouts whenever this node leads. Start it only after the node has recorded the
    /// outcome of its own trial boot, or the driver would reboot it again after a rollback.
    ///
    /// # Errors
    /// If the manager stops.
    pub async fn run(
        self,
        control: &Control,
        warn: impl Fn(Vec<String>),
    ) -> Result<!, ControlError> {
        let discard = || drop(self.0.local_rollout.rollout.send_replace(None));
        let drive = || self.drive(control, &warn);
        tokio::select! {
            ended = leader_loop::run(self.0, "OS update", &warn, drive) => ended,
            ended = leader_loop::on_takeover(self.0, discard) => ended,
        }
    }

    async fn drive(
        &self,
        control: &Control,
        warn: &impl Fn(Vec<String>),
    ) -> Result<!, ControlError> {
        loop {
            let started = self.wait_for(|rollout| Some(rollout?.started)).await?;
            warn(Vec::new());
            let (mut driver, start) = (Driver::default(), Instant::now());
            while let Some(rollout) = self.latest().filter(|it| it.started == started) {
                if rollout.state == OsRolloutState::Stopped {
                    warn(vec![format!("OS update stopped: {}", rollout.message())]);
                }
                if !rollout.state.is_active() {
                    break;
                }
                if let Err(error) = self.step(&mut driver, start, &rollout, control).await {
                    warn!(error = chain(&error), "failed to record a step of the OS rollout");
                }
                sleep(Driver::INTERVAL).await;
            }
        }
    }

    async fn step(
        &self,
        driver: &mut Driver,
        started: Instant,
        rollout: &OsRollout,
        control: &Control,
    ) -> Result<(), ControlError> {
        let observed = self.observe(control).await;
        let state = self.0.state();
        let is_held = state.cluster().is_some_and(|cluster| cluster.spec.holds_updates);
        // The cluster clock may step.
        let now = Timestamp::default() + started.elapsed();
        let Some((command, reboot)) = driver.poll(rollout, observed, is_held, now) else {
            return Ok(());
        };
        if let OsRolloutCommand::Step { message, .. } = &command
            && message != rollout.message()
        {
            info!("OS rollout: {message}");
        }
        self.submit(command).await?;
        if let Some(node) = reboot
            && let Err(error) = os::try_boot(control, node).await.map_err(|error| error.to_string())
        {
            driver.reboot_failed(node, &error);
        }
        Ok(())
    }

    async fn observe(&self, control: &Control) -> Vec<Node> {
        let (state, me) = (self.0.state(), self.0.node);
        let mut observed = Vec::new();
        for node in state.nodes().values().filter(|node| !node.has_left) {
            // A witness has no OS to query or update. It only counts towards the quorum.
            let is_witness = node.description.is_witness;
            if is_witness && node.role != Role::Manager {
                continue;
            }
            observed.push(Node {
                id: node.id,
                name: node.description.hostname.clone(),
                is_ready: node.status.state == NodeState::Ready,
                is_voter: node.role == Role::Manager,
                is_leader: node.id == me,
                is_driver: node.id == me,
                is_paused: node.spec.availability == Availability::Pause,
                has_drained_label: node.spec.labels.contains_key(DRAINED_LABEL),
                has_tasks: state.running_on(node.id) > 0,
                system: is_witness.then(System::default),
                degraded_volume: state.volume_depending_on(node.id).map(|it| it.copy.name.clone()),
                conflict: conflict(&state, node.id),
                ..Node::default()
            });
        }
        let mut requests = Vec::new();
        for node in observed.iter_mut().filter(|node| node.is_ready && node.system.is_none()) {
            requests.push(async {
                node.system =
                    timeout(STATUS_TIMEOUT, system(control, node.id)).await.ok().flatten();
            });
        }
        join_all(requests).await;
        observed
    }
}

/// A node's OS status for the planner; `None` if it does not respond.
async fn system(control: &Control, node: NodeId) -> Option<System> {
    let status = os::status(control, node).await.ok()?;
    Some(System {
        version: status.version,
        slot: status.slot,
        is_trial: status.is_trial,
        staged: status.staged,
        failure: status.failure.map(|failure| (failure.version, failure.reason)),
    })
}
