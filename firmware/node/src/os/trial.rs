//! The trial boot of a new OS: it is committed once the node has been healthy for a minute, and
//! rolled back by a reboot if that takes too long.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use bramble_cluster::{Command, DesiredState, chain};
use bramble_containers::ContainerState;
use bramble_control::{
    NodeError,
    cluster::Cluster,
    operating_system::{OperatingSystem, Power},
};
use bramble_host::{
    Sources, SystemPaths,
    update::{UpdateHistory, choose_try_boot},
};
use bramble_network::uplink::Status;
use tokio::{sync::watch, time::sleep};
use tracing::{error, info, warn};

use super::{
    LocalOs,
    health::{DEFAULT_TIMEOUT, HEALTHY_FOR, Health, api_responds, trial_timeout},
    now,
};
use crate::{CurrentAgent, failed};

/// How often the daemon may start during a trial boot.
const STARTS_MAX: u32 = 5;
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const API_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of the trial boot when the daemon started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TrialState {
    /// The default slot runs, and no trial boot preceded it.
    None,
    /// A trial boot has just been committed or rolled back.
    Ended,
    /// The running OS is on trial.
    Running {
        /// How often the daemon has started in it.
        starts: u32,
        /// Whether it could start the next trial boot.
        can_update: bool,
    },
}

/// Records the daemon's start in the update state. Call it before the API is served: a rollout that saw
/// the old slot without the recorded rollback would boot the update again.
///
/// # Errors
/// If the boot disk or the update state cannot be used.
pub async fn record_start(os: &LocalOs) -> Result<TrialState, NodeError> {
    if !os.is_appliance() {
        return Ok(TrialState::None);
    }
    os.change(|os| {
        let (slot, mut card) = os.open()?;
        let is_default = card.default_slot().map_err(failed)? == slot;
        let mut state = UpdateHistory::read(&os.data_dir);
        let is_changed = state.started(slot, is_default, now());
        if is_changed {
            state.write(&os.data_dir).map_err(failed)?;
        }
        if let Some(failure) = &state.failure {
            warn!(version = %failure.version, reason = failure.reason, "an OS update was rolled back");
        }
        Ok(match is_default {
            true if is_changed && state.trial.is_none() => TrialState::Ended,
            true => TrialState::None,
            false => TrialState::Running {
                starts: state.trial.map_or(0, |trial| trial.starts),
                can_update: choose_try_boot(&mut card, &Sources::default()).is_available(),
            },
        })
    })
    .await
}

/// Decides the outcome of a trial boot.
#[derive(Debug)]
pub struct TrialMonitor {
    /// The OS that may be on trial.
    pub os: LocalOs,
    /// This node's view of the cluster.
    pub cluster: Cluster,
    /// Runs the tasks.
    pub agent: CurrentAgent,
    /// The uplink of an appliance.
    pub network: Option<watch::Receiver<Status>>,
    /// The API's socket.
    pub socket: PathBuf,
}

impl TrialMonitor {
    /// Ends a trial boot, if there is one, and reactivates the node if it was drained for it. Errors
    /// are only logged, because the next reset boots the old slot.
    pub async fn run(self, state: Result<TrialState, NodeError>) -> ! {
        let has_ended = match state {
            Ok(TrialState::Running { starts, can_update }) => self.decide(starts, can_update).await,
            state => state.map(|state| state == TrialState::Ended),
        };
        match has_ended {
            Ok(true) => self.reactivate().await,
            Ok(false) => {}
            Err(error) => error!(%error, "failed to evaluate the trial boot"),
        }
        std::future::pending().await
    }

    /// Returns `true` after a commit, and `false` if the node is about to roll back.
    async fn decide(&self, starts: u32, can_update: bool) -> Result<bool, NodeError> {
        if starts > STARTS_MAX {
            self.roll_back(format!("the daemon exited {STARTS_MAX} times")).await?;
            return Ok(false);
        }
        info!("this OS is in a trial boot");
        let timeout = trial_timeout(&SystemPaths::default().command_line());
        let (started, mut healthy_since) = (Instant::now(), None);
        loop {
            let fault = self.health(can_update).await.fault();
            let since = healthy_since.get_or_insert_with(Instant::now);
            match fault {
                None if since.elapsed() >= HEALTHY_FOR => {
                    self.os.commit().await?;
                    return Ok(true);
                }
                None => {}
                Some(reason) if started.elapsed() >= timeout => {
                    self.roll_back(reason.to_owned()).await?;
                    return Ok(false);
                }
                Some(_) => healthy_since = None,
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn health(&self, can_update: bool) -> Health {
        let (agent, network) = (self.agent.get(), self.network.as_ref());
        Health {
            has_data: !self.os.appliance.as_ref().is_some_and(|it| it.data_is_temporary),
            can_update,
            has_network: network.is_none_or(|it| !it.borrow().addresses.is_empty()),
            is_member: agent.is_some() && (self.cluster.leader)().is_some(),
            api_responds: api_responds(&self.socket, API_TIMEOUT).await,
            runs_tasks: agent.is_some_and(|agent| {
                agent.containers().iter().all(|local| {
                    local.task.as_ref().is_none_or(|task| task.desired != DesiredState::Running)
                        || matches!(local.status.state, ContainerState::Running { .. })
                })
            }),
        }
    }

    /// Reboots into the old slot, even if the reason cannot be recorded.
    async fn roll_back(&self, reason: String) -> Result<(), NodeError> {
        let roll_back = move |os: &LocalOs| {
            let mut state = UpdateHistory::read(&os.data_dir);
            state.fail(reason, now());
            if let Err(error) = state.write(&os.data_dir) {
                warn!(error = chain(&error), "failed to record why the update failed");
            }
            os.shutdown.send_replace(Some(Power::Reboot));
            Ok(())
        };
        self.os.change(roll_back).await
    }

    async fn reactivate(&self) {
        let (id, started) = (self.cluster.node, Instant::now());
        while let Err(error) = self.cluster.change(Command::ActivateAfterUpdate { id }).await {
            if started.elapsed() >= DEFAULT_TIMEOUT {
                return warn!(%error, "failed to reactivate this node after draining it for an update");
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
